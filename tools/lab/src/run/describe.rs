//! Describes an injected fault for reports.

use cluster::ServerId;

use crate::experiment::{Act, Disk, Fault, FaultTarget, Lasting, Way};

/// Describes a planned fault, such as `at 1 s for 2 s: killed the leader of partition 0`.
pub(super) fn define(fault: &Fault, session_ms: u32) -> String {
    let seconds = |value: f64| (value * 1000.0).round() / 1000.0;
    let mut text = format!("at {}", fault.at_s);
    if fault.spread_s > 0.0 {
        text += &format!(" to {}", seconds(fault.at_s + fault.spread_s));
    }
    if fault.lasts != Lasting::Once {
        text += &format!(" s for {}", seconds(fault.lasts.seconds(session_ms)));
    }
    let strength = match fault.act {
        Act::Delay { delay_ms, jitter_ms: 0 } | Act::Disk(Disk::Slow { delay_ms }) => {
            format!(" by {delay_ms} ms")
        }
        Act::Delay { delay_ms, jitter_ms } => {
            format!(" by {delay_ms} ms with {jitter_ms} ms of jitter")
        }
        Act::Throttle { kb_per_s } => format!(" to {kb_per_s} kB/s"),
        Act::Clock { skew_ms } => format!(" by {skew_ms} ms"),
        _ => String::new(),
    };
    let transient = if fault.transient { " (transient)" } else { "" };
    format!("{text} s: {}{strength}{transient}", describe(fault, &[]))
}

/// Describes an injected fault, such as `killed broker 2 (the leader of partition 0)`.
pub(super) fn describe(fault: &Fault, servers: &[ServerId]) -> String {
    let verb = match fault.act {
        Act::Kill => "killed",
        Act::Stop => "shut down",
        Act::Pause => "paused",
        Act::Restart => "restarted",
        Act::Cut(Way::Both) => "isolated",
        Act::Cut(Way::In) => "blocked the inbound traffic of",
        Act::Cut(Way::Out) => "blocked the outbound traffic of",
        Act::Delay { .. } => "delayed",
        Act::Throttle { .. } => "throttled",
        Act::Disk(Disk::Full) => "filled the disk of",
        Act::Disk(Disk::ReadOnly) => "write-protected the disk of",
        Act::Disk(Disk::Failing) => "injected I/O errors on the disk of",
        Act::Disk(Disk::Slow { .. }) => "slowed down the disk of",
        Act::Unplug => "simulated a power loss on",
        Act::Flip => "flipped a bit on the disk of",
        Act::Replace => "replaced",
        Act::Clock { .. } => "skewed the clock of",
        Act::LoseResponse(api) => return format!("dropped the next {api:?} response"),
        Act::Switch => return "started a mode switch".into(),
    };
    let roles = |whom: &[FaultTarget]| {
        whom.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
    };
    let from = match fault.from.as_slice() {
        [] => String::new(),
        from => format!(" from {}", roles(from)),
    };
    let what = match fault.whom.as_slice() {
        [
            all @ (FaultTarget::All
            | FaultTarget::Brokers
            | FaultTarget::Controllers
            | FaultTarget::ZooKeepers),
        ] => {
            format!("{verb} {all}{from}")
        }
        [FaultTarget::Broker(_)] if !servers.is_empty() => {
            format!("{verb} {}{from}", names(servers))
        }
        whom if servers.is_empty() => format!("{verb} {}{from}", roles(whom)),
        whom => format!("{verb} {} ({}){from}", names(servers), roles(whom)),
    };
    match fault.during {
        Some(step) => format!("{what} at switch step '{step}'"),
        None => what,
    }
}

pub(super) fn names(servers: &[ServerId]) -> String {
    servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
