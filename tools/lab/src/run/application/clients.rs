//! The clients that the lab runs alongside a user application. They bypass the proxy.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Client};
use anyhow::{Context, Result};
use application_history::event::{Event, TopicPartition};
use application_history::{Proxy, Recording, token};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

use crate::client::{config, fast_failover_settings};
use crate::experiment::Experiment;
use crate::run::supervisor::ApplicationSupervisor;
use crate::system::SystemUnderTest;

const LEADERS_INTERVAL: Duration = Duration::from_millis(200);
const METADATA_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of unacknowledged records at which the input producer pauses.
const PENDING_MAX: usize = 50_000;
/// The interval between input records while `application.input_backlog` is reached. The input never
/// stops, because a backlog may consist of records that the application has lost.
const TRICKLE_INTERVAL: Duration = Duration::from_secs(2);
/// A burst is repeated until the fault strikes, because its request may come after the first one.
const BURST_INTERVAL: Duration = Duration::from_millis(300);
const BURST_REPEATS: u32 = 5;

/// Produces records with tokens to `application.input` until it is finished or dropped.
pub(super) struct InputProducer {
    stop: oneshot::Sender<()>,
    task: JoinSet<()>,
}

impl InputProducer {
    /// Starts the input producer. Returns once every partition has a record, so that the
    /// application always starts with a backlog.
    pub(super) async fn start(
        system: &dyn SystemUnderTest,
        experiment: &Experiment,
        recording: &Recording,
        bursts: Arc<Notify>,
    ) -> Result<Option<Self>> {
        let Some(topic) = experiment.application.input.clone() else { return Ok(None) };
        let mut config = config(
            &system.bootstrap()?,
            &fast_failover_settings(system.broker_session_timeout_ms()),
        );
        let producer: FutureProducer = config
            .set("enable.idempotence", "true")
            .create()
            .context("cannot create a producer")?;
        let (settings, watched) = (experiment.application.clone(), recording.clone());
        let (templates, backlog) = (settings.input_templates(), settings.input_backlog);
        let burst = (settings.input_burst.unwrap_or(0) * experiment.load.partitions) as usize;
        let is_behind = move || {
            backlog.is_some_and(|backlog| {
                watched.with_progress(|it| it.is_behind(backlog, watched.now_us()))
            })
        };
        let faults = recording.clone();
        let (partitions, recording) = (experiment.load.partitions, recording.clone());
        let send = move |number: u32| {
            let (producer, topic, recording) = (producer.clone(), topic.clone(), recording.clone());
            let (key, index) =
                (settings.input_number(number).to_string(), (number % partitions) as i32);
            let token = token::of_input(number).to_string();
            let value = templates[number as usize % templates.len()]
                .replace("{n}", &key)
                .replace("{token}", &token);
            let headers =
                OwnedHeaders::new().insert(Header { key: token::HEADER, value: Some(&token) });
            async move {
                let record = FutureRecord::to(&topic)
                    .partition(index)
                    .key(&key)
                    .payload(&value)
                    .headers(headers);
                let sent_us = Some(recording.now_us());
                match producer.send(record, Duration::ZERO).await {
                    Ok(sent) => recording.record(Event::Input {
                        partition: TopicPartition(topic, index),
                        offset: sent.offset,
                        sent_us,
                    }),
                    Err((error, _)) => recording
                        .mark_incomplete(format!("the lab could not produce its input: {error}")),
                }
            }
        };
        futures::future::join_all((0..partitions).map(&send)).await;
        let mut schedule = interval(Duration::from_secs(1) / (experiment.load.rate * partitions));
        let ((stop, mut stopped), mut task) = (oneshot::channel(), JoinSet::new());
        task.spawn(async move {
            let (mut pending, mut numbers) = (FuturesUnordered::new(), partitions..u32::MAX);
            let (mut sent, mut repeats, mut burst_schedule) =
                (Instant::now(), 0, interval(BURST_INTERVAL));
            loop {
                tokio::select! {
                    _ = schedule.tick(), if pending.len() < PENDING_MAX => {
                        if !is_behind() || sent.elapsed() >= TRICKLE_INTERVAL {
                            pending.extend(numbers.next().map(&send));
                            sent = Instant::now();
                        }
                    }
                    () = bursts.notified() => {
                        pending.extend(numbers.by_ref().take(burst).map(&send));
                        repeats = BURST_REPEATS;
                        burst_schedule.reset();
                    }
                    _ = burst_schedule.tick(), if repeats > 0 => {
                        repeats -= 1;
                        if !is_behind() && !faults.with_progress(|it| it.has_fault()) {
                            pending.extend(numbers.by_ref().take(burst).map(&send));
                        }
                    }
                    Some(()) = pending.next() => {}
                    _ = &mut stopped => break,
                }
            }
            pending.collect().await
        });
        Ok(Some(Self { stop, task }))
    }

    /// Stops producing, and waits for the outcome of the last records.
    pub(super) async fn finish(self) {
        drop(self.stop);
        self.task.join_all().await;
    }
}

/// Polls the brokers' metadata, and adds each new leader epoch of a partition to `recording`. Never
/// returns.
pub(super) async fn watch_leaders(
    bootstrap: Bootstrap,
    recording: Recording,
    application: Weak<ApplicationSupervisor>,
) {
    let mut epochs = BTreeMap::new();
    // Query the brokers round-robin, because an isolated broker has stale metadata.
    for broker in bootstrap.split(',').cycle() {
        sleep(LEADERS_INTERVAL).await;
        let request = async {
            Client::connect(&bootstrap.with_servers(broker))
                .await?
                .fetch_possibly_stale_metadata(None)
                .await
        };
        let Ok(Ok(metadata)) = timeout(METADATA_TIMEOUT, request).await else { continue };
        for topic in metadata.topics.iter().filter(|it| !it.is_internal) {
            for found in topic.partitions.iter().filter(|it| it.leader_id >= 0) {
                let partition = TopicPartition(
                    topic.name.as_deref().unwrap_or_default().into(),
                    found.partition_index,
                );
                if epochs.get(&partition) < Some(&found.leader_epoch) {
                    epochs.insert(partition.clone(), found.leader_epoch);
                    let (broker, epoch) = (found.leader_id, Some(found.leader_epoch));
                    let unreachable = application.upgrade().is_some_and(|application| {
                        [broker, Proxy::APPLICATION]
                            .iter()
                            .any(|it| application.proxy().network().is_isolated(it))
                    });
                    recording.record(Event::Leader { partition, broker, epoch, unreachable });
                }
            }
        }
    }
}
