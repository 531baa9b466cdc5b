//! Reports this controller's transactions, and the znodes of the sessions, to the flight recorder.
//!
//! Values and names are recorded only for the znodes that [`Disclosure::of`] lists, so a new kind of
//! znode is confidential until it is added there.

use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;
use metadata::{Broker, ClusterImage, ModeRecord, Partition, TopicPartition};
use recorder::{StoreEvent, Znode, ZnodeChange, ZnodeOperation};
use tokio::time::{sleep, timeout};
use zookeeper_client::{Client, Error, MultiReadResult, MultiWriteResult, OneshotWatcher};

use crate::leadership::ElectionState;
use crate::znodes::plan::Change;
use crate::znodes::{BROKER_IDS, CANDIDATES, CONTROLLER, CONTROLLER_EPOCH, MODE, json};

/// How many of a transaction's changes are listed.
const CHANGES_MAX: usize = 4;
const VALUE_BYTES_MAX: usize = 512;
/// How many sessions of controllers, and how many of brokers, are listed.
const SESSIONS_MAX: usize = 12;
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// What a reader with the Describe permission may learn of a znode.
enum Disclosure<'a> {
    Everything,
    /// The path names this topic. The value is disclosed too if the flag is set.
    Topic(&'a str, bool),
    /// Only this start of the path.
    Parent(&'a str),
}

impl<'a> Disclosure<'a> {
    fn of(path: &'a str) -> Self {
        let mut parts = path.split('/').skip(1);
        match (parts.next().unwrap_or_default(), parts.next(), parts.next()) {
            ("brokers", Some("topics"), Some(topic)) => Self::Topic(topic, true),
            ("config", Some("topics"), Some(topic)) => Self::Topic(topic, false),
            ("janus", Some("brokers" | "controllers" | "mode" | "copied" | "features"), _)
            | ("janus", Some("lineage" | "last_broker_epoch") | None, _)
            | ("cluster" | "feature" | "latest_producer_id_block", ..) => Self::Everything,
            (first @ ("config" | "janus"), Some(second), _) => {
                Self::Parent(&path[..first.len() + second.len() + 2])
            }
            (first, ..) => Self::Parent(&path[..(first.len() + 1).min(path.len())]),
        }
    }
}

/// The metadata that a znode held before a change.
enum Previous {
    Partition(Arc<Partition>),
    Broker(Arc<Broker>),
    Mode(Arc<ModeRecord>),
}

impl Previous {
    fn find(image: &ClusterImage, path: &str) -> Option<Self> {
        if let Some(id) = path.strip_prefix("/janus/brokers/") {
            return image.brokers.get(&id.parse::<i32>().ok()?).cloned().map(Self::Broker);
        } else if path == MODE {
            return image.mode.clone().map(Self::Mode);
        }
        let (rest, index) = path.strip_suffix("/state")?.rsplit_once('/')?;
        let topic = rest.strip_prefix("/brokers/topics/")?.strip_suffix("/partitions")?;
        let id = TopicPartition::new(topic, index.parse().ok()?);
        image.partitions.get(&id).cloned().map(Self::Partition)
    }

    fn encode(&self) -> Option<String> {
        match self {
            Self::Partition(it) => text(&json::encode_partition_state(it, 0))
                .map(|it| it.replace("\"controller_epoch\":0,", "")),
            Self::Broker(it) => text(&json::encode_broker(it)),
            Self::Mode(it) => text(&json::encode_mode(it)),
        }
    }
}

/// Records a transaction that ZooKeeper has applied. `results` has that of `/janus/offset` first, and
/// is empty if the response was lost. `before` is the metadata that the znodes held.
pub(crate) fn record_transaction(
    generation: u32,
    (offset, offset_version): (u64, i32),
    changes: Vec<Change>,
    results: &[MultiWriteResult],
    before: Option<&ClusterImage>,
) {
    let count = changes.len();
    let listed = changes.into_iter().enumerate();
    // A parent znode without a value says nothing that its child does not.
    let listed =
        listed.filter(|(_, it)| !matches!(it, Change::Create { data, .. } if data.is_empty()));
    let listed = Vec::from_iter(listed.take(CHANGES_MAX).map(|(index, mut change)| {
        if let Change::Create { data, .. } | Change::Set { data, .. } = &mut change
            && data.len() > VALUE_BYTES_MAX
        {
            *data = Vec::new();
        }
        let version = match results.get(index + 1) {
            Some(MultiWriteResult::SetData { stat }) => Some(stat.version),
            Some(MultiWriteResult::Create { .. }) => Some(0),
            _ => None,
        };
        let previous = before.and_then(|it| Previous::find(it, change.path()));
        (change, version, previous)
    }));
    // Collecting may reuse the allocation of the whole transaction.
    let listed = listed.into_boxed_slice();
    recorder::record_store_lazily(move || StoreEvent::ZnodesWritten {
        generation,
        offset,
        offset_version,
        changes: listed.iter().map(|it| describe(&it.0, it.1, it.2.as_ref())).collect(),
        omitted: count - listed.len(),
    });
}

fn describe(change: &Change, version: Option<i32>, previous: Option<&Previous>) -> ZnodeChange {
    let (operation, value) = match change {
        Change::Create { data, .. } => (ZnodeOperation::Create, text(data)),
        Change::Set { data, .. } => (ZnodeOperation::Set, text(data)),
        Change::Delete { .. } => (ZnodeOperation::Delete, None),
    };
    let path = change.path();
    let (path, topic, after) = match Disclosure::of(path) {
        Disclosure::Everything => (path.into(), None, value),
        Disclosure::Topic(topic, has_value) => {
            (path.into(), Some(topic.into()), value.filter(|_| has_value))
        }
        Disclosure::Parent(parent) if parent == path => (path.into(), None, None),
        Disclosure::Parent(parent) => (format!("{parent}/*"), None, None),
    };
    let before = previous.and_then(Previous::encode);
    ZnodeChange { operation, path, topic, version, before, after }
}

fn text(data: &[u8]) -> Option<String> {
    (1..=VALUE_BYTES_MAX).contains(&data.len()).then(|| String::from_utf8_lossy(data).into())
}

/// Records the znodes of the election and of the sessions whenever they change. Never returns.
pub(crate) async fn record_sessions(state: &ElectionState) {
    let (generation, mut known) = (state.epoch().generation, None);
    loop {
        // The client is dropped after the read, because it would keep its session alive.
        let read = match state.client() {
            Some(client) => timeout(READ_TIMEOUT, read_sessions(client, generation)).await.ok(),
            None => None,
        };
        let Some(Ok((event, watchers))) = read else {
            sleep(RETRY_BACKOFF).await;
            continue;
        };
        if known.as_ref() != Some(&event) {
            recorder::record_store(known.insert(event).clone());
        }
        select_all(watchers.into_iter().map(|it| Box::pin(it.changed()))).await;
    }
}

async fn read_sessions(
    client: Client,
    generation: u32,
) -> Result<(StoreEvent, Vec<OneshotWatcher>), Error> {
    let mut watchers = vec![client.check_and_watch_stat(CONTROLLER).await?.1];
    let (mut paths, mut omitted) = (vec![CONTROLLER.to_owned(), CONTROLLER_EPOCH.to_owned()], 0);
    for parent in [CANDIDATES, BROKER_IDS] {
        let (names, watcher) = client.list_and_watch_children(parent).await?;
        let mut ids = Vec::from_iter(names.iter().filter_map(|it| it.parse::<i32>().ok()));
        ids.sort_unstable();
        omitted += ids.len().saturating_sub(SESSIONS_MAX);
        paths.extend(ids.iter().take(SESSIONS_MAX).map(|id| format!("{parent}/{id}")));
        watchers.push(watcher);
    }
    let mut reader = client.new_multi_reader();
    paths.iter().try_for_each(|path| reader.add_get_data(path))?;
    let znodes = paths.into_iter().zip(reader.commit().await?).filter_map(|(path, result)| {
        let MultiReadResult::Data { data, stat } = result else { return None };
        let session = (stat.ephemeral_owner != 0).then(|| format!("{:#x}", stat.ephemeral_owner));
        // The others only repeat the server's addresses.
        let value = text(&data).filter(|_| path.starts_with(CONTROLLER));
        Some(Znode { path, version: stat.version, session, value })
    });
    Ok((StoreEvent::ZnodesRead { generation, znodes: znodes.collect(), omitted }, watchers))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_znodes_disclose_their_names_and_values() {
        for (path, shown, has_value) in [
            ("/brokers/topics/orders/partitions/0/state", None, true),
            ("/janus/brokers/2", None, true),
            ("/config/topics/orders", None, false),
            ("/config/users/alice", Some("/config/users/*"), false),
            ("/config/users/alice/clients/shop", Some("/config/users/*"), false),
            ("/config/brokers/1", Some("/config/brokers/*"), false),
            ("/kafka-acl/Topic/salaries", Some("/kafka-acl/*"), false),
            ("/kafka-acl-extended/prefixed/Group/a", Some("/kafka-acl-extended/*"), false),
            ("/janus/acls/x", Some("/janus/acls/*"), false),
            ("/janus/mirrors/orders", Some("/janus/mirrors/*"), false),
            ("/janus/future", None, false),
        ] {
            let change = describe(&Change::Set { path: path.into(), data: "v".into() }, None, None);
            assert_eq!((&*change.path, change.after.is_some()), (shown.unwrap_or(path), has_value));
            assert_eq!(change.topic.is_some(), change.path.contains("orders"), "{path}");
        }
    }
}
