//! Pins the bytes of everything that raft stores or sends, as release 0.2.0 wrote them.
//!
//! A line of the golden file never changes: a different layout needs a new feature level.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::fs;
use std::path::Path;
use std::time::Duration;

use metadata::{Cluster, ControllerEpoch, Record};
use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::checkpoint::{Checkpoint, SyncPoint};
use crate::database::{Database, IDENTITY};
use crate::machine::State;
use crate::memory::MemoryDisk;
use crate::messages::{self, AppendReply, HelloReply, SnapshotStart, TransferReply};
use crate::types::{
    Batch, Entry, LogId, Member, Membership, NodeKey, SnapshotMeta, TypeConfig, Vote,
};
use crate::{format, snapshot};

/// One line per sample: its name and its bytes in hexadecimal.
#[derive(Default)]
struct GoldenSamples(String);

impl GoldenSamples {
    fn add_bytes(&mut self, name: &str, bytes: &[u8]) {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        self.0 += &format!("{name} {hex}\n");
    }

    /// Adds a sample of `value`, encoded as the stored or wire type `L`, and checks that decoding
    /// restores it.
    fn check_round_trip_and_add<L, T>(&mut self, name: &str, value: T)
    where
        L: From<T> + Into<T> + Serialize + DeserializeOwned,
        T: Clone + Debug,
    {
        let bytes = postcard::to_vec(&L::from(value.clone())).unwrap();
        let decoded: T = postcard::from_bytes::<L>(&bytes).unwrap().into();
        assert_eq!(format!("{decoded:?}"), format!("{value:?}"), "{name}");
        // Also compare the bytes, because the `Debug` output of a batch omits its records.
        assert_eq!(postcard::to_vec(&L::from(decoded)).unwrap(), bytes, "{name}");
        self.add_bytes(name, &bytes);
    }
}

fn key(id: i32) -> NodeKey {
    NodeKey {
        id,
        directory_id: Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f00 + id as u128),
    }
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

fn leader_vote() -> Vote {
    Vote::new_committed(300, key(101))
}

fn candidate_vote() -> Vote {
    Vote::new(301, key(102))
}

/// Builds a membership with these voter sets, plus controller 104 as an observer.
fn membership(voters: &[&[i32]]) -> openraft::Membership<NodeKey, Member> {
    let voters = voters.iter().map(|ids| ids.iter().copied().map(key).collect()).collect();
    let member = |id| (key(id), Member { endpoint: format!("controller-{id}:9093") });
    openraft::Membership::new(voters, (101..=104).map(member).collect::<BTreeMap<_, _>>()).unwrap()
}

fn entries() -> [(&'static str, Entry); 4] {
    let epoch = ControllerEpoch { generation: 2, term: 300 };
    let batch = Batch { epoch, records: vec![0, 1, 127, 128, 255].into() };
    [
        ("blank", 70_000, EntryPayload::Blank),
        ("batch", 70_001, EntryPayload::Normal(batch)),
        ("joint", 70_002, EntryPayload::Membership(membership(&[&[101, 102], &[101, 102, 103]]))),
        ("membership", 70_003, EntryPayload::Membership(membership(&[&[101, 102, 103]]))),
    ]
    .map(|(name, index, payload)| (name, Entry { log_id: log_id(300, index), payload }))
}

fn meta() -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(log_id(300, 70_003)),
        last_membership: Membership::new(Some(log_id(7, 9)), membership(&[&[101, 102, 103]])),
    }
}

fn add_value_samples(samples: &mut GoldenSamples) {
    samples.check_round_trip_and_add::<format::LogId, _>("log-id", log_id(300, 70_000));
    samples
        .check_round_trip_and_add::<format::LogId, _>("log-id-max", log_id(u64::MAX, u64::MAX - 1));
    samples.check_round_trip_and_add::<format::Vote, _>("vote", candidate_vote());
    samples.check_round_trip_and_add::<format::Vote, _>("vote-committed", leader_vote());
    for (name, entry) in entries() {
        samples.check_round_trip_and_add::<format::Entry, _>(&format!("entry-{name}"), entry);
    }
    samples.check_round_trip_and_add::<format::SnapshotMeta, _>("snapshot-meta", meta());
    samples.check_round_trip_and_add::<format::SnapshotMeta, _>(
        "snapshot-meta-empty",
        SnapshotMeta::default(),
    );
}

fn add_replication_samples(samples: &mut GoldenSamples) {
    let (previous, commit) = (Some(log_id(299, 69_999)), Some(log_id(298, 69_990)));
    for (name, prev_log_id, entries, leader_commit) in [
        ("append-request", previous, entries().map(|(_, entry)| entry).to_vec(), commit),
        ("append-request-heartbeat", None, Vec::new(), None),
    ] {
        let request =
            AppendEntriesRequest { vote: leader_vote(), prev_log_id, entries, leader_commit };
        samples
            .check_round_trip_and_add::<messages::AppendRequest, AppendEntriesRequest<TypeConfig>>(
                name, request,
            );
    }
    for (name, reply) in [
        ("append-reply-accepted", Ok(previous)),
        ("append-reply-accepted-empty", Ok(None)),
        (
            "append-reply-conflict",
            Err(AppendError::Conflict { log_id: log_id(299, 69_999), hint: None }),
        ),
        ("append-reply-higher-vote", Err(AppendError::HigherVote(candidate_vote()))),
    ] {
        samples.check_round_trip_and_add::<AppendReply, AppendResult<TypeConfig>>(name, reply);
    }
    let start =
        SnapshotStart { vote: leader_vote().into(), meta: meta().into(), length: 5_000_000 };
    samples.add_bytes("snapshot-start", &postcard::to_vec(&start).unwrap());
    let installed = SnapshotResponse::<TypeConfig>::new(leader_vote());
    samples.check_round_trip_and_add::<messages::SnapshotReply, _>("snapshot-reply", installed);
}

fn add_election_samples(samples: &mut GoldenSamples) {
    let last = Some(log_id(300, 70_003));
    let hello = HelloReply { pristine: false, members: vec![key(101), key(102)] };
    samples.add_bytes("hello-reply", &postcard::to_vec(&hello).unwrap());
    for (name, last_log_id, leadership_transfer_from) in [
        ("vote-request", last, None),
        ("vote-request-empty-log", None, None),
        ("vote-request-transfer", last, Some(leader_vote())),
    ] {
        let request = VoteRequest { vote: candidate_vote(), last_log_id, leadership_transfer_from };
        let bytes = postcard::to_vec(&messages::VoteRequest::from(request)).unwrap();
        let decoded: messages::VoteRequest = postcard::from_bytes(&bytes).unwrap();
        let expected = VoteRequest::new(candidate_vote(), last_log_id);
        assert_eq!(decoded.into_openraft_request(), (expected, leadership_transfer_from.is_some()));
        samples.add_bytes(name, &bytes);
    }
    for (name, reply) in [
        ("vote-reply-granted", VoteResponse::<TypeConfig>::new(candidate_vote(), None, true)),
        ("vote-reply-rejected", VoteResponse::new(leader_vote(), last, false)),
    ] {
        samples.check_round_trip_and_add::<messages::VoteReply, _>(name, reply);
    }
    for (name, last_log_id) in [("transfer-request", last), ("transfer-request-empty-log", None)] {
        let request =
            TransferLeaderRequest::<TypeConfig>::new(leader_vote(), key(102), last_log_id);
        samples.check_round_trip_and_add::<messages::TransferRequest, _>(name, request);
    }
    let changed =
        TransferLeaderError::VoteChanged { expected: leader_vote(), actual: candidate_vote() };
    let behind = TransferLeaderError::LogNotFlushed { expected: last, actual: None };
    for (name, reply) in [
        ("transfer-reply-accepted", Ok(())),
        ("transfer-reply-vote-changed", Err(changed)),
        ("transfer-reply-log-not-flushed", Err(behind)),
    ] {
        samples.check_round_trip_and_add::<TransferReply, TransferLeaderResponse<TypeConfig>>(
            name, reply,
        );
    }
}

async fn add_file_samples(samples: &mut GoldenSamples, directory: &Path) {
    let storage = MemoryDisk::new(|| Duration::ZERO).open();
    Database::open(storage.clone(), directory, "cluster", key(101)).await.unwrap();
    samples.add_bytes("identity", &storage.get(IDENTITY).unwrap().unwrap());

    let path = directory.join("metadata.checkpoint");
    for (name, digest) in [("checkpoint", Some(0xdead_beef)), ("checkpoint-no-digest", None)] {
        let point = SyncPoint { sequence: 70_000, digest };
        Checkpoint::create(&path, key(101).directory_id, point).unwrap();
        samples.add_bytes(name, &fs::read(&path).unwrap());
    }

    let mut state = State {
        applied: meta().last_log_id,
        membership: meta().last_membership,
        epoch: ControllerEpoch { generation: 2, term: 300 },
        offset: 70_001,
        ..State::default()
    };
    state.image.apply(&Record::Cluster(Cluster { id: "cluster".into() }));
    let file = snapshot::write_and_remove_older(directory, &state).unwrap();
    samples.add_bytes("snapshot-file", &file.read_at(0, usize::MAX).unwrap());
}

#[tokio::test]
async fn stored_and_sent_bytes_are_those_of_the_golden_file() {
    let mut samples = GoldenSamples::default();
    add_value_samples(&mut samples);
    add_replication_samples(&mut samples);
    add_election_samples(&mut samples);
    add_file_samples(&mut samples, tempfile::tempdir().unwrap().path()).await;
    let golden = include_str!("../../tests/golden/format-1");
    for (written, pinned) in samples.0.lines().zip(golden.lines()) {
        assert_eq!(written, pinned);
    }
    assert_eq!(samples.0.lines().count(), golden.lines().count());
}

#[test]
fn a_vote_without_a_candidate_and_a_voter_without_an_endpoint_are_rejected() {
    let vote = |candidate| postcard::to_vec(&(300u64, candidate, true)).unwrap();
    assert!(postcard::from_bytes::<format::Vote>(&vote(Some(key(101)))).is_ok());
    assert!(postcard::from_bytes::<format::Vote>(&vote(None)).is_err());

    let membership = |voter| {
        let voters = vec![BTreeSet::from([key(voter)])];
        let members = BTreeMap::from([(key(101), Member::default())]);
        postcard::to_vec(&format::MembershipFields { voters, members }).unwrap()
    };
    assert!(postcard::from_bytes::<format::Membership>(&membership(101)).is_ok());
    assert!(postcard::from_bytes::<format::Membership>(&membership(102)).is_err());
}
