//! Tests of feature levels: the table, finalizing, and the checks of commands and records against
//! the finalized level.

use metadata::contract::broker;
use metadata::control::{
    Server, SupportedLevelReport, UpdateFeatures, check_command_level, restrict_outcome_to_level,
};
use metadata::features::{
    Build, FLOOR, FeatureTable, FeatureUpdate, INITIAL, JANUS_VERSION, LATEST, Level, LevelError,
    LevelRequirement, Levels, TABLE,
};
use metadata::{
    Broker, ClusterImage, Command, CommandResult, ControlError, Controller, ControllerSettings,
    FeatureLevels, ModeRecord, Record, StoreLocation, Uuid, decide,
};

const TRANSACTIONS: &str = "transaction.version";
const GROUPS: &str = "group.version";

/// A feature table for tests, in which the transaction and group features require different levels
/// of `janus.version`.
const EXTENDED: FeatureTable = FeatureTable(&[
    LevelRequirement { feature: JANUS_VERSION, level: FLOOR + 1, requires: FLOOR + 1 },
    LevelRequirement { feature: TRANSACTIONS, level: 1, requires: FLOOR + 1 },
    LevelRequirement { feature: TRANSACTIONS, level: 2, requires: FLOOR + 1 },
    LevelRequirement { feature: JANUS_VERSION, level: FLOOR + 2, requires: FLOOR + 2 },
    LevelRequirement { feature: GROUPS, level: 1, requires: FLOOR + 2 },
]);

fn levels(levels: &[(&str, Level)]) -> Levels {
    levels.iter().map(|(name, level)| (name.to_string(), *level)).collect()
}

fn update(
    from: &Levels,
    to: &[(&str, Level)],
    allow_downgrade: bool,
) -> Result<Levels, LevelError> {
    let update = |&(name, level): &(&str, Level)| FeatureUpdate {
        feature: name.into(),
        level,
        allow_downgrade,
    };
    EXTENDED.levels_after_updates(from, &to.iter().map(update).collect::<Vec<_>>())
}

#[test]
fn the_table_has_no_gaps_and_ends_at_the_latest_level() {
    assert_eq!(TABLE.supported(Level::MAX), TABLE.supported(LATEST));
    assert_eq!(TABLE.supported(LATEST)[JANUS_VERSION], LATEST - 1..=LATEST);
    for level in FLOOR..=LATEST {
        assert_eq!(TABLE.highest_levels(level)[JANUS_VERSION], level);
    }
    for (feature, range) in TABLE.supported(LATEST) {
        let rows = TABLE.0.iter().filter(|row| row.feature == feature);
        assert!(rows.map(|row| row.level).eq(range.skip(1)), "{feature}");
    }
}

#[test]
fn kafkas_features_depend_on_the_janus_version() {
    let second = levels(&[(JANUS_VERSION, FLOOR)]);
    let error = |from, to, downgrade| update(from, to, downgrade).unwrap_err().to_string();
    assert_eq!(
        error(&second, &[(TRANSACTIONS, 2)], false),
        format!("transaction.version 2 requires janus.version {}", FLOOR + 1)
    );
    let third = update(&second, &[(TRANSACTIONS, 2), (JANUS_VERSION, FLOOR + 1)], false).unwrap();
    assert_eq!(third, EXTENDED.highest_levels(FLOOR + 1));
    assert!(
        error(&third, &[(TRANSACTIONS, 0)], false).contains("unless the update is a downgrade")
    );
    assert_eq!(
        update(&third, &[(TRANSACTIONS, 0)], true),
        Ok(levels(&[(JANUS_VERSION, FLOOR + 1)]))
    );
    assert!(error(&third, &[(JANUS_VERSION, FLOOR)], true).contains("cannot be downgraded"));
    assert!(
        error(&third, &[(JANUS_VERSION, FLOOR + 3)], false)
            .contains(&format!("levels are {FLOOR} to {}", FLOOR + 2))
    );
    assert!(error(&third, &[(TRANSACTIONS, -1)], true).contains("levels are 0 to 2"));
    assert!(error(&third, &[("metadata.version", 20)], false).contains("unknown feature"));
    assert!(error(&third, &[(GROUPS, 0), (GROUPS, 0)], false).contains("more than once"));
}

#[test]
fn a_new_cluster_takes_the_highest_levels_that_are_not_pinned() {
    assert_eq!(
        EXTENDED.levels_for_new_cluster(FLOOR + 1, &levels(&[(JANUS_VERSION, FLOOR + 2)])),
        EXTENDED.highest_levels(FLOOR + 1)
    );
    assert_eq!(
        EXTENDED.levels_for_new_cluster(FLOOR + 2, &levels(&[(JANUS_VERSION, FLOOR)])),
        levels(&[(JANUS_VERSION, FLOOR)])
    );
    assert_eq!(
        EXTENDED.levels_for_new_cluster(FLOOR + 2, &levels(&[(TRANSACTIONS, 1)])),
        levels(&[(JANUS_VERSION, FLOOR + 2), (TRANSACTIONS, 1), (GROUPS, 1)])
    );
    assert!(EXTENDED.check_pinned(&levels(&[(JANUS_VERSION, FLOOR + 1), (GROUPS, 1)])).is_err());
    assert!(EXTENDED.check_pinned(&levels(&[(JANUS_VERSION, FLOOR - 1)])).is_err());
}

fn controller() -> Controller {
    Controller {
        id: 101,
        incarnation: Uuid::max(),
        endpoint: "h:1".into(),
        directory_id: Uuid::nil(),
    }
}

/// Returns a cluster at the floor in which broker 2 is fenced, and a request to upgrade it
/// in which every server reports support for the latest level.
fn cluster_and_upgrade_request() -> (ClusterImage, UpdateFeatures) {
    let image = ClusterImage::from_records(&[
        Record::FeatureLevels(FeatureLevels::at(FLOOR)),
        Record::Controller(controller()),
        Record::Broker(broker(1, 1)),
        Record::Broker(Broker { fenced: true, ..broker(2, 2) }),
    ]);
    let report = |it: Server| {
        (it, Some(SupportedLevelReport { incarnation: it.incarnation(&image), max_level: LATEST }))
    };
    let reports = Server::registered(&image).map(report).collect();
    (image, UpdateFeatures { reports, ..UpdateFeatures::upgrade_all_to_highest(LATEST) })
}

fn decide_feature_update(image: &ClusterImage, request: &UpdateFeatures) -> CommandResult {
    decide(&ControllerSettings::default(), image, &Command::UpdateFeatures(request.clone()))
}

#[test]
fn finalizing_writes_one_record_once() {
    let (mut image, request) = cluster_and_upgrade_request();
    assert_eq!(
        decide_feature_update(&image, &UpdateFeatures { validate_only: true, ..request.clone() }),
        Ok(vec![])
    );
    assert_eq!(
        decide_feature_update(&image, &UpdateFeatures::upgrade_all_to_highest(FLOOR)),
        Ok(vec![])
    );
    let record = Record::FeatureLevels(FeatureLevels { epoch: 2, ..FeatureLevels::at(LATEST) });
    assert_eq!(decide_feature_update(&image, &request), Ok(vec![record.clone()]));
    image.apply(&record);
    assert_eq!(decide_feature_update(&image, &request), Ok(vec![]));
    assert_eq!(image.records()[0], record, "a snapshot starts with the level");
}

#[test]
fn finalizing_names_every_server_that_is_not_ready() {
    let (mut image, mut request) = cluster_and_upgrade_request();
    image.apply(&Record::Broker(Broker { incarnation: Uuid::max(), ..broker(1, 3) }));
    request.reports.remove(&Server::Broker(2));
    let outdated = SupportedLevelReport { incarnation: Some(Uuid::max()), max_level: FLOOR };
    request
        .reports
        .extend([(Server::Controller(101), Some(outdated)), (Server::Controller(102), None)]);
    let error = decide_feature_update(&image, &request).unwrap_err().to_string();
    for obstacle in [
        "broker 1 has just restarted",
        "broker 2 is unreachable",
        &format!("controller 101 only supports levels up to {FLOOR}"),
        "controller 102 is unreachable",
    ] {
        assert!(error.contains(obstacle), "{error}");
    }
}

#[test]
fn finalizing_is_rejected_during_a_mode_switch() {
    let (mut image, request) = cluster_and_upgrade_request();
    let serves = StoreLocation::Raft { group: Uuid::nil(), voters: Vec::new() };
    let next = Some(StoreLocation::ZooKeeper { connect: "z:1".into() });
    let mode = ModeRecord { generation: 1, serves, next, left_at_ms: 0 };
    image.apply(&Record::Mode(mode.clone()));
    assert!(
        decide_feature_update(&image, &request)
            .unwrap_err()
            .to_string()
            .contains("during a mode switch")
    );
    image.apply(&Record::Mode(ModeRecord { next: None, ..mode }));
    assert!(decide_feature_update(&image, &request).is_ok());
}

#[test]
fn records_errors_and_registrations_are_checked_against_the_level() {
    let initial = ClusterImage::default();
    let level = Record::FeatureLevels(FeatureLevels::at(LATEST));
    let finalized = ClusterImage::from_records([&level]);
    let new = Record::DeletionProofRemoved(1);
    let passes = |image, records: &[&Record]| {
        restrict_outcome_to_level(image, Ok(records.iter().copied().cloned().collect()), LATEST)
            .is_ok()
    };
    assert!(!passes(&initial, &[&new]) && passes(&finalized, &[&new]));
    assert!(passes(&initial, &[&new, &level]), "a migration ends with its level");
    let error = Err(ControlError::InvalidFeatureUpdate("why".into()));
    assert_eq!(
        restrict_outcome_to_level(&finalized, error, INITIAL),
        Err(ControlError::InvalidRequest("why".into()))
    );

    let register = Command::RegisterController(controller());
    let previous = ClusterImage::from_records(&[Record::FeatureLevels(FeatureLevels::at(FLOOR))]);
    assert_eq!(check_command_level(&previous, &register, FLOOR), Ok(()));
    assert!(check_command_level(&previous, &register, FLOOR - 1).is_err());
    assert_eq!(check_command_level(&finalized, &register, LATEST), Ok(()));
    assert!(matches!(
        check_command_level(&finalized, &register, FLOOR),
        Err(ControlError::UnsupportedVersion(_))
    ));
}

#[test]
fn a_reported_build_is_bounded_and_printable() {
    assert_eq!(Build::from_report("", 0), Build { id: "unknown".into(), max_level: INITIAL });
    assert_eq!(Build::from_report(&"a\n\x1b".repeat(1000), 2).id, "a".repeat(64));
}
