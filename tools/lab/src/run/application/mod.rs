//! The user's application as the workload of a repeat: starts it behind the proxy, waits for it to
//! catch up after the faults, and reads all topics back.

mod clients;
mod result;
mod stalls;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::{Context, Result, bail};
use application_history::event::{Event, Expectations};
use application_history::{ApplicationProgress, FindingKind, Proxy, Recording};
use health::Role;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use util::locks::lock;

use self::clients::{InputProducer, watch_leaders};
use super::folder::SavedHistory;
use super::inject::InjectorEvent;
use super::operations::wait_until_healthy;
use super::results::RepeatResult;
use super::supervisor::{self, ApplicationSupervisor};
use super::workload::{ClusterObservations, Repeat, Subject, Workload};
use crate::client::{TopicSpec, ensure_topics};
use crate::experiment::{DeliveryGuarantee, Experiment, FaultKind, Limits};
use crate::gap::FaultProgress;
use crate::publisher::RunClock;

/// How long the application must produce no output records before it is assumed to have finished.
const QUIET_US: u64 = 2_000_000;
/// How long the faults wait for an application that keeps starting new activities.
const STEADY_TIMEOUT_US: u64 = 10_000_000;
/// The length at which a line of the application's output is cut in a reason.
const QUOTE_CHARS_MAX: usize = 200;
/// The progress message after which the application needs little CPU.
pub const STEADY: &str = "the application is steady";
const NEVER_CONNECTED: &str = "never connected to the proxy; it must use the address in BOOTSTRAP_SERVERS or \
    {bootstrap}, or if its address is fixed, such as localhost:9092, add --set application.port=9092";

pub(super) struct ApplicationWorkload<'a> {
    repeat: Repeat<'a>,
    /// The directory for the application's output.
    directory: PathBuf,
    clock: RunClock,
    recording: Recording,
    supervisor: Option<Arc<ApplicationSupervisor>>,
    input: Option<InputProducer>,
    leader_watcher: JoinSet<()>,
    /// Whether the application was still running at the first fault, once there was one.
    has_met_fault: OnceLock<bool>,
    /// When each fault began and took effect.
    fault_progress: Mutex<Vec<(u64, FaultProgress)>>,
    /// Why the application did not catch up after the faults.
    unfinished: Option<anyhow::Error>,
}

impl<'a> ApplicationWorkload<'a> {
    pub(super) fn new(repeat: Repeat<'a>, directory: PathBuf) -> Self {
        let Experiment { application, load, .. } = repeat.experiment;
        let Limits { write_gap_ms, read_gap_ms, write_p99_ms, .. } = *repeat.limits;
        let mut allow = application.allow.clone();
        if load.guarantee == DeliveryGuarantee::AtLeastOnce {
            allow.extend([FindingKind::Duplicated, FindingKind::Reprocessed].map(Into::into));
        }
        let (input, output) = (application.input.clone(), application.output.clone());
        let expected = Expectations {
            input,
            output,
            expected_outputs: application.expected_outputs.clone(),
            allow,
            write_gap_ms,
            read_gap_ms,
            write_p99_ms,
            ..Expectations::default()
        };
        Self {
            repeat,
            directory,
            // These start together, so that their times can be compared.
            clock: RunClock::start(),
            recording: Recording::start(expected),
            supervisor: None,
            input: None,
            leader_watcher: JoinSet::new(),
            has_met_fault: OnceLock::new(),
            fault_progress: Mutex::default(),
            unfinished: None,
        }
    }

    async fn start(&mut self) -> Result<()> {
        let Repeat { system, experiment, .. } = self.repeat;
        let (application, bootstrap) = (&experiment.application, system.bootstrap()?);
        for name in BTreeSet::from_iter(application.all_topics()) {
            let topic = TopicSpec {
                name: name.clone(),
                partitions: experiment.load.partitions as i32,
                replication_factor: experiment.load.replication_factor.map(|it| it as i32),
                config: experiment.load.topic.pairs(),
            };
            ensure_topics(&bootstrap, &[topic]).await?;
        }
        wait_until_healthy(system.as_ref(), self.repeat.health_timeout())
            .await
            .context("the cluster was not healthy before the first fault")?;
        let proxy = self.start_proxy().await?;
        let bursts = Arc::<Notify>::default();
        self.input =
            InputProducer::start(system.as_ref(), experiment, &self.recording, bursts.clone())
                .await?;
        let (recording, directory) = (self.recording.clone(), self.directory.clone());
        let supervisor = ApplicationSupervisor::start(
            application.clone(),
            proxy,
            recording,
            directory,
            bootstrap.clone(),
            bursts,
        )?;
        self.leader_watcher.spawn(watch_leaders(
            bootstrap,
            self.recording.clone(),
            Arc::downgrade(&supervisor),
        ));
        self.supervisor = Some(supervisor);
        Ok(())
    }

    async fn start_proxy(&self) -> Result<Proxy> {
        let Experiment { application, topology, faults, .. } = self.repeat.experiment;
        let mut brokers = self.repeat.system.server_ids();
        brokers.retain(|it| it.role == Role::Broker);
        let addresses = brokers
            .iter()
            .filter_map(|it| Some((it.id, self.repeat.system.endpoint(*it)?)))
            .collect();
        let instances = application.instance_count()
            + faults.iter().filter(|it| it.kind == FaultKind::Join).count();
        let proxy =
            Proxy::start(&addresses, instances, application.port, self.recording.clone()).await;
        let proxy = proxy.with_context(|| {
            format!("cannot start the proxy with application.port = {}", application.port)
        })?;
        for broker in brokers {
            let (here, there) = (application.region.as_deref(), topology.region_of(broker));
            proxy.network().set_base_latency(
                &Proxy::APPLICATION,
                &broker.id,
                topology.latency(here, there),
            );
            proxy.network().set_base_latency(
                &broker.id,
                &Proxy::APPLICATION,
                topology.latency(there, here),
            );
        }
        Ok(proxy)
    }

    async fn wait_for_first_records(&self) -> Result<()> {
        let settings = &self.repeat.experiment.application;
        let missing = |it: &ApplicationProgress| match (
            it.first_fetch_us.is_some(),
            !it.acknowledged_us.is_empty(),
        ) {
            _ if !it.has_connected => Some(NEVER_CONNECTED),
            (false, _) if settings.input.is_some() => Some("consumed no input"),
            _ if settings
                .output
                .as_ref()
                .is_some_and(|name| !it.acknowledged_us.contains_key(name)) =>
            {
                Some("produced nothing to the topic that is named as its output")
            }
            (false, false) => {
                Some("produced and consumed no record; a consumer needs application.input")
            }
            _ => None,
        };
        let started = self.wait_until(|it, _| missing(it).is_none()).await;
        started.with_context(|| {
            format!(
                "the application {}",
                self.recording.with_progress(|it| missing(it)).unwrap_or("started late")
            )
        })
    }

    async fn wait_for_all_instances(&self) -> Result<()> {
        let count = self.repeat.experiment.application.instance_count();
        let is_decided = |it: &ApplicationProgress, now_us| {
            count == 1
                || it.conflict().is_some()
                || (0..count).all(|number| it.is_ready(number, now_us))
        };
        self.wait_until(is_decided).await.context("an instance did not take up its work")?;
        self.recording
            .with_progress(|it| it.conflict())
            .map_or(Ok(()), |it| Err(anyhow::anyhow!(it)))
    }

    /// An activity that does not resume is a finding of the checker, and no error.
    async fn catch_up(&mut self) -> Result<()> {
        self.recording.record(Event::Recovered);
        let ended = self.wait_for_all_records(self.recording.now_us()).await;
        if ended.is_err()
            && self.has_met_fault.get() == Some(&true)
            && self.exit_status().is_none_or(|it| !it.success())
            && self.recording.with_progress(|it| it.has_stopped_activity())
        {
            self.recording.record(Event::Deadline);
            return Ok(());
        }
        ended
    }

    async fn wait_for_all_records(&mut self, recovered_us: u64) -> Result<()> {
        let has_resumed = |it: &ApplicationProgress, _| {
            it.is_alive() && !it.has_stopped_activity() && !it.has_write_in_flight(recovered_us)
        };
        self.wait_until(has_resumed).await.context(
            "the application did not resume producing, committing or consuming after the faults",
        )?;
        let config = &self.repeat.experiment.application;
        let outputs = || config.output.iter().chain(config.expected_outputs.keys());
        let last_output_us = |it: &ApplicationProgress| {
            outputs().filter_map(|topic| it.acknowledged_us.get(topic).copied()).max().unwrap_or(0)
        };
        let timeout_us = config.timeout().as_micros() as u64;
        if self.input.is_some() {
            // Ignore a timeout: the checker names the inputs that are not finished.
            let _ = self.wait_until(|it, _| it.has_passed_faults()).await;
            self.finish_input(last_output_us).await?;
        }
        // The application may have buffered records that the proxy has not seen yet, or be about to
        // retry failed ones.
        let caught_up_us = self.recording.now_us();
        let retries_end_us = caught_up_us + timeout_us / 2;
        let is_finished = |it: &ApplicationProgress, now_us| {
            let last_us = last_output_us(it).max(caught_up_us);
            let retry_us =
                it.retry_deadline_us(recovered_us).map_or(0, |it| it.min(retries_end_us));
            now_us > retry_us.max(last_us + QUIET_US)
                && !it.has_write_in_flight(last_us)
                // A fenced producer may never end its transaction. The checker judges what is left.
                && (now_us > last_us + timeout_us / 3 || !outputs().any(|topic| it.has_open_transaction(topic)))
                && !it.has_stopped_activity()
        };
        self.wait_until(is_finished).await.context("the application did not finish writing")
    }

    /// Ends the input, and waits for as long as the application gets through more of it.
    async fn finish_input(
        &mut self,
        last_output_us: impl Fn(&ApplicationProgress) -> u64,
    ) -> Result<()> {
        let Some(input) = self.input.take() else { return Ok(()) };
        input.finish().await;
        let finished_us = self.recording.now_us();
        let idle_us = self.repeat.experiment.application.timeout().as_micros() as u64 / 3;
        // An application that commits every so many records never commits the last ones.
        let has_finished = |it: &ApplicationProgress, now_us| {
            let is_idle =
                now_us > last_output_us(it).max(it.last_commit_us).max(finished_us) + idle_us;
            it.has_fetched_input()
                && (it.has_committed_input() || is_idle)
                && (it.has_committed_stages() || is_idle && !it.is_held_up(now_us))
        };
        while !self.recording.with_progress(|it| has_finished(it, self.recording.now_us())) {
            let done = self.recording.with_progress(|it| it.inputs_done().min(it.input_count()));
            let advanced = self.wait_until(|it, now_us| {
                it.inputs_done().min(it.input_count()) > done || has_finished(it, now_us)
            });
            advanced.await.context("the application did not consume and commit all input; lower load.rate if it is slow")?;
        }
        Ok(())
    }

    async fn wait_until(&self, is_done: impl Fn(&ApplicationProgress, u64) -> bool) -> Result<()> {
        self.supervisor
            .as_ref()
            .context("the application is not running")?
            .wait_until(is_done)
            .await
    }

    fn exit_status(&self) -> Option<std::process::ExitStatus> {
        Some(self.supervisor.as_ref()?.exit()?.1)
    }

    /// Records why the application did not run to the end. Returns a failure if it crashed.
    fn record_early_end(&self, error: Option<anyhow::Error>) -> Option<String> {
        let Some((supervisor, (instance, status))) =
            self.supervisor.as_ref().and_then(|it| Some((it, it.exit()?)))
        else {
            error.into_iter().for_each(|it| self.recording.mark_incomplete(format!("{it:#}")));
            return None;
        };
        let has_met_fault = self.has_met_fault.get() == Some(&true);
        let when = if has_met_fault { "the end of the experiment" } else { "the first fault" };
        let output = refer_to(&supervisor.log_of(instance));
        self.recording
            .mark_incomplete(format!("the application exited before {when} ({status}){output}"));
        if !self.recording.with_progress(|it| it.has_connected) {
            self.recording.mark_incomplete(format!("the application {NEVER_CONNECTED}"));
        }
        (has_met_fault && !status.success())
            .then(|| "the application did not survive the faults".into())
    }

    /// Returns the exit status of the `verify` command.
    async fn read_back_and_verify(&self) -> Result<Option<std::process::ExitStatus>> {
        let Repeat { system, experiment, on_progress, .. } = self.repeat;
        on_progress("reading back all records");
        application_history::read_back(&system.bootstrap()?, &self.recording)
            .await
            .context("cannot read the records back")?;
        let (config, log) = (&experiment.application, self.directory.join("verify.log"));
        let Some(line) = config.verify.as_ref().filter(|_| self.has_met_fault.get() == Some(&true))
        else {
            return Ok(None);
        };
        on_progress("running the verify command");
        let (count, list) =
            (self.recording.with_progress(|it| it.input_count()), self.directory.join("inputs"));
        if !list.exists() {
            let keys = String::from_iter(
                (0..count as u32).map(|it| format!("{}\n", config.input_number(it))),
            );
            util::atomic_file::write(&list, keys.as_bytes())
                .with_context(|| format!("cannot write {}", list.display()))?;
        }
        let process =
            supervisor::spawn_with_lab_env(&["sh", "-c", line], &system.bootstrap()?, 0, &log)?;
        let status = process.wait_or_kill(config.timeout()).await;
        status.map(Some).context("the verify command did not end within application.timeout_s")
    }
}

/// Quotes the last line of a command's output, and says where the rest is.
fn refer_to(log: &Path) -> String {
    let output = String::from_utf8_lossy(&std::fs::read(log).unwrap_or_default()).into_owned();
    let last = output.lines().map(str::trim).rfind(|it| !it.is_empty());
    let quote =
        last.map(|it| format!(" with {:?}", String::from_iter(it.chars().take(QUOTE_CHARS_MAX))));
    format!("{}; see {}", quote.unwrap_or_default(), log.display())
}

impl Workload for ApplicationWorkload<'_> {
    fn clock(&self) -> RunClock {
        self.clock
    }

    async fn wait_until_steady(&mut self) -> Result<Subject> {
        self.start().await?;
        (self.repeat.on_progress)("waiting for the application");
        self.wait_for_all_instances().await?;
        self.wait_for_first_records().await?;
        let Experiment { application, load, .. } = self.repeat.experiment;
        let limit_us = self.recording.now_us()
            + STEADY_TIMEOUT_US.min(application.timeout().as_micros() as u64 / 2);
        self.wait_until(|it, now_us| now_us > limit_us || it.is_steady(now_us)).await?;
        (self.repeat.on_progress)(STEADY);
        let (topic, written, group, transactional_id) = self.recording.with_progress(|it| {
            let written = it.acknowledged_us.iter().max_by_key(|it| it.1).map(|it| it.0.clone());
            (
                it.topic.clone().unwrap_or_default(),
                written,
                it.share_group.as_ref().or(it.groups.first()).cloned(),
                it.transactional_id.clone(),
            )
        });
        if application.all_topics().all(|it| *it != topic)
            && (!load.topic.0.is_empty() || load.replication_factor.is_some())
        {
            bail!(
                "the topic {topic:?} lacks the experiment's topic settings; name it in application.topics"
            );
        }
        let measured_topic =
            application.output.clone().or(written).unwrap_or_else(|| topic.clone());
        let setup = self.repeat.read_setup(&measured_topic).await;
        Ok(Subject { topic, measured_topic, group, transactional_id, setup })
    }

    fn application(&self) -> Option<&Arc<ApplicationSupervisor>> {
        self.supervisor.as_ref()
    }

    fn on_fault(&self, event: &InjectorEvent<'_>) {
        if let InjectorEvent::Begins { what, .. } | InjectorEvent::Ended(what) = event {
            self.has_met_fault.get_or_init(|| self.exit_status().is_none());
            self.recording.record(Event::Fault { what: (*what).into() });
        }
        lock(&self.fault_progress)
            .extend(event.fault_progress().map(|it| (self.clock.now_us(), it)));
    }

    async fn wait_until_resumed(&mut self, is_cluster_healthy: bool) {
        (self.repeat.on_progress)("waiting for the application to catch up");
        self.unfinished = match is_cluster_healthy {
            true => self.catch_up().await.err(),
            false => Some(anyhow::anyhow!("the application had no chance to finish")),
        };
    }

    async fn stop_and_check(
        mut self,
        cluster: Result<&ClusterObservations>,
    ) -> Result<(RepeatResult, SavedHistory)> {
        let (cluster, error) = match cluster {
            Ok(cluster) => (Some(cluster), self.unfinished.take()),
            Err(error) => (None, Some(error)),
        };
        let mut failures = Vec::from_iter(self.record_early_end(error));
        let cluster = cluster.filter(|_| self.has_met_fault.get() == Some(&true));
        for why in
            cluster.iter().flat_map(|it| &it.faults).filter_map(|it| it.without_effect.as_ref())
        {
            self.recording.mark_incomplete(format!("a fault had no effect: {why}"));
        }
        self.input = None;
        let (mut is_read_back, mut verified) = (false, None);
        if let Some(supervisor) = self.supervisor.take() {
            (self.repeat.on_progress)("stopping the application");
            supervisor.stop().await;
            match self.read_back_and_verify().await {
                Ok(status) => {
                    (is_read_back, verified) = (true, status.map(|it| it.success()));
                    failures.extend(status.filter(|it| !it.success()).map(|it| {
                        format!(
                            "the verify command failed ({it}){}",
                            refer_to(&self.directory.join("verify.log"))
                        )
                    }));
                }
                Err(error) => self.recording.mark_incomplete(format!("{error:#}")),
            }
        }
        let history = self.recording.finish();
        let faults = lock(&self.fault_progress);
        let mut result =
            result::check(self.repeat, cluster, &faults, &history, failures, self.directory)?;
        result.application.iter_mut().for_each(|it| it.verified = verified);
        Ok((RepeatResult { read_back: is_read_back, ..result }, SavedHistory::Application(history)))
    }
}
