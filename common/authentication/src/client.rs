//! The client end of a SASL exchange.

use std::fmt;
use std::sync::Arc;

use security::ScramMechanism;

use crate::scram::{self, ScramClient};
use crate::token::TokenCache;
pub use crate::token::{Token, UrlFetcher};
use crate::{
    ConfigError, Error, Mechanism, Properties, UnsupportedMechanism, jaas, non_empty_property,
};

/// A mechanism and the credentials for it. Clones share cached tokens.
#[derive(Clone)]
pub struct ClientCredentials {
    mechanism: Mechanism,
    credentials: CredentialSource,
}

#[derive(Clone)]
enum CredentialSource {
    Password { user: String, password: String },
    Bearer { tokens: Arc<TokenCache>, extensions: String },
}

impl ClientCredentials {
    /// Reads the properties of a Java client, or librdkafka's `sasl.username` and `sasl.password`.
    pub fn from_properties(properties: &Properties) -> Result<Self, ConfigError> {
        let name = non_empty_property(properties, "sasl.mechanism")
            .or(non_empty_property(properties, "sasl.mechanisms"));
        let mechanism = name.unwrap_or("GSSAPI").parse::<Mechanism>();
        let mechanism = mechanism.map_err(unsupported)?;
        Self::new(mechanism, properties, &jaas::login_module_options(mechanism, properties, &[])?)
    }

    /// Creates a login from the client's properties and the `options` of its JAAS entry.
    pub fn new(
        mechanism: Mechanism,
        properties: &Properties,
        options: &Properties,
    ) -> Result<Self, ConfigError> {
        if mechanism == Mechanism::Gssapi {
            return Err(unsupported(UnsupportedMechanism::gssapi()));
        }
        if non_empty_property(options, "tokenauth")
            .is_some_and(|it| it.eq_ignore_ascii_case("true"))
        {
            return Err(ConfigError::new(jaas::KEY, Error::DelegationToken, "use a SCRAM user"));
        }
        let required = |name: &str| {
            let value = non_empty_property(options, name)
                .or(non_empty_property(properties, &format!("sasl.{name}")));
            let reason = format!("{mechanism} requires a {name}");
            value.map(String::from).ok_or_else(|| {
                ConfigError::new(
                    jaas::KEY,
                    reason,
                    format!("add {name}=\"...\" to the login module"),
                )
            })
        };
        let credentials = if mechanism == Mechanism::OAuthBearer {
            let extensions = options.iter().filter_map(|(key, value)| {
                let name = key
                    .strip_prefix("extension_")
                    .or(key.strip_prefix("unsecuredLoginExtension_"))?;
                Some(format!("{name}={value}\x01"))
            });
            CredentialSource::Bearer {
                tokens: Arc::new(TokenCache::new(properties, options)?),
                extensions: extensions.collect(),
            }
        } else {
            CredentialSource::Password {
                user: required("username")?,
                password: required("password")?,
            }
        };
        Ok(Self { mechanism, credentials })
    }

    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// The user name and password, if the mechanism is PLAIN or SCRAM.
    pub fn password(&self) -> Option<(&str, &str)> {
        match &self.credentials {
            CredentialSource::Password { user, password } => Some((user, password)),
            CredentialSource::Bearer { .. } => None,
        }
    }

    /// Returns the current OAUTHBEARER token. Calls `fetch` when the token needs refreshing.
    pub fn get_or_refresh_token(&self, now_ms: i64, fetch: UrlFetcher) -> Result<Token, Error> {
        match &self.credentials {
            CredentialSource::Bearer { tokens, .. } => tokens.get_or_refresh(now_ms, fetch),
            CredentialSource::Password { .. } => {
                Err(Error::InvalidToken("the mechanism is not OAUTHBEARER"))
            }
        }
    }

    /// Starts an exchange and returns its first message.
    pub fn start_exchange(
        &self,
        now_ms: i64,
        fetch: UrlFetcher,
    ) -> Result<(Exchange, Vec<u8>), Error> {
        let (state, message) =
            match (&self.credentials, ScramMechanism::from_name(self.mechanism.name())) {
                (CredentialSource::Bearer { tokens, extensions }, _) => {
                    let token = tokens.get_or_refresh(now_ms, fetch)?.value;
                    (
                        ExchangeState::SentToken,
                        format!("n,,\x01auth=Bearer {token}\x01{extensions}\x01"),
                    )
                }
                (CredentialSource::Password { user, password }, None) => {
                    (ExchangeState::SentPassword, format!("\0{user}\0{password}"))
                }
                (CredentialSource::Password { user, password }, Some(mechanism)) => {
                    let (prover, message) =
                        ScramClient::new(mechanism, user, password, scram::random_nonce());
                    (ExchangeState::SentName(prover), message)
                }
            };
        Ok((Exchange(state), message.into()))
    }
}

fn unsupported(error: UnsupportedMechanism) -> ConfigError {
    ConfigError::new("sasl.mechanism", error, UnsupportedMechanism::SUGGESTION)
}

impl fmt::Debug for ClientCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

/// The client's state in a SASL authentication exchange.
pub struct Exchange(ExchangeState);

enum ExchangeState {
    SentPassword,
    SentToken,
    SentName(ScramClient),
    SentProof { server_signature: Vec<u8> },
    Ended,
}

impl Exchange {
    /// Reads the server's message. Returns the next one to send, or `None` when the login has succeeded.
    pub fn step(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let state = std::mem::replace(&mut self.0, ExchangeState::Ended);
        let message = str::from_utf8(message).map_err(|_| Error::Malformed)?;
        match state {
            ExchangeState::SentToken if !message.is_empty() => {
                Err(Error::InvalidToken("the server rejected it"))
            }
            ExchangeState::SentPassword | ExchangeState::SentToken => Ok(None),
            ExchangeState::SentName(prover) => {
                let (proof, server_signature) = prover.final_message(message)?;
                self.0 = ExchangeState::SentProof { server_signature };
                Ok(Some(proof.into()))
            }
            ExchangeState::SentProof { server_signature } => {
                scram::verify_server(message, &server_signature).map(|()| None)
            }
            ExchangeState::Ended => Err(Error::Malformed),
        }
    }
}
