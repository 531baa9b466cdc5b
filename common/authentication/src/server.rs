//! The server end of a SASL exchange.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Digest, SHA256, digest};
use security::{ScramCredential, ScramMechanism};

use crate::oauth::Validator;
use crate::scram::{self, ScramServer};
use crate::{ConfigError, Error, Mechanism, Properties, jaas, kerberos};

/// The message that tells an OAUTHBEARER client that its token was rejected.
pub const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// How a listener checks the credentials of one mechanism.
#[derive(Clone)]
pub enum Verifier {
    /// SASL/PLAIN, with each user's password digest. Comparing digests instead of passwords keeps
    /// the timing from revealing a password's length.
    Plain(Arc<BTreeMap<String, Digest>>),
    Scram(ScramMechanism),
    OAuthBearer(Arc<Validator>),
    Kerberos(Arc<kerberos::Validator>),
}

impl Verifier {
    /// Creates a verifier from the listener's properties and the `options` of its JAAS entry. For
    /// GSSAPI it accepts no ticket, because the caller must load the keytab.
    pub fn new(
        mechanism: Mechanism,
        properties: &Properties,
        options: &Properties,
    ) -> Result<Self, ConfigError> {
        Ok(match mechanism {
            Mechanism::ScramSha256 => Self::Scram(ScramMechanism::Sha256),
            Mechanism::ScramSha512 => Self::Scram(ScramMechanism::Sha512),
            Mechanism::OAuthBearer => {
                Self::OAuthBearer(Arc::new(Validator::new(properties, options)?))
            }
            Mechanism::Gssapi => {
                let rules =
                    properties.get(kerberos::NameRules::KEY).map_or("DEFAULT", String::as_str);
                Self::Kerberos(Arc::new(kerberos::Validator {
                    acceptor: None,
                    rules: kerberos::NameRules::parse(rules)?,
                    default_realm: String::new(),
                }))
            }
            Mechanism::Plain => {
                let users = options.iter().filter_map(|(key, password)| {
                    Some((
                        key.strip_prefix("user_")?.to_owned(),
                        digest(&SHA256, password.as_bytes()),
                    ))
                });
                let users: BTreeMap<_, _> = users.collect();
                if users.is_empty() {
                    let suggestion =
                        "configure a PlainLoginModule with user_NAME=\"PASSWORD\" options";
                    return Err(ConfigError::new(jaas::KEY, "PLAIN has no users", suggestion));
                }
                Self::Plain(Arc::new(users))
            }
        })
    }

    /// Whether valid tokens would be rejected, because no key set has been loaded yet.
    pub fn lacks_keys(&self) -> bool {
        matches!(self, Self::OAuthBearer(validator) if validator.lacks_keys())
    }

    pub fn start_exchange(&self) -> Exchange {
        Exchange(ExchangeState::Started(self.clone()))
    }
}

/// A login in progress. It accepts no message after it has succeeded or failed.
pub struct Exchange(ExchangeState);

enum ExchangeState {
    Started(Verifier),
    Challenged(Box<ScramServer>),
    Kerberos(Box<kerberos::Login>),
    Ended,
}

/// What the server does next after a valid SASL message from the client.
#[derive(Debug, PartialEq, Eq)]
pub enum StepOutcome {
    /// Send this SASL challenge to the client, and wait for its next message.
    Challenge(Vec<u8>),
    Authenticated {
        user: String,
        response: Vec<u8>,
        expires_ms: Option<i64>,
    },
}

impl Exchange {
    pub fn step(
        &mut self,
        message: &[u8],
        now_ms: i64,
        lookup: impl FnOnce(&str, ScramMechanism) -> Option<ScramCredential>,
    ) -> Result<StepOutcome, Error> {
        let state = std::mem::replace(&mut self.0, ExchangeState::Ended);
        let text = str::from_utf8(message).map_err(|_| Error::Malformed);
        match state {
            ExchangeState::Started(Verifier::Kerberos(validator)) => {
                self.step_kerberos(kerberos::Login::new(validator)?, message, now_ms)
            }
            ExchangeState::Kerberos(login) => self.step_kerberos(*login, message, now_ms),
            ExchangeState::Started(Verifier::Plain(users)) => authenticate_plain(&users, text?),
            ExchangeState::Started(Verifier::OAuthBearer(validator)) => {
                authenticate_bearer(&validator, text?, now_ms)
            }
            ExchangeState::Started(Verifier::Scram(mechanism)) => {
                let (challenge, response) =
                    ScramServer::new(mechanism, text?, &scram::random_nonce(), |user| {
                        lookup(user, mechanism)
                    })?;
                self.0 = ExchangeState::Challenged(Box::new(challenge));
                Ok(StepOutcome::Challenge(response.into()))
            }
            ExchangeState::Challenged(challenge) => {
                let response = challenge.verify(text?)?.into();
                Ok(StepOutcome::Authenticated { user: challenge.user, response, expires_ms: None })
            }
            ExchangeState::Ended => Err(Error::Malformed),
        }
    }

    fn step_kerberos(
        &mut self,
        login: kerberos::Login,
        message: &[u8],
        now_ms: i64,
    ) -> Result<StepOutcome, Error> {
        Ok(match login.step(message)? {
            kerberos::Step::Challenge(login, challenge) => {
                self.0 = ExchangeState::Kerberos(login);
                StepOutcome::Challenge(challenge)
            }
            kerberos::Step::User { name, lifetime_s } => {
                let expires_ms = Some(now_ms + 1000 * i64::from(lifetime_s));
                StepOutcome::Authenticated { user: name, response: Vec::new(), expires_ms }
            }
        })
    }
}

fn authenticate_plain(
    users: &BTreeMap<String, Digest>,
    message: &str,
) -> Result<StepOutcome, Error> {
    let [authorization_id, user, password] = message.splitn(4, '\0').collect::<Vec<_>>()[..] else {
        return Err(Error::Malformed);
    };
    let offered = digest(&SHA256, password.as_bytes());
    let matches = users
        .get(user)
        .is_some_and(|known| verify_slices_are_equal(known.as_ref(), offered.as_ref()).is_ok());
    if !matches || user.is_empty() || password.is_empty() {
        return Err(Error::InvalidCredentials);
    }
    if !authorization_id.is_empty() && authorization_id != user {
        return Err(Error::AuthorizationId);
    }
    Ok(StepOutcome::Authenticated { user: user.into(), response: Vec::new(), expires_ms: None })
}

fn authenticate_bearer(
    validator: &Validator,
    message: &str,
    now_ms: i64,
) -> Result<StepOutcome, Error> {
    let (authorization_id, pairs) = scram::split_gs2_header(message)?;
    let value = pairs.split('\x01').find_map(|pair| pair.strip_prefix("auth=")?.split_once(' '));
    let (_, token) = value
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        .ok_or(Error::Malformed)?;
    let (user, expires_ms) = validator.validate(token.trim(), now_ms)?;
    if authorization_id.is_some_and(|id| id != user) {
        return Err(Error::AuthorizationId);
    }
    Ok(StepOutcome::Authenticated { user, response: Vec::new(), expires_ms: Some(expires_ms) })
}
