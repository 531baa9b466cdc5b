//! The sender and receiver identities in every raft message.
//!
//! A frame carries the cluster id, and the node id and directory id of both sides. A controller
//! accepts only frames for its current identity, so a message for the directory that it had before
//! it was wiped never reaches raft.

use std::sync::Arc;

use grpc::RaftFrame;
use metadata::ControllerId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;
use util::errors::root_cause;
use uuid::Uuid;

use crate::types::{FORMAT, NodeKey};

/// The maximum payload of one snapshot frame.
pub(crate) const CHUNK_BYTES_MAX: usize = 1 << 20;

/// This controller's identity, which is included in every frame that it sends.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub cluster_id: Arc<str>,
    pub key: NodeKey,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum FrameRecipient {
    Exactly(NodeKey),
    /// The controller with this node id, whatever its directory id.
    AnyDirectory(ControllerId),
}

impl Identity {
    pub(crate) fn frame(&self, to: FrameRecipient, message: &impl Serialize) -> RaftFrame {
        let payload = postcard::to_vec(message).expect("a Vec takes everything");
        self.frame_bytes(to, payload)
    }

    pub(crate) fn frame_bytes(&self, to: FrameRecipient, payload: Vec<u8>) -> RaftFrame {
        let (to_id, to_directory_id) = match to {
            FrameRecipient::Exactly(key) => (key.id, key.directory_id.to_string()),
            FrameRecipient::AnyDirectory(id) => (id, String::new()),
        };
        RaftFrame {
            format: FORMAT,
            cluster_id: self.cluster_id.to_string(),
            from_id: self.key.id,
            from_directory_id: self.key.directory_id.to_string(),
            to_id,
            to_directory_id,
            payload: payload.into(),
            lease_ms: None,
        }
    }

    /// Checks that the frame is for this controller and its current directory id, and returns the
    /// sender.
    pub(crate) fn check_recipient_and_get_sender(
        &self,
        frame: &RaftFrame,
    ) -> Result<NodeKey, Status> {
        let from = self.check_ignoring_directory(frame)?;
        if frame.to_directory_id != self.key.directory_id.to_string() {
            return Err(Status::failed_precondition(format!(
                "controller {} has directory {}, not {}: if it was reformatted, remove the \
                 voter with the old directory and add the new one",
                self.key.id, self.key.directory_id, frame.to_directory_id
            )));
        }
        Ok(from)
    }

    /// Checks that the frame is for this controller, ignoring the directory id, and returns the
    /// sender.
    pub(crate) fn check_ignoring_directory(&self, frame: &RaftFrame) -> Result<NodeKey, Status> {
        if frame.format != FORMAT {
            return Err(Status::failed_precondition(format!(
                "the raft frame has format {}, but controller {} uses {FORMAT}: upgrade the older controller",
                frame.format, self.key.id
            )));
        }
        if *frame.cluster_id != *self.cluster_id {
            return Err(Status::failed_precondition(format!(
                "controller {} belongs to cluster {}, not {}",
                self.key.id, self.cluster_id, frame.cluster_id
            )));
        }
        if frame.to_id != self.key.id {
            return Err(Status::failed_precondition(format!(
                "this is controller {}, not {}",
                self.key.id, frame.to_id
            )));
        }
        let directory_id = Uuid::parse_str(&frame.from_directory_id).map_err(|_| {
            Status::invalid_argument(format!(
                "'{}' is not a valid directory id",
                frame.from_directory_id.escape_debug()
            ))
        })?;
        Ok(NodeKey { id: frame.from_id, directory_id })
    }
}

/// Decodes the message in a frame that has been checked.
pub(crate) fn decode_payload<T: DeserializeOwned>(frame: &RaftFrame) -> Result<T, Status> {
    postcard::from_bytes(&frame.payload).map_err(|error| {
        let cause = root_cause(&error);
        Status::invalid_argument(format!("raft message from {}: {cause}", frame.from_id))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(id: ControllerId, disk: u128) -> Identity {
        let key = NodeKey { id, directory_id: Uuid::from_u128(disk) };
        Identity { cluster_id: "cluster".into(), key }
    }

    #[test]
    fn a_frame_is_accepted_only_by_its_intended_receiver() {
        let (one, two) = (identity(1, 1), identity(2, 2));
        let frame = one.frame(FrameRecipient::Exactly(two.key), &7u32);
        assert_eq!(two.check_recipient_and_get_sender(&frame).unwrap(), one.key);
        assert_eq!(decode_payload::<u32>(&frame).unwrap(), 7);

        let wiped = identity(2, 3);
        assert!(
            wiped
                .check_recipient_and_get_sender(&frame)
                .unwrap_err()
                .message()
                .contains("reformatted")
        );
        assert!(identity(3, 3).check_recipient_and_get_sender(&frame).is_err());
        assert!(
            Identity { cluster_id: "other".into(), ..two.clone() }
                .check_recipient_and_get_sender(&frame)
                .is_err()
        );
        assert!(
            two.check_recipient_and_get_sender(&RaftFrame { format: FORMAT + 1, ..frame.clone() })
                .is_err()
        );
        assert!(
            two.check_recipient_and_get_sender(&RaftFrame {
                from_directory_id: "x".into(),
                ..frame
            })
            .is_err()
        );

        let hello = one.frame(FrameRecipient::AnyDirectory(2), &());
        assert!(wiped.check_ignoring_directory(&hello).is_ok());
        assert!(wiped.check_recipient_and_get_sender(&hello).is_err());
    }
}
