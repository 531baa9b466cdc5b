//! Runs the online shop demo: produces events, injects faults, and checks that no acknowledged
//! event was lost or duplicated.

use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Isolation};
use anyhow::{Context, ensure};
use lab::client::{self, Settings};
use lab::final_read::{self, ReadOutcome, ReadRange};
use lab::gap::{PhaseStalls, StallTracker};
use lab::publisher::{RunClock, SendSchedule, SharedStallTracker};
use rdkafka::Message;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use util::locks::lock;
use util::wait_limit;
use util::words::plain_count_with_noun;

use crate::event::{PublishedEvent, Topic};
use crate::fault::{FaultEvent, FaultOutcome, ScheduledFault, run_faults};
use crate::fraud::TimeResolution;
use crate::group::{GroupContext, GroupReport};
use crate::groups::{FraudProcessor, Groups};
use crate::ledger::{DeliveryLedger, RecordPosition};
use crate::picture::ShopSnapshot;
use crate::publish::{EventSource, PartitionCounts, PublishTask, producer_settings};
use crate::readback::LiveDeliveryCheck;
use crate::recommendations::Recommender;
use crate::report::Report;
use crate::screen::{ProgressEvent, ProgressStats};
use crate::shoppers::{FraudPattern, ShopperGenerator};
use crate::verdict::VerdictInputs;
use crate::{input, picture};

/// Partitions of each topic.
const PARTITIONS: i32 = 6;

/// The assumed duration of an unbounded run, used to choose the number of customers.
const ENDLESS_SECONDS: u64 = 300;

/// The minimum duration of a file replay, as a multiple of the last fault's start time. The event
/// rate is lowered if the file would end sooner.
const AFTER_LAST_FAULT: f64 = 1.3;

/// The minimum run time after the last fault has ended, to show whether writes recover.
const OPEN_AFTER_FAULTS: Duration = Duration::from_secs(1);

/// The timeout for reading all topics back at the end of the run.
const VERIFY_LIMIT: Duration = Duration::from_secs(60);

/// The minimum time allowed for reading one topic back at the end of the run.
const TOPIC_LIMIT_MIN: Duration = Duration::from_secs(10);

/// The configuration of a run.
pub struct Options {
    /// `HOST:PORT,...` of any Kafka cluster.
    pub bootstrap: Bootstrap,
    /// How long to produce, extended until the last fault is done. `None` runs until cancellation
    /// or the end of the input file.
    pub seconds: Option<u64>,
    /// A file to replay instead of generating shoppers; see
    /// [`input::validate_and_detect_formats`].
    pub input: Option<input::ValidatedInputFile>,
    /// The random seed of the shoppers.
    pub seed: u64,
    /// Events per second.
    pub rate: u32,
    /// The cluster's broker session timeout, which also bounds the clients' request timeout.
    pub session_timeout_ms: u32,
    /// A future that ends the run early when it resolves. The produced events are still verified.
    pub cancelled: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// An optional callback that receives a snapshot of the shop every second.
    pub on_snapshot: Option<Box<dyn Fn(ShopSnapshot) + Send>>,
}

/// Runs the workload and the faults, verifies the logs, and returns the report.
///
/// Fails only if the run cannot be carried out, for example because the cluster is unreachable or a
/// topic cannot be created. Later failures are in the report.
pub async fn run(
    options: Options,
    faults: Vec<ScheduledFault>,
    mut progress: impl FnMut(&ProgressEvent) + Send,
) -> anyhow::Result<Report> {
    ensure!(options.rate > 0, "the rate must be at least 1 event per second");
    let shop = DemoRun::create_topics_and_init(&options).await?;
    let rate = effective_rate(&options, &faults);
    let source = match &options.input {
        Some(plan) => EventSource::File(Box::new(plan.open_purchase_reader()?)),
        None => {
            let seconds = options.seconds.unwrap_or(ENDLESS_SECONDS);
            let expected = seconds * u64::from(options.rate);
            EventSource::Shoppers(Box::new(ShopperGenerator::new(options.seed, expected)))
        }
    };
    progress(&ProgressEvent::Starting {
        bootstrap: options.bootstrap.to_string(),
        partitions: shop.partitions.count(),
        source: describe_event_source(&options, rate),
    });
    let mut groups = Groups::start(&shop.group_context(), shop.times, &shop.readback)?;
    groups.wait_until_joined(&shop.partitions).await;
    let day = shop.run_workload(options, source, rate, faults, &groups, &mut progress).await?;
    progress(&ProgressEvent::CatchingUp);
    let reports = groups.catch_up_and_stop(&shop.stop_groups, &shop.ledger).await?;
    progress(&ProgressEvent::Verifying);
    let unread = shop.read_back_into_ledger().await?;
    Ok(shop.report(day, &groups, reports, unread))
}

/// The requested event rate, lowered so that the input file lasts until all faults are injected.
fn effective_rate(options: &Options, faults: &[ScheduledFault]) -> f64 {
    let rate = f64::from(options.rate);
    let last_fault = faults.iter().map(|fault| fault.at_second).fold(0.0, f64::max);
    match &options.input {
        Some(plan) if last_fault > 0.0 => {
            rate.min(plan.summary.purchases as f64 / (last_fault * AFTER_LAST_FAULT))
        }
        _ => rate,
    }
}

fn describe_event_source(options: &Options, rate: f64) -> String {
    match &options.input {
        Some(plan) => format!(
            "replaying {} from a file at {} per second (no click or cart events)",
            plain_count_with_noun(plan.summary.purchases, "purchase"),
            (rate * 10.0).round() / 10.0
        ),
        None => format!("simulated shoppers (seed {}) at {rate} events/s", options.seed),
    }
}

/// The state that the producers, the consumer groups and the final check of a demo run share.
struct DemoRun {
    bootstrap: Bootstrap,
    settings: Settings,
    run: String,
    clock: RunClock,
    partitions: PartitionCounts,
    /// For each of the three topics, a map from partition to the offset at which this run's records
    /// begin.
    first_offsets: [BTreeMap<i32, i64>; 3],
    ledger: Arc<Mutex<DeliveryLedger>>,
    readback: Arc<Mutex<LiveDeliveryCheck>>,
    labels: Arc<Mutex<HashMap<u64, FraudPattern>>>,
    gaps: SharedStallTracker,
    stop_groups: Arc<AtomicBool>,
    remarks: Vec<String>,
    labelled: bool,
    times: TimeResolution,
}

struct ProduceResults {
    seconds: f64,
    labels: HashMap<u64, FraudPattern>,
    faults: Vec<FaultOutcome>,
    gaps: Vec<PhaseStalls>,
    /// The error message, if the producer task stopped early because of an error.
    stopped: Option<String>,
    /// Whether the user ended the run early.
    cancelled: bool,
}

impl DemoRun {
    async fn create_topics_and_init(options: &Options) -> anyhow::Result<DemoRun> {
        let topics = Topic::ALL.map(|topic| client::TopicSpec {
            name: topic.name().to_owned(),
            partitions: PARTITIONS,
            replication_factor: None,
            config: Settings::new(),
        });
        let counts = client::ensure_topics(&options.bootstrap, &topics).await?;
        let partitions = PartitionCounts([counts[0], counts[1], counts[2]]);
        let settings = client::fast_failover_settings(options.session_timeout_ms);
        let mut first_offsets = [const { BTreeMap::new() }; 3];
        for topic in Topic::ALL {
            let count = partitions.0[topic.index()];
            first_offsets[topic.index()] = client::log_end_offsets(
                &options.bootstrap,
                topic.name(),
                count,
                Isolation::Committed,
            )
            .await?;
        }
        let unix = util::clock::unix_time();
        let mut remarks = Vec::new();
        if let Some(plan) = &options.input {
            remarks.extend(input_remarks(plan));
        }
        Ok(DemoRun {
            bootstrap: options.bootstrap.clone(),
            settings,
            run: format!("{:x}-{:x}", unix.as_millis(), std::process::id()),
            clock: RunClock::start(),
            gaps: Arc::new(Mutex::new(StallTracker::new(partitions.count()))),
            partitions,
            first_offsets,
            ledger: Arc::default(),
            readback: Arc::default(),
            labels: Arc::default(),
            stop_groups: Arc::default(),
            remarks,
            labelled: options.input.is_none(),
            times: match &options.input {
                Some(plan) if plan.summary.days_only => TimeResolution::DaysOnly,
                _ => TimeResolution::Exact,
            },
        })
    }

    fn group_context(&self) -> GroupContext {
        GroupContext {
            bootstrap: self.bootstrap.clone(),
            settings: self.settings.clone(),
            run: self.run.clone(),
            clock: self.clock,
            stop: Arc::clone(&self.stop_groups),
        }
    }

    /// The produce phase: publishes events and runs the faults, until the last acknowledgement.
    async fn run_workload(
        &self,
        options: Options,
        source: EventSource,
        rate: f64,
        faults: Vec<ScheduledFault>,
        groups: &Groups,
        progress: &mut (impl FnMut(&ProgressEvent) + Send),
    ) -> anyhow::Result<ProduceResults> {
        let opened_us = self.clock.now_us();
        let stop = Arc::new(AtomicBool::new(false));
        let until_us = Arc::new(AtomicU64::new(u64::MAX));
        let publishing = PublishTask {
            bootstrap: self.bootstrap.clone(),
            settings: self.settings.clone(),
            run: self.run.clone(),
            partitions: self.partitions.clone(),
            schedule: SendSchedule {
                clock: self.clock,
                first_us: opened_us as f64,
                interval_us: 1e6 / rate,
            },
            until_us: Arc::clone(&until_us),
            ledger: Arc::clone(&self.ledger),
            readback: Arc::clone(&self.readback),
            labels: Arc::clone(&self.labels),
            gaps: Arc::clone(&self.gaps),
            stop: Arc::clone(&stop),
        };
        let mut publishing = tokio::spawn(publishing.run(source));
        let (news_sender, mut news) = mpsc::channel(16);
        let gaps = Arc::clone(&self.gaps);
        // Spawn the fault injection task in a `JoinSet`, so that the task is aborted if this future
        // is dropped.
        let mut breaking = JoinSet::new();
        breaking.spawn(run_faults(
            faults,
            self.clock,
            opened_us,
            gaps,
            Arc::clone(&stop),
            news_sender,
        ));
        let mut seconds = tokio::time::interval(Duration::from_secs(1));
        seconds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        seconds.tick().await;
        let mut cancelled = options.cancelled;
        let (mut closing, mut faults_done) = (false, false);
        let mut live = RateTracker::default();
        let published = loop {
            tokio::select! {
                published = &mut publishing => break published,
                () = &mut cancelled, if !closing => {
                    closing = true;
                    stop.store(true, Ordering::Relaxed);
                    progress(&ProgressEvent::Settling);
                }
                news = news.recv(), if !faults_done => match news {
                    Some(news) => progress(&to_progress_event(news)),
                    None => {
                        faults_done = true;
                        if let Some(seconds) = options.seconds {
                            let rest_us = self.clock.now_us() + OPEN_AFTER_FAULTS.as_micros() as u64;
                            let planned_us = opened_us + seconds * 1_000_000;
                            until_us.store(planned_us.max(rest_us), Ordering::Relaxed);
                        }
                    }
                },
                _ = seconds.tick() => {
                    progress(&live.next_progress_event(self, groups, opened_us));
                    if let Some(on_snapshot) = &options.on_snapshot {
                        on_snapshot(self.take_snapshot(groups, opened_us));
                    }
                }
            }
        };
        let seconds = (self.clock.now_us() - opened_us) as f64 / 1e6;
        stop.store(true, Ordering::Relaxed);
        let gaps =
            std::mem::replace(&mut *lock(&self.gaps), StallTracker::new(self.partitions.count()));
        let gaps = gaps.finish(self.clock.now_us());
        // Wait for any running fault to finish, and report its remaining progress events.
        while let Some(news) = news.recv().await {
            progress(&to_progress_event(news));
        }
        let faults = breaking
            .join_next()
            .await
            .expect("one task")
            .context("the fault injection task panicked")?;
        let published = published.context("the producer task panicked")?;
        let stopped = published.err().map(|error| format!("{error:#}"));
        let labels = std::mem::take(&mut *lock(&self.labels));
        Ok(ProduceResults { seconds, labels, faults, gaps, stopped, cancelled: closing })
    }

    fn take_snapshot(&self, groups: &Groups, opened_us: u64) -> ShopSnapshot {
        let labels = self.labelled.then_some(&*self.labels);
        let open_us = self.clock.now_us() - opened_us;
        picture::take_snapshot(groups, &self.ledger, &self.readback, labels, open_us)
    }

    /// Reads back the records that this run produced to every partition. Returns messages that name
    /// the partitions that could not be read.
    async fn read_back_into_ledger(&self) -> anyhow::Result<Vec<String>> {
        let mut unread = Vec::new();
        let deadline = Instant::now() + wait_limit(VERIFY_LIMIT);
        for topic in Topic::ALL {
            // All three topics must be read by one deadline, but allow each at least
            // `TOPIC_LIMIT_MIN`, even if an earlier topic used up the time.
            let limit = deadline.saturating_duration_since(Instant::now()).max(TOPIC_LIMIT_MIN);
            let ends = lock(&self.ledger).acknowledged_end_offsets(topic);
            let extents: BTreeMap<i32, ReadRange> = self.first_offsets[topic.index()]
                .iter()
                .map(|(partition, first)| {
                    let expected_end = ends.get(partition).copied().unwrap_or(*first);
                    (*partition, ReadRange { from: Some(*first), expected_end })
                })
                .collect();
            let config = client::config(&self.bootstrap, &self.settings);
            let (ledger, run) = (Arc::clone(&self.ledger), self.run.clone());
            let end = tokio::task::spawn_blocking(move || {
                final_read::read_topic(config, topic.name(), &extents, limit, |message| {
                    let published: Option<PublishedEvent> =
                        message.payload().and_then(|payload| serde_json::from_slice(payload).ok());
                    if published.as_ref().is_some_and(|published| published.run != run) {
                        return;
                    }
                    let place = RecordPosition {
                        topic,
                        partition: message.partition(),
                        offset: message.offset(),
                    };
                    lock(&ledger)
                        .record_read_back(published.map(|published| published.sequence), place);
                })
            })
            .await
            .context("the verification task panicked")??;
            if let ReadOutcome::Partial { partitions, last_error } = end {
                lock(&self.ledger).mark_partitions_incompletely_read(topic, &partitions);
                let why = last_error.map(|error| format!(": {error}")).unwrap_or_default();
                unread.push(format!(
                    "cannot read partitions {partitions:?} of {} to the end{why}",
                    topic.name()
                ));
            }
        }
        Ok(unread)
    }

    fn report(
        self,
        day: ProduceResults,
        groups: &Groups,
        group_reports: Vec<GroupReport>,
        unread: Vec<String>,
    ) -> Report {
        let ledger = lock(&self.ledger);
        let mut analytics =
            groups.analytics.with_processor(|processor| processor.analytics.report(day.seconds));
        if self.times == TimeResolution::DaysOnly {
            analytics.busiest_hour = None;
        }
        let evidence = VerdictInputs {
            balance: ledger.totals(),
            seconds: day.seconds,
            stopped: day.stopped,
            cancelled: day.cancelled,
            unread,
            faults: day.faults,
            // Skip the first write stall measurement, which covers the time before any fault.
            gaps: day.gaps.into_iter().skip(1).collect(),
            partition_name: &|slot| self.partitions.partition_name_at(slot),
            groups: group_reports,
            analytics,
            recommendations: groups.recommendations.with_processor(Recommender::report),
            flagged: groups.fraud.with_processor(FraudProcessor::flagged_purchases),
            labels: self.labelled.then_some(&day.labels),
            is_acknowledged: &|sequence| ledger.is_acknowledged(sequence),
            client: producer_settings(&self.settings),
            remarks: self.remarks.clone(),
        };
        evidence.into_report()
    }
}

fn input_remarks(plan: &input::ValidatedInputFile) -> Vec<String> {
    let summary = &plan.summary;
    let mut remarks = vec![format!(
        "read {} as {}; columns: {}",
        plain_count_with_noun(summary.rows, "row"),
        plain_count_with_noun(summary.purchases, "purchase"),
        summary.columns
    )];
    for (count, words) in [
        (summary.returns, "skipped (returned items)"),
        (summary.without_product, "skipped (no product)"),
        (summary.guests, "treated as guest orders (no customer)"),
    ] {
        if count > 0 {
            remarks.push(format!("{} {words}", plain_count_with_noun(count, "row")));
        }
    }
    if summary.no_products {
        let remark = "no product column found, so best sellers and recommendations are unavailable";
        remarks.push(format!("{remark} (specify one with --map product=COLUMN)"));
    }
    if summary.days_only {
        remarks.push(
            "timestamps have no time of day, so fraud detection ignores night-time purchases and \
             bursts"
                .to_owned(),
        );
    }
    remarks.extend(summary.remarks.clone());
    remarks
}

fn to_progress_event(news: FaultEvent) -> ProgressEvent {
    match news {
        FaultEvent::Begins { name, at_second } => ProgressEvent::FaultBegins { name, at_second },
        FaultEvent::Ends(outcome) => {
            ProgressEvent::FaultEnds { name: outcome.name, outcome: outcome.result }
        }
    }
}

/// The event totals as of the previous progress update, from which the per-second rates are
/// computed.
#[derive(Default)]
struct RateTracker {
    acknowledged: u64,
    analysed: u64,
}

impl RateTracker {
    fn next_progress_event(
        &mut self,
        shop: &DemoRun,
        groups: &Groups,
        opened_us: u64,
    ) -> ProgressEvent {
        let now_us = shop.clock.now_us();
        let acknowledged = lock(&shop.ledger).acknowledged();
        let (analysed, revenue, revenue_per_minute, abandonment) =
            groups.analytics.with_processor(|processor| {
                let analytics = &processor.analytics;
                (
                    analytics.event_count(),
                    analytics.revenue(),
                    analytics.revenue_per_minute_now(now_us / 1_000_000),
                    analytics.cart_abandonment_rate(),
                )
            });
        let (flagged, last_alert) = groups.fraud.with_processor(|processor| {
            (processor.detector.purchases_flagged(), processor.last_alerts.front().cloned())
        });
        let snapshot = ProgressStats {
            second: (now_us - opened_us) / 1_000_000,
            acknowledged_per_second: acknowledged - self.acknowledged,
            analysed_per_second: analysed - self.analysed,
            revenue,
            revenue_per_minute,
            abandonment,
            flagged,
            last_alert,
            waiting_ms: lock(&shop.gaps).ongoing_stall_ms(now_us),
        };
        *self = RateTracker { acknowledged, analysed };
        ProgressEvent::Stats(snapshot)
    }
}
