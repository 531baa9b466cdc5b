//! Reports the changes of this voter's raft log to the flight recorder.

use metadata::Record;
use metadata::codec::decode_records;
use openraft::EntryPayload;
use recorder::{EntryContent, StoreEvent, record_store, record_store_lazily};

use crate::types::{Entry, LogId, Vote};

/// The recorder holds on to an entry up to this size, and lists its records when it is read.
const DESCRIBED_BYTES_MAX: usize = 8 << 10;

#[derive(Clone, Copy)]
pub(crate) struct LogRecorder {
    pub generation: u32,
}

impl LogRecorder {
    pub(crate) fn voted(self, vote: &Vote) {
        record_store(StoreEvent::RaftVote {
            generation: self.generation,
            term: vote.leader_id.term,
            candidate: vote.leader_id.voted_for.id,
            is_leader_known: vote.committed,
        });
    }

    pub(crate) fn appended(self, entry: &Entry) {
        let (generation, index, term) =
            (self.generation, entry.log_id.index, entry.log_id.leader_id.term);
        let event = move |content| StoreEvent::RaftAppended { generation, index, term, content };
        record_store(event(match &entry.payload {
            EntryPayload::Blank => EntryContent::Empty,
            EntryPayload::Membership(_) => EntryContent::Voters,
            EntryPayload::Normal(batch) if batch.records.len() > DESCRIBED_BYTES_MAX => {
                EntryContent::Records { bytes: batch.records.len(), kinds: Vec::new() }
            }
            EntryPayload::Normal(batch) => {
                let records = batch.records.clone();
                return record_store_lazily(move || event(describe(&records)));
            }
        }));
    }

    pub(crate) fn truncated(self, index: u64) {
        record_store(StoreEvent::RaftTruncated { generation: self.generation, index });
    }

    pub(crate) fn committed(self, LogId { index, .. }: LogId) {
        record_store(StoreEvent::RaftCommitted { generation: self.generation, index });
    }
}

/// Keeps the events around a failover or a switch, of which a follower learns only from `records`.
pub(crate) fn keep_events_if_notable(records: &[Record]) {
    if records.iter().any(|it| matches!(it, Record::Broker(_) | Record::Mode(_))) {
        recorder::keep_store_events();
    }
}

fn describe(encoded: &[u8]) -> EntryContent {
    let mut kinds: Vec<(String, usize)> = Vec::new();
    for kind in decode_records(encoded).unwrap_or_default().iter().map(kind_of) {
        match kinds.iter_mut().find(|it| it.0 == kind) {
            Some((_, count)) => *count += 1,
            None => kinds.push((kind.into(), 1)),
        }
    }
    EntryContent::Records { bytes: encoded.len(), kinds }
}

fn kind_of(record: &Record) -> &'static str {
    match record {
        Record::Cluster(_) => "cluster id",
        Record::Broker(_) | Record::BrokerRemoved(_) => "broker",
        Record::Controller(_) | Record::ControllerRemoved(_) => "controller",
        Record::Topic(_) | Record::TopicRemoved(_) => "topic",
        Record::Partition(_) => "partition",
        Record::Config(_) => "config",
        Record::ProducerIds(_) => "producer id block",
        Record::Feature(_) | Record::FeatureLevels(_) => "feature",
        Record::Mode(_) => "mode",
        Record::LastBrokerEpoch(_) => "broker epoch",
        Record::Copied(_) => "copy position",
        Record::Lineage(_) => "lineage",
        Record::DeletionProof(_) | Record::DeletionProofRemoved(_) => "tombstone",
        Record::Acls(_) => "ACL",
        Record::UserCredential(_) => "credential",
        Record::ClientQuota(_) => "quota",
        Record::Mirror(_) | Record::FormerMirror(_) | Record::FormerMirrorRemoved(_) => "mirror",
        Record::Tier(_) | Record::TierRemoved(_) => "tier",
        Record::Bucket(_) => "bucket",
    }
}
