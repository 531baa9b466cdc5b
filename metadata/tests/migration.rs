//! The migration of metadata from below the lowest supported `janus.version`.

use std::time::Duration;

use metadata::backup::{RestoredEnd, RestoredMetadata};
use metadata::contract::{broker, partition};
use metadata::control::{
    RegisterBroker, Server, SupportedLevelReport, UpdateFeatures, check_command_level,
    restrict_outcome_to_level,
};
use metadata::features::{FLOOR, INITIAL, LATEST, Level, TABLE};
use metadata::migration::{effects, migrate};
use metadata::recovery::recovered_records;
use metadata::{
    Cluster, ClusterImage, Command, CommandResult, Config, ConfigResource, ControllerSettings,
    DeletionCause, DeletionProof, FeatureLevels, Lineage, Mode, ModeRecord, Partition, Record,
    ResourceAcls, StoreLocation, Topic, Uuid, decide,
};
use security::{AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType};

const ORDERS: Uuid = Uuid::from_u128(7);

/// A cluster as a release stored it at `level`. Partitions 0 and 2 recover from an unclean election.
fn stored_at(level: Level) -> ClusterImage {
    let elected = |index, recovering| {
        Record::from(Partition {
            recovering,
            leader_epoch: 5,
            ..partition("orders", index, &[1, 2])
        })
    };
    let mut image = ClusterImage::from_records(&[
        Record::Cluster(Cluster { id: "old".into() }),
        Record::Broker(broker(1, 1)),
        Record::Broker(broker(2, 2)),
        elected(0, true),
        elected(1, false),
        elected(2, true),
        Record::Topic(Topic { name: "orders".into(), id: ORDERS, partitions: 3 }),
    ]);
    if level > INITIAL {
        image.apply(&Record::FeatureLevels(FeatureLevels::at(level)));
        image.apply(&Record::Lineage(Lineage::without_terms(Uuid::max(), 0)));
    }
    image
}

/// Finalizes while these brokers run, each with the highest level of its release.
fn finalize(image: &ClusterImage, running: &[(i32, Level)]) -> CommandResult {
    let report = |&(id, max_level): &(i32, Level)| {
        (
            Server::Broker(id),
            Some(SupportedLevelReport { incarnation: Some(Uuid::max()), max_level }),
        )
    };
    let reports = running.iter().map(report).collect();
    let command = Command::UpdateFeatures(UpdateFeatures {
        reports,
        ..UpdateFeatures::upgrade_all_to_highest(LATEST)
    });
    check_command_level(image, &command, LATEST)?;
    restrict_outcome_to_level(
        image,
        decide(&ControllerSettings::default(), image, &command),
        LATEST,
    )
}

fn unclean_epochs(image: &ClusterImage) -> Vec<Option<i32>> {
    image.partitions.values().map(|it| it.unclean_epoch()).collect()
}

fn applied(image: &ClusterImage, records: &[Record]) -> ClusterImage {
    let mut image = image.clone();
    records.iter().for_each(|it| image.apply(it));
    image
}

#[test]
fn an_interrupted_migration_stays_below_the_floor_and_is_completed_by_the_next() {
    for level in INITIAL..FLOOR {
        let image = stored_at(level);
        let records = finalize(&image, &[(1, LATEST)]).unwrap();
        let whole = applied(&image, &records);
        assert_eq!(whole.feature_levels.as_ref().unwrap().levels, TABLE.highest_levels(LATEST));
        assert_eq!(unclean_epochs(&whole), [Some(5), None, Some(5)]);
        assert_eq!(migrate(&whole, TABLE.highest_levels(LATEST)), []);
        for kept in 0..records.len() {
            let interrupted = applied(&image, &records[..kept]);
            assert!(interrupted.needs_migration());
            assert_eq!(finalize(&interrupted, &[(1, LATEST)]).unwrap(), records[kept..]);
        }
    }
}

#[test]
fn an_election_that_a_deletion_proof_records_keeps_its_epoch() {
    let cause = DeletionCause::UncleanElection { partition: 0, leader_epoch: 3 };
    let proof = Record::DeletionProof(DeletionProof { sequence: 0, topic_id: ORDERS, cause });
    let image = applied(&stored_at(2), &[proof]);
    let migrated = applied(&image, &finalize(&image, &[]).unwrap());
    assert_eq!(unclean_epochs(&migrated), [None, None, Some(5)]);
    assert_eq!(migrated.deletion_proofs, image.deletion_proofs);
}

#[test]
fn below_the_floor_only_the_migration_and_its_preparations_are_allowed() {
    let serves = StoreLocation::Raft { group: Uuid::nil(), voters: Vec::new() };
    let next = Some(StoreLocation::ZooKeeper { connect: "z:1".into() });
    let switching = ModeRecord { generation: 1, serves, next, left_at_ms: 0 };
    let abort = Command::ChangeMode(ModeRecord { next: None, ..switching.clone() });
    let register = Command::RegisterBroker(RegisterBroker {
        id: 1,
        incarnation: Uuid::max(),
        listeners: Vec::new(),
        rack: None,
        log_dirs: Vec::new(),
        previous_epoch: None,
    });
    for level in INITIAL..FLOOR {
        let image = applied(&stored_at(level), &[Record::Mode(switching.clone())]);
        let switch = Command::ChangeMode(switching.clone());
        for command in [&register, &Command::Reconcile, &switch] {
            let error = check_command_level(&image, command, LATEST).unwrap_err().to_string();
            assert!(error.contains("janus features finalize"), "{error}");
        }
        let error = finalize(&image, &[(1, LATEST)]).unwrap_err().to_string();
        assert!(error.contains("janus mode abort"), "{error}");
        assert_eq!(
            check_command_level(&image, &Command::RemoveController { id: 1 }, LATEST),
            Ok(())
        );
        assert_eq!(check_command_level(&image, &abort, LATEST), Ok(()));
        let aborted = applied(&image, &decide(&Default::default(), &image, &abort).unwrap());
        assert!(finalize(&aborted, &[(1, LATEST)]).is_ok());
    }
}

#[test]
fn a_migration_waits_for_older_brokers_to_stop_and_for_a_store_without_a_lineage_to_be_verified() {
    let error = finalize(&stored_at(4), &[(1, LATEST), (2, 4)]).unwrap_err().to_string();
    assert!(error.contains("broker 2 only supports levels up to 4"), "{error}");
    let error = finalize(&stored_at(INITIAL), &[]).unwrap_err().to_string();
    assert!(error.contains("start the brokers"), "{error}");
    assert!(finalize(&stored_at(2), &[]).is_ok());
}

#[test]
fn an_auto_created_internal_topic_blocks_the_migration_but_one_from_kafka_does_not() {
    for name in ["__transaction_state", "__share_group_state"] {
        let topic = Record::Topic(Topic { name: name.into(), id: Uuid::max(), partitions: 1 });
        let image = applied(&stored_at(2), &[topic]);
        assert!(finalize(&image, &[]).unwrap_err().to_string().contains(name));
        let values = [("cleanup.policy".into(), "compact".into())].into();
        let config =
            Record::Config(Config { resource: ConfigResource::Topic(name.into()), values });
        assert!(finalize(&applied(&image, &[config]), &[]).is_ok());
    }
}

#[test]
fn a_recovery_and_a_restore_reach_the_floor_and_finalize_nothing() {
    for level in INITIAL..=LATEST {
        let (copy, end) = (stored_at(level), |_: &_| RestoredEnd { offset: 0, leader_epoch: 0 });
        let recovered = ClusterImage::from_records(&recovered_records(&copy, 3, Duration::ZERO));
        let restored = RestoredMetadata::new(&copy, ORDERS, Duration::ZERO, end);
        let restored = ClusterImage::from_records(&restored.records);
        assert_eq!([recovered.janus_version(), restored.janus_version()], [level.max(FLOOR); 2]);
        assert_eq!(restored.lineage.unwrap().bootstrap_id, ORDERS);
        assert!(level >= FLOOR || unclean_epochs(&recovered) == [Some(5), None, Some(5)]);
    }
}

#[test]
fn the_changes_of_access_are_listed() {
    let entry = |host: &str| AclEntry {
        principal: "User:app".parse().unwrap(),
        host: host.into(),
        operation: Operation::Read,
        permission: Permission::Deny,
    };
    let pattern = ResourcePattern::new(ResourceType::Topic, PatternType::Literal, "orders");
    let acls = [Record::Acls(ResourceAcls {
        pattern,
        entries: vec![entry("10.0.0.0/8"), entry("10.9.9.9")],
    })];
    let listed = |level, mode| effects(&applied(&stored_at(level), &acls), Some(mode)).join("\n");
    let before_ranges = listed(4, Mode::ZooKeeper);
    assert!(before_ranges.contains("10.0.0.0/8"), "{before_ranges}");
    assert!(!before_ranges.contains("10.9.9.9") && !before_ranges.contains("Apache Kafka"));
    assert!(listed(2, Mode::ZooKeeper).contains("Apache Kafka"));
    assert!(!listed(2, Mode::Raft).contains("Apache Kafka"));
    assert_eq!(listed(5, Mode::ZooKeeper), "");
}
