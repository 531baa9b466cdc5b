//! Tests the metadata records that the controller writes to create, stop and promote a mirror.

use std::time::Duration;

use metadata::contract::broker;
use metadata::control::{CreateTopic, MirrorChange, MirrorCommand, PartitionLeader, TopicSelector};
use metadata::features::LATEST;
use metadata::{
    Broker, ClusterImage, Command, CommandResult, ControllerSettings, FeatureLevels, Mirror,
    MirrorSource, MirrorState, Record, StopReason, Uuid, decide,
};

const ID: Uuid = Uuid::from_u128(7);

fn source() -> MirrorSource {
    MirrorSource { cluster_id: "other".into(), topic: "t".into(), topic_id: Uuid::from_u128(1) }
}

fn new_topic(id: Uuid) -> CreateTopic {
    CreateTopic {
        name: "t".into(),
        id,
        partitions: 2,
        replication_factor: 1,
        assignments: Vec::new(),
        configs: Default::default(),
        validate_only: false,
    }
}

fn creation() -> Command {
    Command::Mirror(MirrorCommand::Create {
        topic: new_topic(ID),
        name: "dr".into(),
        source: source(),
    })
}

fn change(change: MirrorChange) -> Command {
    Command::Mirror(MirrorCommand::Change(change))
}

fn plan(image: &ClusterImage, command: &Command) -> CommandResult {
    decide(&ControllerSettings::default(), image, command)
}

fn execute(image: &mut ClusterImage, command: &Command) {
    plan(image, command).unwrap().iter().for_each(|it| image.apply(it));
}

fn cluster() -> ClusterImage {
    let active = Broker { fenced: false, ..broker(1, 1) };
    ClusterImage::from_records(&[
        Record::FeatureLevels(FeatureLevels::at(LATEST)),
        Record::Broker(active),
    ])
}

fn mirrored() -> ClusterImage {
    let mut image = cluster();
    execute(&mut image, &creation());
    image
}

fn mirror(image: &ClusterImage) -> Mirror {
    Mirror::clone(image.mirror_of("t").unwrap())
}

fn epochs(image: &ClusterImage) -> Vec<i32> {
    image.partitions.values().map(|it| it.leader_epoch).collect()
}

fn leader(leader_epoch: i32) -> PartitionLeader {
    PartitionLeader { broker: 1, topic_id: ID, partition: 0, leader_epoch }
}

#[test]
fn an_interrupted_creation_leaves_no_writable_topic_and_no_mirror_for_the_next_one() {
    let records = plan(&cluster(), &creation()).unwrap();
    for count in 0..records.len() {
        let mut image = cluster();
        records[..count].iter().for_each(|it| image.apply(it));
        assert!(image.topics.is_empty() && image.mirrored_topics().next().is_none());
        for cleanup in [Command::Reconcile, Command::CreateTopic(new_topic(ID))] {
            let mut image = image.clone();
            execute(&mut image, &cleanup);
            assert!(image.mirrors.is_empty(), "{count} records, then {cleanup:?}");
        }
    }
    let mut image = mirrored();
    assert_eq!(mirror(&image).state, MirrorState::Following);
    execute(&mut image, &Command::DeleteTopic { topic: TopicSelector::Id(ID) });
    assert!(image.mirrors.is_empty());
}

#[test]
fn an_existing_topic_does_not_become_a_mirror_by_a_creation() {
    for id in [ID, Uuid::from_u128(8)] {
        let mut image = cluster();
        execute(&mut image, &Command::CreateTopic(new_topic(id)));
        plan(&image, &creation()).iter().flatten().for_each(|it| image.apply(it));
        assert!(image.mirrors.is_empty());
    }
}

#[test]
fn every_prefix_of_a_promotion_ends_with_all_partitions_in_its_epoch() {
    let mut before = mirrored();
    execute(
        &mut before,
        &Command::Mirror(MirrorCommand::RestartLog { leader: leader(0), offset: 9 }),
    );
    assert_eq!(epochs(&before), [1, 0]);
    let promotion = change(MirrorChange::Promote(mirror(&before)));
    let records = plan(&before, &promotion).unwrap();
    for count in 1..=records.len() {
        let mut image = before.clone();
        records[..count].iter().for_each(|it| image.apply(it));
        execute(&mut image, &Command::Reconcile);
        assert_eq!(mirror(&image).state, MirrorState::Promoted { leader_epoch: 2, partitions: 2 });
        assert_eq!(epochs(&image), [2, 2]);
        assert_eq!(plan(&image, &promotion), Ok(Vec::new()), "a retry");
    }
}

#[test]
fn a_follower_takes_over_from_a_leader_that_fails_during_its_truncation() {
    let mut image = cluster();
    image.apply(&Record::Broker(Broker { fenced: false, ..broker(2, 2) }));
    let topic = CreateTopic { replication_factor: 2, ..new_topic(ID) };
    let creation = MirrorCommand::Create { topic, name: "dr".into(), source: source() };
    execute(&mut image, &Command::Mirror(creation));
    let stop = change(MirrorChange::Stop(mirror(&image), StopReason::Diverged));
    execute(&mut image, &stop);
    let broker = image.partition(&"t".into(), 0).unwrap().leader.unwrap();
    let truncation = MirrorCommand::ElectForTruncation(PartitionLeader { broker, ..leader(0) });
    execute(&mut image, &Command::Mirror(truncation));
    assert_eq!(image.partition(&"t".into(), 0).unwrap().unclean_epoch(), Some(1));

    execute(&mut image, &Command::FenceBroker { id: broker, epoch: broker.into() });
    assert_eq!(image.partition(&"t".into(), 0).unwrap().leader, Some(3 - broker));
}

#[test]
fn no_delayed_command_changes_a_promoted_topic() {
    let mut image = mirrored();
    let following = mirror(&image);
    execute(&mut image, &change(MirrorChange::Stop(following.clone(), StopReason::Diverged)));
    let stopped = mirror(&image);
    execute(&mut image, &change(MirrorChange::Promote(stopped.clone())));
    let delayed = [
        change(MirrorChange::Stop(following, StopReason::Stale)),
        change(MirrorChange::Resume(stopped)),
        change(MirrorChange::Resume(mirror(&image))),
        change(MirrorChange::TakeOver {
            topic_id: ID,
            promoted: None,
            name: "b".into(),
            source: source(),
        }),
        Command::Mirror(MirrorCommand::RestartLog { leader: leader(1), offset: 9 }),
        Command::Mirror(MirrorCommand::ElectForTruncation(leader(0))),
        Command::Mirror(MirrorCommand::ElectForTruncation(leader(1))),
    ];
    for command in delayed {
        assert!(plan(&image, &command).is_err(), "{command:?}");
    }
    let promoted = Some(mirror(&image));
    execute(
        &mut image,
        &change(MirrorChange::TakeOver {
            topic_id: ID,
            promoted,
            name: "b".into(),
            source: source(),
        }),
    );
    assert_eq!(mirror(&image).state, MirrorState::Stopped(StopReason::Unverified));
}

#[test]
fn a_metadata_recovery_stops_the_mirrors_that_it_does_not_know_to_be_promoted() {
    let recovered = |image: &ClusterImage| {
        let records = metadata::recovery::recovered_records(image, 2, Duration::ZERO);
        mirror(&ClusterImage::from_records(&records)).state
    };
    let mut image = mirrored();
    assert_eq!(recovered(&image), MirrorState::Stopped(StopReason::Unverified));
    let promotion = change(MirrorChange::Promote(mirror(&image)));
    execute(&mut image, &promotion);
    assert!(recovered(&image).is_promoted());
}

#[test]
fn a_mirror_never_gets_a_topic_back_that_it_has_promoted() {
    let promoted = |image: &mut ClusterImage| {
        let promotion = change(MirrorChange::Promote(mirror(image)));
        execute(image, &promotion);
    };
    let take_over = |image: &ClusterImage, name: &str| {
        let (promoted, name, source) = (Some(mirror(image)), name.into(), source());
        change(MirrorChange::TakeOver { topic_id: ID, promoted, name, source })
    };
    let deletion = Command::DeleteTopic { topic: TopicSelector::Id(ID) };
    let mut image = mirrored();
    execute(&mut image, &deletion);
    execute(&mut image, &creation());
    promoted(&mut image);

    let mut deleted = image.clone();
    execute(&mut deleted, &deletion);
    assert!(plan(&deleted, &creation()).is_err());
    execute(&mut deleted, &Command::CreateTopic(new_topic(Uuid::from_u128(8))));

    let other = take_over(&image, "other");
    execute(&mut image, &other);
    promoted(&mut image);
    assert!(plan(&image, &take_over(&image, "dr")).is_err());
    assert!(plan(&image, &take_over(&image, "third")).is_ok());
}
