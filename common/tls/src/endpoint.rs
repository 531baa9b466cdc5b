//! The two ends of a TLS handshake. Their stores can be replaced while connections stay open.

use std::sync::Arc;
use std::{fmt, io};

use rustls::pki_types::{ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::chain::{PeerChain, Side};
use crate::context::{Config, ContextInputs, TlsContext, system_roots};
use crate::stores::pem::encode_certificates;
use crate::stream::{ReadAheadSocket, Stream};
use crate::{Certificate, Error, HandshakeCheck, PemStores, Properties};

/// The key store and trust store of an [`Acceptor`] or [`Connector`]. Clones share them.
#[derive(Clone)]
pub struct CertificateStores {
    side: Side,
    current: watch::Sender<Arc<TlsContext>>,
}

impl CertificateStores {
    fn open(side: Side, properties: &Properties) -> Result<Self, Error> {
        let context = TlsContext::new(side, ContextInputs::read(properties)?)?;
        Ok(Self { side, current: watch::Sender::new(Arc::new(context)) })
    }

    fn context(&self) -> Arc<TlsContext> {
        self.current.borrow().clone()
    }

    /// Reads the files again and returns whether anything changed. After an error the previous stores stay in use.
    pub fn reload(&self) -> Result<bool, Error> {
        self.reconfigure(&self.context().inputs.properties)
    }

    /// Like [`CertificateStores::reload`], but first runs a test handshake ([`HandshakeCheck`]). Keeps the current
    /// stores if the handshake works with them and fails with the new ones.
    pub fn reload_if_handshake_works(&self, trial: HandshakeCheck) -> Result<bool, Error> {
        self.replace(&self.context().inputs.properties, Some(trial))
    }

    /// Runs a test handshake, which fails if a peer with the same stores would reject this server.
    pub fn check_handshake(&self, trial: HandshakeCheck) -> Result<(), Error> {
        trial.run(&self.context())
    }

    /// Checks that these stores can replace `previous`. Returns an error if a test handshake
    /// ([`HandshakeCheck`]) works with `previous` but not with these stores.
    pub fn check_replacement(&self, previous: &Self, trial: HandshakeCheck) -> Result<(), Error> {
        trial.check_replacement(&previous.context(), &self.context())
    }

    /// Like [`CertificateStores::reload`], but with new `ssl.*` properties.
    pub fn reconfigure(&self, properties: &Properties) -> Result<bool, Error> {
        self.replace(properties, None)
    }

    fn replace(
        &self,
        properties: &Properties,
        trial: Option<HandshakeCheck>,
    ) -> Result<bool, Error> {
        let (inputs, current) = (ContextInputs::read(properties)?, self.context());
        if inputs == current.inputs {
            return Ok(false);
        }
        let next = TlsContext::new(self.side, inputs)?;
        if next.chain != current.chain {
            next.check_validity_period()?;
            next.check_keeps_host_names(&current)?;
        }
        if let Some(trial) = trial {
            trial.check_replacement(&current, &next)?;
        }
        self.current.send_replace(Arc::new(next));
        Ok(true)
    }

    /// Fails if the key store's certificate lacks a host name that the previous certificate had.
    pub fn check_keeps_host_names(&self, previous: &Self) -> Result<(), Error> {
        self.context().check_keeps_host_names(&previous.context())
    }

    /// Returns a future that completes when the key store or trust store next changes.
    pub fn changed(&self) -> impl Future<Output = ()> + use<> {
        let (sender, mut changes) = (self.current.clone(), self.current.subscribe());
        async move {
            changes.changed().await.ok();
            drop(sender);
        }
    }

    /// The key store's certificate chain, leaf first.
    pub fn chain(&self) -> Vec<Certificate> {
        self.context().chain.clone()
    }

    /// The certificates of the trust store.
    pub fn trusted(&self) -> Vec<Certificate> {
        self.context().trusted.clone()
    }

    /// Why peers may reject the key store's certificate: it is outside its validity period, or is
    /// X.509 v1.
    pub fn certificate_warning(&self) -> Option<Error> {
        let context = self.context();
        let v1 = context.chain.first().filter(|leaf| leaf.is_v1).map(|leaf| {
            let reason = format!(
                "the certificate of {} is X.509 v1, which Janus servers and tools reject",
                leaf.subject
            );
            Error::new(
                "ssl.keystore.location",
                reason,
                "reissue it with a subjectAltName extension",
            )
        });
        context.check_validity_period().err().or(v1)
    }
}

impl fmt::Debug for CertificateStores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stores").finish_non_exhaustive()
    }
}

/// Accepts TLS connections as a server.
#[derive(Clone, Debug)]
pub struct Acceptor(CertificateStores);

impl Acceptor {
    pub fn new(properties: &Properties) -> Result<Self, Error> {
        CertificateStores::open(Side::Server, properties).map(Self)
    }

    pub fn stores(&self) -> &CertificateStores {
        &self.0
    }

    /// Checks the certificates of an earlier handshake against the current trust store and time. The
    /// error is the reason why they are no longer trusted.
    pub fn verify_client(&self, PeerChain(chain): &PeerChain) -> Result<(), String> {
        let context = self.0.context();
        let trust = context.trust.as_ref().ok_or("the listener has no trust store")?;
        let verified = trust.verify(Side::Client, &chain[0], &chain[1..], UnixTime::now());
        verified.map_err(|it| crate::chain::error_message(&it))
    }

    /// Waits for the first byte and returns whether it starts a TLS handshake. Fails with `UnexpectedEof`
    /// for a port probe, which sends nothing.
    pub async fn starts_with_handshake(socket: &TcpStream) -> io::Result<bool> {
        const HANDSHAKE_RECORD: u8 = 22;
        let mut first = [0];
        match socket.peek(&mut first).await {
            Ok(0) | Err(_) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => Ok(first == [HANDSHAKE_RECORD]),
        }
    }

    /// Performs the handshake. The caller limits its duration. A rejected peer yields `InvalidData`.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        // Wait for the first byte, so that no TLS state is allocated for a peer that sends nothing.
        let is_tls = Self::starts_with_handshake(&socket).await?;
        let Config::Server(config) = &self.0.context().config else {
            unreachable!("opened for a server")
        };
        match Box::pin(TlsAcceptor::from(config.clone()).accept(ReadAheadSocket::new(socket))).await
        {
            Ok(stream) => Ok(Stream::encrypted(stream.into())),
            Err(error) if is_tls => Err(io::Error::new(error.kind(), error_message(&error))),
            Err(_) => {
                Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not use TLS"))
            }
        }
    }
}

/// Opens TLS connections as a client.
#[derive(Clone, Debug)]
pub struct Connector(CertificateStores);

impl Connector {
    pub fn new(properties: &Properties) -> Result<Self, Error> {
        CertificateStores::open(Side::Client, properties).map(Self)
    }

    pub fn stores(&self) -> &CertificateStores {
        &self.0
    }

    pub fn pem(&self) -> PemStores {
        self.0.context().pem.clone()
    }

    /// The trust store as PEM, or the system's authorities if there is none.
    pub fn trusted_pem(&self) -> String {
        self.pem().trusted.unwrap_or_else(|| encode_certificates(system_roots()))
    }

    /// Performs the handshake and verifies that the server is `host`. The caller limits its duration.
    /// A rejected certificate yields `InvalidData`.
    pub async fn connect(&self, host: &str, socket: TcpStream) -> io::Result<Stream> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let Config::Client(config) = &self.0.context().config else {
            unreachable!("opened for a client")
        };
        let handshake = Box::pin(
            TlsConnector::from(config.clone()).connect(name, ReadAheadSocket::new(socket)),
        );
        let stream = handshake.await.map_err(|error| {
            io::Error::new(error.kind(), format!("TLS handshake failed: {}", error_message(&error)))
        })?;
        Ok(Stream::encrypted(stream.into()))
    }
}

fn error_message(error: &io::Error) -> String {
    let of_tls = error.get_ref().and_then(|it| it.downcast_ref());
    of_tls.map_or_else(|| error.to_string(), crate::chain::error_message)
}
