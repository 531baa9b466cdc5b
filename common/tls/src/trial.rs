//! Tests a key store and trust store with an in-memory handshake in which both ends use them. This
//! finds errors that other servers of the cluster would hit only on their next connection.

use authentication::MappingRules;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, Connection, ServerConnection};

use crate::chain::{Side, error_message};
use crate::context::{Config, ContextInputs, TlsContext};
use crate::{Error, non_empty_property};

/// The maximum number of round trips in a test handshake. TLS 1.2 needs two, and TLS 1.3 fewer.
const ROUND_TRIPS: usize = 3;

/// The roles in which a test handshake checks a certificate: TLS client only, or both client and
/// server. This depends on how the cluster uses the certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeCheck {
    Client,
    ClientAndServer,
}

impl HandshakeCheck {
    pub(crate) fn run(self, context: &TlsContext) -> Result<(), Error> {
        let Some((chain, key)) = context.pem.identity.clone() else { return Ok(()) };
        let trusted = context.pem.trusted.clone().unwrap_or_default();
        let config = |side, trusted: &str| {
            let mut properties = context.inputs.properties.clone();
            let loaded = [
                ("ssl.keystore.location", ""),
                ("ssl.keystore.key", &key),
                ("ssl.keystore.certificate.chain", &chain),
                ("ssl.truststore.location", ""),
                ("ssl.truststore.certificates", trusted),
                // Disable host name verification, which `TlsContext::check_keeps_host_names` covers.
                ("ssl.endpoint.identification.algorithm", ""),
            ];
            properties.extend(loaded.map(|(key, value)| (key.to_owned(), value.to_owned())));
            TlsContext::new(side, ContextInputs::read(&properties)?).map(|it| it.config)
        };
        let client = config(Side::Client, if self == Self::Client { &chain } else { &trusted })?;
        handshake(client, config(Side::Server, &trusted)?).map_err(|error| {
            Error::new(
                "ssl.keystore.location",
                format!("a server with the same stores rejects this one: {}", error_message(&error)),
                "use a certificate for serverAuth and clientAuth whose issuer is in the trust store",
            )
        })
    }

    /// Returns an error if the test handshake works with `previous` but not with `next`. It may
    /// fail with both, because a cluster's servers may trust each other's certificates but not
    /// their own.
    pub(crate) fn check_replacement(
        self,
        previous: &TlsContext,
        next: &TlsContext,
    ) -> Result<(), Error> {
        let keeps = |check: &dyn Fn(&TlsContext) -> Result<(), Error>| match check(next) {
            Err(error) if check(previous).is_ok() => Err(error),
            _ => Ok(()),
        };
        keeps(&|it| self.run(it))?;
        keeps(&check_maps_to_principal)?;
        match self {
            Self::ClientAndServer => next.check_keeps_common_name(previous),
            // The servers' certificates are not available here, but they usually have the same
            // issuer as this client's. So check that the new trust store accepts the client's.
            Self::Client if next.pem.trusted != previous.pem.trusted => {
                keeps(&|it| Self::ClientAndServer.run(it))
            }
            Self::Client => Ok(()),
        }
    }
}

/// Fails if client authentication is enabled and `ssl.principal.mapping.rules` maps the key store's
/// certificate to no principal.
fn check_maps_to_principal(context: &TlsContext) -> Result<(), Error> {
    let (key, properties) = ("ssl.principal.mapping.rules", &context.inputs.properties);
    let is_requested =
        non_empty_property(properties, "ssl.client.auth").is_some_and(|it| it != "none");
    let rules = non_empty_property(properties, key).and_then(|it| MappingRules::parse(it).ok());
    match rules.zip(context.chain.first()) {
        Some((rules, leaf)) if is_requested && rules.apply(&leaf.subject).is_none() => {
            Err(Error::new(
                key,
                format!("no rule matches the new certificate, of {}", leaf.subject),
                "keep the previous subject, or first add a rule on every broker",
            ))
        }
        _ => Ok(()),
    }
}

fn handshake(client: Config, server: Config) -> Result<(), rustls::Error> {
    let (Config::Client(client), Config::Server(server)) = (client, server) else {
        unreachable!("built for these sides")
    };
    let name = ServerName::try_from("localhost").expect("a valid name");
    let mut client = Connection::from(ClientConnection::new(client, name)?);
    let mut server = Connection::from(ServerConnection::new(server)?);
    for _ in 0..ROUND_TRIPS {
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
    }
    if client.is_handshaking() || server.is_handshaking() {
        return Err(rustls::Error::HandshakeNotComplete);
    }
    Ok(())
}

fn transfer(source: &mut Connection, target: &mut Connection) -> Result<(), rustls::Error> {
    let mut bytes = Vec::new();
    while source.write_tls(&mut bytes).is_ok_and(|written| written > 0) {}
    let mut unread = &bytes[..];
    while !unread.is_empty() && target.read_tls(&mut unread).is_ok_and(|read| read > 0) {
        target.process_new_packets()?;
    }
    Ok(())
}
