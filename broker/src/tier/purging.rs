//! Deletes the keys of the deleted tiers, and then their records.
//!
//! A partition leader whose metadata lacks the deletion may still upload objects. So this task
//! deletes the tier's keys, waits for one bucket lease, deletes them again, and only then removes
//! the tier's metadata record.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{StreamExt, stream};
use metadata::control::TierCommand;
use metadata::{Command, TierState, Uuid};
use tier_store::TierStore;
use tokio::time::{Instant, sleep};

use super::services::{CALL_TIMEOUT, Services};
use crate::control::Requester;

const TIERS_AT_ONCE: usize = 8;

/// Runs until the task is dropped.
pub(super) async fn run(services: Arc<Services>) {
    let mut first_purged = BTreeMap::new();
    loop {
        sleep(services.task_interval).await;
        if let Ok(store) = services.owned_store() {
            purge_due_tiers(&services, store, &mut first_purged).await;
        }
    }
}

async fn purge_due_tiers(
    services: &Services,
    store: &TierStore,
    first_purged: &mut BTreeMap<Uuid, Instant>,
) {
    let image = services.image();
    let is_deleted =
        |id: &Uuid| image.tiers.get(id).is_some_and(|it| it.state == TierState::Deleted);
    first_purged.retain(|id, _| is_deleted(id));
    if !services.is_first_broker(&image) {
        return;
    }
    let deleted = image.tiers.values().filter(|it| it.state == TierState::Deleted).map(|it| it.id);
    let is_due =
        |id: &Uuid| first_purged.get(id).is_none_or(|it| it.elapsed() >= store.lease.duration);
    let purges = stream::iter(Vec::from_iter(deleted.filter(is_due)))
        .map(|id| async move { (id, store.purge(id).await) });
    let (mut commands, mut failure) = (Vec::new(), None);
    for (id, outcome) in purges.buffer_unordered(TIERS_AT_ONCE).collect::<Vec<_>>().await {
        match outcome {
            Err(error) => failure = Some(error),
            Ok(()) if first_purged.contains_key(&id) => {
                commands.push(Command::Tier(TierCommand::Purged(id)))
            }
            Ok(()) => drop(first_purged.insert(id, Instant::now())),
        }
    }
    if let Some(error) = failure {
        tracing::warn!("cannot delete the keys of a deleted tier: {error}");
    }
    if !commands.is_empty() {
        // The next round repeats what fails.
        services
            .membership
            .controller
            .submit(&commands, &Requester::broker(), CALL_TIMEOUT)
            .await
            .ok();
    }
}
