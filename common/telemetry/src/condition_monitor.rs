//! Reports a server's conditions in its log and its metrics.

use std::sync::Mutex;
use std::time::Duration;

use conditions::{Change, Condition, ConditionList, ConditionTracker, LoggedBy, Severity, kinds};
use util::locks;

use crate::page::{Kind, MetricsPage};

type ConditionSource = Box<dyn Fn(&mut ConditionList) + Send + Sync>;

/// Lists a server's conditions, and logs those that start or end. Every reader of the list goes
/// through [`ConditionMonitor::check`], so the log has whatever a metric or a tool has shown.
#[derive(Default)]
pub struct ConditionMonitor {
    shared_source: Option<ConditionSource>,
    tracker: Mutex<ConditionTracker>,
}

impl ConditionMonitor {
    /// How often a server checks its conditions without being asked.
    pub const INTERVAL: Duration = Duration::from_secs(5);

    /// `shared_source` adds the conditions that brokers and controllers have in common.
    pub fn new(shared_source: impl Fn(&mut ConditionList) + Send + Sync + 'static) -> Self {
        Self { shared_source: Some(Box::new(shared_source)), tracker: Mutex::default() }
    }

    /// Returns the current conditions. `source` adds those of the server's role.
    pub fn check(&self, source: impl FnOnce(&mut ConditionList)) -> Vec<Condition> {
        // Lock before listing, so that concurrent checks cannot log an older list after a newer one.
        let mut tracker = locks::lock(&self.tracker);
        let mut list = ConditionList::default();
        source(&mut list);
        if let Some(shared_source) = &self.shared_source {
            shared_source(&mut list);
        }
        let conditions = list.finish();
        tracker.update(&conditions).into_iter().for_each(log_change);
        conditions
    }
}

fn log_change(change: Change) {
    match change {
        Change::Started(kind, _) if kind.logged_by == LoggedBy::Source => {}
        Change::Started(kind, message) => {
            let line =
                format!("condition {}: {message}; {} ({})", kind.name, kind.remedy, kind.manual);
            match (kind.severity, kind.logged_by) {
                (Severity::Degraded, LoggedBy::Monitor) => tracing::error!("{line}"),
                _ => tracing::warn!("{line}"),
            }
        }
        Change::Ended(kind, message) => {
            tracing::info!("condition {} has ended; it was: {message}", kind.name);
        }
    }
}

/// Writes one sample for every kind, so that a series exists before its condition does.
pub fn write_condition_metrics(page: &mut MetricsPage, conditions: &[Condition]) {
    let help = "Instances of a condition that needs an operator";
    let mut family = page.start_family("janus_conditions", Kind::Gauge, help);
    for kind in kinds::ALL {
        let count = conditions.iter().find(|it| it.name == kind.name).map_or(0, |it| it.count);
        let severity = kind.severity.as_str();
        let labels = [("condition", kind.name), ("severity", severity), ("manual", kind.manual)];
        family.write_sample(&labels, count);
    }
}
