//! Property tests of images built from arbitrary records: snapshots, deltas, hashes and indexes.
//!
//! A delta skips the tree nodes that two images share. A bug there shows only in a map with many
//! nodes, and `==` on two maps uses the same comparison. So one test changes each entry of a large
//! image in turn, and compares the records one by one.

use std::collections::BTreeSet;

use metadata::contract::partition;
use metadata::{BrokerId, ClusterImage, Partition, Record, Topic, TopicPartition};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::support::record;

/// Whether a later record can remove what this record wrote. Some values, such as the cluster id,
/// are never removed.
fn is_removable(record: &Record) -> bool {
    !matches!(
        record,
        Record::Cluster(_)
            | Record::Mode(_)
            | Record::ProducerIds(_)
            | Record::Bucket(_)
            | Record::Feature(_)
            | Record::FeatureLevels(_)
            | Record::Lineage(_)
            | Record::LastBrokerEpoch(_)
            | Record::Copied(_)
    )
}

/// Makes topic ids unique, so that topics with different names never share an id.
fn with_unique_ids(records: Vec<Record>) -> Vec<Record> {
    let own = |record| match record {
        Record::Topic(mut it) => {
            let name = it.name.bytes().fold(0u128, |sum, byte| (sum << 8) ^ u128::from(byte));
            it.id = metadata::Uuid::from_u128(it.id.as_u128() ^ (name << 8));
            Record::Topic(it)
        }
        other => other,
    };
    records.into_iter().map(own).collect()
}

fn records(size: usize) -> impl Strategy<Value = Vec<Record>> {
    vec(record(), 0..size).prop_map(with_unique_ids)
}

fn check_indexes(image: &ClusterImage) {
    let on = |broker: &BrokerId| -> BTreeSet<&TopicPartition> {
        let hosted = image.partitions.values().filter(|it| it.replicas.contains(broker));
        hosted.map(|it| &it.id).collect()
    };
    let brokers: BTreeSet<BrokerId> =
        image.partitions.values().flat_map(|it| it.replicas.iter().copied()).collect();
    assert_eq!(image.by_broker.keys().copied().collect::<BTreeSet<_>>(), brokers);
    for broker in &brokers {
        assert_eq!(image.by_broker[broker].iter().collect::<BTreeSet<_>>(), on(broker));
        assert_eq!(image.partitions_on(*broker).count(), on(broker).len());
    }
    let leaderless = image.partitions.values().filter(|it| it.leader.is_none());
    assert!(leaderless.map(|it| &it.id).eq(image.leaderless.iter()));
    let behind = image.partitions.values().filter(|it| it.isr.len() < it.replicas.len());
    assert_eq!(image.under_replicated, behind.count());
    let ids: BTreeSet<_> = image.topics.values().map(|it| (it.id, it.name.clone())).collect();
    let named: BTreeSet<_> = image.topic_names.iter().map(|(id, it)| (*id, it.clone())).collect();
    assert_eq!(ids, named);
    let rebuilt = ClusterImage::from_records(&image.records());
    assert_eq!(image.fingerprint, rebuilt.fingerprint, "it follows every change");
}

proptest! {
    #[test]
    fn a_snapshot_rebuilds_the_image(records in records(60)) {
        let image = ClusterImage::from_records(&records);
        check_indexes(&image);
        let again = ClusterImage::from_records(&image.records());
        prop_assert!(again == image);
        prop_assert_eq!(again.hash(), image.hash());
        let mut twice = image.clone();
        image.records().iter().for_each(|record| twice.apply(record));
        prop_assert!(twice == image, "records applied twice change nothing");
    }

    #[test]
    fn a_delta_turns_an_image_into_a_later_one(
        before in records(40),
        after in records(40),
    ) {
        let first = ClusterImage::from_records(&before);
        let mut second = first.clone();
        after.iter().for_each(|record| second.apply(record));
        let delta = first.delta(&second);
        let mut replayed = first.clone();
        delta.iter().for_each(|record| replayed.apply(record));
        prop_assert!(replayed == second, "{:?}", delta);
        check_indexes(&replayed);
        prop_assert_eq!(replayed.hash(), second.hash());
        prop_assert!(second.delta(&second).is_empty());
        prop_assert_eq!(first == second, delta.is_empty());
    }

    #[test]
    fn a_delta_converts_between_any_two_images_of_a_cluster(
        before in records(40),
        after in records(40),
    ) {
        let image = |records: &[Record]| {
            ClusterImage::from_records(records.iter().filter(|it| is_removable(it)))
        };
        let (mut first, second) = (image(&before), image(&after));
        first.delta(&second).iter().for_each(|record| first.apply(record));
        prop_assert!(first == second);
        check_indexes(&first);
    }

    #[test]
    fn the_fingerprint_detects_a_record_missing_from_a_delta(
        before in records(40),
        after in records(40),
        lost: prop::sample::Index,
    ) {
        let first = ClusterImage::from_records(&before);
        let mut second = first.clone();
        after.iter().for_each(|record| second.apply(record));
        let mut delta = first.delta(&second);
        delta.retain(|it| !matches!(it, Record::Copied(_)));
        prop_assume!(!delta.is_empty());
        delta.remove(lost.index(delta.len()));
        let mut replayed = first.clone();
        delta.iter().for_each(|record| replayed.apply(record));
        replayed.copied = second.copied;
        let same = replayed.records() == second.records();
        prop_assert_eq!(same, replayed.fingerprint == second.fingerprint);
    }

    #[test]
    fn the_hash_tells_images_apart(before in records(20), more in record()) {
        let first = ClusterImage::from_records(&before);
        let mut second = first.clone();
        second.apply(&more);
        let about_the_store =
            |it: &Record| matches!(it, Record::Mode(_) | Record::Copied(_) | Record::Lineage(_));
        let same = first.delta(&second).iter().all(about_the_store);
        prop_assert_eq!(same, first.hash() == second.hash());
    }
}

#[test]
fn a_topic_recreated_with_another_id_is_removed_and_created() {
    let topic = |id| {
        Record::Topic(Topic {
            name: "orders".into(),
            id: metadata::Uuid::from_u128(id),
            partitions: 0,
        })
    };
    let (first, second) =
        (ClusterImage::from_records(&[topic(1)]), ClusterImage::from_records(&[topic(2)]));
    assert_eq!(first.delta(&second), [Record::TopicRemoved("orders".into()), topic(2)]);
}

/// An image with `topics` topics of eight partitions each, so that the image's tree maps span
/// several nodes.
fn large_image(topics: usize) -> ClusterImage {
    let records = (0..topics).flat_map(|number| topic_records(&format!("topic-{number}"), number));
    ClusterImage::from_records(&records.collect::<Vec<_>>())
}

fn topic_records(name: &str, number: usize) -> Vec<Record> {
    let id = metadata::Uuid::from_u128(1 + number as u128);
    let topic = Record::Topic(Topic { name: name.into(), id, partitions: 8 });
    let created = (0..8).map(|it| Record::from(partition(name, it, &[1, 2, 3])));
    created.chain([topic]).collect()
}

/// Asserts that applying the delta, as a broker does, yields the controller's image. Entries are
/// compared one by one, because map equality may use the same traversal as the delta.
fn assert_delta_yields(before: &ClusterImage, after: &ClusterImage) {
    let mut replayed = before.clone();
    before.delta(after).iter().for_each(|record| replayed.apply(record));
    assert_eq!(replayed.records(), after.records());
    assert_eq!(replayed.fingerprint, after.fingerprint);
    assert!(replayed == *after);
    assert!(before.records() == after.records() || before != after);
}

#[test]
fn a_delta_misses_no_change_in_a_large_image() {
    let before = large_image(40);
    for partition in before.partitions.values() {
        let mut after = before.clone();
        let changed = Partition { leader: Some(2), leader_epoch: 1, ..Partition::clone(partition) };
        after.apply(&Record::Partition(changed.clone().into()));
        assert_eq!(before.delta(&after), [Record::Partition(changed.into())]);
        assert_delta_yields(&before, &after);
    }
    for topic in before.topics.values() {
        let mut after = before.clone();
        after.apply(&Record::TopicRemoved(topic.name.clone()));
        assert_delta_yields(&before, &after);
        let next = topic_records(&format!("{}-next", topic.name), 1000);
        let created = after.clone();
        next.iter().for_each(|record| after.apply(record));
        assert_delta_yields(&created, &after);
        assert_delta_yields(&before, &after);
    }
}

#[test]
fn the_fingerprint_depends_on_its_feature_level_but_not_on_when_that_was_set() {
    let [slow, fast] = [5, 6].map(|it| Record::FeatureLevels(metadata::FeatureLevels::at(it)));
    let mut image = large_image(3);
    for levels in [&fast, &slow, &fast] {
        image.apply(levels);
        image.apply(&Record::TopicRemoved("topic-1".into()));
        topic_records("topic-1", 1).iter().for_each(|it| image.apply(it));
        assert_eq!(image.fingerprint, ClusterImage::from_records(&image.records()).fingerprint);
    }
    // Swapping the states of two partitions leaves the sum of a weak hash as it is.
    let with_epochs = |epochs: [i32; 2]| {
        let mut image = image.clone();
        for (index, partition_epoch) in (0..).zip(epochs) {
            image.apply(&Partition { partition_epoch, ..partition("topic-0", index, &[1]) }.into());
        }
        image.fingerprint.value()
    };
    let sums = BTreeSet::from_iter(
        (0..60).flat_map(|one| (0..60).map(move |other| [one, other])).map(with_epochs),
    );
    assert_eq!(sums.len(), 60 * 60);
}
