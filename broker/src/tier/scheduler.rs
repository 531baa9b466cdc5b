//! Starts the jobs of the tiers that this broker leads, at most one for each partition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tier_state::Action;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::jobs::{Job, Jobs};
use super::leader::Leader;
use super::services::{Services, TaskError};
use super::{updating, verifying};
use crate::blocking;
use crate::replica::Partition;

/// How many jobs of one kind work at a time. The others wait in the order of their arrival.
const JOBS_AT_ONCE: usize = 64;
/// After the loss of a broker, no update starts for this share of the task interval.
const FAILOVER_PAUSE_DIVISOR: u32 = 10;
const SETTLE_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Applies local retention, and starts the updates that are due, once per task interval.
///
/// Thousands of updates at once would take the CPU and the controller from the clients. So their starts
/// are spread over the interval, and give way to a failover.
pub(super) async fn maintain_tiers(services: Arc<Services>, jobs: Arc<Jobs>) {
    let (mut running, slots) = (JoinSet::new(), Arc::new(Semaphore::new(JOBS_AT_ONCE)));
    let interval = services.task_interval;
    // Brokers that start together should not upload together.
    let mut next = Instant::now() + interval.mul_f64(rand::random());
    loop {
        sleep_until(next).await;
        while running.try_join_next().is_some() {}
        services.store().into_iter().for_each(|it| it.forget_idle());
        let scanning = (services.clone(), jobs.clone());
        let due = blocking::run(move || find_due_updates(&scanning.0, &scanning.1)).await;
        let due = due.unwrap_or_default();
        let spacing = interval / u32::try_from(due.len().max(1)).unwrap_or(u32::MAX);
        let mut active_brokers = Some(services.count_active_brokers());
        let mut began = Instant::now();
        for (index, partition) in (0..).zip(due) {
            sleep_until(began + spacing * index).await;
            if active_brokers.take_if(|it| services.count_active_brokers() < *it).is_some() {
                began += interval / FAILOVER_PAUSE_DIVISOR;
                sleep_until(began + spacing * index).await;
            }
            if let Some(job) = jobs.begin(partition.key()) {
                let update = update(services.clone(), slots.clone(), partition, job);
                running.spawn_on(update, &blocking::bulk_runtime());
            }
        }
        next = began + interval;
    }
}

fn find_due_updates(services: &Services, jobs: &Jobs) -> Vec<Arc<Partition>> {
    let (mut due, mut led) = (Vec::new(), BTreeSet::new());
    for partition in services.replicas.tiered() {
        services.replicas.apply_local_retention(&partition);
        let Some(leader) = Leader::of(services, &partition) else { continue };
        led.insert(partition.key());
        // The job reports an error.
        if leader.ok().is_none_or(|leader| note_and_check_if_due(&leader, jobs)) {
            due.push(partition.clone());
        }
    }
    jobs.retain(&led);
    due
}

fn note_and_check_if_due(leader: &Leader<'_>, jobs: &Jobs) -> bool {
    let (action, led) = (leader.next_action(), &leader.led);
    if led.unverified.is_some() {
        return false;
    }
    let tiered_end = led.record.as_ref().map_or(led.log.start_offset, |it| it.end_offset);
    let is_awaited = led.uploads && led.log.released_offset > tiered_end;
    jobs.update(leader.partition.key(), |progress| {
        let waiting = progress.due_since.filter(|(offset, _)| *offset == tiered_end);
        progress.due_since = (is_awaited
            || matches!(action, Action::Create | Action::Update(Some(_))))
        .then(|| waiting.unwrap_or((tiered_end, Instant::now())));
        let is_due = action != Action::Wait
            || led.record.as_ref().is_some_and(|it| updating::needs_sweep(it, progress));
        if !is_due {
            let is_blocked = is_awaited && led.has_open_transaction;
            progress.problem = is_blocked.then(|| "a transaction is open".into());
        }
        is_due
    })
}

async fn update(
    services: Arc<Services>,
    slots: Arc<Semaphore>,
    partition: Arc<Partition>,
    job: Job,
) {
    let mut has_more = true;
    while has_more {
        let _slot = slots.acquire().await;
        let updated = async {
            services.owned_store()?;
            updating::run(
                &Leader::inspect(&services, &partition, services.trusted_ms()).await?,
                &job,
            )
            .await
        };
        has_more = note_outcome(&partition, &job, updated.await).unwrap_or(false);
    }
}

/// Makes the logs name their tiers, and verifies the tiers that are in doubt. Clients wait for that, so
/// it does not wait for the task interval.
pub(super) async fn settle_tiers(services: Arc<Services>, jobs: Arc<Jobs>) {
    let (mut running, slots) = (JoinSet::new(), Arc::new(Semaphore::new(JOBS_AT_ONCE)));
    loop {
        while running.try_join_next().is_some() {}
        let replicas = services.replicas.clone();
        let unsettled = blocking::run(move || {
            replicas.with_unsettled_tier().iter().for_each(|it| it.store_tier_id());
            replicas.with_unsettled_tier()
        });
        let unsettled = unsettled.await.unwrap_or_default();
        let is_idle = unsettled.is_empty();
        for partition in unsettled {
            if let Some(job) = jobs.begin(partition.key()) {
                running.spawn(verify(services.clone(), slots.clone(), partition, job));
            }
        }
        match is_idle {
            true => services.replicas.disks().tier_unsettled().notified().await,
            false => sleep(SETTLE_RETRY_INTERVAL).await,
        }
    }
}

async fn verify(
    services: Arc<Services>,
    slots: Arc<Semaphore>,
    partition: Arc<Partition>,
    job: Job,
) {
    let verified = async {
        let _slot = slots.acquire().await;
        verifying::run(&Leader::inspect(&services, &partition, 0).await?, &job).await
    };
    note_outcome(&partition, &job, verified.await);
}

fn note_outcome<T>(partition: &Partition, job: &Job, outcome: Result<T, TaskError>) -> Option<T> {
    let problem = match &outcome {
        Ok(_) | Err(TaskError::Superseded) => None,
        Err(error) => Some(error.to_string()),
    };
    if let Err(error) = &outcome {
        // The conditions report what lasts, without a line for each partition.
        tracing::debug!("{}: {error}", partition.id);
    }
    job.update(|it| it.problem = problem);
    outcome.ok()
}
