//! Describes an injected fault for reports.

use application_history::{Aim, Side};
use health::ServerId;

use crate::experiment::{
    BlockedDirection, DiskFault, Fault, FaultDuration, FaultKind, FaultTarget,
};

/// For example, `at 1 s for 2 s: killed the leader of partition 0`.
pub(super) fn describe_planned_fault(fault: &Fault, session_ms: u32) -> String {
    let seconds = |value: f64| (value * 1000.0).round() / 1000.0;
    let mut text = format!("at {}", fault.at_s);
    if fault.spread_s > 0.0 {
        text += &format!(" to {}", seconds(fault.at_s + fault.spread_s));
    }
    if fault.duration != FaultDuration::Once {
        text += &format!(" s for {}", seconds(fault.duration.seconds(session_ms)));
    }
    let strength = match fault.kind {
        FaultKind::Delay { delay_ms, jitter_ms: 0 }
        | FaultKind::Disk(DiskFault::Slow { delay_ms }) => {
            format!(" by {delay_ms} ms")
        }
        FaultKind::Delay { delay_ms, jitter_ms } => {
            format!(" by {delay_ms} ms with {jitter_ms} ms of jitter")
        }
        FaultKind::Throttle { kb_per_s } => format!(" to {kb_per_s} kB/s"),
        FaultKind::Clock { skew_ms } => format!(" by {skew_ms} ms"),
        _ => String::new(),
    };
    let transient = if fault.transient { " (transient)" } else { "" };
    format!("{text} s: {}{strength}{transient}", describe_injected_fault(fault, &[]))
}

/// For example, `killed broker 2 (the leader of partition 0)`.
pub(super) fn describe_injected_fault(fault: &Fault, servers: &[ServerId]) -> String {
    let verb = match fault.kind {
        FaultKind::Kill => "killed",
        FaultKind::Stop => "shut down",
        FaultKind::Pause => "paused",
        FaultKind::Restart => "restarted",
        FaultKind::Join => "added an instance to",
        FaultKind::Cut(BlockedDirection::Both) => "isolated",
        FaultKind::Cut(BlockedDirection::In) => "blocked the inbound traffic of",
        FaultKind::Cut(BlockedDirection::Out) => "blocked the outbound traffic of",
        FaultKind::Delay { .. } => "delayed",
        FaultKind::Throttle { .. } => "throttled",
        FaultKind::Disk(DiskFault::Full) => "filled the disk of",
        FaultKind::Disk(DiskFault::ReadOnly) => "write-protected the disk of",
        FaultKind::Disk(DiskFault::Failing) => "injected I/O errors on the disk of",
        FaultKind::Disk(DiskFault::Slow { .. }) => "slowed down the disk of",
        FaultKind::Unplug => "simulated a power loss on",
        FaultKind::Flip => "flipped a bit on the disk of",
        FaultKind::Replace => "replaced",
        FaultKind::Clock { .. } => "skewed the clock of",
        FaultKind::LoseResponse => {
            return format!(
                "dropped the next {}",
                fault.aim.as_ref().map(describe_message).unwrap_or_default()
            );
        }
        FaultKind::BucketOutage => return "took the bucket down".into(),
        FaultKind::None => return "injected no fault".into(),
        FaultKind::Switch => return "started a mode switch".into(),
    };
    let roles = |targets: &[FaultTarget]| {
        targets.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
    };
    let from = match fault.from.as_slice() {
        [] => String::new(),
        from => format!(" from {}", roles(from)),
    };
    let what = match fault.targets.as_slice() {
        [
            all @ (FaultTarget::All
            | FaultTarget::Brokers
            | FaultTarget::Controllers
            | FaultTarget::ZooKeepers),
        ] => {
            format!("{verb} {all}{from}")
        }
        [
            FaultTarget::Broker(_)
            | FaultTarget::Controller(_)
            | FaultTarget::ZooKeeper(_)
            | FaultTarget::Receiver,
        ] if !servers.is_empty() => {
            format!("{verb} {}{from}", join_server_names(servers))
        }
        targets if servers.is_empty() => format!("{verb} {}{from}", roles(targets)),
        targets => format!("{verb} {} ({}){from}", join_server_names(servers), roles(targets)),
    };
    match (fault.during, &fault.aim) {
        (Some(step), _) => format!("{what} at switch step '{step}'"),
        (None, Some(aim)) if fault.hold_s > 0.0 => {
            format!(
                "{what} after holding the next {} for {} s",
                describe_message(aim),
                fault.hold_s
            )
        }
        (None, Some(aim)) => format!("{what} before the next {} arrived", describe_message(aim)),
        (None, None) => what,
    }
}

/// For example, `Produce response for orders`.
pub(super) fn describe_message(Aim { side, api, topic }: &Aim) -> String {
    let message = if *side == Side::Before { "request" } else { "response" };
    format!(
        "{api:?} {message}{}",
        topic.as_ref().map(|it| format!(" for {it}")).unwrap_or_default()
    )
}

pub(super) fn join_server_names(servers: &[ServerId]) -> String {
    servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
