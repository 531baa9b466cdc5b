//! Turns the health check's findings (`tools/health/src`) into the console's headlines, the
//! most severe first.
//!
//! The console adds only the progress of a failover, which a single check cannot observe.

use std::sync::Arc;

use admin_client::snapshot::Topic;
use health::{BrokerState, Finding, Health, Status, Subject};
use serde::Serialize;
use util::words::{capitalize, count_with_noun};

use crate::model::ClusterModel;

/// The status icon shown next to a health headline, so that colour is never the only indicator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum StatusIcon {
    /// Some client requests fail or block.
    No,
    /// The cluster is degraded: it serves clients, but with reduced redundancy.
    Warn,
    /// The cluster is healthy.
    Yes,
    /// The cluster's health is unknown.
    Open,
}

/// One finding about the cluster's health.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Headline {
    /// The finding's severity, shown as an icon.
    pub sign: StatusIcon,
    /// A short summary of the health finding.
    pub verdict: String,
    /// The details or consequences of the health finding.
    pub sentence: String,
}

fn headline(sign: StatusIcon, verdict: String, sentence: impl Into<String>) -> Headline {
    Headline { sign, verdict, sentence: sentence.into() }
}

/// Builds the health headlines, at least one. The first has the cluster's overall severity.
pub(crate) fn headlines(model: &ClusterModel) -> Vec<Headline> {
    let Some(status) = &model.status else {
        return vec![match &model.status_error {
            Some(error) => headline(
                StatusIcon::No,
                "Cannot check the cluster".into(),
                capitalize_with_period(error),
            ),
            None => headline(
                StatusIcon::Open,
                "Connecting".into(),
                "Waiting for the first response from the cluster.",
            ),
        }];
    };
    let healthy = (status.health == Health::Healthy).then(|| healthy_headline(status));
    let reasons = status.reasons.iter().map(|it| finding_headline(model, status.health, it));
    let unchecked = status.unchecked.iter();
    let unchecked = unchecked.map(|it| {
        headline(StatusIcon::Open, capitalize(&it.summary), capitalize_with_period(&it.detail))
    });
    healthy.into_iter().chain(reasons).chain(unchecked).collect()
}

fn healthy_headline(status: &Status) -> Headline {
    let serving = status.brokers.iter().filter(|it| it.state == BrokerState::Running).count();
    let brokers = count_with_noun(serving, "broker");
    let sentence = match status.partitions.unwrap_or(0) {
        0 => format!("{brokers} online. The cluster has no topics."),
        all => format!(
            "{brokers} online, hosting {}. All replicas are in sync.",
            count_with_noun(all, "partition")
        ),
    };
    let verdict = if status.unchecked.is_empty() { "Healthy" } else { "Healthy as far as checked" };
    headline(StatusIcon::Yes, verdict.into(), sentence)
}

fn finding_headline(model: &ClusterModel, health: Health, reason: &Finding) -> Headline {
    let sign = match reason.severity {
        Health::Failing => StatusIcon::No,
        Health::Degraded => StatusIcon::Warn,
        Health::Healthy => StatusIcon::Open,
    };
    let detail = reason.detail.as_deref().map(|detail| match reason.subject {
        // Do not capitalize a list of partitions, because topic names are case-sensitive.
        Subject::Partitions if detail.contains('-') => format!("Affected: {detail}."),
        _ => capitalize_with_period(detail),
    });
    let parts: Vec<String> =
        detail.into_iter().chain(reason.advice.as_deref().map(capitalize_with_period)).collect();
    let what = describe_failover(model, reason).unwrap_or_else(|| match reason.severity {
        _ if !parts.is_empty() => parts.join(" "),
        Health::Failing => "Requests of clients fail or wait.".into(),
        Health::Degraded | Health::Healthy if health == Health::Failing => {
            "This may contribute to the failure.".into()
        }
        Health::Degraded => "Another failure could interrupt clients.".into(),
        Health::Healthy => "Clients are not affected yet.".into(),
    });
    headline(sign, capitalize(&reason.summary), what)
}

/// Describes the latest failover among the brokers in `reason` that are still down, if the console
/// observed one.
fn describe_failover(model: &ClusterModel, reason: &Finding) -> Option<String> {
    let outages = reason.servers.iter().filter_map(|id| model.outages.get(id));
    let outages = outages.filter(|it| reason.subject == Subject::Brokers && it.back_ms.is_none());
    let last = outages.max_by_key(|it| it.at_ms)?;
    Some(match reason.servers.len() {
        1 => last.summary(),
        _ => format!("Broker {} failed most recently. {}", last.broker, last.summary()),
    })
}

fn capitalize_with_period(text: &str) -> String {
    format!("{}.", capitalize(text))
}

impl ClusterModel {
    /// What is wrong with one topic, in one sentence.
    pub(crate) fn topic_headline(&self, name: &Arc<str>, topic: &Topic) -> Headline {
        let all = topic.partitions.len();
        let of = |number: usize, one: &str, many: &str| {
            let word = if number == 1 { one } else { many };
            format!("{number} of {} {word}", count_with_noun(all, "partition"))
        };
        let offline = topic.partitions.iter().filter(|it| it.leader.is_none()).count();
        let short = topic.partitions.iter().filter(|it| it.is_under_replicated()).count();
        let mut found = Vec::new();
        if offline > 0 {
            found.push(format!("{} no leader.", of(offline, "has", "have")));
        }
        if short > 0 {
            found.push(format!("{} under-replicated.", of(short, "is", "are")));
        }
        let groups = self.groups_reading_topic(name);
        for group in groups.iter().filter(|it| it.falls_behind()) {
            found.push(format!("Group {} is falling behind.", group.name));
        }
        let verdict = match found.len() {
            0 => format!("Topic {name}"),
            1 => format!("Topic {name}: 1 issue"),
            many => format!("Topic {name}: {many} issues"),
        };
        let sign = match (offline, found.is_empty()) {
            (0, true) => StatusIcon::Yes,
            (0, false) => StatusIcon::Warn,
            _ => StatusIcon::No,
        };
        if found.is_empty() {
            // Do not claim that no group is falling behind if a group without members has lag,
            // because its consumers may never return.
            let all_read = groups.iter().all(|it| it.lag == 0 || it.state != "Empty");
            let groups = if all_read { ", and no group is falling behind" } else { "" };
            found.push(format!("All replicas are in sync{groups}."));
        }
        headline(sign, verdict, found.join(" "))
    }
}
