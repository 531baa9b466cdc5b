//! The offsets of a topic that is deleted and created again, or lost and restored.

use coordinator_state::Topic;
use group_state::request::{CommitOffsets, ConsumerHeartbeat, FetchOffsets};
use group_state::{CoordinatorShard, GroupError, Reply, Request};
use uuid::Uuid;

use super::harness::Harness;
use super::migration::{full_assignment, join_and_sync};
use super::requests::*;
use super::transactions::in_transaction;

const NEW_ID: Uuid = Uuid::from_u128(2);
const ALL: [i32; 4] = [0, 1, 2, 3];

fn recreate_topic(it: &mut Harness) {
    it.cluster.topics[0].id = NEW_ID;
    it.step(CoordinatorShard::topics_deleted);
    it.complete_all_writes();
}

/// Builds an offset commit for partition 0 with the recreated topic's id, as the broker does when a
/// client commits by topic name.
fn commit_by_topic_name(member_id: &str, epoch: i32, offset: i64) -> CommitOffsets {
    let mut request = commit(member_id, epoch, 0, offset);
    request.topics[0].topic_id = NEW_ID;
    request
}

fn new_topic_offset(it: &mut Harness) -> i64 {
    let mut topics = single_partition(0);
    topics[0].topic_id = NEW_ID;
    let request = Request::FetchOffsets(FetchOffsets { topics: Some(topics), ..fetch() });
    let Reply::FetchOffsets(Ok(topics)) = it.send_and_replicate(request) else {
        panic!("wrong reply")
    };
    topics[0].partitions[0].offset
}

#[test]
fn a_member_commits_to_a_recreated_topic_only_once_it_is_assigned() {
    let mut it = Harness::new();
    let (epoch, _) = it.heartbeat(full_heartbeat("a", 0, &[])).unwrap();
    it.commit(commit("a", epoch, 0, 5)).unwrap();
    recreate_topic(&mut it);
    assert_eq!(it.commit(commit_by_topic_name("a", epoch, 5)), Err(GroupError::UnknownMemberId));

    // The heartbeat returns an empty assignment, which tells the member to revoke the deleted
    // topic's partitions.
    assert_eq!(it.heartbeat(full_heartbeat("a", epoch, &ALL)), Ok((epoch, vec![])));
    it.fail_over();
    assert_eq!(it.commit(commit_by_topic_name("a", epoch, 5)), Err(GroupError::UnknownMemberId));
    assert_eq!(
        it.commit(in_transaction(1, commit_by_topic_name("a", epoch, 5))),
        Err(GroupError::IllegalGeneration)
    );

    // The member acknowledges the revocation. A late commit for the deleted topic must then get an
    // error that the client does not retry in its new epoch.
    assert_eq!(it.heartbeat(full_heartbeat("a", epoch, &[])), Ok((epoch + 1, ALL.into())));
    assert_eq!(it.commit(commit_by_topic_name("a", epoch, 5)), Err(GroupError::UnknownMemberId));
    assert_eq!(new_topic_offset(&mut it), -1);

    it.commit(commit_by_topic_name("a", epoch + 1, 2)).unwrap();
    assert_eq!(new_topic_offset(&mut it), 2);
}

#[test]
fn the_other_topics_of_the_commit_are_stored() {
    let mut it = Harness::new();
    let other = Topic { name: "invoices".into(), id: Uuid::from_u128(3), partitions: 1 };
    it.cluster.topics.push(other.clone());
    let topics = Some(std::sync::Arc::new([TOPIC.into(), other.name.clone()].into()));
    let (epoch, _) =
        it.heartbeat(ConsumerHeartbeat { topics, ..full_heartbeat("a", 0, &[]) }).unwrap();
    recreate_topic(&mut it);

    let mut request = commit_by_topic_name("a", epoch, 5);
    request.topics.push(request.topics[0].clone());
    (request.topics[1].topic, request.topics[1].topic_id) = (other.name, other.id);
    let Reply::CommitOffsets(topics) = it.send_and_replicate(Request::CommitOffsets(request))
    else {
        panic!("wrong reply")
    };
    let results: Vec<_> = topics.iter().map(|topic| topic.partitions[0].result).collect();
    assert_eq!(results, [Err(GroupError::UnknownMemberId), Ok(())]);
}

#[test]
fn a_classic_member_of_a_consumer_group_must_rejoin_first() {
    let mut it = Harness::new();
    it.heartbeat(full_heartbeat("a", 0, &[])).unwrap();
    let (id, generation, _) = join_and_sync(&mut it, join("", &[]), full_assignment());
    let (epoch, _) = it.heartbeat(full_heartbeat("a", generation - 1, &[])).unwrap();
    assert_eq!(epoch, generation);
    let (_, generation, owned) = join_and_sync(&mut it, join(&id, &[]), full_assignment());
    assert_eq!(owned.len(), 2);
    recreate_topic(&mut it);
    assert_eq!(
        it.commit(commit_by_topic_name(&id, generation, 5)),
        Err(GroupError::IllegalGeneration)
    );
    assert_eq!(new_topic_offset(&mut it), -1);
}

#[test]
fn offsets_of_a_lost_topic_are_available_once_it_is_restored() {
    let mut it = Harness::new();
    it.commit(commit("", -1, 0, 5)).unwrap();
    it.cluster.lost_topics.insert(TOPIC_ID);
    recreate_topic(&mut it);
    assert_eq!(new_topic_offset(&mut it), -1);

    let mut restored = it.cluster.topics.remove(0);
    it.fail_over();
    it.complete_all_writes();
    restored.id = TOPIC_ID;
    it.cluster.topics.push(restored);
    assert_eq!(it.fetch_committed_offset(true), Some(5));
}
