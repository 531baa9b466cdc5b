//! What is wrong with a cluster, the worst first, each in one sentence that says what to do.

use std::fmt::Display;

use serde::Serialize;

use super::status::{BrokerState, BrokerStatus, ControllerRole, Status};

/// How many names stand in a sentence.
const NAMES_MAX: usize = 3;
/// A disk with less space left is worth a word.
const FREE_PERCENT_MIN: u64 = 5;

/// Whether clients notice anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Everything runs, and every replica is in sync. There may still be something to look after soon.
    Healthy,
    /// Clients are served, but less may fail than should.
    Degraded,
    /// Some requests of clients fail or wait.
    Failing,
}

/// What is wrong, the worst first.
#[derive(Debug, Default)]
struct Problems(Vec<(Health, String)>);

impl Problems {
    fn add(&mut self, health: Health, sentence: impl Into<String>) {
        self.0.push((health, sentence.into()));
    }
}

/// Judges everything else that the status says.
pub(super) fn judge(status: &Status) -> (Health, Vec<String>) {
    let mut problems = Problems::default();
    if let Some(problem) = &status.store_problem {
        let health = if status.controller.is_some() { Health::Degraded } else { Health::Failing };
        problems.add(health, problem.replace(char::is_control, " "));
    }
    coordination(status, &mut problems);
    brokers(status, &mut problems);
    partitions(status, &mut problems);
    let Problems(mut problems) = problems;
    let nothing_runs = status.brokers.iter().all(|it| it.state == BrokerState::Down)
        && status.controllers.iter().all(|it| it.role == ControllerRole::Down);
    if nothing_runs {
        problems = vec![(
            Health::Failing,
            "no server is running; start the cluster with `janus up --detach`".into(),
        )];
    }
    // Within one degree the order is that of the causes.
    problems.sort_by_key(|(health, _)| std::cmp::Reverse(*health));
    let health = problems.first().map_or(Health::Healthy, |(health, _)| *health);
    (health, problems.into_iter().map(|(_, sentence)| sentence).collect())
}

fn coordination(status: &Status, problems: &mut Problems) {
    if let Some(ensemble) = status.zookeeper.as_ref().filter(|it| !it.servers.is_empty()) {
        let all = ensemble.servers.len();
        let down = ensemble.servers.iter().filter(|it| it.role == "down");
        let down: Vec<i32> = down.map(|it| it.id).collect();
        if down.len() * 2 >= all {
            let (up, needed) = (all - down.len(), all / 2 + 1);
            let sentence = format!(
                "the ZooKeeper ensemble has no majority: {up} of {all} servers respond, {needed} are needed"
            );
            problems.add(Health::Failing, sentence);
        } else if !down.is_empty() {
            problems.add(Health::Degraded, format!("{} down", are("zookeeper", &down)));
        }
    }
    let controllers = &status.controllers;
    let of_role = |role| -> Vec<i32> {
        controllers.iter().filter(|it| it.role == role).map(|it| it.id).collect()
    };
    let (down, voteless) = (of_role(ControllerRole::Down), of_role(ControllerRole::Observer));
    let all = controllers.len();
    // Of those that vote in a quorum of controllers most must run; with ZooKeeper one is enough.
    let needed = if status.mode.as_deref() == Some("zookeeper") { 1 } else { all / 2 + 1 };
    if status.controller.is_none() && all > 0 && status.store_problem.is_none() {
        let up = all - down.len() - voteless.len();
        let why = match up < needed {
            true if !voteless.is_empty() => format!(
                "{up} of {all} can vote, {needed} needed; start the other voters or, if their disks are \
                 lost, run `janus quorum recover`"
            ),
            true => format!(
                "{up} of {all} running, {needed} {} needed",
                if needed == 1 { "is" } else { "are" }
            ),
            false => "an election is in progress, or the controllers are not responding".to_owned(),
        };
        let sentence = format!(
            "no controller is active: {why}; metadata changes and leader elections are unavailable"
        );
        problems.add(Health::Failing, sentence);
    } else if !down.is_empty() {
        problems.add(Health::Degraded, format!("{} down", are("controller", &down)));
    }
    if let Some(id) = voteless.first().filter(|_| status.controller.is_some()) {
        let sentence = format!(
            "{} no vote: run `janus quorum replace {id}` if its disk was replaced, or \
             `janus quorum add {id}@HOST:PORT` if it is not a quorum member",
            with_verb("controller", &voteless, "has", "have")
        );
        problems.add(Health::Degraded, sentence);
    }
}

fn brokers(status: &Status, problems: &mut Problems) {
    let of_state = |state| -> Vec<i32> {
        status.brokers.iter().filter(|it| it.state == state).map(|it| it.id).collect()
    };
    let down = of_state(BrokerState::Down);
    if down.len() == status.brokers.len() {
        return problems.add(Health::Failing, "no broker is running");
    }
    if !down.is_empty() {
        let start = match down[..] {
            _ if !status.is_local => String::new(),
            [id] => format!("; `janus start broker {id}` starts it"),
            _ => "; `janus start all` starts them".to_owned(),
        };
        problems.add(Health::Degraded, format!("{} down{start}", are("broker", &down)));
    }
    let fenced = of_state(BrokerState::Fenced);
    if !fenced.is_empty() {
        let sentence = format!(
            "{} fenced: unreachable, starting, out of disk space, or running an outdated release",
            are("broker", &fenced)
        );
        problems.add(Health::Degraded, sentence);
    }
    for broker in &status.brokers {
        replicas(broker, problems);
        if let Some(directory) = &broker.failed_directory {
            let directory = directory.display();
            problems.add(Health::Degraded, format!("broker {} cannot use {directory}", broker.id));
        }
        if let Some((free, all)) = broker.free_bytes.zip(broker.disk_bytes)
            && free < all / 100 * FREE_PERCENT_MIN
        {
            let percent = free * 100 / all.max(1);
            problems.add(
                Health::Healthy,
                format!("a disk of broker {} has {percent} % free space", broker.id),
            );
        }
    }
}

fn replicas(broker: &BrokerStatus, problems: &mut Problems) {
    let mut add = |health, what: String| {
        problems.add(health, format!("broker {} {what}; see `janus strays list`", broker.id))
    };
    let (halted, offline) = (&broker.halted_replicas, &broker.offline_replicas);
    if !halted.is_empty() {
        let names = some(halted, halted.len());
        add(
            Health::Failing,
            format!("stopped replicating {names}: the leader lacks committed records"),
        );
    }
    // A replica stays offline only while it is, or may become, the leader.
    if !offline.is_empty() {
        add(Health::Failing, format!("has no usable log of {}", some(offline, offline.len())));
    }
    match broker.strays {
        None | Some(0) => {}
        Some(1) => add(Health::Healthy, "keeps 1 stray log".to_owned()),
        Some(count) => add(Health::Healthy, format!("keeps {count} stray logs")),
    }
}

fn partitions(status: &Status, problems: &mut Problems) {
    let Some(offline) = status.offline else {
        return problems.add(
            Health::Failing,
            "partition state is unknown: no broker or active controller responded",
        );
    };
    if offline > 0 {
        let sentence = format!(
            "{} no leader: {}",
            have_partitions(offline),
            some(&status.offline_partitions, offline)
        );
        problems.add(Health::Failing, sentence);
    }
    let starved = status.under_min_isr_partitions.len();
    if starved > 0 {
        let sentence = format!(
            "{} fewer in-sync replicas than min.insync.replicas, so writes with acks=all fail: {}",
            have_partitions(starved),
            some(&status.under_min_isr_partitions, starved)
        );
        problems.add(Health::Failing, sentence);
    }
    let behind = status.under_replicated.unwrap_or(0);
    // Those that refuse writes were named.
    if behind > starved {
        let names = some(&status.under_replicated_partitions, behind);
        let sentence = format!("{} out-of-sync replicas: {names}", have_partitions(behind));
        problems.add(Health::Degraded, sentence);
    }
}

/// `broker 2 is`, `brokers 2 and 3 are`
fn are(kind: &str, ids: &[i32]) -> String {
    with_verb(kind, ids, "is", "are")
}

fn with_verb(kind: &str, ids: &[i32], one: &str, many: &str) -> String {
    match ids {
        [id] => format!("{kind} {id} {one}"),
        _ => format!("{kind}s {} {many}", some(ids, ids.len())),
    }
}

fn have_partitions(count: usize) -> String {
    if count == 1 { "1 partition has".into() } else { format!("{count} partitions have") }
}

/// The first names, and how many there are beyond them.
fn some<T: Display>(names: &[T], count: usize) -> String {
    let shown: Vec<String> = names.iter().take(NAMES_MAX).map(ToString::to_string).collect();
    match count.saturating_sub(shown.len()) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
