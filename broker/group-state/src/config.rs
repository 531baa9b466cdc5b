//! The coordinator's configuration: Kafka's `group.*` and `offset*` settings, and additional limits
//! that Kafka does not have.

use coordinator_state::BoundedSetting;

use crate::assignor::Assignor;

/// The type of a group whose partitions or tasks the coordinator assigns. Code that depends on the type uses
/// an exhaustive `match`, so that a new type cannot be mistaken for an existing one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupType {
    Consumer,
    Share,
    Streams,
}

pub(crate) const STANDBY_REPLICAS: &str = "streams.num.standby.replicas";
pub(crate) const INITIAL_DELAY: &str = "streams.initial.rebalance.delay.ms";

/// The keys of the per-group configuration.
pub(crate) struct GroupKeys {
    pub(crate) session_timeout: &'static str,
    pub(crate) heartbeat_interval: &'static str,
    pub(crate) assignment_interval: &'static str,
}

impl GroupType {
    pub fn name(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    /// Whether the group commits offsets to `__consumer_offsets`. Only such a group expires.
    pub(crate) fn commits_offsets(self) -> bool {
        match self {
            Self::Consumer | Self::Streams => true,
            Self::Share => false,
        }
    }

    /// Whether the share coordinator keeps state for the group's partitions.
    pub(crate) fn uses_share_coordinator(self) -> bool {
        match self {
            Self::Consumer | Self::Streams => false,
            Self::Share => true,
        }
    }

    pub(crate) fn keys(self) -> GroupKeys {
        match self {
            Self::Consumer => GroupKeys {
                session_timeout: "consumer.session.timeout.ms",
                heartbeat_interval: "consumer.heartbeat.interval.ms",
                assignment_interval: "consumer.assignment.interval.ms",
            },
            Self::Share => GroupKeys {
                session_timeout: "share.session.timeout.ms",
                heartbeat_interval: "share.heartbeat.interval.ms",
                assignment_interval: "share.assignment.interval.ms",
            },
            Self::Streams => GroupKeys {
                session_timeout: "streams.session.timeout.ms",
                heartbeat_interval: "streams.heartbeat.interval.ms",
                assignment_interval: "streams.assignment.interval.ms",
            },
        }
    }
}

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
    pub consumer: GroupTypeConfig,
    pub share: GroupTypeConfig,
    pub streams: GroupTypeConfig,
    /// `group.streams.num.standby.replicas`, up to `group.streams.max.standby.replicas`.
    pub streams_standby_replicas: BoundedSetting,
    /// `group.streams.initial.rebalance.delay.ms`: how long an empty group waits for more members.
    pub streams_initial_delay_ms: BoundedSetting,
}

/// The settings under `group.consumer`, `group.share` or `group.streams` that concern membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupTypeConfig {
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

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupConfigError {
    #[error(
        "{key} must be between {min} and {max}, the limits set by the broker's group.{group_type}.min.* and group.{group_type}.max.* keys"
    )]
    OutOfRange { group_type: &'static str, key: &'static str, min: i32, max: i32 },
    #[error("{0}.session.timeout.ms must be greater than {0}.heartbeat.interval.ms")]
    SessionTooShort(&'static str),
}

impl Config {
    pub(crate) fn of_type(&self, group_type: GroupType) -> &GroupTypeConfig {
        match group_type {
            GroupType::Consumer => &self.consumer,
            GroupType::Share => &self.share,
            GroupType::Streams => &self.streams,
        }
    }

    /// Checks a change of a group's configuration against the broker's limits. `old` and `new` look
    /// up a key before and after the change.
    pub fn validate_change<'a>(
        &self,
        old: impl Fn(&str) -> Option<&'a str>,
        new: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<(), GroupConfigError> {
        let check_range = |group_type, key, bounds @ BoundedSetting { min, max, .. }| match old(key)
            != new(key)
            && bounds.is_out_of_range(new(key))
        {
            true => Err(GroupConfigError::OutOfRange { group_type, key, min, max }),
            false => Ok(()),
        };
        check_range(GroupType::Streams.name(), STANDBY_REPLICAS, self.streams_standby_replicas)?;
        for group_type in [GroupType::Consumer, GroupType::Share, GroupType::Streams] {
            let (config, keys) = (self.of_type(group_type), group_type.keys());
            let group_type = group_type.name();
            let settings = [
                (keys.session_timeout, config.session_timeout_ms),
                (keys.heartbeat_interval, config.heartbeat_interval_ms),
                (keys.assignment_interval, config.assignment_interval_ms),
            ];
            for (key, bounds) in settings {
                check_range(group_type, key, bounds)?;
            }
            let [session_ms, heartbeat_ms, _] =
                settings.map(|(key, bounds)| bounds.clamped_override_or_default(new(key)));
            let is_changed =
                [keys.session_timeout, keys.heartbeat_interval].iter().any(|it| old(it) != new(it));
            if is_changed && session_ms <= heartbeat_ms {
                return Err(GroupConfigError::SessionTooShort(group_type));
            }
        }
        Ok(())
    }

    /// Kafka 4.4's defaults.
    pub fn kafka_defaults() -> Self {
        let consumer = GroupTypeConfig {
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
        };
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
            share: GroupTypeConfig {
                max_size: 200,
                assignors: vec![Assignor::Simple],
                ..consumer.clone()
            },
            streams: GroupTypeConfig { assignors: Vec::new(), ..consumer.clone() },
            streams_standby_replicas: BoundedSetting { default: 0, min: 0, max: 2 },
            streams_initial_delay_ms: BoundedSetting { default: 3_000, min: 0, max: i32::MAX },
            consumer,
        }
    }
}
