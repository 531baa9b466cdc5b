//! Key stores, trust stores and TLS connections, configured with Kafka's `ssl.*` properties.
//!
//! ```text
//!  ssl.* properties --> stores (PEM, PKCS#12, JKS) --> context --> Acceptor, Connector --> Stream
//! ```
//!
//! rustls does the protocol. `verify` adapts its certificate checks to what Java accepts, and
//! `certificate` formats names as Java does. Revocation lists and session resumption are not supported.

mod certificate;
mod chain;
mod context;
mod endpoint;
mod error;
mod handshakes;
pub mod http;
pub mod issue;
mod stores;
mod stream;
mod trial;
mod verify;
mod zookeeper;

pub use certificate::Certificate;
pub use chain::PeerChain;
pub use context::PemStores;
pub use endpoint::{Acceptor, CertificateStores, Connector};
pub use error::Error;
pub use handshakes::{HandshakeLimiter, HandshakeSlot};
pub use stream::Stream;
pub use trial::HandshakeCheck;
pub use zookeeper::ZooKeeperSecurity;

/// Settings by their Kafka names, without a listener prefix.
pub type Properties = std::collections::BTreeMap<String, String>;

fn non_empty_property<'a>(properties: &'a Properties, key: &str) -> Option<&'a str> {
    properties.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}
