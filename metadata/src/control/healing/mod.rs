//! Automatic replacement of lost replicas (healing): decides when to move the replicas of a broker
//! that stays down, and to which brokers.
//!
//! The moves are ordinary reassignments, so they survive a controller failover, and remove a
//! replica only once its replacement is in sync. Nothing else is persisted, so a new active
//! controller waits the whole `janus.healing.delay.ms` again.

mod moves;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use config::setting;
use mutants::Mutant;
use uuid::Uuid;

pub use self::status::{Obstacle, Status};
use crate::{BrokerId, ClusterImage, Command, ConfigResource};

pub const ENABLE: &str = "janus.healing.enable";
pub const MAINTENANCE: &str = "janus.healing.maintenance";
const DELAY: &str = "janus.healing.delay.ms";
/// How long the brokers' disk usage reports are used to place replicas before they are requested
/// again.
const USAGE_AGE_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    pub is_enabled: bool,
    pub is_in_maintenance: bool,
    pub delay: Duration,
}

impl Options {
    pub fn new(settings: &config::Settings) -> Self {
        Self {
            is_enabled: settings.get(setting!(ENABLE).allow_static()),
            is_in_maintenance: settings.get(setting!(MAINTENANCE).allow_static()),
            delay: Duration::from_millis(
                settings.get(setting!(DELAY).allow_static()).unsigned_abs(),
            ),
        }
    }

    fn with_dynamic(self, image: &ClusterImage) -> Self {
        let value = |key: &str| image.configs.get(&ConfigResource::BrokerDefault)?.get(key);
        let flag = |key| value(key).map(|it| it.eq_ignore_ascii_case("true"));
        Self {
            is_enabled: flag(ENABLE).unwrap_or(self.is_enabled),
            is_in_maintenance: flag(MAINTENANCE).unwrap_or(self.is_in_maintenance),
            delay: value(DELAY)
                .and_then(|it| it.parse().ok())
                .map_or(self.delay, Duration::from_millis),
        }
    }
}

/// The controller's request for each broker's disk usage, made before it moves the replicas of a
/// lost broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsageRequest {
    pub lost: BrokerId,
    /// When the request was made. This also identifies it.
    pub at: Duration,
}

/// A broker's response to a [`DiskUsageRequest`].
#[derive(Clone, Debug, Default)]
pub struct DiskUsage {
    /// The disk space, in bytes, that new replicas can use on this broker, regardless of which log
    /// directory they are placed in. `None` if the broker is full.
    pub spare_bytes: Option<u64>,
    /// The size in bytes of each partition that has replicas on both this broker and the lost
    /// broker, keyed by topic id and partition index.
    pub sizes: BTreeMap<(Uuid, i32), u64>,
}

/// Plans the reassignment of a lost broker's replicas (healing) during one controller epoch.
#[derive(Debug, Default)]
pub struct Healer {
    /// The metadata image and the brokers that were down at the previous call of `step`, kept to
    /// detect servers that started or stopped since.
    seen: (ClusterImage, Vec<BrokerId>),
    /// When the delay before moving a lost broker's replicas began. The delay restarts whenever a
    /// server starts, stops or fails, and while the cluster is in maintenance.
    quiet_since: Duration,
    request: Option<DiskUsageRequest>,
    usage: BTreeMap<BrokerId, DiskUsage>,
    status: Status,
}

impl Healer {
    pub fn status(&self) -> &Status {
        &self.status
    }

    /// The disk usage request to which this broker has yet to respond.
    pub fn usage_request_for(&self, broker: BrokerId) -> Option<DiskUsageRequest> {
        self.request.filter(|_| !self.usage.contains_key(&broker))
    }

    pub fn record_usage(&mut self, broker: BrokerId, request: DiskUsageRequest, usage: DiskUsage) {
        if self.request == Some(request) && self.seen.0.is_active(broker) {
            self.usage.insert(broker, usage);
        }
    }

    /// Returns the commands that reassign a lost broker's replicas, if any are due. The caller must
    /// run them against this same `image`. `live` is the set of brokers that send heartbeats, and
    /// `now` is a monotonic time.
    pub fn advance_and_plan_reassignments(
        &mut self,
        options: Options,
        image: &ClusterImage,
        live: &BTreeSet<BrokerId>,
        now: Duration,
    ) -> Vec<Command> {
        let options = options.with_dynamic(image);
        if !options.is_enabled {
            *self = Self::default();
            return Vec::new();
        }
        let lost = match self.update_delay_and_find_due_broker(options, image, live, now) {
            Ok(lost) => lost,
            Err(status) => {
                (self.status, self.request, self.usage) = (status, None, BTreeMap::new());
                return Vec::new();
            }
        };
        if self.request.is_none_or(|it| now - it.at > USAGE_AGE_MAX) {
            self.usage.clear();
            if self.request.replace(DiskUsageRequest { lost, at: now }).is_some() {
                // Keep the previous status until the brokers have reported their disk usage again.
                return Vec::new();
            }
        }
        match moves::plan(image, lost, &self.usage) {
            Ok(commands) => {
                (self.status, self.request) =
                    (Status::Moving { lost, partitions: commands.len() }, None);
                commands
            }
            Err(obstacle) => {
                self.status = Status::Waiting { lost, obstacle };
                Vec::new()
            }
        }
    }

    /// Returns the lost broker whose replicas must move now, or the reason to move none.
    fn update_delay_and_find_due_broker(
        &mut self,
        options: Options,
        image: &ClusterImage,
        live: &BTreeSet<BrokerId>,
        now: Duration,
    ) -> Result<BrokerId, Status> {
        // Do not count a fenced broker that sends heartbeats as absent: it is starting, or has a
        // full disk.
        let is_absent =
            |id: &BrokerId| !live.contains(id) && image.brokers.get(id).is_none_or(|it| it.fenced);
        let absent: Vec<BrokerId> = image.by_broker.keys().copied().filter(is_absent).collect();
        let (before, were_absent) =
            std::mem::replace(&mut self.seen, (image.clone(), absent.clone()));
        // Check that no server started or stopped since the last call. Compare the broker maps by
        // pointer, to notice even a broker that came back and failed again in between.
        let is_quiet = absent == were_absent
            && before.brokers.ptr_eq(&image.brokers)
            && before.controllers == image.controllers;
        if !is_quiet || options.is_in_maintenance {
            self.quiet_since = now;
        }
        let lost = match absent[..] {
            _ if options.is_in_maintenance => return Err(Status::Maintenance),
            [] => return Err(Status::Idle),
            [lost] => lost,
            _ => return Err(Status::SeveralAbsent(absent)),
        };
        let partitions = image
            .partitions_on(lost)
            .filter(|it| it.removing_replicas.contains(&lost) && it.leader.is_some())
            .count();
        if partitions > 0 {
            return Err(Status::Moving { lost, partitions });
        }
        if let Some(obstacle) = find_obstacle(image, lost) {
            self.quiet_since = now;
            return Err(Status::Waiting { lost, obstacle });
        }
        let remaining = options.delay.saturating_sub(now - self.quiet_since);
        if !remaining.is_zero() && !mutants::active(Mutant::HealWithoutDelay) {
            return Err(Status::Waiting { lost, obstacle: Obstacle::Delay(remaining) });
        }
        Ok(lost)
    }
}

/// Returns a reason not to move the replicas of `lost` yet, such as a mode switch or another
/// inactive broker.
fn find_obstacle(image: &ClusterImage, lost: BrokerId) -> Option<Obstacle> {
    if image.mode.as_ref().is_some_and(|it| it.next.is_some()) {
        return Some(Obstacle::Switch);
    }
    if image.awaiting_log_ends().next().is_some() {
        return Some(Obstacle::Recovery);
    }
    if let Some(other) = image.by_broker.keys().find(|id| **id != lost && !image.is_active(**id)) {
        return Some(Obstacle::Inactive(*other));
    }
    let Some(broker) = image.brokers.get(&lost) else {
        return image.brokers.values().any(|it| it.rack.is_some()).then_some(Obstacle::RackUnknown);
    };
    let rack = broker.rack.as_ref()?;
    let mut members = image.brokers.values().filter(|it| it.rack.as_ref() == Some(rack));
    members.all(|it| !image.is_active(it.id)).then(|| Obstacle::RackDown(rack.clone()))
}
