//! The settings of a share group that the partition leaders apply.

use std::str::FromStr;

use coordinator_state::BoundedSetting;
use jiff::{Span, SpanRelativeTo};

/// The keys of the per-group configuration.
const LOCK_DURATION: &str = "share.record.lock.duration.ms";
const DELIVERY_LIMIT: &str = "share.delivery.count.limit";
const LOCKS_MAX: &str = "share.partition.max.record.locks";
const ISOLATION_LEVEL: &str = "share.isolation.level";
const RENEWAL: &str = "share.renew.acknowledge.enable";
pub const OFFSET_RESET: &str = "share.auto.offset.reset";
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
pub const COPY_RECORD: &str = "errors.deadletterqueue.copy.record.enable";

/// The broker's defaults, and the ranges within which a group can override them.
#[derive(Clone, Copy, Debug)]
pub struct DeliveryLimits {
    pub lock_duration_ms: BoundedSetting,
    pub delivery_limit: BoundedSetting,
    pub locks_max: BoundedSetting,
}

/// The settings that apply to one group now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryConfig {
    pub lock_duration_ms: i32,
    pub delivery_limit: i16,
    /// How many offsets delivery may run ahead of the start offset.
    pub locks_max: i64,
    pub read_committed: bool,
    pub allows_renewal: bool,
    pub has_dead_letters: bool,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error(
        "{key} must be between {min} and {max}, the limits set by the broker's group.share.min.* \
         and group.share.max.* keys"
    )]
    OutOfRange { key: &'static str, min: i32, max: i32 },
    #[error(
        "{OFFSET_RESET} must be latest, earliest, or by_duration: followed by a duration such as \
         PT1H"
    )]
    OffsetReset,
}

impl DeliveryLimits {
    /// `own` looks up the group's own settings. `supports_dead_letters` is the feature level's part.
    pub fn resolve<'a>(
        &self,
        own: impl Fn(&str) -> Option<&'a str>,
        supports_dead_letters: bool,
    ) -> DeliveryConfig {
        let is =
            |key, value: &str| own(key).is_some_and(|it| it.trim().eq_ignore_ascii_case(value));
        DeliveryConfig {
            lock_duration_ms: self.lock_duration_ms.clamped_override_or_default(own(LOCK_DURATION)),
            delivery_limit: self.delivery_limit.clamped_override_or_default(own(DELIVERY_LIMIT))
                as i16,
            locks_max: self.locks_max.clamped_override_or_default(own(LOCKS_MAX)).into(),
            read_committed: is(ISOLATION_LEVEL, "read_committed"),
            allows_renewal: !is(RENEWAL, "false"),
            has_dead_letters: supports_dead_letters
                && own(DEAD_LETTER_TOPIC).is_some_and(|it| !it.trim().is_empty()),
        }
    }

    /// Checks the values that a change of a group's configuration sets, which `changed` looks up.
    pub fn validate_change<'a>(
        &self,
        changed: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<(), SettingError> {
        for (key, bounds @ BoundedSetting { min, max, .. }) in [
            (LOCK_DURATION, self.lock_duration_ms),
            (DELIVERY_LIMIT, self.delivery_limit),
            (LOCKS_MAX, self.locks_max),
        ] {
            if bounds.is_out_of_range(changed(key)) {
                return Err(SettingError::OutOfRange { key, min, max });
            }
        }
        changed(OFFSET_RESET).map_or(Ok(()), |it| it.parse::<OffsetReset>().map(drop))
    }
}

/// Where a group starts in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetReset {
    #[default]
    Latest,
    Earliest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl FromStr for OffsetReset {
    type Err = SettingError;

    fn from_str(text: &str) -> Result<Self, SettingError> {
        let duration_ms = |text: &str| {
            let span: Span = text.starts_with(['P', 'p']).then(|| text.parse().ok())??;
            let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
            duration.as_millis().try_into().ok()
        };
        match text.trim() {
            "latest" => Ok(Self::Latest),
            "earliest" => Ok(Self::Earliest),
            other => (other.strip_prefix("by_duration:").and_then(duration_ms))
                .map(Self::ByDuration)
                .ok_or(SettingError::OffsetReset),
        }
    }
}
