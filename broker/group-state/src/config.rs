//! The coordinator's configuration: Kafka's `group.*` and `offset*` settings, and additional limits
//! that Kafka does not have.

use crate::assignor::Assignor;

/// The keys of the per-group configuration.
pub(crate) const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
pub(crate) const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
pub(crate) const ASSIGNMENT_INTERVAL: &str = "consumer.assignment.interval.ms";

/// The settings of the group coordinator, shared by all partitions of `__consumer_offsets` on a
/// broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// `group.min.session.timeout.ms`: the shortest session timeout that a member may request.
    pub group_min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`: the longest session timeout that a member may request.
    pub group_max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`: how long the first rebalance waits for more members.
    pub group_initial_rebalance_delay_ms: i32,
    /// `group.max.size`: the maximum number of members in a classic group.
    pub group_max_size: usize,
    /// `offset.metadata.max.bytes`: the maximum size of an offset commit's metadata. As in Kafka,
    /// it is counted in UTF-16 code units.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`, at least 1.
    pub offsets_retention_check_interval_ms: i64,
    /// `offsets.commit.timeout.ms`: how long a response waits for its write to be replicated.
    pub offsets_commit_timeout_ms: i64,
    /// How long a new member's JoinGroup may wait before the member is removed. By then its client
    /// has probably disconnected, and would rejoin as a different member. Kafka hard-codes five
    /// minutes.
    pub new_member_join_timeout_ms: i64,
    /// The maximum number of groups per partition of `__consumer_offsets`. A join or commit that
    /// would exceed it is rejected.
    pub groups_max: usize,
    /// The maximum number of pending members per group. They have received a member id but have not
    /// joined with it yet (KIP-394).
    pub pending_members_max: usize,
    /// The maximum size in bytes of one member's protocol names and metadata. The limit exists
    /// because they must be persisted in the group's record.
    pub member_metadata_bytes_max: usize,
    /// The maximum number of writes awaiting replication. At the limit, requests that write are
    /// rejected.
    pub writes_in_flight_max: usize,
    /// The batch size in bytes above which a write is split, if it need not be atomic (offset
    /// expiry, topic deletion).
    pub write_bytes_max: usize,
    pub consumer: ConsumerConfig,
}

/// The `group.consumer.*` settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerConfig {
    pub session_timeout_ms: BoundedSetting,
    pub heartbeat_interval_ms: BoundedSetting,
    /// The minimum time between two target assignments.
    pub assignment_interval_ms: BoundedSetting,
    pub max_size: usize,
    /// The enabled assignors. The first one is the default.
    pub assignors: Vec<Assignor>,
    pub allows_upgrade: bool,
    pub allows_downgrade: bool,
    pub regex_refresh_interval_ms: i64,
    /// The maximum number of distinct regular expressions in one group.
    pub patterns_max: usize,
    /// The largest group, measured as partitions plus subscriptions, whose assignment is computed
    /// inline. For a larger group the assignor runs on a background thread.
    pub inline_assignment_max: usize,
}

/// A broker's default for a setting that a group can override within a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BoundedSetting {
    pub default: i32,
    pub min: i32,
    pub max: i32,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupConfigError {
    #[error(
        "{key} must be between {min} and {max}, the limits set by the broker's group.consumer.min.* and group.consumer.max.* keys"
    )]
    OutOfRange { key: &'static str, min: i32, max: i32 },
    #[error("{SESSION_TIMEOUT} must be greater than {HEARTBEAT_INTERVAL}")]
    SessionTooShort,
}

impl BoundedSetting {
    /// The effective value for a group, given its override `own`. The override is clamped, because
    /// the allowed range may have changed since it was validated.
    pub(crate) fn clamped_override_or_default(self, own: Option<&str>) -> i32 {
        parse(own).map_or(self.default, |value| value.max(self.min).min(self.max))
    }
}

fn parse(value: Option<&str>) -> Option<i32> {
    value?.trim().parse().ok()
}

impl ConsumerConfig {
    /// Checks a change of a group's configuration against the broker's limits. `old` and `new` look
    /// up a key before and after the change.
    pub fn validate_change<'a>(
        &self,
        old: impl Fn(&str) -> Option<&'a str>,
        new: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<(), GroupConfigError> {
        for (key, BoundedSetting { min, max, .. }) in [
            (SESSION_TIMEOUT, self.session_timeout_ms),
            (HEARTBEAT_INTERVAL, self.heartbeat_interval_ms),
            (ASSIGNMENT_INTERVAL, self.assignment_interval_ms),
        ] {
            if old(key) != new(key) && parse(new(key)).is_some_and(|it| !(min..=max).contains(&it))
            {
                return Err(GroupConfigError::OutOfRange { key, min, max });
            }
        }
        if self.session_timeout_ms.clamped_override_or_default(new(SESSION_TIMEOUT))
            <= self.heartbeat_interval_ms.clamped_override_or_default(new(HEARTBEAT_INTERVAL))
        {
            return Err(GroupConfigError::SessionTooShort);
        }
        Ok(())
    }
}

impl Config {
    /// Kafka 4.3's defaults.
    pub fn kafka_defaults() -> Self {
        Self {
            group_min_session_timeout_ms: 6_000,
            group_max_session_timeout_ms: 1_800_000,
            group_initial_rebalance_delay_ms: 3_000,
            group_max_size: i32::MAX as usize,
            offset_metadata_max_bytes: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1_000,
            offsets_retention_check_interval_ms: 600_000,
            offsets_commit_timeout_ms: 5_000,
            new_member_join_timeout_ms: 5 * 60 * 1_000,
            groups_max: 100_000,
            pending_members_max: 10_000,
            member_metadata_bytes_max: 1024 * 1024,
            writes_in_flight_max: 10_000,
            write_bytes_max: 512 * 1024,
            consumer: ConsumerConfig {
                session_timeout_ms: BoundedSetting { default: 45_000, min: 45_000, max: 60_000 },
                heartbeat_interval_ms: BoundedSetting { default: 5_000, min: 5_000, max: 15_000 },
                assignment_interval_ms: BoundedSetting { default: 1_000, min: 0, max: 15_000 },
                max_size: i32::MAX as usize,
                assignors: vec![Assignor::Uniform, Assignor::Range],
                allows_upgrade: true,
                allows_downgrade: true,
                regex_refresh_interval_ms: 600_000,
                patterns_max: 1_000,
                inline_assignment_max: 2_000,
            },
        }
    }
}
