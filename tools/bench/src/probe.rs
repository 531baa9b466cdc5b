//! The benchmark's cluster operations other than producing and consuming: topic management,
//! readiness checks and startup timing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Connection};
use anyhow::{Context, Result, bail};
use kafka::messages::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use lab::client;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::error::RDKafkaErrorCode;
use tokio::net::TcpStream;
use util::wait_limit;
use util::words::plain_count_with_noun;

use crate::cluster::{Cluster, ServerProcess};
use crate::load::consumer::SharedState;
use crate::load::producer::Producer;
use crate::load::{self, Batching, ConsumerThread, LoadSpec, SendRate};
use crate::machine::{CpuMeter, CpuUsage, cpu_since_start_s};
use crate::scenario::Compression;

const REPLICATION_FACTOR: i32 = 3;

/// The topic config overrides that all loads share.
pub(crate) const TOPIC_SETTINGS: [(&str, &str); 2] = [
    ("min.insync.replicas", "2"),
    // Delete files promptly, so that the deletion does not overlap a later measurement.
    ("file.delete.delay.ms", "1000"),
];

/// The retry backoff while a cluster is not ready.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The timeout after which a request is retried.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The request timeout during startup, when a server may never respond to a request.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// How long the creation of many partitions may take.
const CREATION_TIMEOUT: Duration = Duration::from_secs(120);

/// How long to wait for a cluster to become ready before failing.
const SERVING_TIMEOUT: Duration = Duration::from_secs(180);

/// A cluster counts as ready after this many consecutive successful checks.
const GOOD_LOOKS: u32 = 8;
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// How long to leave the cluster idle after a workload, before the next measurement.
const SETTLE_TIME: Duration = Duration::from_secs(2);

type Admin = AdminClient<DefaultClientContext>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicCleanup {
    Delete,
    /// Keep the topic, because deleting its files would distort the next measurement.
    Keep,
}

/// A topic that is created for one benchmark workload.
pub(crate) struct BenchmarkTopic {
    bootstrap: Bootstrap,
    name: String,
}

/// Cancels the threads of a load when its future is dropped.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl BenchmarkTopic {
    /// Creates the topic and waits until every partition has a leader.
    pub(crate) async fn create(
        bootstrap: &Bootstrap,
        name: &str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        let config = TOPIC_SETTINGS
            .iter()
            .chain(settings)
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let topic = client::TopicSpec {
            name: name.to_owned(),
            partitions,
            replication_factor: Some(REPLICATION_FACTOR),
            config: config.collect(),
        };
        client::ensure_topics(bootstrap, &[topic]).await?;
        Ok(Self { bootstrap: bootstrap.clone(), name: name.to_owned() })
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Runs blocking work with the bootstrap servers, the topic name and a cancellation flag.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Bootstrap, &str, Arc<AtomicBool>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (bootstrap, name) = (self.bootstrap.clone(), self.name.clone());
        run_cancellable(move |cancelled| work(&bootstrap, &name, cancelled)).await
    }

    /// Deletes the topic if requested, then lets the cluster settle.
    pub(crate) async fn clean_up_and_settle(self, afterwards: TopicCleanup) -> Result<()> {
        if afterwards == TopicCleanup::Delete {
            self.delete().await?;
        }
        tokio::time::sleep(SETTLE_TIME).await;
        Ok(())
    }

    async fn delete(self) -> Result<()> {
        let admin = create_admin_client(&self.bootstrap)?;
        let options = AdminOptions::new().request_timeout(Some(Duration::from_secs(60)));
        let deleted = admin.delete_topics(&[&self.name], &options).await;
        for result in deleted.context("cannot delete a topic")? {
            match result {
                // Treat an unknown topic as deleted: librdkafka may have retried a deletion that
                // had succeeded.
                Ok(_) | Err((_, RDKafkaErrorCode::UnknownTopicOrPartition)) => {}
                Err((name, error)) => bail!("cannot delete the topic {name}: {error}"),
            }
        }
        Ok(())
    }
}

/// Runs blocking work, and sets its cancellation flag when this future is dropped.
async fn run_cancellable<T: Send + 'static>(
    work: impl FnOnce(Arc<AtomicBool>) -> Result<T> + Send + 'static,
) -> Result<T> {
    let cancelled = Arc::new(AtomicBool::new(false));
    let guard = CancelOnDrop(Arc::clone(&cancelled));
    let result = tokio::task::spawn_blocking(move || work(cancelled)).await;
    drop(guard);
    result.context("the workload task panicked")?
}

fn create_admin_client(bootstrap: &Bootstrap) -> Result<Admin> {
    let mut config = client::config(bootstrap, &client::Settings::new());
    // Shorten the reconnect backoff. Brokers are unreachable right after they start, and the
    // default backoff would inflate the measured startup time.
    config.set("reconnect.backoff.ms", "5").set("reconnect.backoff.max.ms", "20");
    config.set("topic.metadata.refresh.fast.interval.ms", "10");
    config.create().context("cannot create a Kafka client")
}

async fn create_topic(admin: &Admin, name: &str, partitions: i32, timeout: Duration) -> Result<()> {
    let new = NewTopic::new(name, partitions, TopicReplication::Fixed(REPLICATION_FACTOR));
    let new = TOPIC_SETTINGS.iter().fold(new, |new, (key, value)| new.set(key, value));
    let options = AdminOptions::new().request_timeout(Some(timeout));
    for result in admin.create_topics(&[new], &options).await? {
        match result {
            // Treat an existing topic as success: an earlier attempt may have created it despite
            // timing out.
            Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists)) => {}
            Err((name, error)) => bail!("cannot create the topic {name}: {error}"),
        }
    }
    Ok(())
}

pub(crate) fn first_broker(bootstrap: &str) -> &str {
    bootstrap.split(',').next().unwrap_or(bootstrap)
}

/// The metadata of one topic, from the first broker of `bootstrap`.
pub(crate) async fn fetch_topic_metadata(
    bootstrap: &Bootstrap,
    topic: &str,
) -> Result<MetadataResponse> {
    let wanted = MetadataRequestTopic { name: Some(topic.to_owned().into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![wanted]), ..Default::default() };
    Ok(Connection::open(first_broker(bootstrap), &bootstrap.credentials, ANSWER_TIMEOUT)
        .await?
        .call(&request)
        .await?)
}

/// The parameters of a minimal load, which only checks that the partitions accept a record.
pub(crate) fn one_record_load(partitions: i32) -> LoadSpec {
    LoadSpec {
        value_bytes: 100,
        partitions,
        idle_partitions: 0,
        compression: Compression::Plain,
        pace: SendRate::FlatOut,
        batching: Batching::Latency,
        commit_interval: None,
        records_max: 0,
        seconds_max: 0,
        topic_settings: &[],
        afterwards: TopicCleanup::Keep,
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ColdStartCost {
    /// The time until all replicas have acknowledged the first record of a new topic.
    pub wall_s: f64,
    /// The CPU time of brokers and controllers up to the first acknowledged record.
    pub servers_s: f64,
}

/// Starts a cluster, and measures the wall time and CPU time until it acknowledges a record.
pub(crate) async fn launch_and_time_first_ack(cluster: &mut dyn Cluster) -> Result<ColdStartCost> {
    let begin = Instant::now();
    cluster.launch().await?;
    let bootstrap = cluster.bootstrap()?;
    let name = load::unique_topic_name();
    while let Err(error) = try_create_topic(&bootstrap, &name).await {
        if begin.elapsed() > wait_limit(SERVING_TIMEOUT) {
            return Err(error).context("cannot create a topic after startup");
        }
        // Stop retrying if a server has exited. In that case `servers` returns an error with the
        // last lines of that server's log.
        cluster.servers()?;
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    run_cancellable(move |cancelled| {
        warmed_up_producer(&bootstrap, &name, load::new_run_id(), cancelled).map(drop)
    })
    .await?;
    let wall_s = begin.elapsed().as_secs_f64();
    Ok(ColdStartCost { wall_s, servers_s: cpu_since_start_s(&cluster.servers()?)? })
}

/// Creates a producer and warms it up: it gets a producer ID and delivers one record.
fn warmed_up_producer(
    bootstrap: &Bootstrap,
    topic: &str,
    run: u64,
    cancelled: Arc<AtomicBool>,
) -> Result<Producer> {
    let shared = SharedState::new(cancelled);
    let mut producer = Producer::new(&one_record_load(1), bootstrap, topic, run)?;
    producer.send_to_each_partition(&shared)?;
    producer.wait_for_deliveries(&shared)?;
    Ok(producer)
}

/// Makes one attempt to create a topic on a starting cluster. To avoid librdkafka's backoff after a
/// refused connection, it checks that all ports are open and then uses a new client.
async fn try_create_topic(bootstrap: &Bootstrap, name: &str) -> Result<()> {
    for endpoint in bootstrap.split(',') {
        TcpStream::connect(endpoint).await?;
    }
    let admin = create_admin_client(bootstrap)?;
    let admin = tokio::task::spawn_blocking(move || {
        let metadata = admin.inner().fetch_metadata(None, FIRST_ANSWER_TIMEOUT)?;
        match metadata.brokers().len() {
            few if few < REPLICATION_FACTOR as usize => {
                bail!("the cluster has only {}", plain_count_with_noun(few, "broker"))
            }
            _ => Ok(admin),
        }
    })
    .await??;
    create_topic(&admin, name, 1, FIRST_ANSWER_TIMEOUT).await
}

/// Creates a topic with many partitions, and measures the time and CPU usage until every partition
/// has acknowledged a record.
///
/// The clients are warmed up first: librdkafka acquires its producer ID on a 500 ms timer, and that
/// delay must not be attributed to the cluster.
pub(crate) async fn measure_partition_creation(
    bootstrap: &Bootstrap,
    servers: Vec<ServerProcess>,
    partitions: i32,
    afterwards: TopicCleanup,
) -> Result<CpuUsage> {
    let name = load::unique_topic_name();
    let admin = create_admin_client(bootstrap)?;
    create_topic(&admin, SERVING_TOPIC, load::PARTITIONS, ANSWER_TIMEOUT).await?;
    let run = load::new_run_id();
    let brokers = bootstrap.clone();
    let mut producer = run_cancellable(move |cancelled| {
        warmed_up_producer(&brokers, SERVING_TOPIC, run, cancelled)
    })
    .await?;
    let topic = BenchmarkTopic { bootstrap: bootstrap.clone(), name: name.clone() };
    let meter = CpuMeter::start(servers)?;
    create_topic(&admin, &name, partitions, wait_limit(CREATION_TIMEOUT)).await?;
    let used = topic.run_blocking(move |bootstrap, name, cancelled| {
        let shared = Arc::new(SharedState::new(cancelled));
        producer.switch_topic(name, partitions);
        producer.send_to_each_partition(&shared)?;
        producer.wait_for_deliveries(&shared)?;
        let usage = meter.read()?;
        let reader = ConsumerThread::start(bootstrap, name, partitions, run, &shared)?;
        reader.finish_and_verify(producer.sent(), &shared)?;
        Ok(usage)
    });
    let usage = used.await;
    let left = topic.clean_up_and_settle(afterwards).await;
    let usage = usage?;
    left.map(|()| usage)
}

/// Waits until a cluster is stable: all partitions of a topic that spans all brokers have full ISRs
/// in several consecutive checks. This takes a while after a pause, because servers detect the
/// missed heartbeats at different times.
pub(crate) async fn wait_until_serving(bootstrap: &Bootstrap) -> Result<()> {
    let begin = Instant::now();
    let admin = Arc::new(create_admin_client(bootstrap)?);
    let mut good = 0;
    while good < GOOD_LOOKS {
        match ensure_probe_topic_in_sync(&admin).await {
            Ok(()) => good += 1,
            Err(error) if begin.elapsed() > wait_limit(SERVING_TIMEOUT) => {
                let seconds = wait_limit(SERVING_TIMEOUT).as_secs();
                return Err(error)
                    .with_context(|| format!("the cluster is not ready after {seconds} s"));
            }
            Err(_) => good = 0,
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
    Ok(())
}

/// The topic used for readiness checks.
const SERVING_TOPIC: &str = "bench-serving";

async fn ensure_probe_topic_in_sync(admin: &Arc<Admin>) -> Result<()> {
    let admin = Arc::clone(admin);
    let existing = {
        let admin = Arc::clone(&admin);
        tokio::task::spawn_blocking(move || count_in_sync_partitions(&admin)).await??
    };
    match existing {
        None => {
            create_topic(&admin, SERVING_TOPIC, load::PARTITIONS, ANSWER_TIMEOUT).await?;
            bail!("topic {SERVING_TOPIC} was just created and is not ready yet")
        }
        Some(whole) if whole < load::PARTITIONS as usize => {
            bail!("{whole} of {} partitions have all replicas in sync", load::PARTITIONS)
        }
        Some(_) => Ok(()),
    }
}

/// Counts the partitions of `SERVING_TOPIC` that have a leader and a full ISR. `None` if the topic
/// does not exist.
fn count_in_sync_partitions(admin: &Admin) -> Result<Option<usize>> {
    let metadata = admin.inner().fetch_metadata(None, ANSWER_TIMEOUT)?;
    let topic = metadata.topics().iter().find(|topic| topic.name() == SERVING_TOPIC);
    Ok(topic.map(|topic| {
        let whole = topic.partitions().iter().filter(|partition| {
            partition.leader() >= 0 && partition.isr().len() == REPLICATION_FACTOR as usize
        });
        whole.count()
    }))
}
