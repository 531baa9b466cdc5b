//! Runs the health rules. They list a cluster's problems, the worst first, and the skipped checks.

use std::cmp::Reverse;
use std::fmt::Display;

use util::words::plain_count_with_noun;

use super::Health::{Failing, Healthy};
use super::observation::{Observation, RelayedQuorum, failures};
use super::quorum::QuorumAssessment;
use super::{Finding, Health, Reachability, SkippedCheck, Subject};
use crate::status::{ControllerRole, Status};
use crate::view::PartitionView;

mod addresses;
mod brokers;
mod coordination;
mod healing;
mod server_conditions;
mod settings;

/// The maximum number of names in one message.
const NAMES_MAX: usize = 3;

struct Rules<'a> {
    status: &'a Status,
    seen: &'a Observation,
    controllers: &'a QuorumAssessment,
    reasons: Vec<Finding>,
    unchecked: Vec<SkippedCheck>,
}

/// Runs the health rules, and sets `health`, `problems`, `reasons` and `unchecked` in `status`.
pub(super) fn apply_health_rules(
    status: &mut Status,
    seen: &Observation,
    controllers: &QuorumAssessment,
) {
    let mut rules = Rules { status, seen, controllers, reasons: Vec::new(), unchecked: Vec::new() };
    if !rules.report_if_whole_cluster_down() {
        rules.check_store();
        rules.check_ensemble();
        rules.check_active_controller();
        rules.check_other_controllers();
        rules.check_missing_controllers();
        rules.check_advertised_addresses();
        rules.check_rejected_registrations();
        rules.check_brokers();
        rules.report_self_healing();
        rules.check_unknown_bootstrap_addresses();
        rules.check_disks();
        rules.check_partitions();
        rules.check_blocked_elections();
        rules.report_skipped_coordination_checks();
        rules.check_settings_agree();
        rules.report_conditions();
    }
    let uncompared = rules.skipped_comparisons();
    let Rules { mut reasons, unchecked, .. } = rules;
    // Sort the findings by descending severity. The sort is stable, so within a severity each cause
    // stays before its effects.
    reasons.sort_by_key(|it| Reverse(it.severity));
    status.health = reasons.first().map_or(Healthy, |it| it.severity);
    status.problems = reasons.iter().map(ToString::to_string).collect();
    (status.reasons, status.unchecked, status.uncompared) = (reasons, unchecked, uncompared);
}

/// Whether one of the brokers is the active controller, as in Apache Kafka with ZooKeeper.
pub(super) fn broker_is_controller(seen: &Observation) -> bool {
    matches!(seen.relayed, RelayedQuorum::Unsupported)
        && seen.listing.as_ref().is_some_and(|it| it.controller_id.is_some())
}

/// Whether the ISR is below `min.insync.replicas`. False for a partition without a leader, which is
/// reported as offline instead.
pub(super) fn is_under_min_isr(seen: &Observation, partition: &PartitionView) -> bool {
    partition.leader.is_some()
        && partition.is_under_replicated()
        && seen.min_isr.get(&partition.topic).is_some_and(|min| partition.isr.len() < *min)
}

impl Finding {
    fn set_detail(&mut self, text: impl AsRef<str>) -> &mut Self {
        self.detail = Some(printable(text));
        self
    }

    fn set_advice(&mut self, text: impl AsRef<str>) -> &mut Self {
        self.advice = Some(printable(text));
        self
    }
}

impl Rules<'_> {
    fn add_finding(
        &mut self,
        severity: Health,
        subject: Subject,
        summary: impl AsRef<str>,
    ) -> &mut Finding {
        let (summary, servers) = (printable(summary), Vec::new());
        self.reasons.push(Finding {
            severity,
            subject,
            servers,
            summary,
            detail: None,
            advice: None,
            condition: None,
        });
        self.reasons.last_mut().expect("it was just added")
    }

    /// Adds a finding such as `broker 2 is down` or `brokers 2 and 3 are down`. Does nothing for an
    /// empty list of servers.
    fn add_finding_for_servers(
        &mut self,
        severity: Health,
        subject: Subject,
        ids: &[i32],
        (one, many): (&str, &str),
    ) -> Option<&mut Finding> {
        let kind = match subject {
            Subject::ZooKeeper => "zookeeper",
            Subject::Controllers => "controller",
            _ => "broker",
        };
        let summary = match ids {
            [] => return None,
            [id] => format!("{kind} {id} {one}"),
            _ => format!("{kind}s {} {many}", abbreviated_list(ids)),
        };
        let reason = self.add_finding(severity, subject, summary);
        reason.servers = ids.to_vec();
        Some(reason)
    }

    fn add_skipped_check(
        &mut self,
        subject: Subject,
        summary: impl Into<String>,
        detail: impl AsRef<str>,
    ) {
        self.unchecked.push(SkippedCheck {
            subject,
            summary: summary.into(),
            detail: printable(detail),
        });
    }

    /// Reports a cluster-wide failure, such as no server running. Returns true if there is one, so
    /// that the caller skips the other rules.
    fn report_if_whole_cluster_down(&mut self) -> bool {
        let (status, seen) = (self.status, self.seen);
        if status.is_local {
            let is_down = status
                .brokers
                .iter()
                .all(|it| it.contact == Reachability::Refused && it.pid.is_none())
                && status
                    .controllers
                    .iter()
                    .all(|it| it.role == ControllerRole::Down && it.pid.is_none());
            if is_down {
                self.add_finding(Failing, Subject::Cluster, "no server is running")
                    .set_advice("start the cluster with `janus up --detach`");
            }
            return is_down;
        }
        if seen.listing.is_some() {
            return false;
        }
        let knows_controllers = seen.named_cluster_id.is_some();
        if knows_controllers {
            self.check_store();
            self.check_ensemble();
            self.check_active_controller();
            self.check_other_controllers();
        }
        let messages: Vec<&str> = failures(&seen.brokers).map(|it| it.message.as_str()).collect();
        let advice = match failures(&seen.brokers).all(|it| it.contact == Reachability::Refused) {
            true => "check the address, and that the brokers are running",
            false if knows_controllers && status.controller.is_none() => {
                "a broker that has restarted does not serve until a controller is active"
            }
            false if knows_controllers => "check the network, or raise --response-timeout-ms",
            false => {
                "a broker that has just started does not respond until a controller is active, \
                      so check the controllers with `janus status --controllers ID@HOST:PORT,... \
                      --cluster-id ID`; for a slow network or login, raise its --response-timeout-ms"
            }
        };
        self.add_finding(Failing, Subject::Brokers, "no broker is reachable")
            .set_detail(abbreviated_list(&messages))
            .set_advice(advice);
        let summary = match knows_controllers {
            true => "the disks and partitions were not checked",
            false => "the controllers, disks and partitions were not checked",
        };
        self.add_skipped_check(Subject::Cluster, summary, "they are found through the brokers");
        true
    }
}

/// Replaces control characters, because the text comes from a server.
fn printable(text: impl AsRef<str>) -> String {
    text.as_ref().replace(char::is_control, " ")
}

/// Formats a count with its noun and verb: `1 broker was`, `2 brokers were`.
fn count_with_verb(count: usize, noun: &str) -> String {
    format!("{} {}", plain_count_with_noun(count, noun), if count == 1 { "was" } else { "were" })
}

/// Formats the first few names, followed by the number of those omitted.
fn abbreviated_list<T: Display>(names: &[T]) -> String {
    let shown: Vec<String> = names.iter().take(NAMES_MAX).map(ToString::to_string).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
