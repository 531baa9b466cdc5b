//! The settings of healing and continuous balancing.

use std::str::FromStr;
use std::time::Duration;

use config::setting;

use crate::{ClusterImage, ConfigResource};

pub const ENABLE: &str = "janus.healing.enable";
pub const MAINTENANCE: &str = "janus.healing.maintenance";
pub const PAUSE: &str = "janus.healing.pause.ms";
pub const BALANCING: &str = "janus.balancing.enable";
const DELAY: &str = "janus.healing.delay.ms";
const ABSENT_PERCENT_MAX: &str = "janus.healing.max.absent.brokers.percentage";
const BALANCING_MOVES_MAX: &str = "janus.balancing.max.moves";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    pub is_enabled: bool,
    pub is_in_maintenance: bool,
    /// Whether [`PAUSE`] is set. [`super::ConfigExpiry`] removes it.
    pub is_paused: bool,
    pub delay: Duration,
    pub absent_percent_max: usize,
    pub is_balancing_enabled: bool,
    pub balancing_moves_max: usize,
}

impl Options {
    pub fn new(settings: &config::Settings) -> Self {
        let count = |value: i32| value.unsigned_abs() as usize;
        Self {
            is_enabled: settings.get(setting!(ENABLE).allow_static()),
            is_in_maintenance: settings.get(setting!(MAINTENANCE).allow_static()),
            is_paused: false,
            delay: Duration::from_millis(
                settings.get(setting!(DELAY).allow_static()).unsigned_abs(),
            ),
            absent_percent_max: count(settings.get(setting!(ABSENT_PERCENT_MAX).allow_static())),
            is_balancing_enabled: settings.get(setting!(BALANCING).allow_static()),
            balancing_moves_max: count(settings.get(setting!(BALANCING_MOVES_MAX).allow_static())),
        }
    }

    pub fn with_dynamic(self, image: &ClusterImage) -> Self {
        Self {
            is_enabled: cluster_wide(image, ENABLE).unwrap_or(self.is_enabled),
            is_in_maintenance: cluster_wide(image, MAINTENANCE).unwrap_or(self.is_in_maintenance),
            is_paused: cluster_wide::<u64>(image, PAUSE).is_some(),
            delay: cluster_wide(image, DELAY).map_or(self.delay, Duration::from_millis),
            absent_percent_max: cluster_wide(image, ABSENT_PERCENT_MAX)
                .map_or(self.absent_percent_max, |it: u8| it.into()),
            is_balancing_enabled: cluster_wide(image, BALANCING)
                .unwrap_or(self.is_balancing_enabled),
            balancing_moves_max: cluster_wide(image, BALANCING_MOVES_MAX)
                .unwrap_or(self.balancing_moves_max),
        }
    }

    /// Whether healing or balancing is on.
    pub fn moves_replicas(self) -> bool {
        self.is_enabled || self.is_balancing_enabled
    }
}

pub(super) fn cluster_wide<T: FromStr>(image: &ClusterImage, key: &str) -> Option<T> {
    image.configs.get(&ConfigResource::BrokerDefault)?.get(key)?.to_ascii_lowercase().parse().ok()
}
