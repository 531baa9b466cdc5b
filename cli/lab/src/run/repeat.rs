//! One repeat: steady load, faults, health again, everything read back, judged.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use client::Client;
use client::words::plural;
use cluster::{Mode, Role, ServerId};
use kafka::messages::DeleteTopicsRequest;
use kafka::messages::delete_topics::DeleteTopicState;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::admin::{Answers, Requests};
use super::cost::Meter;
use super::cycle::{Broken, Checks, Cost, Cycle, Event, Gaps, Judge, Offending};
use super::inject::{Injected, Injector, wait_until_healthy};
use super::measures::Progress;
use super::witness::{Said, Witness};
use super::{measures, proof, replicas};
use crate::client::prompt_settings;
use crate::experiment::{Experiment, Limits, Measure};
use crate::gap::Silence;
use crate::history::{FinalRead, History, Judgement, Verdict};
use crate::load::{Load, LoadOptions, LoadReport};
use crate::system::{Milestone, System};

/// How long a cluster may take to be well before anything is broken, and after it was mended.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(60);
/// How long clients may take to get rid of what has piled up.
const FLOW_TIMEOUT: Duration = Duration::from_secs(30);
/// A load with less waiting than this flows.
const FLOWING_MS: u64 = 100;
/// The time after a fault that reports show, too.
const AFTERWARDS: Duration = Duration::from_millis(500);
/// How long the end of a repeat waits for its topic to be deleted.
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(10);

/// Which repeat of what.
pub(super) struct Repeat<'a> {
    pub system: &'a Arc<dyn System>,
    pub experiment: &'a Experiment,
    pub number: u32,
    pub seed: u64,
    /// Where its records go. No other repeat uses this topic.
    pub topic: String,
}

/// What clients and judges saw, before it is weighed.
struct Evidence {
    /// In which mode the cluster was before the first fault.
    mode: Option<Mode>,
    load: LoadReport,
    faults: Vec<Injected>,
    /// Until all was well again, or why it was not.
    complete: Result<Duration>,
    admin: Answers,
    said: Said,
    /// What the servers say, by name and moment of the run.
    milestones: Option<Vec<(String, u64)>>,
    cost: Cost,
    /// Where, in words.
    replicas_differ: Vec<String>,
}

impl Repeat<'_> {
    /// Runs it. An error means that there is nothing to judge: the cluster was not well before, or the
    /// fault could not be done. `told` hears what happens.
    pub(super) async fn run(&self, told: &(dyn Fn(&str) + Sync)) -> Result<(Cycle, History)> {
        let system = self.system.as_ref();
        wait_until_healthy(system, HEALTH_TIMEOUT)
            .await
            .context("the cluster was not healthy before the first fault")?;
        let evidence = self.gather(&self.topic, told).await;
        let judged = evidence.and_then(|evidence| {
            told("checking the history");
            let system = self.system.name();
            let cycle = self
                .weigh(&evidence)
                .with_context(|| format!("cannot verify the results of {system}"))?;
            Ok((cycle, evidence.load.history))
        });
        delete_topics(system, vec![self.topic.clone()]).await;
        judged
    }

    /// In which mode the cluster is now: an earlier repeat may have switched it.
    fn mode(&self) -> Option<Mode> {
        let mode = if self.system.needs_ensemble() { Mode::ZooKeeper } else { Mode::Raft };
        self.system.mode().map(|_| mode)
    }

    async fn gather(&self, topic: &str, told: &(dyn Fn(&str) + Sync)) -> Result<Evidence> {
        let system = self.system.as_ref();
        let mode = self.mode();
        let load = Load::start(self.load(topic)?).await?;
        let clock = load.clock();
        let bootstrap = system.bootstrap()?;
        let group = format!("{topic}-load");
        let admin = Requests::begin(bootstrap.clone(), topic.to_owned(), clock);
        let witness = Witness::begin(&bootstrap, topic, &group, clock);
        let meter = Meter::begin(self.system);
        let injector = Injector {
            system: self.system,
            experiment: self.experiment,
            topic,
            clock,
            random: StdRng::seed_from_u64(self.seed),
            number: self.number,
            switch: None,
            disturbances: Vec::new(),
        };
        let mut marked = false;
        let faults = injector.run(|what| {
            if !std::mem::replace(&mut marked, true) {
                load.mark_fault("fault");
                admin.mark();
            }
            told(what);
        });
        let faults = faults.await?;
        let mended = Instant::now();
        let health = wait_until_healthy(system, HEALTH_TIMEOUT).await;
        let complete = health.map(|()| mended.elapsed());
        let deadline = Instant::now() + FLOW_TIMEOUT;
        let flows = || load.all_answered() && load.backlog_ms() < FLOWING_MS && admin.answered();
        while !flows() && Instant::now() < deadline {
            tokio::time::sleep(PAUSE).await;
        }
        tokio::time::sleep(AFTERWARDS).await;
        let (admin, said, cost) = (admin.end().await, witness.end(), meter.end());
        let milestones = system.milestones().await.map(|all| {
            let moment = |it: &Milestone| Some((it.event.clone(), clock.at_unix_us(it.unix_us)?));
            all.iter().filter_map(moment).collect()
        });
        told("reading back all records");
        let load = load.stop_and_check().await?;
        let replicas_differ = self.compare_replicas(topic).await?;
        Ok(Evidence {
            mode,
            load,
            faults,
            complete,
            admin,
            said,
            milestones,
            cost,
            replicas_differ,
        })
    }

    fn load(&self, topic: &str) -> Result<LoadOptions> {
        let load = &self.experiment.load;
        Ok(LoadOptions {
            partitions: load.partitions as i32,
            rate: load.rate * load.partitions,
            value_bytes: load.bytes as usize,
            readers: load.readers as usize,
            group_members: load.members as usize,
            transaction_interval: (load.transaction_ms > 0)
                .then(|| Duration::from_millis(load.transaction_ms.into())),
            client: prompt_settings(self.system.session_ms()),
            ..LoadOptions::new(&self.system.bootstrap()?, topic)
        })
    }

    async fn compare_replicas(&self, topic: &str) -> Result<Vec<String>> {
        let mut client = Client::connect(&self.system.bootstrap()?).await?;
        let metadata = client.metadata(Some(&[topic.to_owned()])).await?;
        let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let holders: BTreeMap<i32, Vec<i32>> =
            partitions.map(|it| (it.partition_index, it.replica_nodes.clone())).collect();
        let brokers = self.system.servers()?.into_iter().filter(|(id, _)| id.role == Role::Broker);
        let directories: BTreeMap<i32, PathBuf> = brokers
            .filter_map(|(id, _)| Some((id.id, self.system.log_directory(id.id)?)))
            .collect();
        if directories.is_empty() {
            // The report says that replicas were not compared.
            return Ok(Vec::new());
        }
        let topic = topic.to_owned();
        tokio::task::spawn_blocking(move || replicas::different(&directories, &topic, &holders))
            .await
            .context("the replica comparison panicked")
    }

    fn weigh(&self, evidence: &Evidence) -> Result<Cycle> {
        let Evidence { load, faults, complete, admin, said, cost, replicas_differ, .. } = evidence;
        let first = faults.first().context("no fault was injected")?;
        let fault_us = first.at_us;
        let led: BTreeSet<i32> = faults.iter().flat_map(|fault| fault.led.clone()).collect();
        let write = measures::longest(&load.write_gaps);
        let read = measures::longest(&load.read_gaps);
        let length = |gap: Option<Silence>| gap.map_or(0.0, |gap| measures::ms(gap.length_us()));
        let gaps = Gaps {
            write_ms: length(write),
            read_ms: length(read),
            admin_ms: length(admin.silence),
            complete_ms: complete.as_ref().ok().map(|it| measures::ms(it.as_micros() as u64)),
        };
        let verdict = &load.verdict;
        let checks = Checks {
            unknown: verdict.unknown,
            lost: verdict.lost.count,
            duplicated: verdict.duplicated.count,
            reordered: verdict.reordered.count,
            phantom: verdict.phantom.count + verdict.aborted_read.count,
            inconsistent: verdict.inconsistent.count,
            skipped: verdict.skipped.count,
            committed_back: said.committed_back,
            two_leaders: said.two_leaders.len() as u64,
            replicas_differ: replicas_differ.len() as u64,
            changes_lost: admin.changes_lost,
        };
        let final_read = match load.final_read_complete {
            true => FinalRead::Complete,
            false => FinalRead::Partial,
        };
        let judge = proof::prove(&load.history, verdict, final_read, self.seed);
        let limits = match self.system.mode() {
            Some(_) => self.experiment.limits.clone(),
            // Others are only measured.
            None => Limits::default(),
        };
        let (judgement, reasons) = Weighing {
            verdict,
            checks: &checks,
            replicas_differ,
            gaps: &gaps,
            limits: &limits,
            faults,
            judge: &judge,
            unhealthy: complete.as_ref().err(),
            stopped: &load.stopped,
            remarks: &load.remarks,
            cut_off: load.cut_off,
        }
        .judge();
        let partitions = measures::partitions(&load.write_gaps, &led);
        let write = write.unwrap_or(Silence { from_us: fault_us, to_us: fault_us });
        let measured = match self.experiment.measure {
            Measure::Writes => measures::longest_led(&load.write_gaps, &led),
            Measure::Reads => measures::longest_led(&load.read_gaps, &led),
            Measure::Admin => admin.silence,
        };
        let measured = measured.unwrap_or(write);
        let progress = evidence.milestones.as_ref();
        let progress = progress.map(|it| Progress::towards(measured.to_us, fault_us, it));
        let (before_ms, phases_ms) = measures::phases(measured, fault_us, progress);
        let acks = &load.acknowledgements;
        let seconds = |at_us: u64| (at_us as f64 - fault_us as f64) / 1e6;
        Ok(Cycle {
            system: self.system.id(),
            name: self.system.name(),
            mode: evidence.mode.map(|mode| mode.to_string()),
            repeat: self.number,
            seed: self.seed,
            ended_ms: 0,
            build: String::new(),
            verdict: judgement,
            reasons,
            acknowledged: verdict.acknowledged,
            read_back: load.final_read_complete,
            offending: offending(load, said, fault_us),
            checks,
            before_ms,
            phases_ms,
            close_up: measures::close_up(acks, fault_us, &partitions, write.to_us),
            partitions,
            timeline: measures::timeline(acks, fault_us),
            gaps,
            faults: faults.iter().map(|fault| broken(fault, &seconds)).collect(),
            judge,
            cost: *cost,
            events: events(faults, said, &seconds),
        })
    }
}

/// Removes topics that may be there. If one stays, it is only in the way.
pub(super) async fn delete_topics(system: &dyn System, names: Vec<String>) {
    let state =
        |it: &String| DeleteTopicState { name: Some(it.as_str().into()), ..Default::default() };
    let request = DeleteTopicsRequest {
        topics: names.iter().map(state).collect(),
        topic_names: names.iter().map(|name| name.as_str().into()).collect(),
        timeout_ms: 5000,
    };
    let delete = async {
        let mut client = Client::connect(&system.bootstrap()?).await?;
        client.call_controller(&request).await
    };
    let _ = tokio::time::timeout(DELETE_TIMEOUT, delete).await;
}

fn broken(fault: &Injected, seconds: &impl Fn(u64) -> f64) -> Broken {
    Broken {
        what: fault.what.clone(),
        servers: fault.servers.clone(),
        at_s: seconds(fault.at_us),
        until_s: fault.until_us.map(seconds),
        without_effect: fault.without_effect.clone(),
    }
}

/// Everything from which the verdict follows.
struct Weighing<'a> {
    verdict: &'a Verdict,
    checks: &'a Checks,
    replicas_differ: &'a [String],
    gaps: &'a Gaps,
    limits: &'a Limits,
    faults: &'a [Injected],
    judge: &'a Judge,
    unhealthy: Option<&'a anyhow::Error>,
    stopped: &'a [String],
    remarks: &'a [String],
    cut_off: bool,
}

impl Weighing<'_> {
    /// A broken promise fails. What could not be found out is unknown, and never a pass.
    fn judge(&self) -> (Judgement, Vec<String>) {
        let mut broken: Vec<String> = self
            .verdict
            .violations()
            .map(|(name, finding)| {
                let first = finding.examples.first().map(|it| format!(" ({it})"));
                let (count, name) = (finding.count, name.replace('_', " "));
                format!("{count} {name}{}", first.unwrap_or_default())
            })
            .collect();
        if let [first, ..] = self.replicas_differ {
            let count = self.replicas_differ.len();
            broken.push(format!("replicas diverged in {} ({first})", plural(count, "partition")));
        }
        let Checks { committed_back, two_leaders, changes_lost, .. } = self.checks;
        for (count, what) in [
            (committed_back, "committed offset regressions"),
            (two_leaders, "epochs with two leaders"),
            (changes_lost, "acknowledged metadata changes lost"),
        ] {
            if *count > 0 {
                broken.push(format!("{what}: {count}"));
            }
        }
        for (what, gap_ms, limit_ms) in [
            ("writes", self.gaps.write_ms, self.limits.write_gap_ms),
            ("reads", self.gaps.read_ms, self.limits.read_gap_ms),
            ("admin requests", self.gaps.admin_ms, self.limits.admin_gap_ms),
        ] {
            if let Some(limit_ms) = limit_ms.filter(|limit_ms| gap_ms > f64::from(*limit_ms)) {
                broken.push(format!(
                    "{what} stalled for {gap_ms:.0} ms, exceeding the limit of {limit_ms} ms"
                ));
            }
        }
        broken.extend(self.stopped.iter().cloned());
        broken.extend(self.faults.iter().filter_map(|fault| fault.failed.clone()));
        broken
            .extend(self.unhealthy.map(|error| format!("the cluster did not recover: {error:#}")));
        if !broken.is_empty() {
            return (Judgement::Fail, broken);
        }
        let faults = self.faults.iter();
        let mut open: Vec<String> = faults
            .filter_map(|fault| {
                let why = fault.without_effect.as_ref()?;
                Some(format!("a fault had no effect: {why}"))
            })
            .collect();
        if !self.judge.noticed {
            open.push("the checker self-test failed to detect a removed record".into());
        }
        if self.verdict.verdict == Judgement::Unknown {
            open.push("some records could not be read back".into());
        }
        if self.cut_off {
            open.push("the workload reached its record limit before the repeat ended".into());
        }
        // A reader that got stuck, for example, although a new one gets everything.
        open.extend(self.remarks.iter().cloned());
        match open.is_empty() {
            true => (Judgement::Pass, open),
            false => (Judgement::Unknown, open),
        }
    }
}

/// The missing records, with all that is known of them.
fn offending(load: &LoadReport, said: &Said, fault_us: u64) -> Vec<Offending> {
    let missing = &load.verdict.missing;
    if missing.is_empty() {
        return Vec::new();
    }
    let polls = load.history.operations().iter().flat_map(|operation| operation.polls());
    let there: BTreeMap<(&str, i64), u64> = polls
        .flat_map(|poll| {
            let key = load.history.name(poll.key);
            poll.records.iter().map(move |(offset, value)| ((key, *offset), *value))
        })
        .collect();
    let acked: BTreeMap<u64, u64> =
        load.acknowledgements.iter().map(|ack| (ack.value, ack.at_us)).collect();
    let offending = missing.iter().map(|record| {
        let partition = proof::partition_of(&record.key);
        let at_us = acked.get(&record.value).copied();
        let leader = at_us.and_then(|at_us| said.leader_at(partition, at_us));
        Offending {
            kind: "lost".into(),
            partition,
            offset: record.offset,
            value: record.value,
            acked_s: at_us.map(|at_us| (at_us as f64 - fault_us as f64) / 1e6),
            broker: leader.map(|(broker, _)| broker),
            epoch: leader.map(|(_, epoch)| epoch),
            now: record.offset.and_then(|it| there.get(&(record.key.as_str(), it)).copied()),
        }
    });
    offending.collect()
}

/// Faults and changes of leaders, in order.
fn events(faults: &[Injected], said: &Said, seconds: &impl Fn(u64) -> f64) -> Vec<Event> {
    let event = |at_us: u64, text: String| Event { at_s: seconds(at_us), text, bad: false };
    let mut events: Vec<Event> = Vec::new();
    for fault in faults {
        events.push(event(fault.at_us, fault.what.clone()));
        let names: Vec<String> = fault.servers.iter().map(ServerId::to_string).collect();
        let back_us = fault.until_us.filter(|_| !names.is_empty());
        events.extend(back_us.map(|at_us| event(at_us, format!("{} restored", names.join(", ")))));
    }
    let since_us = faults.first().map_or(0, |fault| fault.at_us);
    let mut changes: BTreeMap<(u64, i32), Vec<i32>> = BTreeMap::new();
    for ((partition, _), (leader, at_us)) in &said.leaders {
        if *at_us >= since_us {
            changes.entry((*at_us, *leader)).or_default().push(*partition);
        }
    }
    for ((at_us, leader), partitions) in changes {
        let count = partitions.len();
        let partitions: Vec<String> = partitions.iter().map(i32::to_string).collect();
        let which = if count == 1 { "partition" } else { "partitions" };
        events.push(event(
            at_us,
            format!("broker {leader} became the leader of {which} {}", partitions.join(", ")),
        ));
    }
    events.sort_by(|one, other| one.at_s.total_cmp(&other.at_s));
    events
}

/// A repeat of which nothing can be said, and why.
pub(super) fn without_result(repeat: &Repeat<'_>, error: &anyhow::Error) -> Cycle {
    let error = anyhow!("{error:#}");
    Cycle {
        system: repeat.system.id(),
        name: repeat.system.name(),
        mode: repeat.system.mode().map(|mode| mode.to_string()),
        repeat: repeat.number,
        seed: repeat.seed,
        ended_ms: 0,
        build: String::new(),
        verdict: Judgement::Unknown,
        reasons: vec![error.to_string()],
        acknowledged: 0,
        read_back: false,
        checks: Checks::default(),
        gaps: Gaps::default(),
        before_ms: 0.0,
        phases_ms: Default::default(),
        faults: Vec::new(),
        partitions: Vec::new(),
        timeline: Default::default(),
        close_up: Default::default(),
        judge: Judge::default(),
        cost: Cost::default(),
        offending: Vec::new(),
        events: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_not_seen_to_its_end_is_no_pass() {
        let verdict = crate::history::check(&History::new(), FinalRead::Complete);
        let verdict = Verdict { verdict: Judgement::Pass, ..verdict };
        let weigh = |remarks: &[String], cut_off| {
            let judge = Judge { noticed: true, ..Judge::default() };
            let weighing = Weighing {
                verdict: &verdict,
                checks: &Checks::default(),
                replicas_differ: &[],
                gaps: &Gaps::default(),
                limits: &Limits::default(),
                faults: &[],
                judge: &judge,
                unhealthy: None,
                stopped: &[],
                remarks,
                cut_off,
            };
            weighing.judge().0
        };
        assert_eq!(weigh(&[], false), Judgement::Pass);
        assert_eq!(weigh(&["reader 1000 did not reach the end".into()], false), Judgement::Unknown);
        assert_eq!(weigh(&[], true), Judgement::Unknown);
    }
}
