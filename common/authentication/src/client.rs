//! The client end of a SASL exchange.

use std::fmt;
use std::sync::Arc;

use security::ScramMechanism;

use crate::scram::{self, ScramClient};
use crate::token::TokenCache;
pub use crate::token::{Fetch, Token};
use crate::{ConfigError, Error, Mechanism, Properties, UnsupportedMechanism, jaas, property};

/// A mechanism and the credentials for it. Clones share cached tokens.
#[derive(Clone)]
pub struct Login {
    mechanism: Mechanism,
    credentials: Credentials,
}

#[derive(Clone)]
enum Credentials {
    Password { user: String, password: String },
    Bearer { tokens: Arc<TokenCache>, extensions: String },
}

impl Login {
    /// Reads the properties of a Java client, or librdkafka's `sasl.username` and `sasl.password`.
    pub fn from_properties(properties: &Properties) -> Result<Self, ConfigError> {
        let name =
            property(properties, "sasl.mechanism").or(property(properties, "sasl.mechanisms"));
        let mechanism = name.unwrap_or("GSSAPI").parse::<Mechanism>();
        let mechanism = mechanism.map_err(|error| {
            ConfigError::new("sasl.mechanism", error, UnsupportedMechanism::SUGGESTION)
        })?;
        Self::new(mechanism, properties, &jaas::options(mechanism, properties, &[])?)
    }

    /// Creates a login from the client's properties and the `options` of its JAAS entry.
    pub fn new(
        mechanism: Mechanism,
        properties: &Properties,
        options: &Properties,
    ) -> Result<Self, ConfigError> {
        if property(options, "tokenauth").is_some_and(|it| it.eq_ignore_ascii_case("true")) {
            return Err(ConfigError::new(jaas::KEY, Error::DelegationToken, "use a SCRAM user"));
        }
        let required = |name: &str| {
            let value = property(options, name).or(property(properties, &format!("sasl.{name}")));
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
            Credentials::Bearer {
                tokens: Arc::new(TokenCache::new(properties, options)?),
                extensions: extensions.collect(),
            }
        } else {
            Credentials::Password { user: required("username")?, password: required("password")? }
        };
        Ok(Self { mechanism, credentials })
    }

    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// The user name and password, if the mechanism is PLAIN or SCRAM.
    pub fn password(&self) -> Option<(&str, &str)> {
        match &self.credentials {
            Credentials::Password { user, password } => Some((user, password)),
            Credentials::Bearer { .. } => None,
        }
    }

    /// Returns the current OAUTHBEARER token. Calls `fetch` when the token needs refreshing.
    pub fn token(&self, now_ms: i64, fetch: Fetch) -> Result<Token, Error> {
        match &self.credentials {
            Credentials::Bearer { tokens, .. } => tokens.get(now_ms, fetch),
            Credentials::Password { .. } => {
                Err(Error::InvalidToken("the mechanism is not OAUTHBEARER"))
            }
        }
    }

    /// Starts an exchange and returns its first message.
    pub fn start(&self, now_ms: i64, fetch: Fetch) -> Result<(Exchange, Vec<u8>), Error> {
        let (state, message) =
            match (&self.credentials, ScramMechanism::from_name(self.mechanism.name())) {
                (Credentials::Bearer { tokens, extensions }, _) => {
                    let token = tokens.get(now_ms, fetch)?.value;
                    (State::SentToken, format!("n,,\x01auth=Bearer {token}\x01{extensions}\x01"))
                }
                (Credentials::Password { user, password }, None) => {
                    (State::SentPassword, format!("\0{user}\0{password}"))
                }
                (Credentials::Password { user, password }, Some(mechanism)) => {
                    let (prover, message) =
                        ScramClient::new(mechanism, user, password, scram::random_nonce());
                    (State::SentName(prover), message)
                }
            };
        Ok((Exchange(state), message.into()))
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

/// The client's state in a SASL authentication exchange.
pub struct Exchange(State);

enum State {
    SentPassword,
    SentToken,
    SentName(ScramClient),
    SentProof { server_signature: Vec<u8> },
    Ended,
}

impl Exchange {
    /// Reads the server's message. Returns the next one to send, or `None` when the login has succeeded.
    pub fn step(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let state = std::mem::replace(&mut self.0, State::Ended);
        let message = str::from_utf8(message).map_err(|_| Error::Malformed)?;
        match state {
            State::SentToken if !message.is_empty() => {
                Err(Error::InvalidToken("the server rejected it"))
            }
            State::SentPassword | State::SentToken => Ok(None),
            State::SentName(prover) => {
                let (proof, server_signature) = prover.final_message(message)?;
                self.0 = State::SentProof { server_signature };
                Ok(Some(proof.into()))
            }
            State::SentProof { server_signature } => {
                scram::verify_server(message, &server_signature).map(|()| None)
            }
            State::Ended => Err(Error::Malformed),
        }
    }
}
