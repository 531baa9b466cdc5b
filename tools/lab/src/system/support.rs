//! Decides whether a system can run an experiment, before any cluster starts.

use super::{Signal, SystemUnderTest, injection_signal};
use crate::experiment::{Experiment, Fault, FaultKind, FaultTarget};

/// The servers of a system, and the faults that it supports.
#[derive(Debug, Clone, Default)]
pub struct FaultCapabilities {
    /// The broker ids.
    pub brokers: Vec<i32>,
    /// The number of dedicated controllers (not also brokers) into which the lab can inject faults.
    pub controllers: u32,
    /// The size of the ZooKeeper ensemble.
    pub zookeepers: u32,
    /// Whether disk faults can be injected.
    pub disk_faults: bool,
    /// The signals that the lab cannot send to an external cluster, because its TOML file has no
    /// shell command for them.
    pub missing_signals: Vec<Signal>,
}

/// Why a system does not support an experiment's faults; `None` if it does.
pub fn unsupported_reason(system: &dyn SystemUnderTest, experiment: &Experiment) -> Option<String> {
    let has = system.capabilities();
    experiment.faults.iter().find_map(|fault| {
        let mut targets = fault.targets_and_peers();
        unsupported_action_reason(system, &has, experiment, fault).map(str::to_owned).or_else(
            || {
                targets.find_map(|it| {
                    Some(format!(
                        "cannot target {it}: {}",
                        missing_target_reason(&has, experiment, it)?
                    ))
                })
            },
        )
    })
}

fn unsupported_action_reason(
    system: &dyn SystemUnderTest,
    has: &FaultCapabilities,
    experiment: &Experiment,
    fault: &Fault,
) -> Option<&'static str> {
    let kind = fault.kind;
    let signal = injection_signal(kind).or((kind == FaultKind::Restart).then_some(Signal::Stop));
    let lacks = |it| signal == Some(it) && has.missing_signals.contains(&it);
    let reasons = [
        (
            experiment.needs_proxies() && system.network().is_none(),
            "this system does not support network fault injection",
        ),
        (
            kind.is_disk_fault() && !has.disk_faults,
            "this system does not support disk fault injection",
        ),
        (lacks(Signal::Stop), "the cluster description has no `stop` command"),
        (lacks(Signal::Pause), "the cluster description has no `pause` command"),
        (
            fault.during.is_some() && !experiment.switches_the_mode(),
            "`during` requires a mode switch; add a fault with switch = \"mode\"",
        ),
        (
            matches!(kind, FaultKind::Replace | FaultKind::Switch) && system.mode().is_none(),
            "broker replacement and mode switching are only supported for Janus clusters",
        ),
        (
            kind == FaultKind::BucketOutage && (system.mode().is_none() || experiment.standby),
            "a bucket outage needs a Janus cluster that the lab starts, without a standby",
        ),
        (
            kind == FaultKind::Replace && experiment.needs_proxies(),
            "broker replacement cannot be combined with network faults; use separate experiments",
        ),
        (
            matches!(kind, FaultKind::Cut(_)) && fault.targets.contains(&FaultTarget::All),
            "cut = \"all\" leaves no server on the other side; name one side of the partition",
        ),
        (
            matches!(kind, FaultKind::Clock { .. }) && system.external_description().is_some(),
            "this system does not support clock skew",
        ),
        (
            experiment.standby
                && (experiment.application.is_used() || experiment.load.transaction_ms > 0),
            "only the lab's own workload, without transactions, can move to a standby",
        ),
        (
            experiment.standby
                && (experiment.cluster.security.is_some()
                    || system.external_description().is_some()),
            "a standby needs a cluster that the lab starts, without --secure",
        ),
    ];
    reasons.into_iter().find(|(applies, _)| *applies).map(|(_, reason)| reason)
}

fn missing_target_reason(
    has: &FaultCapabilities,
    experiment: &Experiment,
    target: &FaultTarget,
) -> Option<&'static str> {
    let load = &experiment.load;
    let adds_brokers = experiment.faults.iter().any(|it| it.kind == FaultKind::Replace);
    let is_replicated = load.replication_factor.map_or(has.brokers.len() > 1, |it| it > 1);
    let has_application = experiment.application.is_used();
    Some(match target {
        FaultTarget::GroupCoordinator | FaultTarget::TransactionCoordinator if has_application => {
            return None;
        }
        FaultTarget::Leader(it) | FaultTarget::Follower(it)
            if load.partitions <= it.index as u32
                && it.topic.as_ref().is_none_or(|name| {
                    experiment.application.all_topics().any(|it| it == name)
                }) =>
        {
            "the topic has no such partition; increase load.partitions"
        }
        FaultTarget::Follower(_) if !is_replicated => "the replication factor is 1",
        FaultTarget::Broker(id) if !has.brokers.contains(id) && !adds_brokers => {
            "this system has no such broker"
        }
        FaultTarget::GroupCoordinator if load.members == 0 => "load.members is 0",
        FaultTarget::TransactionCoordinator if load.transaction_ms == 0 => {
            "load.transaction_ms is not set"
        }
        FaultTarget::Controller(_) if has.controllers == 0 => "this system has none",
        FaultTarget::StandbyController if has.controllers < 2 => "this system has none",
        FaultTarget::ZooKeeperFollower if has.zookeepers == 1 => "the ensemble has one server",
        _ if target.requires_zookeeper() && has.zookeepers == 0 => {
            "this system has no ZooKeeper servers"
        }
        _ => return None,
    })
}
