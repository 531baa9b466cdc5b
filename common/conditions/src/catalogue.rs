//! The kinds of conditions. `docs/reference/conditions.md` is generated from them.

use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Eq)]
pub struct ConditionKind {
    /// The name in metrics and JSON. It never changes once it is released.
    pub name: &'static str,
    /// A noun phrase in lower case, which `janus status` continues with `on broker 2`.
    pub title: &'static str,
    pub severity: Severity,
    pub logged_by: LoggedBy,
    /// What the operator should do, in lower case and without a full stop.
    pub remedy: &'static str,
    /// The page of the manual, with its anchor.
    pub manual: &'static str,
}

/// A condition's effect on the health of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The cluster stays healthy.
    Notice,
    /// The cluster is at best degraded. A severity of a newer release is read as this one.
    #[serde(other)]
    Degraded,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Degraded => "degraded",
        }
    }

    pub fn from_name(name: &str) -> Self {
        if name == Self::Notice.as_str() { Self::Notice } else { Self::Degraded }
    }
}

/// Which code logs the start of a condition. The monitor always logs its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoggedBy {
    /// The monitor, at its next check.
    Monitor,
    /// The monitor, as a warning whatever the severity, because every restart of a peer causes it.
    MonitorAsWarning,
    /// The code that detects the fault, because the line must appear at once, or has details that
    /// the state does not keep.
    Source,
}

macro_rules! catalogue {
    ($($constant:ident { $($fields:tt)* })*) => {
        /// Every kind of condition.
        pub mod kinds {
            use super::{ConditionKind, LoggedBy, Severity};

            $(pub const $constant: &ConditionKind = &ConditionKind { $($fields)* };)*

            pub const ALL: &[&ConditionKind] = &[$($constant),*];
        }
    };
}

catalogue! {
    CORRUPT_DATA {
        name: "corrupt_data",
        title: "corrupt data",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Source,
        remedy: "if the broker cannot repair it from another replica, start the other \
                 replicas, or restore the file while this broker is stopped",
        manual: "docs/operations/corruption.md#if-a-repair-fails",
    }
    LOG_DIRECTORY_FULL {
        name: "log_directory_full",
        title: "full log directory",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Source,
        remedy: "move replicas to another log directory, delete topics, delete records with \
                 `janus topics delete-records`, or enlarge the disk",
        manual: "docs/operations/log-directories.md#full-disks",
    }
    LOG_DIRECTORY_FAILED {
        name: "log_directory_failed",
        title: "failed log directory",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Source,
        remedy: "repair or replace the disk, and restart the broker",
        manual: "docs/operations/log-directories.md#a-failed-disk",
    }
    REPLICA_OFFLINE {
        name: "replica_offline",
        title: "offline replica",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Source,
        remedy: "fix the cause, which `janus strays list` shows for each replica",
        manual: "docs/operations/recovery.md#lost-disk",
    }
    SHARE_STATE_UNAVAILABLE {
        name: "share_state_unavailable",
        title: "stopped share group",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Monitor,
        remedy: "restore the leaders and in-sync replicas of __share_group_state, and search \
                 their logs for `cannot load the coordinator state`",
        manual: "docs/operations/share-groups.md#a-queue-has-stopped",
    }
    DEAD_LETTERS_BLOCKED {
        name: "dead_letters_blocked",
        title: "blocked dead letters",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Monitor,
        remedy: "create, enable or correct the dead-letter topic, or remove the group's \
                 errors.deadletterqueue.topic.name",
        manual: "docs/operations/share-groups.md#dead-letters",
    }
    FOLLOWER_HALTED {
        name: "follower_halted",
        title: "halted follower",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Source,
        remedy: "see `janus strays list`, and choose which log to keep",
        manual: "docs/operations/strays.md#a-follower-has-halted",
    }
    CLOCK_DIFFERS {
        name: "clock_differs",
        title: "broker whose clock differs from all others",
        severity: Severity::Notice,
        logged_by: LoggedBy::MonitorAsWarning,
        remedy: "synchronize the clocks of the machines",
        manual: "docs/concepts/retention.md#wrong-clocks",
    }
    RETENTION_HELD_BACK {
        name: "retention_held_back",
        title: "partition whose replicas disagree on what has expired",
        severity: Severity::Notice,
        logged_by: LoggedBy::MonitorAsWarning,
        remedy: "compare the clocks of the brokers, and start the replicas that are down",
        manual: "docs/concepts/retention.md#the-log-start-offset",
    }
    REPLICA_LACKS_RECORDS {
        name: "replica_lacks_records",
        title: "records that another replica has deleted early",
        severity: Severity::Notice,
        logged_by: LoggedBy::MonitorAsWarning,
        remedy: "check the disk and the clock of the other broker; to serve the \
                 records, make this broker the leader",
        manual: "docs/operations/strays.md#a-replica-lacks-records",
    }
    MIRROR_STOPPED {
        name: "mirror_stopped",
        title: "stopped mirror",
        severity: Severity::Notice,
        logged_by: LoggedBy::MonitorAsWarning,
        remedy: "see `janus mirror status`, and then resume the topic or fail over",
        manual: "docs/operations/mirroring.md#a-topic-has-stopped",
    }
    BUCKET_NOT_OWNED {
        name: "bucket_not_owned",
        title: "unusable bucket",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Monitor,
        remedy: "restore access to the bucket, or correct the janus.remote settings; if no other \
                 cluster needs the bucket, run `janus tier claim`",
        manual: "docs/operations/tiered-storage.md#the-bucket-has-an-owner",
    }
    TIER_UNVERIFIED {
        name: "tier_unverified",
        title: "partition that waits for its bucket",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Monitor,
        remedy: "restore access to the bucket, or run `janus tier claim`; if the bucket is lost, \
                 disable the topic's tier",
        manual: "docs/operations/tiered-storage.md#unverified-tiers",
    }
    TIER_UNREADABLE {
        name: "tier_unreadable",
        title: "failed read of tiered records",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Monitor,
        remedy: "run `janus tier status --verify`, and restore the objects that it names, or pass \
                 them with `janus topics delete-records`",
        manual: "docs/operations/tiered-storage.md#missing-or-corrupt-objects",
    }
    TIER_UPLOAD_OVERDUE {
        name: "tier_upload_overdue",
        title: "overdue upload",
        severity: Severity::Notice,
        logged_by: LoggedBy::MonitorAsWarning,
        remedy: "fix the cause, which `janus tier status` shows, before the disks fill",
        manual: "docs/operations/tiered-storage.md#uploads",
    }
    METADATA_STORE_REJECTED {
        name: "metadata_store_rejected",
        title: "rejected metadata store",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Source,
        remedy: "correct zookeeper.connect or the data directories, or run `janus mode \
                 recover`",
        manual: "docs/operations/recovery.md#before-you-start",
    }
    MIGRATION_REQUIRED {
        name: "migration_required",
        title: "metadata that needs a migration",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Source,
        remedy: "export the metadata, and run `janus features finalize`",
        manual: "docs/operations/upgrading.md#migrating-older-data",
    }
    VOTER_OUT_OF_SYNC {
        name: "voter_out_of_sync",
        title: "voter that cannot commit",
        severity: Severity::Degraded,
        logged_by: LoggedBy::MonitorAsWarning,
        remedy: "start that controller, or check its disk and its connection to the active one",
        manual: "docs/operations/health.md#voters",
    }
    VOTER_TOO_DISTANT {
        name: "voter_too_distant",
        title: "round trip too long for the election timeout",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Monitor,
        remedy: "raise controller.quorum.election.timeout.ms on every controller to at least the \
                 round trip",
        manual: "docs/concepts/modes.md#across-regions",
    }
    REGISTRATION_REJECTED {
        name: "registration_rejected",
        title: "rejected broker registration",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Source,
        remedy: "stop the rejected process, or correct its node.id, address, release or access \
                 rules",
        manual: "docs/operations/addresses.md#duplicate-ids-and-addresses",
    }
    HEALING_BLOCKED {
        name: "healing_blocked",
        title: "blocked healing",
        severity: Severity::Degraded,
        logged_by: LoggedBy::MonitorAsWarning,
        remedy: "start the absent brokers, add a broker, or free disk space",
        manual: "docs/operations/healing.md#why-it-waits",
    }
    CERTIFICATE_EXPIRED {
        name: "certificate_expired",
        title: "expired certificate",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Monitor,
        remedy: "renew it and replace the file, which needs no restart",
        manual: "docs/security/tls.md#renewal",
    }
    CERTIFICATE_EXPIRING {
        name: "certificate_expiring",
        title: "expiring certificate",
        severity: Severity::Notice,
        logged_by: LoggedBy::Monitor,
        remedy: "renew it and replace the file, which needs no restart",
        manual: "docs/security/tls.md#renewal",
    }
    CREDENTIAL_RELOAD_FAILED {
        name: "credential_reload_failed",
        title: "unusable credential file",
        severity: Severity::Notice,
        logged_by: LoggedBy::Source,
        remedy: "fix the file before the server restarts",
        manual: "docs/security/tls.md#renewal",
    }
    RESTART_PENDING {
        name: "restart_pending",
        title: "pending restart",
        severity: Severity::Notice,
        logged_by: LoggedBy::Monitor,
        remedy: "restart the server with `janus deploy apply` or `janus roll`, or undo the change",
        manual: "docs/operations/restarts.md#pending-restarts",
    }
    SETTING_OVERRIDDEN {
        name: "setting_overridden",
        title: "overridden setting",
        severity: Severity::Notice,
        logged_by: LoggedBy::Monitor,
        remedy: "make the server's file agree with the dynamic value",
        manual: "docs/operations/troubleshooting.md#a-setting-has-no-effect",
    }
    SETTINGS_DIFFER {
        name: "settings_differ",
        title: "setting that differs between servers",
        severity: Severity::Notice,
        logged_by: LoggedBy::MonitorAsWarning,
        remedy: "give the key the same value in every file, or set it with `janus config set \
                 broker default`",
        manual: "docs/concepts/retention.md#the-clusters-defaults",
    }
    CONNECTION_PANICKED {
        name: "connection_panicked",
        title: "panic in a connection",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Monitor,
        remedy: "report the bug with the broker's log, and restart the broker",
        manual: "docs/operations/monitoring.md#panics",
    }
    ACCESS_RULES_DIFFER {
        name: "access_rules_differ",
        title: "access rules that are not the cluster's",
        severity: Severity::Degraded,
        logged_by: LoggedBy::Monitor,
        remedy: "give all brokers the same authorizer settings, and remove \
                 janus.access.rules.optional",
        manual: "docs/security/acls.md#the-clusters-rules",
    }
    INACTIVE_ACL {
        name: "inactive_acl",
        title: "ACL that applies to no client",
        severity: Severity::Notice,
        logged_by: LoggedBy::Monitor,
        remedy: "correct or remove it; check an address range before you run `janus features \
                 finalize`",
        manual: "docs/security/acls.md#hosts",
    }
    HEALING_PAUSED {
        name: "healing_paused",
        title: "paused healing",
        severity: Severity::Notice,
        logged_by: LoggedBy::Monitor,
        remedy: "`janus config unset broker default janus.healing.maintenance` resumes it",
        manual: "docs/operations/healing.md#maintenance",
    }
    EXPIRATION_PAUSED {
        name: "expiration_paused",
        title: "paused expiration",
        severity: Severity::Notice,
        logged_by: LoggedBy::Monitor,
        remedy: "raise the retention of what must stay, and then run `janus config unset broker \
                 default janus.expiration.paused`",
        manual: "docs/operations/restore.md#old-backups",
    }
    BACKUP_OVERDUE {
        name: "backup_overdue",
        title: "overdue backup",
        severity: Severity::Notice,
        logged_by: LoggedBy::Monitor,
        remedy: "run `janus backup` on that machine, and read why its scheduled runs fail",
        manual: "docs/operations/backup.md#scheduled-backups",
    }
    EMPTY_BROKER {
        name: "empty_broker",
        title: "empty broker",
        severity: Severity::Notice,
        logged_by: LoggedBy::Monitor,
        remedy: "run `janus topics move --balance`, or cordon or remove that broker",
        manual: "docs/operations/healing.md#continuous-balancing",
    }
    BROKER_WITHOUT_RACK {
        name: "broker_without_rack",
        title: "broker without a rack",
        severity: Severity::Notice,
        logged_by: LoggedBy::MonitorAsWarning,
        remedy: "set its broker.rack and restart it; until then, balancing moves no replica from a \
                 rack to it",
        manual: "docs/operations/moving-data.md#racks",
    }
    TOPIC_LACKS_REPLICAS {
        name: "topic_lacks_replicas",
        title: "topic with too few replicas",
        severity: Severity::Notice,
        logged_by: LoggedBy::MonitorAsWarning,
        remedy: "run `janus topics move TOPIC --replication-factor N`, with the number that it \
                 should have",
        manual: "docs/operations/moving-data.md#changing-the-replication-factor",
    }
    LEFTOVER_THROTTLE {
        name: "leftover_throttle",
        title: "leftover throttle",
        severity: Severity::Notice,
        logged_by: LoggedBy::Monitor,
        remedy: "run `kafka-reassign-partitions.sh --verify`, or remove the topic's lists of \
                 throttled replicas with `janus config unset`",
        manual: "docs/operations/moving-data.md#throttles",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique() {
        let names = BTreeSet::from_iter(kinds::ALL.iter().map(|it| it.name));
        assert_eq!(names.len(), kinds::ALL.len());
    }

    #[test]
    fn an_unknown_severity_counts_as_degraded() {
        for (name, severity) in [("notice", Severity::Notice), ("new", Severity::Degraded)] {
            assert_eq!(serde_json::from_value::<Severity>(name.into()).unwrap(), severity);
            assert_eq!(Severity::from_name(name), severity);
        }
    }
}
