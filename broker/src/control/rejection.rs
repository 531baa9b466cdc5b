//! Tracks whether the controllers' metadata store conflicts with metadata that was seen earlier,
//! for example after data loss. Health checks and `janus status` report the conflict.

use grpc::DescribeQuorumReply;
use metadata::identity::StoreConflict;
use tokio::sync::watch;

/// The latest report that the metadata store conflicts with metadata seen earlier, for example
/// after losing data. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct LatestStoreConflict(watch::Sender<Option<DescribeQuorumReply>>);

impl LatestStoreConflict {
    /// Saves a controller's response if it reports that the metadata store conflicts with metadata
    /// seen earlier.
    pub(super) fn record_reply(&self, reply: &DescribeQuorumReply) {
        if let Some(conflict) = &reply.store_conflict
            && self.0.send_replace(Some(without_standby_fetch_times(reply.clone()))).is_none()
        {
            match conflict.needs_migration {
                true => tracing::warn!("{}", conflict.message),
                false => {
                    tracing::error!("{}; this broker keeps its logs and metadata", conflict.message)
                }
            }
        }
    }

    /// Records that this broker found the metadata store to conflict with metadata it saw earlier.
    pub(super) fn record_conflict(&self, conflict: &StoreConflict) {
        let store_conflict =
            Some(grpc::StoreConflict { message: conflict.to_string(), ..Default::default() });
        self.record_reply(&DescribeQuorumReply {
            active_id: -1,
            store_conflict,
            ..Default::default()
        });
    }

    /// Clears the recorded metadata store conflict, once the broker accepts a metadata update.
    pub(super) fn clear(&self) {
        if self.0.send_if_modified(|reply| reply.take().is_some()) {
            tracing::info!("the metadata store conflict is resolved");
        }
    }

    /// The DescribeQuorum response that reported the current metadata store conflict, if any.
    pub fn reply(&self) -> Option<DescribeQuorumReply> {
        self.0.borrow().clone()
    }

    pub fn conflict(&self) -> Option<grpc::StoreConflict> {
        self.reply()?.store_conflict
    }

    /// Describes how the metadata store conflicts with metadata seen earlier, and the remedy.
    pub fn message(&self) -> Option<String> {
        Some(self.conflict()?.message)
    }

    /// Waits until a controller reports that it has stopped serving brokers, because its metadata
    /// store conflicts with metadata seen earlier.
    pub async fn wait_for_controller_halt(&self) {
        let is_halted = |reply: &Option<DescribeQuorumReply>| {
            reply.iter().flat_map(|it| &it.store_conflict).any(|it| it.halted)
        };
        // Ignore the result: `self` owns the watch sender, so the channel cannot close.
        self.0.subscribe().wait_for(is_halted).await.ok();
    }
}

/// Clears the last-fetch timestamps in a standby controller's DescribeQuorum response. A standby
/// reports only its own timestamp, which would make all other voters look unreachable.
fn without_standby_fetch_times(mut reply: DescribeQuorumReply) -> DescribeQuorumReply {
    if reply.members.iter().filter(|it| it.last_fetch_timestamp_ms >= 0).count() == 1 {
        reply.members.iter_mut().for_each(|it| it.last_fetch_timestamp_ms = -1);
    }
    reply
}
