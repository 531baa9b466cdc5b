//! Runs one repeat with a user's application: starts the application, injects the faults, waits for
//! the application to catch up, and reads all topics back.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use application_history::event::{Event, Expectations, History};
use application_history::{ApplicationProgress, FindingKind, Proxy, Recording};
use health::Role;
use tokio::task::JoinSet;

use super::clients::{InputProducer, watch_leaders};
use crate::client::{TopicSpec, ensure_topics};
use crate::experiment::{DeliveryGuarantee, Experiment, Limits};
use crate::publisher::RunClock;
use crate::run::inject::{FaultInjector, InjectedFault, InjectorEvent, wait_until_healthy};
use crate::run::repeat::HEALTH_TIMEOUT;
use crate::run::supervisor::{self, ApplicationSupervisor};
use crate::run::targets::TargetResolver;
use crate::system::SystemUnderTest;

/// The default of `application.timeout_s`. It exceeds the consumer session timeout (45 s) and
/// librdkafka's request timeout (60 s).
const DEFAULT_TIMEOUT_S: u32 = 90;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the application must produce no output records before it is assumed to have finished.
const QUIET_US: u64 = 2_000_000;

pub(super) struct ApplicationObservations {
    pub history: History,
    pub faults: Vec<InjectedFault>,
    /// Failures that the recorded traffic does not show, such as a cluster that did not recover.
    pub failures: Vec<String>,
}

pub(super) struct ApplicationRunner<'a> {
    system: &'a Arc<dyn SystemUnderTest>,
    experiment: &'a Experiment,
    number: u32,
    directory: &'a Path,
    on_progress: &'a (dyn Fn(&str) + Sync),
    timeout: Duration,
    recording: Recording,
    faults: Vec<InjectedFault>,
    failures: Vec<String>,
}

impl<'a> ApplicationRunner<'a> {
    pub(super) fn new(
        system: &'a Arc<dyn SystemUnderTest>,
        experiment: &'a Experiment,
        number: u32,
        directory: &'a Path,
        on_progress: &'a (dyn Fn(&str) + Sync),
    ) -> Self {
        let timeout = Duration::from_secs(
            experiment.application.timeout_s.unwrap_or(DEFAULT_TIMEOUT_S).into(),
        );
        Self {
            system,
            experiment,
            number,
            directory,
            on_progress,
            timeout,
            recording: Recording::start(),
            faults: Vec::new(),
            failures: Vec::new(),
        }
    }

    pub(super) async fn run(mut self) -> ApplicationObservations {
        if let Err(error) = self.run_and_record().await {
            self.recording.mark_incomplete(format!("{error:#}"));
        }
        let Experiment { application, limits, load, .. } = self.experiment;
        let Limits { write_gap_ms, read_gap_ms, write_p99_ms, .. } = *limits;
        let mut allow = application.allow.clone();
        if load.guarantee == DeliveryGuarantee::AtLeastOnce {
            allow.extend([FindingKind::Duplicated, FindingKind::Reprocessed]);
        }
        let (input, output) = (application.input.clone(), application.output.clone());
        let expected = Expectations {
            input,
            output,
            allow,
            write_gap_ms,
            read_gap_ms,
            write_p99_ms,
            ..Expectations::default()
        };
        ApplicationObservations {
            history: self.recording.finish(expected),
            faults: self.faults,
            failures: self.failures,
        }
    }

    async fn run_and_record(&mut self) -> Result<()> {
        let system = self.system.as_ref();
        self.start_cluster().await?;
        let proxy = self.start_proxy().await?;
        let input = InputProducer::start(system, self.experiment, &self.recording).await?;
        let mut leaders = JoinSet::new();
        leaders.spawn(watch_leaders(system.bootstrap()?, self.recording.clone()));
        let command = self.experiment.application.command.clone();
        let application = ApplicationSupervisor::start(
            command,
            proxy,
            self.recording.clone(),
            self.directory.into(),
        )?;
        let exercised = self.inject_faults_and_await_recovery(&application, input).await;
        match (application.exit_status(), exercised) {
            (Some(status), _) => {
                let when = if self.faults.is_empty() {
                    "the first fault"
                } else {
                    "the end of the experiment"
                };
                let log = self.directory.join("application.log");
                self.recording.mark_incomplete(format!(
                    "the application exited before {when} ({status}); see {}",
                    log.display()
                ));
                let has_crashed = !self.faults.is_empty() && !status.success();
                self.failures.extend(
                    has_crashed.then(|| "the application did not survive the faults".into()),
                );
            }
            (None, Err(error)) => self.recording.mark_incomplete(format!("{error:#}")),
            (None, Ok(())) => {}
        }
        (self.on_progress)("stopping the application");
        application.stop().await;
        (self.on_progress)("reading back all records");
        application_history::read_back(&system.bootstrap()?, &self.recording)
            .await
            .context("cannot read the records back")?;
        self.run_verify_command().await
    }

    async fn start_cluster(&self) -> Result<()> {
        let (system, load) = (self.system.as_ref(), &self.experiment.load);
        system.start_empty_cluster().await?;
        let topics =
            BTreeSet::from_iter(self.experiment.application.all_topics()).into_iter().map(|name| {
                TopicSpec {
                    name: name.clone(),
                    partitions: load.partitions as i32,
                    replication_factor: load.replication_factor.map(|it| it as i32),
                    config: load.topic.pairs(),
                }
            });
        for topic in Vec::from_iter(topics) {
            ensure_topics(&system.bootstrap()?, &[topic]).await?;
        }
        wait_until_healthy(system, HEALTH_TIMEOUT)
            .await
            .context("the cluster was not healthy before the first fault")
    }

    async fn start_proxy(&self) -> Result<Proxy> {
        let Experiment { application, topology, .. } = self.experiment;
        let mut brokers = self.system.server_ids();
        brokers.retain(|it| it.role == Role::Broker);
        let addresses =
            brokers.iter().filter_map(|it| Some((it.id, self.system.endpoint(*it)?))).collect();
        let proxy = Proxy::start(&addresses, application.port, self.recording.clone()).await;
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

    async fn inject_faults_and_await_recovery(
        &mut self,
        application: &ApplicationSupervisor,
        input: Option<InputProducer>,
    ) -> Result<()> {
        (self.on_progress)("waiting for the application");
        self.wait_for_start(application).await?;
        self.inject_faults(application).await?;
        (self.on_progress)("waiting for the application to catch up");
        if let Err(error) = wait_until_healthy(self.system.as_ref(), HEALTH_TIMEOUT).await {
            self.failures.push(format!("the cluster did not recover: {error:#}"));
            bail!("the application had no chance to finish");
        }
        let (recovered_us, has_input) = (self.recording.now_us(), input.is_some());
        let has_resumed = |it: &ApplicationProgress| {
            let last = [
                it.last_acknowledged_us,
                it.last_committed_us,
                it.last_fetched_us.filter(|_| has_input || it.last_acknowledged_us.is_none()),
            ];
            last.into_iter().flatten().all(|it| it > recovered_us)
                && !it.has_pending_writes(recovered_us)
                && !it.has_stalled_consumer(recovered_us)
        };
        self.wait_for_progress(application, has_resumed).await.context(
            "the application did not resume producing, committing or consuming after the faults",
        )?;
        if let Some(input) = input {
            input.finish().await;
            let consumed =
                self.wait_for_progress(application, ApplicationProgress::has_consumed_input).await;
            consumed.context("the application did not consume and commit all input; lower load.rate if it is slow")?;
        }
        // Wait until the application has produced no output for `QUIET_US`, because it may have
        // buffered records that the proxy has not seen yet.
        let (caught_up_us, output) = (
            self.recording.now_us(),
            self.experiment.application.output.as_deref().unwrap_or_default(),
        );
        let is_finished = |it: &ApplicationProgress| {
            let last_us = it.acknowledged_us.get(output).copied().unwrap_or(0).max(caught_up_us);
            self.recording.now_us() > last_us + QUIET_US
                && !it.has_pending_writes(last_us)
                && !it.has_open_transaction(output)
        };
        self.wait_for_progress(application, is_finished)
            .await
            .context("the application did not finish writing")
    }

    async fn wait_for_start(&self, application: &ApplicationSupervisor) -> Result<()> {
        let settings = &self.experiment.application;
        let missing = |it: &ApplicationProgress| match (it.last_fetched_us, it.last_acknowledged_us)
        {
            _ if !it.has_connected => Some(
                "never connected to the proxy; it must use the address in BOOTSTRAP_SERVERS or {bootstrap}",
            ),
            (None, _) if settings.input.is_some() => Some("consumed no input"),
            (_, None) if settings.output.is_some() => Some("produced no output"),
            (None, None) => {
                Some("produced and consumed no record; a consumer needs application.input")
            }
            _ => None,
        };
        let started = self.wait_for_progress(application, |it| missing(it).is_none()).await;
        started.with_context(|| {
            format!(
                "the application {}",
                self.recording.with_progress(|it| missing(it)).unwrap_or("started late")
            )
        })
    }

    async fn inject_faults(&mut self, application: &ApplicationSupervisor) -> Result<()> {
        let (topic, group, transactional_id) = self.recording.with_progress(|it| {
            (it.topic.clone(), it.groups.first().cloned(), it.transactional_id.clone())
        });
        let Experiment { application: settings, load, .. } = self.experiment;
        if let Some(topic) =
            topic.as_ref().filter(|name| settings.all_topics().all(|it| it != *name))
            && (!load.topic.0.is_empty() || load.replication_factor.is_some())
        {
            bail!(
                "the topic {topic:?} lacks the experiment's topic settings; name it in application.topics"
            );
        }
        let targets = TargetResolver {
            system: self.system,
            topology: &self.experiment.topology,
            topic: topic.as_deref().unwrap_or_default(),
            group: group.as_deref(),
            transactional_id: transactional_id.as_deref(),
        };
        let injector = FaultInjector::new(
            self.experiment,
            self.number,
            targets,
            Some(application),
            RunClock::start(),
        )
        .await?;
        let mut has_exited = None;
        let faults = injector.run(|notice| {
            if let InjectorEvent::Begins { what, .. } | InjectorEvent::Ended(what) = notice {
                has_exited.get_or_insert_with(|| application.exit_status().is_some());
                self.recording.record(Event::Fault { what: what.into() });
                (self.on_progress)(what);
            }
        });
        let faults = faults.await?;
        if has_exited == Some(true) {
            bail!("the application has exited");
        }
        for fault in &faults {
            self.failures.extend(fault.failed.clone());
            if let Some(why) = &fault.without_effect {
                self.recording.mark_incomplete(format!("a fault had no effect: {why}"));
            }
        }
        self.faults = faults;
        Ok(())
    }

    async fn wait_for_progress(
        &self,
        application: &ApplicationSupervisor,
        is_done: impl Fn(&ApplicationProgress) -> bool,
    ) -> Result<()> {
        let deadline = Instant::now() + self.timeout;
        while !self.recording.with_progress(|it| is_done(it)) {
            if application.exit_status().is_some() || self.recording.is_full() {
                bail!("the recording has ended");
            }
            if Instant::now() >= deadline {
                bail!("waited for {} s (application.timeout_s)", self.timeout.as_secs());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn run_verify_command(&mut self) -> Result<()> {
        let Some(line) =
            self.experiment.application.verify.as_ref().filter(|_| !self.faults.is_empty())
        else {
            return Ok(());
        };
        (self.on_progress)("running the verify command");
        let process = supervisor::spawn_with_lab_env(
            &["sh", "-c", line],
            &self.system.bootstrap()?,
            self.directory,
            "verify.log",
        )?;
        let status = process
            .wait_or_kill(self.timeout)
            .await
            .context("the verify command did not end within application.timeout_s")?;
        let log = self.directory.join("verify.log");
        self.failures.extend(
            (!status.success())
                .then(|| format!("the verify command failed ({status}); see {}", log.display())),
        );
        Ok(())
    }
}
