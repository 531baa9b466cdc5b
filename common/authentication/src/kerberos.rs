//! The server end of SASL/GSSAPI (RFC 4752), around a library that checks Kerberos tickets.
//!
//! ```text
//! client: ticket                      server: its own proof, if the client asks for one
//! client: (empty), after a proof      server: wrapped offer of security layers
//! client: wrapped choice              server: (empty)
//! ```
//!
//! As in Kafka, no security layer is offered, and the client's authorization ID is ignored.

use std::sync::Arc;

use crate::Error;
pub use crate::kerberos_names::NameRules;

/// The bit of "no security layer", which a maximum message size of zero follows.
const NO_LAYER: u8 = 1;

/// The keys of a server. Its methods, and those of its contexts, may block. Errors hold no secret.
pub trait Acceptor: Send + Sync {
    fn new_context(&self) -> Result<Box<dyn SecurityContext>, String>;
}

pub trait SecurityContext: Send {
    fn accept(&mut self, token: &[u8]) -> Result<AcceptedToken, String>;
    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String>;
    fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, String>;
}

pub struct AcceptedToken {
    pub response: Vec<u8>,
    /// The client's principal, once the context is established.
    pub client: Option<String>,
    /// How long the ticket stays valid, once the context is established.
    pub lifetime_s: u32,
}

/// How a listener checks tickets, and names their users.
pub struct Validator {
    /// `None` while the settings of another machine are checked.
    pub acceptor: Option<Arc<dyn Acceptor>>,
    pub rules: NameRules,
    pub default_realm: String,
}

pub(crate) struct Login {
    validator: Arc<Validator>,
    context: Box<dyn SecurityContext>,
    awaited: Awaited,
    lifetime_s: u32,
}

/// The client's next message. The text is its principal.
enum Awaited {
    Token,
    Acknowledgment(String),
    Choice(String),
}

pub(crate) enum Step {
    Challenge(Box<Login>, Vec<u8>),
    User { name: String, lifetime_s: u32 },
}

impl Login {
    pub(crate) fn new(validator: Arc<Validator>) -> Result<Self, Error> {
        let acceptor = validator.acceptor.as_ref().ok_or_else(|| failure("no keytab".into()))?;
        Ok(Self {
            context: acceptor.new_context().map_err(failure)?,
            validator,
            awaited: Awaited::Token,
            lifetime_s: 0,
        })
    }

    pub(crate) fn step(mut self, message: &[u8]) -> Result<Step, Error> {
        match std::mem::replace(&mut self.awaited, Awaited::Token) {
            Awaited::Token => {
                let AcceptedToken { response, client, lifetime_s } =
                    self.context.accept(message).map_err(failure)?;
                self.lifetime_s = lifetime_s;
                match client {
                    Some(client) if response.is_empty() => self.offer_layers(client),
                    client => {
                        self.awaited = client.map_or(Awaited::Token, Awaited::Acknowledgment);
                        Ok(Step::Challenge(self.into(), response))
                    }
                }
            }
            Awaited::Acknowledgment(client) if message.is_empty() => self.offer_layers(client),
            Awaited::Acknowledgment(_) => Err(Error::Malformed),
            Awaited::Choice(client) => match self.context.unwrap(message).map_err(failure)?[..] {
                [layers, _, _, _, ..] if layers & NO_LAYER != 0 => {
                    let Validator { rules, default_realm, .. } = &*self.validator;
                    let user = rules.apply(&client, default_realm);
                    user.map(|name| Step::User { name, lifetime_s: self.lifetime_s })
                        .ok_or_else(|| Error::UnmappedPrincipal(excerpt(&client)))
                }
                _ => Err(failure(
                    "the client requires a security layer: use SASL_SSL instead".into(),
                )),
            },
        }
    }

    fn offer_layers(mut self, client: String) -> Result<Step, Error> {
        let offer = self.context.wrap(&[NO_LAYER, 0, 0, 0]).map_err(failure)?;
        self.awaited = Awaited::Choice(client);
        Ok(Step::Challenge(self.into(), offer))
    }
}

/// The library's messages quote the names in a ticket, which anyone can choose.
fn failure(reason: String) -> Error {
    Error::Kerberos(excerpt(&reason))
}

fn excerpt(text: &str) -> String {
    util::text::escape(&text[..text.floor_char_boundary(500)]).into_owned()
}
