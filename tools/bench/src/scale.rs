//! Measures resource usage and failover times with very many partitions.

use std::pin::pin;
use std::time::{Duration, Instant};
use std::{fmt, slice};

use admin_client::{Bootstrap, Client, NewTopic};
use anyhow::{Context, Result, anyhow, bail};
use health::{Mode, Role, ServerId};
use kafka::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};
use lab::report::{max_or_zero, median};
use local_cluster::{LocalCluster, UpOptions, find_binaries_directory};
use serde::Serialize;

use crate::cluster::ServerProcess;
use crate::machine::{CpuMeter, Machine, servers_and_zookeeper_memory_mb};

const TOPICS: i32 = 100;
/// The replication factor is one less than the broker count, so that a broker failure affects only
/// some partitions.
const REPLICATION_FACTOR: i16 = 2;
/// The broker that is killed.
const KILLED: ServerId = ServerId { role: Role::Broker, id: 2 };
/// How many times the broker is killed.
const KILLS: usize = 3;
/// The idle time before the CPU measurement, and the length of that measurement.
const REST: Duration = Duration::from_secs(15);
/// The timeout for each cluster change that the benchmark waits for, such as a failover.
const LIMIT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The resource usage and failover times of a cluster with a given number of partitions.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ScaleResult {
    mode: Mode,
    partitions: i32,
    /// The time from the first CreateTopics request until every partition has a leader.
    created_s: f64,
    /// The idle memory of all servers, including ZooKeeper.
    memory_mb: f64,
    /// ZooKeeper's share of `memory_mb`. `None` in raft mode.
    zookeeper_memory_mb: Option<f64>,
    /// The idle CPU usage of all servers, including ZooKeeper, in percent of one core.
    idle_cpu_percent: f64,
    /// ZooKeeper's share of `idle_cpu_percent`. `None` in raft mode.
    zookeeper_idle_cpu_percent: Option<f64>,
    /// The time from killing the active controller until a topic is created.
    controller_failover_s: f64,
    /// The time from killing a broker until the remaining brokers report a live leader for every
    /// partition, as the median of [`KILLS`] runs.
    new_leaders_s: f64,
    /// The shortest and the longest of the times whose median is `new_leaders_s`.
    new_leaders_range_s: [f64; 2],
    /// The time until the killed broker has also left every ISR, so that `acks=all` resumes everywhere.
    /// The median of [`KILLS`] runs.
    shrunk_isrs_s: f64,
    /// The median CPU time of the ZooKeeper servers during a leader failover. `None` in raft mode.
    zookeeper_failover_cpu_s: Option<f64>,
    /// The time from restarting the killed broker until every ISR is full. The median of [`KILLS`]
    /// runs.
    full_isrs_s: f64,
    /// How long metadata changes were blocked while switching between raft and ZooKeeper mode, as
    /// [first switch, switch back].
    freezes_ms: [i64; 2],
}

/// The results as a table, with a row for each metadata mode and partition count.
#[derive(Clone, Debug, Serialize)]
pub struct ScaleReport {
    machine: Machine,
    rows: Vec<ScaleResult>,
}

impl ScaleReport {
    /// Runs the benchmark for each combination of metadata mode (raft or ZooKeeper) and partition
    /// count. Stops early when `interrupted` resolves.
    pub async fn measure(
        modes: &[Mode],
        partitions: &[i32],
        on_progress: &dyn Fn(&str),
        interrupted: impl Future<Output = ()>,
    ) -> Result<Self> {
        let mut interrupted = pin!(interrupted);
        let mut rows = Vec::new();
        for mode in modes {
            for count in partitions {
                on_progress(&format!("{count} partitions in {mode} mode"));
                let folder = tempfile::Builder::new()
                    .prefix("janus-bench-")
                    .tempdir()
                    .context("cannot create a temporary directory")?;
                let cluster =
                    LocalCluster::new(&folder.path().join("cluster"), find_binaries_directory()?)?;
                let measured = tokio::select! {
                    measured = measure_cluster_at_scale(&cluster, *mode, *count, on_progress) => measured,
                    () = &mut interrupted => Err(anyhow!("interrupted")),
                };
                // Kill all servers, even after an error or an interruption.
                for id in cluster.running_servers()? {
                    cluster.kill(id).await?;
                }
                rows.push(measured.with_context(|| format!("{count} partitions, {mode} mode"))?);
            }
        }
        Ok(Self { machine: Machine::current(), rows })
    }
}

async fn measure_cluster_at_scale(
    cluster: &LocalCluster,
    mode: Mode,
    partitions: i32,
    on_progress: &dyn Fn(&str),
) -> Result<ScaleResult> {
    let options = UpOptions { mode: Some(mode), port: Some(0), ..Default::default() };
    let started = cluster.up(&options).await?;
    drop(started);
    let clock = Instant::now();
    let mut client = Client::connect(&cluster.bootstrap()?).await?;
    for number in 0..TOPICS {
        let more = i32::from(number < partitions % TOPICS);
        let topic = NewTopic {
            name: topic_name(number),
            partitions: Some(partitions / TOPICS + more),
            replication_factor: Some(REPLICATION_FACTOR),
            configs: Vec::new(),
        };
        client.create_topic(&topic, false).await?;
    }
    let created_s =
        seconds_until_partitions_match(cluster, clock, "a partition has no leader", |it| {
            it.leader_id >= 0
        })
        .await?;
    on_progress(&format!("  created in {created_s:.1} s"));

    tokio::time::sleep(REST).await;
    let servers = running_servers(cluster)?;
    let meter = CpuMeter::start(servers.clone())?;
    tokio::time::sleep(REST).await;
    let usage = meter.read()?;
    let percent = |cpu_s: f64| 100.0 * cpu_s / usage.wall_s;
    let idle_cpu_percent = percent(usage.servers_s + usage.zookeeper_s);
    let (janus_mb, zookeeper_mb) = servers_and_zookeeper_memory_mb(&servers)?;
    let memory_mb = janus_mb + zookeeper_mb;
    let ensemble = Vec::from_iter(servers.into_iter().filter(|it| it.role == Role::ZooKeeper));
    let has_ensemble = !ensemble.is_empty();
    on_progress(&format!("  idle: {memory_mb:.0} MB, {idle_cpu_percent:.1} % of a core"));

    let active = ServerId::controller(cluster.wait_for_active_controller().await?);
    let clock = Instant::now();
    cluster.kill(active).await?;
    let after = NewTopic { name: "after".into(), partitions: Some(1), ..Default::default() };
    client.create_topic(&after, true).await?;
    let controller_failover_s = clock.elapsed().as_secs_f64();
    on_progress(&format!("  controller failover in {controller_failover_s:.2} s"));
    cluster.start(active).await?;
    cluster.wait_until_cluster_ready().await?;

    let (mut new_leaders_s, mut zookeeper_s, mut full_isrs_s) =
        (Vec::new(), Vec::new(), Vec::new());
    let mut shrunk_isrs_s = Vec::new();
    for _ in 0..KILLS {
        // Move leadership back to the restarted broker, or killing it again would cause no
        // failover.
        for number in 0..TOPICS {
            client.elect_preferred_leaders(Some(&[topic_name(number)])).await?;
        }
        let meter = CpuMeter::start(ensemble.clone())?;
        let clock = Instant::now();
        cluster.kill(KILLED).await?;
        let living =
            |it: &MetadataResponsePartition| it.leader_id >= 0 && it.leader_id != KILLED.id;
        let is_shrunk = |it: &MetadataResponsePartition| !it.isr_nodes.contains(&KILLED.id);
        // The check of all topics would slow down the rest of the failover.
        let last = topic_name(TOPICS - 1);
        let led_s = seconds_until_topic_matches(
            cluster,
            &last,
            clock,
            "a partition has no live leader",
            &living,
        )
        .await?;
        let shrunk_s =
            seconds_until_partitions_match(cluster, clock, "an ISR has the killed broker", |it| {
                living(it) && is_shrunk(it)
            })
            .await?;
        shrunk_isrs_s.push(shrunk_s);
        zookeeper_s.push(meter.read()?.zookeeper_s);

        let clock = Instant::now();
        cluster.start(KILLED).await?;
        let full = |it: &MetadataResponsePartition| it.isr_nodes.len() == it.replica_nodes.len();
        let full_s =
            seconds_until_partitions_match(cluster, clock, "a partition is under-replicated", full)
                .await?;
        on_progress(&format!(
            "  leader failover in {led_s:.2} s, acks=all in {shrunk_s:.2} s, ISR recovery in {full_s:.1} s"
        ));
        new_leaders_s.push(led_s);
        full_isrs_s.push(full_s);
    }

    let freezes_ms = [
        switch_mode_and_get_freeze_ms(cluster, mode.other()).await?,
        switch_mode_and_get_freeze_ms(cluster, mode).await?,
    ];
    on_progress(&format!(
        "  mode switches paused metadata writes for {} and {} ms",
        freezes_ms[0], freezes_ms[1]
    ));
    Ok(ScaleResult {
        mode,
        partitions,
        created_s,
        memory_mb,
        zookeeper_memory_mb: has_ensemble.then_some(zookeeper_mb),
        idle_cpu_percent,
        zookeeper_idle_cpu_percent: has_ensemble.then_some(percent(usage.zookeeper_s)),
        controller_failover_s,
        new_leaders_s: median(&new_leaders_s).unwrap_or_default(),
        new_leaders_range_s: [
            new_leaders_s.iter().copied().fold(f64::INFINITY, f64::min),
            max_or_zero(&new_leaders_s),
        ],
        shrunk_isrs_s: median(&shrunk_isrs_s).unwrap_or_default(),
        zookeeper_failover_cpu_s: median(&zookeeper_s).filter(|_| has_ensemble),
        full_isrs_s: median(&full_isrs_s).unwrap_or_default(),
        freezes_ms,
    })
}

/// Switches the cluster between raft and ZooKeeper mode, and returns how many milliseconds metadata
/// changes were blocked.
async fn switch_mode_and_get_freeze_ms(cluster: &LocalCluster, to: Mode) -> Result<i64> {
    let ended = cluster.switch_mode(to, LIMIT).await?;
    let stderr = ended.stderr;
    let report =
        ended.report.with_context(|| format!("the switch to {to} mode failed: {stderr}"))?;
    report["freeze_ms"]
        .as_i64()
        .context("the switch report does not include the duration of the metadata pause")
}

fn running_servers(cluster: &LocalCluster) -> Result<Vec<ServerProcess>> {
    let state = cluster.state()?;
    let running = state.servers.iter().filter_map(|server| {
        let process = server.process.as_ref().filter(|process| process.is_alive())?;
        Some(ServerProcess { role: server.id.role, pid: process.pid })
    });
    Ok(running.collect())
}

/// Polls every live broker until all partitions satisfy `wanted`. Returns the seconds elapsed since
/// `since`.
///
/// Polling the metadata of all partitions would cost the brokers more than the change being
/// measured. Changes reach brokers in topic order, so only the last topic is polled. A final check
/// of all topics is not timed.
async fn seconds_until_partitions_match(
    cluster: &LocalCluster,
    since: Instant,
    otherwise: &str,
    wanted: impl Fn(&MetadataResponsePartition) -> bool,
) -> Result<f64> {
    let all: Vec<String> = (0..TOPICS).map(topic_name).collect();
    let mut late = topic_name(TOPICS - 1);
    loop {
        let right_after_s =
            seconds_until_topic_matches(cluster, &late, since, otherwise, &wanted).await?;
        let mut wrong = None;
        for endpoint in &live_brokers(cluster)? {
            wrong = wrong.or(fetch_last_unmatched_topic(endpoint, &all, &wanted).await);
        }
        match wrong {
            Some(topic) => late = topic,
            None => return Ok(right_after_s),
        }
    }
}

async fn seconds_until_topic_matches(
    cluster: &LocalCluster,
    topic: &String,
    since: Instant,
    otherwise: &str,
    wanted: &impl Fn(&MetadataResponsePartition) -> bool,
) -> Result<f64> {
    for endpoint in live_brokers(cluster)? {
        while fetch_last_unmatched_topic(&endpoint, slice::from_ref(topic), wanted).await.is_some()
        {
            if since.elapsed() >= LIMIT {
                bail!("timed out after {} s: {endpoint} reports that {otherwise}", LIMIT.as_secs());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(since.elapsed().as_secs_f64())
}

fn live_brokers(cluster: &LocalCluster) -> Result<Vec<String>> {
    Ok(cluster
        .state()?
        .of_role(Role::Broker)
        .filter(|it| it.is_alive())
        .map(|it| it.endpoint())
        .collect())
}

/// Asks one broker for metadata, and returns the last of `topics` whose partitions do not all
/// satisfy `wanted`. If the request fails, returns the last of `topics`.
async fn fetch_last_unmatched_topic(
    endpoint: &str,
    topics: &[String],
    wanted: &impl Fn(&MetadataResponsePartition) -> bool,
) -> Option<String> {
    let known = async {
        Client::connect(&Bootstrap::plaintext(endpoint))
            .await?
            .fetch_possibly_stale_metadata(Some(topics))
            .await
    };
    let Ok(known) = known.await else { return topics.last().cloned() };
    let is_wrong =
        |it: &&MetadataResponseTopic| it.partitions.is_empty() || !it.partitions.iter().all(wanted);
    known.topics.iter().rfind(is_wrong).and_then(|it| it.name.as_ref()).map(ToString::to_string)
}

fn topic_name(number: i32) -> String {
    format!("topic-{number:03}")
}

impl fmt::Display for ScaleReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "# Partition scalability\n")?;
        writeln!(
            f,
            "Measured with `janus bench scale` on {}. The cluster has three brokers and three \
             controllers with the defaults of `janus up`, and {TOPICS} topics with replication \
             factor {REPLICATION_FACTOR}. Leader failover and ISR recovery are medians of {KILLS} \
             broker kills. The range is that of the leader failover. acks=all resumes everywhere once the broker \
             has left every ISR, and ZooKeeper's CPU time counts until then.\n",
            self.machine
        )?;
        writeln!(
            f,
            "## Times\n\n| partitions | mode | creation, s | controller failover, s | leader failover, s | \
             range, s | acks=all, s | ZooKeeper CPU, s | ISR recovery, s | mode switch pause, ms | \
             switch back pause, ms |\n|---:|---|---:|---:|---:|---:|---:|---:|---:|---:|---:|"
        )?;
        for row in &self.rows {
            writeln!(
                f,
                "| {} | {} | {:.1} | {:.2} | {:.2} | {:.2}-{:.2} | {:.2} | {} | {:.1} | {} | {} |",
                row.partitions,
                row.mode,
                row.created_s,
                row.controller_failover_s,
                row.new_leaders_s,
                row.new_leaders_range_s[0],
                row.new_leaders_range_s[1],
                row.shrunk_isrs_s,
                row.zookeeper_failover_cpu_s.map_or("-".into(), |it| format!("{it:.2}")),
                row.full_isrs_s,
                row.freezes_ms[0],
                row.freezes_ms[1]
            )?;
        }
        writeln!(
            f,
            "\n## Memory and CPU\n\nOf all servers while the cluster is idle, including the three \
             ZooKeeper servers in ZooKeeper mode. Memory is the proportional set size.\n\n\
             | partitions | mode | memory, MB | of which ZooKeeper | CPU, % of a core | of which \
             ZooKeeper |\n|---:|---|---:|---:|---:|---:|"
        )?;
        for row in &self.rows {
            writeln!(
                f,
                "| {} | {} | {:.0} | {} | {:.1} | {} |",
                row.partitions,
                row.mode,
                row.memory_mb,
                row.zookeeper_memory_mb.map_or("-".into(), |it| format!("{it:.0}")),
                row.idle_cpu_percent,
                row.zookeeper_idle_cpu_percent.map_or("-".into(), |it| format!("{it:.1}")),
            )?;
        }
        Ok(())
    }
}
