//! Reminds leaders of the share partitions that they must load even without a consumer.
//!
//! A partition leader reads a share partition's state from the share coordinator only when a share
//! session uses that partition. So after a failover, for example, only the share coordinator knows
//! that dead letters are due, or that the offsets must be compared with the new leader's log. It
//! opens a session that wants no records, and closes it again. The leader then keeps the state
//! until its work is done.

use std::slice;
use std::time::Duration;

use futures::StreamExt;
use kafka::ErrorCode;
use kafka::messages::share_fetch::{FetchPartition, FetchTopic};
use kafka::messages::{ShareFetchRequest, ShareFetchResponse};
use share_state::{FINAL_EPOCH, INITIAL_EPOCH, SharePartitionKey};
use tokio::time::Instant;

use super::coordinator::partition_of;
use super::services::Services;
use crate::peer_channel::BatchedRequest;

/// The pause between rounds doubles from the last change of the metadata on, because a coordinator
/// or a leader may not have been ready.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How many sessions are open at a time.
const CONCURRENT_SESSIONS: usize = 16;

impl BatchedRequest for ShareFetchRequest {
    type Item = Self;
    type Result = ();
    const VERSION: i16 = 2;
    /// A session belongs to its connection.
    const CONNECTIONS: usize = 1;

    fn from_items(items: Vec<Self>) -> Vec<Self> {
        if items.is_empty() { vec![Self::default()] } else { items }
    }

    /// The request without items is invalid, because it names no group.
    fn results(response: ShareFetchResponse) -> Vec<()> {
        Vec::from_iter((response.error_code != ErrorCode::InvalidRequest.code()).then_some(()))
    }
}

pub(super) async fn run(services: &Services) {
    let (mut metadata, mut pause) = (services.membership.images.changes(), PAUSE_MAX);
    loop {
        pause = tokio::select! {
            biased;
            Ok(()) = metadata.changed() => PAUSE_MIN,
            () = tokio::time::sleep(pause) => (pause * 2).min(PAUSE_MAX),
        };
        let started = Instant::now();
        let due = futures::stream::iter(services.state.coordinator.needing_their_leader().await);
        // The search visits every share partition, so it may take only a tenth of the time.
        let rest = tokio::time::sleep((started.elapsed() * 10).clamp(PAUSE_MIN, PAUSE_MAX));
        due.for_each_concurrent(CONCURRENT_SESSIONS, |key| remind(services, key)).await;
        rest.await;
    }
}

/// Ignores failures, because the next round repeats the reminder.
async fn remind(services: &Services, key: SharePartitionKey) {
    let found = {
        let image = services.image();
        let partition = partition_of(&image, (key.topic_id, key.partition));
        partition.and_then(|it| Some((it.id.clone(), it.leader?)))
    };
    let Some((id, leader)) = found else { return };
    let partitions = vec![FetchPartition { partition_index: key.partition, ..Default::default() }];
    let request = ShareFetchRequest {
        group_id: Some((&*key.group_id).into()),
        member_id: Some(format!("coordinator-{id}").as_str().into()),
        topics: vec![FetchTopic { topic_id: key.topic_id, partitions }],
        max_records: 0,
        ..Default::default()
    };
    for share_session_epoch in [INITIAL_EPOCH, FINAL_EPOCH] {
        let request = ShareFetchRequest { share_session_epoch, ..request.clone() };
        services.reminders.call(leader, slice::from_ref(&id), request).await;
    }
}
