//! A fault: its action, targets, start time and duration.

use std::fmt;

use application_history::{Aim, Side};
use kafka::ApiKey;
use serde::Deserialize;

use super::fault_target::{FaultTarget, TargetList};

/// One fault to inject.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(try_from = "RawFault")]
pub struct Fault {
    /// The start time, in seconds after the load has become steady.
    pub at_s: f64,
    /// The maximum random delay added to the fault's start time, in seconds.
    pub spread_s: f64,
    /// The kind of fault.
    pub kind: FaultKind,
    /// The target servers. Empty for a cluster-wide action.
    pub targets: Vec<FaultTarget>,
    /// For a network fault, the peers whose links are affected. Empty means all other servers.
    pub from: Vec<FaultTarget>,
    /// How long until the fault is healed.
    pub duration: FaultDuration,
    /// If set, the fault is delayed until a switch between ZooKeeper mode and raft mode has reached
    /// this step.
    pub during: Option<SwitchStep>,
    /// If set, the fault is delayed until the application makes this request.
    pub aim: Option<Aim>,
    /// How long the proxy holds the aimed request or its response before the fault, in seconds.
    pub hold_s: f64,
    /// How long the fault waits for the aimed request, in seconds.
    pub wait_s: f64,
    /// Whether the fault is a brief stall that should cause no failover and not count as an outage.
    pub transient: bool,
}

impl Fault {
    /// The fault's targets, followed by the peers of a network fault.
    pub(crate) fn targets_and_peers(&self) -> impl Iterator<Item = &FaultTarget> {
        self.targets.iter().chain(&self.from)
    }

    /// Whether the fault may affect a link between two ZooKeeper servers.
    pub(super) fn affects_ensemble_links(&self) -> bool {
        use FaultTarget::{All, Majority, QuorumLeader};
        let includes_one = |targets: &[FaultTarget]| {
            targets
                .iter()
                .any(|it| it.requires_zookeeper() || matches!(it, All | Majority | QuorumLeader))
        };
        let stays_together = matches!(self.kind, FaultKind::Cut(_))
            && self.targets.contains(&FaultTarget::ZooKeepers);
        self.kind.is_network_fault()
            && includes_one(&self.targets)
            && (self.from.is_empty() || includes_one(&self.from))
            && !stays_together
    }
}

/// The steps of a switch between ZooKeeper mode and raft mode, in order. The controllers log the
/// steps under these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SwitchStep {
    /// The first step of a switch between ZooKeeper and raft: the target metadata store has been
    /// chosen.
    Planned,
    /// The new metadata store has a leader, which is copying the metadata from the old store.
    Copying,
    /// The new metadata store has caught up with the old one for the first time.
    Copied,
    /// Metadata changes are frozen, so that the new store can catch up completely.
    Frozen,
    /// The old metadata store has recorded the switch to the new one, and accepts no more writes.
    Left,
    /// The switch is done: the cluster runs on the new metadata store.
    Serving,
}

impl fmt::Display for SwitchStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum FaultKind {
    /// Kills the target with SIGKILL, and restarts it when the fault ends.
    Kill,
    /// Stops the target with SIGTERM (a broker's controlled shutdown), and restarts it when the
    /// fault ends.
    Stop,
    /// Pauses the target with SIGSTOP, and resumes it with SIGCONT when the fault ends.
    Pause,
    /// A rolling restart.
    Restart,
    /// Starts one more instance of the application.
    Join,
    /// Partitions the target from other servers. Clients can still reach it.
    Cut(BlockedDirection),
    /// Adds latency and jitter to the target's links to other servers.
    Delay {
        /// The latency added to each affected network link, before jitter.
        delay_ms: u32,
        /// The maximum random latency added on top of `delay_ms`.
        jitter_ms: u32,
    },
    /// Limits the bandwidth of the target's links to other servers, in both directions.
    Throttle {
        /// The bandwidth limit for each connection and direction, in kB (1000 bytes) per second.
        kb_per_s: u32,
    },
    /// Injects a disk fault. If the fault makes the server exit, the server is restarted
    /// afterwards.
    Disk(DiskFault),
    /// Simulates a power failure: kills the target, discards its unsynced data, and restarts it
    /// when the fault ends.
    Unplug,
    /// Kills the target broker, flips one bit in one of its partition logs, and restarts it when
    /// the fault ends.
    Flip,
    /// Adds a new broker, reassigns the target's replicas to it, and removes the target.
    Replace,
    /// Switches the cluster between ZooKeeper mode and raft mode.
    Switch,
    /// Skews the target's wall clock for the duration of the fault.
    Clock {
        /// The offset added to the wall clock. A negative value sets it back.
        skew_ms: i32,
    },
    /// Takes the bucket of tiered storage away from all brokers.
    BucketOutage,
    /// Drops the response at which the fault is aimed, and closes the application's connection.
    LoseResponse,
    /// Injects nothing, for a run to compare with.
    None,
}

/// The direction that a network partition blocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BlockedDirection {
    /// Inbound and outbound traffic is blocked.
    #[default]
    Both,
    /// Inbound traffic is blocked.
    In,
    /// Outbound traffic is blocked.
    Out,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// Writes fail with ENOSPC.
    Full,
    /// Writes fail with EROFS.
    ReadOnly,
    /// Every write and every sync fails.
    Failing,
    /// Every disk write and sync is delayed.
    Slow {
        /// The latency added to each disk write and sync.
        delay_ms: u32,
    },
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum FaultDuration {
    /// A one-off action without a duration.
    Once,
    /// A fixed duration in seconds.
    Seconds(f64),
    /// A multiple of the broker session timeout.
    Sessions(f64),
}

impl FaultDuration {
    /// The duration in seconds, given the broker session timeout.
    pub fn seconds(self, session_ms: u32) -> f64 {
        match self {
            Self::Once => 0.0,
            Self::Seconds(seconds) => seconds,
            Self::Sessions(sessions) => sessions * f64::from(session_ms) / 1000.0,
        }
    }
}

impl FaultKind {
    pub(crate) fn is_network_fault(self) -> bool {
        matches!(self, Self::Cut(_) | Self::Delay { .. } | Self::Throttle { .. })
    }

    /// Whether this action needs disk fault injection.
    pub(crate) fn is_disk_fault(self) -> bool {
        matches!(self, Self::Disk(_) | Self::Unplug | Self::Flip)
    }

    /// Whether this fault runs to completion, like a rolling restart, and so takes no duration.
    fn runs_to_completion(self) -> bool {
        matches!(
            self,
            Self::Restart
                | Self::Join
                | Self::Replace
                | Self::Switch
                | Self::LoseResponse
                | Self::None
        )
    }
}

/// A fault as written in the experiment file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFault {
    at_s: f64,
    #[serde(default)]
    spread_s: f64,
    for_s: Option<f64>,
    for_sessions: Option<f64>,
    kill: Option<TargetList>,
    stop: Option<TargetList>,
    pause: Option<TargetList>,
    restart: Option<TargetList>,
    join: Option<TargetList>,
    cut: Option<TargetList>,
    way: Option<BlockedDirection>,
    from: Option<TargetList>,
    delay: Option<TargetList>,
    delay_ms: Option<u32>,
    jitter_ms: Option<u32>,
    throttle: Option<TargetList>,
    kb_per_s: Option<u32>,
    disk: Option<TargetList>,
    is: Option<RawDiskFault>,
    unplug: Option<TargetList>,
    flip: Option<TargetList>,
    replace: Option<TargetList>,
    switch: Option<RawSwitchValue>,
    bucket: Option<RawBucketValue>,
    clock: Option<TargetList>,
    skew_ms: Option<i32>,
    lose_response: Option<AimedRequest>,
    #[serde(default)]
    none: bool,
    before: Option<AimedRequest>,
    after: Option<AimedRequest>,
    topic: Option<String>,
    hold_s: Option<f64>,
    wait_s: Option<f64>,
    during: Option<SwitchStep>,
    #[serde(default)]
    transient: bool,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum RawDiskFault {
    Full,
    ReadOnly,
    Failing,
    Slow,
}

#[derive(Clone, Copy, Deserialize)]
enum AimedRequest {
    Produce,
    Fetch,
    OffsetCommit,
    TxnOffsetCommit,
    EndTxn,
    ShareFetch,
    ShareAcknowledge,
}

impl From<AimedRequest> for ApiKey {
    fn from(request: AimedRequest) -> Self {
        match request {
            AimedRequest::Produce => Self::Produce,
            AimedRequest::Fetch => Self::Fetch,
            AimedRequest::OffsetCommit => Self::OffsetCommit,
            AimedRequest::TxnOffsetCommit => Self::TxnOffsetCommit,
            AimedRequest::EndTxn => Self::EndTxn,
            AimedRequest::ShareFetch => Self::ShareFetch,
            AimedRequest::ShareAcknowledge => Self::ShareAcknowledge,
        }
    }
}

/// The value of the `switch` key. Only `"mode"` is valid.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum RawSwitchValue {
    Mode,
}

/// The value of the `bucket` key.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum RawBucketValue {
    Down,
}

const ACTIONS: &str = "kill, stop, pause, restart, join, cut, delay, throttle, disk, unplug, flip, replace, \
                    switch, bucket, clock, lose_response, none";
/// The default of `wait_s`.
const WAIT_S: f64 = 15.0;
/// The upper bound on a fault's start time and duration.
const SECONDS_MAX: f64 = 24.0 * 3600.0;

impl RawFault {
    /// Builds a disk fault from the experiment file's `is` key (such as `is = "full"`) and
    /// `delay_ms`.
    fn disk_fault(&self) -> Result<DiskFault, String> {
        Ok(match (self.is, self.delay_ms) {
            (None, _) => {
                return Err(
                    "a disk fault requires is = \"full\", \"read-only\", \"failing\" or \"slow\""
                        .into(),
                );
            }
            (Some(RawDiskFault::Full), _) => DiskFault::Full,
            (Some(RawDiskFault::ReadOnly), _) => DiskFault::ReadOnly,
            (Some(RawDiskFault::Failing), _) => DiskFault::Failing,
            (Some(RawDiskFault::Slow), Some(delay_ms @ 1..)) => DiskFault::Slow { delay_ms },
            (Some(RawDiskFault::Slow), _) => return Err("a slow disk requires delay_ms".into()),
        })
    }

    /// Extracts the fault's targets and action. Fails unless exactly one action key, such as
    /// `kill`, is set.
    fn take_targets_and_kind(&mut self) -> Result<(Vec<FaultTarget>, FaultKind), String> {
        let disk =
            self.disk.as_ref().map(|_| self.disk_fault()).transpose()?.unwrap_or(DiskFault::Full);
        let delay = FaultKind::Delay {
            delay_ms: self.delay_ms.unwrap_or(0),
            jitter_ms: self.jitter_ms.unwrap_or(0),
        };
        let cluster = self.switch.take().map(|RawSwitchValue::Mode| TargetList(Vec::new()));
        let given = [
            (self.kill.take(), FaultKind::Kill),
            (self.stop.take(), FaultKind::Stop),
            (self.pause.take(), FaultKind::Pause),
            (self.restart.take(), FaultKind::Restart),
            (self.join.take(), FaultKind::Join),
            (self.cut.take(), FaultKind::Cut(self.way.unwrap_or_default())),
            (self.delay.take(), delay),
            (self.throttle.take(), FaultKind::Throttle { kb_per_s: self.kb_per_s.unwrap_or(0) }),
            (self.disk.take(), FaultKind::Disk(disk)),
            (self.unplug.take(), FaultKind::Unplug),
            (self.flip.take(), FaultKind::Flip),
            (self.replace.take(), FaultKind::Replace),
            (cluster, FaultKind::Switch),
            (
                self.bucket.take().map(|RawBucketValue::Down| TargetList(Vec::new())),
                FaultKind::BucketOutage,
            ),
            (self.clock.take(), FaultKind::Clock { skew_ms: self.skew_ms.unwrap_or(0) }),
        ];
        let mut given = given
            .into_iter()
            .filter_map(|(targets, kind)| Some((targets?.0, kind)))
            .chain(self.lose_response.map(|_| (Vec::new(), FaultKind::LoseResponse)))
            .chain(self.none.then_some((Vec::new(), FaultKind::None)));
        let one = given
            .next()
            .ok_or_else(|| format!("the fault has no action; specify one of {ACTIONS}"))?;
        match given.next() {
            Some(_) => Err(format!(
                "a fault can have only one action; use a separate [[fault]] for each ({ACTIONS})"
            )),
            None => Ok(one),
        }
    }

    /// Extracts the request at which the fault is aimed.
    fn take_aim(&mut self, kind: FaultKind) -> Result<Option<Aim>, &'static str> {
        let given = [
            (Side::Before, self.before),
            (Side::After, self.after),
            (Side::After, self.lose_response),
        ];
        let mut given =
            given.into_iter().filter_map(|(side, request)| Some((side, ApiKey::from(request?))));
        let Some((side, api)) = given.next() else {
            let has_option = self.topic.is_some() || self.hold_s.or(self.wait_s).is_some();
            return if has_option {
                Err(
                    "`topic`, `hold_s` and `wait_s` are only valid with before, after or lose_response",
                )
            } else {
                Ok(None)
            };
        };
        let reasons = [
            (given.next().is_some(), "specify only one of before, after and lose_response"),
            (self.during.is_some(), "a fault waits either for a request or for a mode switch step"),
            (
                kind.runs_to_completion() && kind != FaultKind::LoseResponse,
                "`before` and `after` are only valid with an action that has a duration",
            ),
            (
                api == ApiKey::EndTxn && self.topic.is_some(),
                "EndTxn names no topic; remove `topic`",
            ),
        ];
        match reasons.into_iter().find(|it| it.0) {
            Some((_, reason)) => Err(reason),
            None => Ok(Some(Aim { side, api, topic: self.topic.take() })),
        }
    }

    fn inapplicable_key_error(&self, kind: FaultKind) -> Option<&'static str> {
        let slow =
            kind == FaultKind::Disk(DiskFault::Slow { delay_ms: self.delay_ms.unwrap_or(0) });
        let delay = matches!(kind, FaultKind::Delay { .. });
        let strays = [
            (
                self.way.is_some() && !matches!(kind, FaultKind::Cut(_)),
                "`way` is only valid with cut",
            ),
            (
                self.from.is_some() && !kind.is_network_fault(),
                "`from` is only valid with cut, delay and throttle",
            ),
            (
                self.delay_ms.is_some() && !delay && !slow,
                "`delay_ms` is only valid with delay or a slow disk",
            ),
            (self.jitter_ms.is_some() && !delay, "`jitter_ms` is only valid with delay"),
            (
                self.kb_per_s.is_some() && !matches!(kind, FaultKind::Throttle { .. }),
                "`kb_per_s` is only valid with throttle",
            ),
            (
                self.skew_ms.is_some() && !matches!(kind, FaultKind::Clock { .. }),
                "`skew_ms` is only valid with clock",
            ),
            (
                self.is.is_some() && !matches!(kind, FaultKind::Disk(_)),
                "`is` is only valid with disk",
            ),
            (
                self.transient
                    && kind != FaultKind::Pause
                    && !kind.is_network_fault()
                    && !slow
                    && !matches!(kind, FaultKind::Clock { .. }),
                "`transient` is only valid with pause, cut, delay, throttle, clock or a slow disk",
            ),
        ];
        strays.into_iter().find(|(stray, _)| *stray).map(|(_, reason)| reason)
    }
}

impl TryFrom<RawFault> for Fault {
    type Error = String;

    fn try_from(mut form: RawFault) -> Result<Self, String> {
        let (targets, kind) = form.take_targets_and_kind()?;
        match kind {
            FaultKind::Delay { delay_ms: 0, jitter_ms: 0 } => {
                return Err("delay requires delay_ms or jitter_ms".into());
            }
            FaultKind::Clock { skew_ms: 0 } => return Err("clock requires skew_ms".into()),
            FaultKind::Throttle { kb_per_s: 0 } => return Err("throttle requires kb_per_s".into()),
            _ => {}
        }
        if let Some(reason) = form.inapplicable_key_error(kind) {
            return Err(reason.into());
        }
        let (aim, hold_s) = (form.take_aim(kind)?, form.hold_s.unwrap_or(0.0));
        let from = form.from.take().map(|from| from.0).unwrap_or_default();
        if aim.is_none() && targets.iter().chain(&from).any(|it| *it == FaultTarget::Receiver) {
            return Err(
                "the target 'receiver' requires a request, such as before = \"Produce\"".into()
            );
        }
        if form.during.is_none() && targets.iter().any(|it| it.requires_mode_switch()) {
            let reason = "the targets 'controller old', 'controller new' and 'command' require \
                          `during` to be set to a mode switch step";
            return Err(reason.into());
        }
        if targets.contains(&FaultTarget::Command) && kind != FaultKind::Kill {
            return Err("the target 'command' only supports kill".into());
        }
        let is_deployment = matches!(kind, FaultKind::Restart | FaultKind::Join)
            && targets == [FaultTarget::Application];
        if kind == FaultKind::Join && !is_deployment {
            return Err("join only supports the target 'application'".into());
        }
        if targets.contains(&FaultTarget::Application)
            && !matches!(kind, FaultKind::Kill | FaultKind::Stop | FaultKind::Pause)
            && !kind.is_network_fault()
            && !is_deployment
        {
            let reason = "the target 'application' supports kill, stop, pause, cut, delay and \
                          throttle, and as the only target restart and join";
            return Err(reason.into());
        }
        let duration = match (kind.runs_to_completion(), form.for_s, form.for_sessions) {
            (_, Some(_), Some(_)) => return Err("specify for_s or for_sessions, not both".into()),
            (true, None, None) => FaultDuration::Once,
            (true, ..) => {
                return Err("this action runs to completion; remove for_s or for_sessions".into());
            }
            (false, Some(seconds), None) => FaultDuration::Seconds(seconds),
            (false, None, Some(sessions)) => FaultDuration::Sessions(sessions),
            (false, None, None) => {
                return Err(
                    "missing duration; specify for_s = 2 or for_sessions = 1.5, for example".into(),
                );
            }
        };
        let (for_s, for_sessions) = (form.for_s.unwrap_or(0.0), form.for_sessions.unwrap_or(0.0));
        let wait_s = form.wait_s.unwrap_or(WAIT_S);
        let numbers = [form.at_s, form.spread_s, for_s, for_sessions, hold_s, wait_s];
        if !numbers.iter().all(|number| (0.0..=SECONDS_MAX).contains(number)) {
            return Err("times must be between 0 and 86400 seconds".into());
        }
        let RawFault { at_s, spread_s, during, transient, .. } = form;
        Ok(Self {
            at_s,
            spread_s,
            kind,
            targets,
            from,
            duration,
            during,
            aim,
            hold_s,
            wait_s,
            transient,
        })
    }
}
