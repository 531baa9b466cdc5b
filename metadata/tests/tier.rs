//! Tests the controller's decisions about tiers, and pins the encoding of their records.

#![allow(clippy::disallowed_methods, reason = "the golden file is one")]

use std::fmt::Write;
use std::time::Duration;

use metadata::contract::broker;
use metadata::control::{
    AlterConfigs, ConfigOperation, CreateTopic, MirrorChange, MirrorCommand, PartitionLeader,
    TierCommand, TopicSelector,
};
use metadata::features::LATEST;
use metadata::recovery::recovered_records;
use metadata::{
    Broker, BucketTokens, ClusterImage, Command, CommandResult, ConfigResource, ControllerSettings,
    FeatureLevels, LastBatch, ManifestId, ManifestSummary, MirrorSource, OldestObject, Record,
    Tier, TierState, Uuid, codec, decide,
};

const TOPIC: Uuid = Uuid::from_u128(7);
const TIER: Uuid = Uuid::from_u128(8);
const ENABLE: (&str, &str) = ("remote.storage.enable", "true");

fn topic(name: &str, id: Uuid, configs: &[(&str, &str)]) -> CreateTopic {
    CreateTopic {
        name: name.into(),
        id,
        partitions: 1,
        replication_factor: 1,
        assignments: Vec::new(),
        configs: configs.iter().map(|it| (it.0.into(), it.1.into())).collect(),
        validate_only: false,
    }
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

fn leader(leader_epoch: i32) -> PartitionLeader {
    PartitionLeader { broker: 1, topic_id: TOPIC, partition: 0, leader_epoch }
}

fn manifest(leader_epoch: i32, sequence: u64, end_offset: i64) -> ManifestSummary {
    ManifestSummary {
        id: ManifestId { leader_epoch, sequence, nonce: 3 },
        start_offset: 0,
        end_offset,
        size_bytes: 4,
        max_timestamp: 5,
        uploaded_ms: 6,
        oldest: Some(OldestObject { newest_ms: 7, size_bytes: 8 }),
        last_batch: Some(LastBatch { leader_epoch: 0, crc: 9 }),
    }
}

fn commit(leader_epoch: i32, previous: Option<u64>, next: ManifestSummary) -> Command {
    let previous = previous.map(|it| manifest(0, it, 0).id);
    Command::Tier(TierCommand::Commit {
        leader: leader(leader_epoch),
        tier: TIER,
        previous,
        manifest: next,
    })
}

/// A cluster whose tier ends at offset 100, in manifest 1.
fn tiered() -> ClusterImage {
    let mut image = cluster();
    execute(&mut image, &Command::CreateTopic(topic("t", TOPIC, &[ENABLE])));
    execute(&mut image, &commit(0, None, manifest(0, 1, 100)));
    image
}

fn offsets(image: &ClusterImage) -> (i64, i64) {
    (image.tiers[&TIER].start_offset, image.tiers[&TIER].end_offset)
}

fn alter(replace: bool, configs: &[(&str, &str)]) -> Command {
    let operations = configs.iter().map(|it| (it.0.into(), ConfigOperation::Set(it.1.into())));
    let resource = ConfigResource::Topic("t".into());
    Command::AlterConfigs(AlterConfigs {
        resource,
        replace,
        operations: operations.collect(),
        validate_only: false,
    })
}

#[test]
fn a_commit_needs_the_leader_epoch_and_the_committed_manifest() {
    let mut image = tiered();
    assert!(plan(&image, &commit(1, Some(1), manifest(1, 2, 200))).is_err());
    assert!(plan(&image, &commit(0, None, manifest(0, 2, 200))).is_err());
    execute(&mut image, &commit(0, Some(1), manifest(0, 2, 200)));
    assert_eq!(plan(&image, &commit(0, Some(1), manifest(0, 2, 200))), Ok(Vec::new()), "a retry");
    assert!(plan(&image, &commit(0, Some(1), manifest(0, 3, 300))).is_err(), "a delayed one");
    assert_eq!(offsets(&image), (0, 200));
}

#[test]
fn a_deletion_of_records_moves_the_tier_and_no_later_commit_undoes_it() {
    let mut image = tiered();
    let deletion = Command::RecordDeletion {
        broker: 1,
        topic_id: TOPIC,
        partition: 0,
        leader_epoch: 0,
        offset: 150,
    };
    execute(&mut image, &deletion);
    assert_eq!(offsets(&image), (150, 150));
    execute(&mut image, &commit(0, Some(1), manifest(0, 2, 120)));
    assert_eq!(offsets(&image), (150, 150));
}

#[test]
fn only_an_explicit_request_deletes_a_tier() {
    let image = tiered();
    let (disable, delete) = ((ENABLE.0, "false"), ("remote.log.delete.on.disable", "true"));
    for command in [
        alter(true, &[("retention.ms", "5")]),
        alter(true, &[delete]),
        alter(false, &[disable]),
        alter(false, &[("cleanup.policy", "compact,delete")]),
    ] {
        assert!(plan(&image, &command).is_err(), "{command:?}");
    }
    assert_eq!(plan(&image, &Command::Tier(TierCommand::Purged(TIER))), Ok(Vec::new()));
    for command in
        [alter(false, &[disable, delete]), Command::DeleteTopic { topic: TopicSelector::Id(TOPIC) }]
    {
        let mut image = image.clone();
        execute(&mut image, &command);
        assert_eq!(image.tiers[&TIER].state, TierState::Deleted);
        assert!(plan(&image, &commit(0, Some(1), manifest(0, 2, 200))).is_err());
        execute(&mut image, &Command::Tier(TierCommand::Purged(TIER)));
        assert!(image.tiers.is_empty());
    }
}

#[test]
fn tiering_is_rejected_for_internal_topics() {
    let create = Command::CreateTopic(topic("__consumer_offsets", TOPIC, &[ENABLE]));
    assert!(plan(&cluster(), &create).unwrap_err().to_string().contains("internal topic"));
}

#[test]
fn no_prefix_of_a_verification_lets_the_old_leader_epoch_rely_on_the_tier() {
    let mut image = tiered();
    execute(&mut image, &Command::Tier(TierCommand::Claim { token: Uuid::from_u128(1) }));
    assert!(plan(&image, &commit(0, Some(1), manifest(0, 2, 200))).is_err());
    let verify = TierCommand::Verify {
        leader: leader(0),
        tier: TIER,
        manifest: Some(manifest(50, 9, 300)),
        displaces_log: false,
    };
    for record in plan(&image, &Command::Tier(verify)).unwrap() {
        assert!(!image.tiers[&TIER].is_verified_in(0));
        image.apply(&record);
    }
    let leader_epoch = image.partition(&"t".into(), 0).unwrap().leader_epoch;
    assert!(leader_epoch >= 50 && image.tiers[&TIER].is_verified_in(leader_epoch));
    assert_eq!(offsets(&image), (0, 300));
}

#[test]
fn a_recovery_puts_the_tier_in_doubt() {
    let image =
        ClusterImage::from_records(&recovered_records(&tiered(), 1, Duration::from_secs(1)));
    assert_eq!(image.tiers[&TIER].state, TierState::Unverified { unclean_epoch: -1 });
}

#[test]
fn a_tier_is_attached_once_and_before_its_topic_exists() {
    let attach = |name, id| {
        Command::Tier(TierCommand::Attach {
            topic: topic(name, id, &[ENABLE]),
            tiers: vec![(0, TIER)],
        })
    };
    let mut image = cluster();
    for record in plan(&image, &attach("t", TOPIC)).unwrap() {
        image.apply(&record);
        assert!(image.topics.is_empty() || image.tier_of(TOPIC, 0).is_some());
    }
    assert!(plan(&image, &attach("u", Uuid::from_u128(9))).is_err());
}

#[test]
fn a_mirror_truncates_above_its_tier_or_gives_all_of_it_up() {
    let mut image = tiered();
    let source = MirrorSource { cluster_id: "other".into(), topic: "t".into(), topic_id: TIER };
    let change =
        MirrorChange::TakeOver { topic_id: TOPIC, promoted: None, name: "dr".into(), source };
    execute(&mut image, &Command::Mirror(MirrorCommand::Change(change)));
    assert!(plan(&image, &Command::Mirror(MirrorCommand::ElectForTruncation(leader(0)))).is_err());
    let state_after = |offset| {
        let mut image = image.clone();
        plan(&image, &truncation(offset)).ok()?.iter().for_each(|it| image.apply(it));
        Some(image.tiers[&TIER].state)
    };
    assert_eq!(
        [100, 99, 0].map(state_after),
        [Some(TierState::Active), None, Some(TierState::Stray)]
    );
}

fn truncation(offset: i64) -> Command {
    Command::Mirror(MirrorCommand::ElectForTieredTruncation { leader: leader(0), offset })
}

#[test]
fn golden_bytes() {
    let (tier, token) = (Tier::clone(&tiered().tiers[&TIER]), Uuid::from_u128(1));
    let states = [
        TierState::Active,
        TierState::Unverified { unclean_epoch: 2 },
        TierState::Stray,
        TierState::Deleted,
    ];
    let mut records = Vec::from(states.map(|state| Record::from(Tier { state, ..tier.clone() })));
    records.push(Record::Bucket(BucketTokens { token, previous: Some(TOPIC) }));
    let fingerprint = ClusterImage::from_records(&records).fingerprint.value();
    records.push(Record::TierRemoved(tier.name()));
    let commands = [
        TierCommand::Doubt { leader: leader(1), tier: TIER },
        TierCommand::Verify {
            leader: leader(1),
            tier: TIER,
            manifest: tier.manifest,
            displaces_log: true,
        },
        TierCommand::Purged(TIER),
        TierCommand::Rotate { seen: Some(TOPIC), token },
        TierCommand::Claim { token },
        TierCommand::Attach { topic: topic("t", TOPIC, &[]), tiers: vec![(0, TIER)] },
    ];
    let commands = commands
        .map(Command::Tier)
        .into_iter()
        .chain([commit(0, Some(1), manifest(0, 2, 3)), truncation(1)]);

    let mut text = format!("fingerprint {fingerprint:016x}\n");
    let mut line = |kind: &str, bytes: &[u8]| {
        writeln!(text, "{kind} {}", String::from_iter(bytes.iter().map(|it| format!("{it:02x}"))))
            .unwrap();
    };
    for record in records {
        let bytes = codec::encode_records(std::slice::from_ref(&record));
        assert_eq!(record.required_janus_version(), 6);
        assert_eq!(codec::decode_records(&bytes).unwrap(), [record]);
        line("record", &bytes);
    }
    for command in commands {
        let bytes = codec::encode_command(&command);
        assert_eq!(command.required_janus_version(), 6);
        assert_eq!(codec::decode_command(&bytes).unwrap(), command);
        line("command", &bytes);
    }
    let path = "tests/golden/tiers";
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(path).unwrap());
}
