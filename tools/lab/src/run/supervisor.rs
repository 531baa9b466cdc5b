//! Runs the instances of the user's application behind the recording proxy, and kills, pauses or
//! restarts them as faults begin and end.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Client};
use anyhow::{Context, Result, bail};
use application_history::event::Event;
use application_history::{ApplicationProgress, ProcessTree, Proxy, Recording};
use tokio::process::Command;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use util::locks::lock;

use super::operations::ClusterOperationResult;
use crate::experiment::ApplicationConfig;
use crate::system::Signal;

/// The time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the instances that have exited are started again.
const RESTART_INTERVAL: Duration = Duration::from_secs(1);
/// How long a fault waits for an instance to fetch records, so as to find it at work.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a wait is extended while a coordinator holds the application up: the default of
/// `max.poll.interval.ms`.
const HELD_UP_MAX: Duration = Duration::from_secs(300);

/// Manages the application's processes and its proxy. Dropping it kills the application.
pub(super) struct ApplicationSupervisor {
    proxy: Proxy,
    recording: Recording,
    config: ApplicationConfig,
    directory: PathBuf,
    cluster: Bootstrap,
    /// Asks the input producer for a burst.
    bursts: Arc<Notify>,
    instances: Mutex<Vec<Instance>>,
    /// The first instance that has exited by itself and is not restarted.
    exit: OnceLock<(usize, ExitStatus)>,
}

#[derive(Default)]
struct Instance {
    process: Option<ProcessTree>,
    /// The signal that each active fault sent to it, keyed by fault number.
    faults: BTreeMap<usize, Signal>,
}

/// Starts a command with the lab's environment. Its output goes to the file `log`, whose directory is
/// the run's.
pub(super) fn spawn_with_lab_env(
    words: &[impl AsRef<str>],
    bootstrap: &str,
    instance: usize,
    log: &Path,
) -> Result<ProcessTree> {
    let number = (instance + 1).to_string();
    let mut words = words
        .iter()
        .map(|it| it.as_ref().replace("{bootstrap}", bootstrap).replace("{instance}", &number));
    let program = words.next().context("the command is empty")?;
    let mut command = Command::new(&program);
    command
        .args(words)
        .env("JANUS_LAB_DIR", log.parent().unwrap_or(log))
        .env("JANUS_LAB_INSTANCE", &number);
    command.envs(["BOOTSTRAP_SERVERS", "KAFKA_BOOTSTRAP_SERVERS"].map(|name| (name, bootstrap)));
    ProcessTree::spawn(command, log).with_context(|| format!("cannot start {program}"))
}

impl ApplicationSupervisor {
    pub(super) fn start(
        config: ApplicationConfig,
        proxy: Proxy,
        recording: Recording,
        directory: PathBuf,
        cluster: Bootstrap,
        bursts: Arc<Notify>,
    ) -> Result<Arc<Self>> {
        let (instances, exit) = Default::default();
        let supervisor = Arc::new(Self {
            proxy,
            recording,
            config,
            directory,
            cluster,
            bursts,
            instances,
            exit,
        });
        for _ in 0..supervisor.config.instance_count() {
            supervisor.add_instance()?;
        }
        let watched = Arc::downgrade(&supervisor);
        tokio::spawn(async move {
            while watched.upgrade().map(|it| it.restart_exited()).is_some() {
                sleep(RESTART_INTERVAL).await;
            }
        });
        Ok(supervisor)
    }

    pub(super) fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    pub(super) fn log_of(&self, instance: usize) -> PathBuf {
        self.directory.join(match instance {
            0 => "application.log".into(),
            _ => format!("application-{}.log", instance + 1),
        })
    }

    fn restarts_instances(&self) -> bool {
        self.config.restart && self.recording.with_progress(|it| it.has_fault())
    }

    /// An instance and its exit status, if it exited without a signal from the lab, and for good.
    pub(super) fn exit(&self) -> Option<(usize, ExitStatus)> {
        if !self.restarts_instances() {
            for (number, instance) in lock(&self.instances).iter_mut().enumerate() {
                if let Some(status) = instance.process.as_mut().and_then(ProcessTree::exit_status) {
                    self.exit.get_or_init(|| (number, status));
                }
            }
        }
        self.exit.get().copied()
    }

    fn restart_exited(&self) {
        if self.exit().is_some() || !self.restarts_instances() {
            return;
        }
        for (number, instance) in lock(&self.instances).iter_mut().enumerate() {
            if instance.process.take_if(|it| it.exit_status().is_some()).is_some() {
                self.recording.record(Event::Stop { instance: number, exited: true });
                let started = self.match_process_to_faults(number, instance);
                started.unwrap_or_else(|it| self.recording.mark_incomplete(format!("{it:#}")));
            }
        }
    }

    /// The time during which a coordinator holds the application up does not count.
    pub(super) async fn wait_until(
        &self,
        is_done: impl Fn(&ApplicationProgress, u64) -> bool,
    ) -> Result<()> {
        let mut deadline = Instant::now() + self.config.timeout();
        let (latest, recording) = (deadline + HELD_UP_MAX, &self.recording);
        while !recording.with_progress(|it| is_done(it, recording.now_us())) {
            if self.exit().is_some() || recording.is_full() {
                bail!("the recording has ended");
            }
            let polled = Instant::now();
            if polled >= deadline.min(latest) {
                bail!("waited for {} s (application.timeout_s)", self.config.timeout().as_secs());
            }
            sleep(POLL_INTERVAL).await;
            if recording.with_progress(|it| it.is_held_up(recording.now_us())) {
                deadline += polled.elapsed();
            }
        }
        Ok(())
    }

    /// Gives the application several records of each partition at once, and waits until it has them.
    /// One that works on them in parallel then has some finished, and earlier ones not.
    pub(super) async fn send_burst(&self) {
        let Some(burst) = self.config.input_burst.filter(|_| self.config.input.is_some()) else {
            return;
        };
        let count = self.recording.with_progress(|it| it.input_count()) + i64::from(burst);
        self.bursts.notify_one();
        let fetched = async {
            while !self
                .recording
                .with_progress(|it| it.input_count() >= count && it.has_fetched_input())
            {
                sleep(POLL_INTERVAL / 10).await;
            }
        };
        // Ignore a timeout: an application that is behind is at work anyway.
        let _ = timeout(FETCH_TIMEOUT, fetched).await;
    }

    /// Signals one instance, or all.
    pub(super) async fn begin_fault(&self, number: usize, signal: Signal, only: Option<usize>) {
        // Skip the fault if the application has already exited on its own, because restarting it
        // after the fault would hide that exit.
        if self.exit().is_some() {
            return;
        }
        let targets = only.map_or(0..lock(&self.instances).len(), |it| it..it + 1);
        for instance in &mut lock(&self.instances)[targets.clone()] {
            instance.faults.insert(number, signal);
            instance
                .process
                .iter_mut()
                .filter(|_| signal == Signal::Pause)
                .for_each(|it| it.set_paused(true));
        }
        if signal != Signal::Pause {
            self.terminate(targets, signal).await;
        }
    }

    /// Confirms that the targets of a fault have exited, by waiting for their connections to close.
    /// A signal does not reach a process that a daemon started, such as a container.
    pub(super) async fn confirm_exit(&self, number: usize) {
        let is_connected = |it: (usize, &Instance)| {
            it.1.faults.contains_key(&number) && self.proxy.has_connections(it.0)
        };
        let closed = async {
            while lock(&self.instances).iter().enumerate().any(is_connected) {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(GRACE, closed).await.is_err() {
            self.recording.mark_incomplete(
                "a fault had no effect: the application's connections outlived its command",
            );
        }
        if self.config.expire_sessions {
            // Ignore a failure: the sessions then expire by themselves.
            let _ = timeout(GRACE, self.expire_sessions()).await;
        }
    }

    async fn expire_sessions(&self) -> Result<()> {
        let mut client = Client::connect(&self.cluster).await?;
        for group in self.recording.with_progress(|it| it.groups.clone()) {
            // Ignore a failure: a group whose coordinator was only looked up does not exist.
            let _ = client.remove_group_members(&group).await;
        }
        Ok(())
    }

    pub(super) fn end_fault(&self, fault: usize) -> Result<()> {
        for (number, instance) in lock(&self.instances).iter_mut().enumerate() {
            if instance.faults.remove(&fault).is_some() {
                self.match_process_to_faults(number, instance)?;
            }
        }
        Ok(())
    }

    /// Adds an instance, or else replaces one instance after the other, as a deployment does.
    pub(super) async fn deploy(&self, adds_instance: bool) -> Result<ClusterOperationResult> {
        if adds_instance {
            let number = self.add_instance()?;
            return Ok((
                format!("instance {} has joined", number + 1),
                self.why_not_ready(number).await,
            ));
        }
        let (count, mut unconfirmed) = (lock(&self.instances).len(), None);
        for number in (0..count).take_while(|_| self.exit().is_none()) {
            self.bursts.notify_one();
            // Ignore a timeout: an instance that answers at once holds nothing back.
            let _ = timeout(
                FETCH_TIMEOUT,
                self.wait_until(|it, now_us| it.holds_records(number, now_us)),
            )
            .await;
            self.terminate(number..number + 1, Signal::Stop).await;
            self.match_process_to_faults(number, &mut lock(&self.instances)[number])?;
            unconfirmed = unconfirmed.or(self.why_not_ready(number).await);
        }
        Ok(("all instances were replaced".into(), unconfirmed))
    }

    async fn why_not_ready(&self, number: usize) -> Option<String> {
        let error = self.wait_until(|it, now_us| it.is_ready(number, now_us)).await.err()?;
        Some(format!("instance {} did not take up its work: {error}", number + 1))
    }

    /// Stops the application, and waits until the proxy has recorded all its requests.
    pub(super) async fn stop(&self) {
        let count = lock(&self.instances).len();
        self.terminate(0..count, Signal::Stop).await;
        self.proxy.close().await;
    }

    async fn terminate(&self, numbers: std::ops::Range<usize>, signal: Signal) {
        let processes = Vec::from_iter(numbers.filter_map(|instance| {
            let process = lock(&self.instances)[instance].process.take()?;
            self.recording.record(Event::Stop { instance, exited: false });
            Some(process)
        }));
        if signal == Signal::Stop {
            futures::future::join_all(processes.into_iter().map(|it| it.stop(GRACE))).await;
        }
    }

    fn add_instance(&self) -> Result<usize> {
        let mut instances = lock(&self.instances);
        let number = instances.len();
        self.match_process_to_faults(number, instances.push_mut(Instance::default()))?;
        Ok(number)
    }

    fn match_process_to_faults(&self, number: usize, instance: &mut Instance) -> Result<()> {
        let Instance { process, faults } = instance;
        if process.is_none() && faults.values().all(|it| *it == Signal::Pause) {
            self.recording.record(Event::Start { instance: number });
            let (bootstrap, log) = (self.proxy.bootstrap(number), self.log_of(number));
            *process = Some(spawn_with_lab_env(&self.config.command, &bootstrap, number, &log)?);
        }
        process.iter_mut().for_each(|it| it.set_paused(!faults.is_empty()));
        Ok(())
    }
}
