//! What is wrong with a cluster, the worst first, as people would say it.
//!
//! `janus status` knows more of a cluster and judges that (`cli/cluster/src/health.rs`); here speaks somebody
//! who has watched, and says how a failover went.

use std::sync::Arc;

use client::words::{brokers, count, sentence};
use serde::Serialize;

use crate::layout::{Partition, Place, Topic};
use crate::watch::{BrokerState, Watch, some_places};

/// The sign beside a verdict, never a colour alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Sign {
    /// Some requests of clients fail or wait.
    No,
    /// Clients are served, but less may fail than should.
    Warn,
    /// Nothing is wrong.
    Yes,
    /// Nothing is known.
    Open,
}

/// One thing that is worth knowing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Headline {
    /// How bad it is.
    pub sign: Sign,
    /// In a few words.
    pub verdict: String,
    /// What follows from it.
    pub sentence: String,
}

fn headline(sign: Sign, verdict: String, sentence: impl Into<String>) -> Headline {
    Headline { sign, verdict, sentence: sentence.into() }
}

/// Never empty.
pub(crate) fn headlines(watch: &Watch) -> Vec<Headline> {
    if let Some((_, reason)) = &watch.silence {
        return vec![headline(Sign::No, "No broker is reachable".into(), sentence(reason))];
    }
    if watch.layout.cluster_id.is_none() && watch.layout.brokers.is_empty() {
        let what = "Waiting for the first response from the cluster.";
        return vec![headline(Sign::Open, "Connecting".into(), what)];
    }
    let mut found = Vec::new();
    partitions(watch, &mut found);
    controllers(watch, &mut found);
    lost_brokers(watch, &mut found);
    copying(watch, &mut found);
    if found.is_empty() {
        let (serving, all) = (watch.layout.brokers.len(), watch.layout.partitions().count());
        let sentence = match all {
            0 => format!("{} online. The cluster has no topics.", count(serving, "broker")),
            _ => format!(
                "{} online, hosting {}. All replicas are in sync.",
                count(serving, "broker"),
                count(all, "partition")
            ),
        };
        found.push(headline(Sign::Yes, "Healthy".into(), sentence));
    }
    found
}

/// Those that refuse clients.
fn partitions(watch: &Watch, found: &mut Vec<Headline>) {
    let places = |wanted: &dyn Fn(&Arc<str>, &Partition) -> bool| {
        let those = watch.layout.partitions().filter(|(topic, it)| wanted(topic, it));
        those.map(|(topic, it)| (topic.clone(), it.index)).collect::<Vec<Place>>()
    };
    let offline = places(&|_, it| it.leader.is_none());
    if !offline.is_empty() {
        let have = if offline.len() == 1 { "has" } else { "have" };
        let verdict = format!("{} {have} no leader", count(offline.len(), "partition"));
        let sentence = format!("Reads and writes are unavailable for {}.", some_places(&offline));
        found.push(headline(Sign::No, verdict, sentence));
    }
    let needed = |topic: &Arc<str>| watch.minimums.get(topic).copied().unwrap_or(0);
    let starved = places(&|topic, it| it.leader.is_some() && it.isr.len() < needed(topic));
    if !starved.is_empty() {
        let (are, have) = if starved.len() == 1 { ("is", "has") } else { ("are", "have") };
        let verdict = format!("{} {are} below the minimum ISR", count(starved.len(), "partition"));
        let sentence = format!(
            "{} {have} fewer in-sync replicas than min.insync.replicas. Writes with acks=all are \
             rejected.",
            some_places(&starved)
        );
        found.push(headline(Sign::No, verdict, sentence));
    }
}

fn controllers(watch: &Watch, found: &mut Vec<Headline>) {
    if watch.coordination.is_told && watch.coordination.controller.is_none() {
        let sentence = "Leader elections and metadata changes are unavailable. Existing leaders \
                        continue to serve clients.";
        found.push(headline(Sign::No, "No controller is active".into(), sentence));
    }
}

fn lost_brokers(watch: &Watch, found: &mut Vec<Headline>) {
    let all = watch.brokers();
    for (state, word) in [(BrokerState::Down, "down"), (BrokerState::Fenced, "fenced")] {
        let lost: Vec<i32> = all.iter().copied().filter(|id| watch.state(*id) == state).collect();
        let Some(last) =
            lost.iter().filter_map(|id| watch.outages.get(id)).max_by_key(|it| it.at_ms)
        else {
            // It was away before anybody watched.
            if !lost.is_empty() {
                let are = if lost.len() == 1 { "is" } else { "are" };
                let verdict = format!("{} {are} {word}", sentence(&brokers(&lost)));
                let what = "The remaining brokers are serving clients. Another failure could take \
                            partitions offline.";
                found.push(headline(Sign::Warn, verdict, what));
            }
            continue;
        };
        let are = if lost.len() == 1 { "is" } else { "are" };
        let verdict = format!("{} {are} {word}", sentence(&brokers(&lost)));
        let mut what = last.sentence();
        if lost.len() > 1 {
            what = format!("Broker {} failed most recently. {what}", last.broker);
        }
        found.push(headline(Sign::Warn, verdict, what));
    }
}

/// Replicas that are behind although their brokers run.
fn copying(watch: &Watch, found: &mut Vec<Headline>) {
    let runs = |id: &i32| watch.state(*id) == BrokerState::Running;
    let behind = watch
        .layout
        .partitions()
        .filter(|(_, it)| it.replicas.iter().any(|id| !it.isr.contains(id) && runs(id)));
    let behind: Vec<Place> = behind.map(|(topic, it)| (topic.clone(), it.index)).collect();
    if !behind.is_empty() {
        let are = if behind.len() == 1 { "is" } else { "are" };
        let verdict = format!("{} {are} under-replicated", count(behind.len(), "partition"));
        let sentence = format!("Replicas of {} are catching up.", some_places(&behind));
        found.push(headline(Sign::Warn, verdict, sentence));
    }
}

impl Watch {
    /// What is wrong with one topic, in one sentence.
    pub(crate) fn topic_headline(&self, name: &Arc<str>, topic: &Topic) -> Headline {
        let all = topic.partitions.len();
        let of = |number: usize, one: &str, many: &str| {
            let word = if number == 1 { one } else { many };
            format!("{number} of {} {word}", count(all, "partition"))
        };
        let offline = topic.partitions.iter().filter(|it| it.leader.is_none()).count();
        let short = topic.partitions.iter().filter(|it| it.is_short()).count();
        let mut found = Vec::new();
        if offline > 0 {
            found.push(format!("{} no leader.", of(offline, "has", "have")));
        }
        if short > 0 {
            found.push(format!("{} under-replicated.", of(short, "is", "are")));
        }
        let groups = self.groups_of(name);
        for group in groups.iter().filter(|it| it.falls_behind()) {
            found.push(format!("Group {} is falling behind.", group.name));
        }
        let verdict = match found.len() {
            0 => format!("Topic {name}"),
            1 => format!("Topic {name}: 1 issue"),
            many => format!("Topic {name}: {many} issues"),
        };
        let sign = match (offline, found.is_empty()) {
            (0, true) => Sign::Yes,
            (0, false) => Sign::Warn,
            _ => Sign::No,
        };
        if found.is_empty() {
            // A group without members may have much to read: nobody knows whether it will.
            let all_read = groups.iter().all(|it| it.lag == 0 || it.state != "Empty");
            let groups = if all_read { ", and no group is falling behind" } else { "" };
            found.push(format!("All replicas are in sync{groups}."));
        }
        headline(sign, verdict, found.join(" "))
    }
}
