//! Metrics of a server's build and feature levels.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::{Kind, MetricsPage};

/// Writes metrics for the server's build, each feature's highest supported level, and each
/// feature's finalized level if known.
pub fn write_build_metrics(
    page: &mut MetricsPage,
    build: &str,
    supported: &BTreeMap<&str, RangeInclusive<i16>>,
    finalized: impl Fn(&str) -> Option<i16>,
) {
    page.start_family("janus_build_info", Kind::Gauge, "Version and build of this server")
        .write_sample(&[("version", env!("CARGO_PKG_VERSION")), ("build", build)], 1);
    let help = "Highest level of the feature that this server supports";
    let mut family = page.start_family("janus_feature_supported_level", Kind::Gauge, help);
    for (feature, range) in supported {
        family.write_sample(&[("feature", *feature)], i32::from(*range.end()));
    }
    let help = "Finalized level of the feature; not reported by standby controllers";
    let mut family = page.start_family("janus_feature_finalized_level", Kind::Gauge, help);
    for feature in supported.keys() {
        if let Some(level) = finalized(feature) {
            family.write_sample(&[("feature", *feature)], i32::from(level));
        }
    }
}
