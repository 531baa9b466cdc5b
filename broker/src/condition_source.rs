//! Derives the broker's conditions from its current state. `replica/storage_conditions.rs` has
//! those of its log directories and replicas.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use conditions::{Condition, ConditionList, kinds};
use config::{DynamicSettings, setting};
use metadata::backup::{LAST_BACKUP_FILE, is_expiration_paused};
use metadata::control::describe_min_isr_difference;
use metadata::deletion_defaults::{broker_settings, describe_differences};
use metadata::{BrokerId, ClusterImage, MirrorState};
use telemetry::ConditionMonitor;
use util::words;

use crate::blocking;
use crate::broker::Broker;
use crate::clock::now_ms;
use crate::replica::list_storage_conditions;

/// Checks the conditions periodically, so that they are logged even if no tool asks.
pub async fn check_periodically(broker: Arc<Broker>) {
    loop {
        tokio::time::sleep(util::clock::until_tick(ConditionMonitor::INTERVAL)).await;
        let broker = broker.clone();
        blocking::run(move || check(&broker)).await.ok();
    }
}

/// Returns the current conditions. May block on the lock of a replica.
pub fn check(broker: &Broker) -> Vec<Condition> {
    broker.condition_monitor.check(|list| {
        list_storage_conditions(&broker.replicas, list);
        broker.share.list_conditions(list);
        broker.tiers.list_conditions(list);
        match broker.membership.rejection.conflict() {
            Some(it) if it.needs_migration => list.add(kinds::MIGRATION_REQUIRED, it.message),
            Some(it) => list.add(kinds::METADATA_STORE_REJECTED, it.message),
            None => {}
        }
        if telemetry::confined_panics() > 0 {
            list.add(kinds::CONNECTION_PANICKED, "a bug has closed a connection; the log names it");
        }
        let image = broker.image();
        broker.access.list_conditions(&image, list);
        list_stopped_mirrors(&image, broker.options.id, list);
        let settings = broker_settings(&broker.settings, &image, broker.options.id);
        for message in settings.overridden_by_dynamic() {
            list.add(kinds::SETTING_OVERRIDDEN, message);
        }
        // One broker lists these for the whole cluster.
        if image.brokers.values().find(|it| !it.fenced).is_some_and(|it| it.id == broker.options.id)
        {
            for message in
                describe_differences(&image).into_iter().chain(describe_min_isr_difference(&image))
            {
                list.add(kinds::SETTINGS_DIFFER, message);
            }
        }
        if is_expiration_paused(&image) {
            list.add(kinds::EXPIRATION_PAUSED, "records and offsets stay beyond their retention");
        }
        list_overdue_backup(&settings, list);
    })
}

fn list_overdue_backup(settings: &DynamicSettings, list: &mut ConditionList) {
    let Some(age_max_ms) = settings.get(setting!("janus.backup.max.age.ms")) else { return };
    let read = |directory: PathBuf| {
        fs::read_to_string(directory.join(LAST_BACKUP_FILE)).ok()?.trim().parse::<i64>().ok()
    };
    let limit = words::duration(age_max_ms.unsigned_abs());
    match settings.log_dirs().into_iter().filter_map(read).max() {
        // A time in the future says nothing about the backup's age.
        Some(started_ms) if now_ms().abs_diff(started_ms) <= age_max_ms.unsigned_abs() => {}
        Some(_) => list.add(kinds::BACKUP_OVERDUE, format!("no complete backup within {limit}")),
        None => list.add(kinds::BACKUP_OVERDUE, "no backup has completed yet"),
    }
}

/// Each stopped topic is listed by one broker: the leader of its first partition.
fn list_stopped_mirrors(image: &ClusterImage, me: BrokerId, list: &mut ConditionList) {
    for mirror in image.mirrored_topics() {
        if let MirrorState::Stopped(reason) = mirror.state
            && image.partition(&mirror.topic, 0).is_some_and(|it| it.leader == Some(me))
        {
            let (topic, name, why) = (&mirror.topic, &mirror.name, reason.explanation());
            list.add(kinds::MIRROR_STOPPED, format!("topic {topic} of mirror {name}: {why}"));
        }
    }
}
