//! Measures share groups: consumers drain a backlog, or wait for a steady flow of records.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use admin_client::share_consumer::{Acknowledge, ShareConsumer, ShareHandler};
use admin_client::{Bootstrap, Change, Client, Resource, WaitPolicy};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use hdrhistogram::Histogram;
use rdkafka::producer::{FutureProducer, FutureRecord};
use records::Record;
use tokio::time::{sleep, sleep_until};
use util::locks::lock;

use crate::cluster::{Cluster, ServerProcess};
use crate::load::{
    DELIVERY_TIMEOUT, LoadSpec, PARTITIONS, producer, quantile_ms, unique_topic_name,
};
use crate::machine::{CpuMeter, CpuUsage, servers_and_zookeeper_memory_mb, tick_s};
use crate::probe::BenchmarkTopic;
use crate::scenario::{Metric, QueueWorkload, Scenario};
use crate::workload::{Measurement, WorkloadSizes, load_of};

/// More than two heartbeat intervals, after which every member has its final assignment.
const JOIN_TIME: Duration = Duration::from_secs(12);
const LATENCY_RATE: u64 = 5_000;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The consumers of one measurement.
#[derive(Clone, Copy)]
struct Consumers {
    groups: usize,
    members: usize,
    records_per_fetch: i32,
    /// `share.partition.max.record.locks`, if it is set.
    locks_max: Option<u32>,
    /// Whether every second record is released once.
    releases: bool,
}

const FOUR: Consumers =
    Consumers { groups: 1, members: 4, records_per_fetch: 500, locks_max: None, releases: false };

#[derive(Clone)]
struct Progress {
    accepted: u64,
    released: u64,
    confirmed: u64,
    /// The time from each record's scheduled send time, which its value starts with, if that is wanted.
    latency_us: Option<(Instant, Histogram<u64>)>,
}

struct Worker<'a>(Consumers, &'a Mutex<Progress>);

impl ShareHandler for Worker<'_> {
    fn wanted(&self) -> i32 {
        self.0.records_per_fetch
    }

    fn process(&mut self, _: i32, record: &Record, delivery_count: i16) -> Result<Acknowledge> {
        let (mut progress, is_released_once) =
            (lock(self.1), self.0.releases && record.offset % 2 == 1);
        ensure!(
            delivery_count <= 1 + i16::from(is_released_once),
            "offset {} came again",
            record.offset
        );
        if is_released_once && delivery_count == 1 {
            progress.released += 1;
            return Ok(Acknowledge::Release);
        }
        progress.accepted += 1;
        if let Some((start, latency_us)) = &mut progress.latency_us {
            let due = record
                .value
                .as_deref()
                .and_then(|it| it.first_chunk())
                .context("the value is too short")?;
            let due = *start + Duration::from_micros(u64::from_be_bytes(*due));
            latency_us.saturating_record(due.elapsed().as_micros() as u64);
        }
        Ok(Acknowledge::Accept)
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }

    fn confirmed(&mut self, records: u64) {
        lock(self.1).confirmed += records;
    }
}

/// A topic, and the cluster that has it.
struct Queue {
    bootstrap: Bootstrap,
    servers: Vec<ServerProcess>,
    topic: BenchmarkTopic,
    partitions: i32,
    /// The records that the topic has, or will have.
    records: u64,
}

struct Drained {
    usage: CpuUsage,
    memory_mb: f64,
    progress: Progress,
}

impl Drained {
    fn records_per_cpu_s(&self) -> f64 {
        self.progress.accepted as f64 / self.usage.servers_s.max(tick_s())
    }
}

pub(crate) async fn measure(
    cluster: &mut dyn Cluster,
    kind: QueueWorkload,
    sizes: WorkloadSizes,
) -> Result<Measurement> {
    let small = load_of(Scenario::SmallRecords, sizes).expect("this scenario is a load");
    let (partitions, divisor) = match kind {
        QueueWorkload::Groups => (PARTITIONS, 20),
        QueueWorkload::Locks => (1, 10),
        _ => (PARTITIONS, 1),
    };
    let records_max = small.records_max.min(WorkloadSizes::FULL.small_records) / divisor;
    let (load, bootstrap) = (LoadSpec { partitions, records_max, ..small }, cluster.bootstrap()?);
    let (topic, servers) = (load.create_topic(&bootstrap).await?, cluster.servers()?);
    let records = match kind {
        QueueWorkload::Latency => LATENCY_RATE * sizes.latency_s,
        // The load begins with one more record in each partition.
        _ => load.run_on_topic(&topic, servers.clone()).await?.records + partitions as u64,
    };
    let queue = Queue { bootstrap, servers, topic, partitions, records };
    let measured = queue.measure(kind, sizes).await;
    queue.topic.clean_up_and_settle(sizes.afterwards).await?;
    measured
}

impl Queue {
    async fn measure(&self, kind: QueueWorkload, sizes: WorkloadSizes) -> Result<Measurement> {
        let one_member = Consumers { members: 1, ..FOUR };
        let holding = |members| Consumers {
            members,
            records_per_fetch: 100,
            locks_max: Some(members as u32 * 100),
            ..FOUR
        };
        let (consumers, tenfold) = match kind {
            QueueWorkload::Accept | QueueWorkload::Latency => (FOUR, None),
            QueueWorkload::Release => (Consumers { releases: true, ..FOUR }, None),
            QueueWorkload::Groups => (
                Consumers { groups: 4, ..one_member },
                Some(Consumers { groups: 40, ..one_member }),
            ),
            QueueWorkload::Locks => (holding(4), Some(holding(40))),
        };
        let flow = (kind == QueueWorkload::Latency).then_some(sizes);
        let drained = self.drain(consumers, flow).await?;
        let Drained { usage, memory_mb, progress } = &drained;
        let per_cpu = Metric::higher_is_better("acknowledged records per server CPU", "/CPU s");
        let rate = Metric::higher_is_better("acknowledged records", "/s");
        let (per_cpu_s, per_s) =
            (drained.records_per_cpu_s(), progress.accepted as f64 / usage.wall_s);
        let values = match (tenfold, &progress.latency_us) {
            (Some(tenfold), _) => {
                let multiple =
                    Metric::lower_is_better("CPU per record with ten times as many", "times");
                let more = self.drain(tenfold, None).await?.records_per_cpu_s();
                vec![(per_cpu, per_cpu_s), (multiple.with_absolute_limit(2.0), per_cpu_s / more)]
            }
            (_, Some((_, latency_us))) => vec![
                (Metric::lower_is_better("p50", "ms"), quantile_ms(latency_us, 0.5)),
                (
                    Metric::lower_is_better("p99", "ms").with_required_ratio(1.0),
                    quantile_ms(latency_us, 0.99),
                ),
                (Metric::lower_is_better("server CPU", "cores"), usage.servers_s / usage.wall_s),
            ],
            _ if consumers.releases => {
                vec![(rate.with_required_ratio(1.0), per_s), (per_cpu, per_cpu_s)]
            }
            _ => vec![
                (per_cpu.with_required_ratio(2.0), per_cpu_s),
                (rate, per_s),
                (
                    Metric::lower_is_better("memory under load", "MB").with_required_ratio(5.0),
                    *memory_mb,
                ),
            ],
        };
        Ok(Measurement::new(usage, values))
    }

    /// Runs new groups until each has accepted every record. With `flow`, it also produces them.
    async fn drain(&self, consumers: Consumers, flow: Option<WorkloadSizes>) -> Result<Drained> {
        let groups = self.create_groups(consumers).await?;
        let start = Instant::now() + JOIN_TIME;
        let latency_us =
            flow.map(|_| (start, Histogram::new_with_max(600_000_000, 3).expect("valid bounds")));
        let progress = Mutex::new(Progress { accepted: 0, released: 0, confirmed: 0, latency_us });
        let is_done = || {
            let it = lock(&progress);
            it.confirmed - it.released.min(it.confirmed) >= self.records * groups.len() as u64
        };
        let done = async || {
            while !is_done() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let members = groups.iter().flat_map(|it| std::iter::repeat_n(it, consumers.members));
        let members = members.map(async |group| {
            let mut consumer = ShareConsumer::new(
                self.bootstrap.clone(),
                WaitPolicy::default(),
                group,
                self.topic.name(),
            );
            (consumer.is_exact, consumer.fetches_from) = (consumers.locks_max.is_some(), start);
            consumer.run(&mut Worker(consumers, &progress), done()).await
        });
        let metered = async {
            sleep_until(start.into()).await;
            let meter = CpuMeter::start(self.servers.clone())?;
            if let Some(sizes) = flow {
                self.produce_steadily(start, sizes).await?;
            }
            tokio::time::timeout(DELIVERY_TIMEOUT, done())
                .await
                .context("some records were not acknowledged")?;
            Ok((meter.read()?, servers_and_zookeeper_memory_mb(&self.servers)?.0))
        };
        let (_, (usage, memory_mb)) = tokio::try_join!(try_join_all(members), metered)?;
        Ok(Drained { usage, memory_mb, progress: lock(&progress).clone() })
    }

    /// Creates groups that start at offset 0.
    async fn create_groups(&self, consumers: Consumers) -> Result<Vec<String>> {
        let mut client = Client::connect(&self.bootstrap).await?;
        let offsets = BTreeMap::from_iter(
            (0..self.partitions).map(|it| ((self.topic.name().to_owned(), it), 0)),
        );
        let groups =
            Vec::from_iter((0..consumers.groups).map(|it| format!("{}-{it}", unique_topic_name())));
        for group in &groups {
            if let Some(locks) = consumers.locks_max {
                let change =
                    Change::Set("share.partition.max.record.locks".into(), locks.to_string());
                client.alter_configs(&Resource::group(group), &[change]).await?;
            }
            // The group's coordinator may learn of a new topic after the other brokers.
            let mut wait = WaitPolicy::default().start();
            while let Err(error) = client.reset_share_offsets(group, &offsets).await {
                wait.report_stall_or_time_out(&format!("{error:#}"))?;
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(groups)
    }

    async fn produce_steadily(&self, start: Instant, sizes: WorkloadSizes) -> Result<()> {
        let load = load_of(Scenario::Latency(LATENCY_RATE as u32), sizes)
            .expect("this scenario is a load");
        let producer: FutureProducer =
            lab::client::config(&self.bootstrap, &producer::settings(&load)).create()?;
        let (topic, records, partitions) =
            (self.topic.name().to_owned(), self.records, self.partitions as u64);
        // The consumers run on this task, so the producer gets a thread.
        let sent = tokio::task::spawn_blocking(move || {
            let (mut value, mut sent) = ([b'x'; 100], Vec::new());
            for number in 0..records {
                let due_us = number * 1_000_000 / LATENCY_RATE;
                std::thread::sleep(
                    (start + Duration::from_micros(due_us))
                        .saturating_duration_since(Instant::now()),
                );
                value[..8].copy_from_slice(&due_us.to_be_bytes());
                let record = FutureRecord::<(), _>::to(&topic)
                    .partition((number % partitions) as i32)
                    .payload(&value);
                sent.push(producer.send_result(record).map_err(|it| it.0)?);
            }
            anyhow::Ok((sent, producer))
        });
        let (sent, _producer) = sent.await??;
        for delivery in sent {
            delivery.await?.map_err(|it| it.0).context("a record was not acknowledged")?;
        }
        Ok(())
    }
}
