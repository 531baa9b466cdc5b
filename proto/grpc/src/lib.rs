//! The gRPC services between brokers, controllers and tools, generated from `proto/*.proto`.
//!
//! Metadata is sent as opaque bytes, encoded by the crate `metadata`. `auth` authenticates the
//! servers of a cluster to each other, and `client` connects to a controller.

pub mod auth;
pub mod client;
mod secret;

mod generated {
    #![allow(unreachable_pub, unused_qualifications, clippy::all)]

    tonic::include_proto!("janus.v1");
}

pub use generated::*;

/// The maximum size of a received gRPC message. Metadata batches are split at 1 MiB, well below it.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// TLS on the controller listener. The default is plaintext.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    pub connector: Option<tls::Connector>,
    pub acceptor: Option<tls::Acceptor>,
    /// Whether plaintext connections are accepted even though TLS is configured.
    pub is_optional: bool,
}

impl DescribeQuorumReply {
    /// The finalized `janus.version`, if the active controller of a formed cluster responded to a
    /// request without `seeks_active`. Level 1 is not stored, and its release sends no build.
    pub fn finalized_level(&self) -> Option<i16> {
        let Some(features) = &self.features else {
            return (self.build.is_none() && self.active_id == self.answered_by).then_some(1);
        };
        match features.finalized.iter().find(|it| it.name == "janus.version") {
            Some(it) => it.level.try_into().ok(),
            None => features.servers.iter().any(|it| !it.controller).then_some(1),
        }
    }

    /// Returns an error message with advice if any server has rejected the metadata store, for
    /// example because the server's data belongs to another cluster.
    pub fn store_rejection_message(&self) -> Option<String> {
        if let Some(conflict) = &self.store_conflict {
            return Some(conflict.message.clone());
        }
        (!self.store_rejected_by.is_empty()).then(|| {
            format!(
                "metadata store rejected by {}, whose data belongs to another store with the same cluster \
                 id; check the data directories and controller addresses there, and if they were \
                 restored from a backup, follow \"Replacing a machine\" in docs/operations/changing-a-cluster.md",
                self.store_rejected_by.join(", ")
            )
        })
    }
}

impl From<conditions::Condition> for Condition {
    fn from(condition: conditions::Condition) -> Self {
        let conditions::Condition { name, title, severity, count, messages, remedy, manual } =
            condition;
        let (severity, count) = (severity.as_str().into(), count as u64);
        Self { name, title, severity, count, messages, remedy, manual }
    }
}

impl From<Condition> for conditions::Condition {
    fn from(condition: Condition) -> Self {
        let Condition { name, title, severity, count, messages, remedy, manual } = condition;
        let (severity, count) = (conditions::Severity::from_name(&severity), count as usize);
        Self { name, title, severity, count, messages, remedy, manual }
    }
}
