//! The report of a run, as JSON or as text.

use std::collections::BTreeMap;
use std::fmt;

use history::VerdictKind;
use serde::Serialize;
use util::text::escape;
use util::words::{count_with_noun, plain_count_with_noun};

use crate::analytics::AnalyticsReport;
use crate::fraud::FraudSignal;
use crate::group::GroupReport;
use crate::recommendations::RecommendationsReport;
use crate::shoppers::FraudPattern;

/// A fault and its effect on writes.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct FaultReport {
    pub fault: String,
    /// When the fault began, in seconds since the run started.
    pub at_second: f64,
    /// The longest write stall of any partition after the fault. A stall lasts from the scheduled
    /// send time of the partition's oldest unacknowledged record until the next acknowledgement.
    pub write_gap_ms: u64,
    /// The partition whose writes stalled longest after the fault.
    pub partition: Option<String>,
    /// False if writes to some partition never resumed.
    pub recovered: bool,
    /// The fault's description, or why it could not be injected.
    pub outcome: String,
    /// False if the fault could not be injected.
    pub done: bool,
}

/// The accuracy of fraud detection.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct FraudReport {
    /// The number of purchases flagged as fraud.
    pub flagged: u64,
    /// The share of flagged purchases that were fraud; null for unlabelled input.
    pub precision: Option<f64>,
    /// The share of frauds that were flagged; null for unlabelled input.
    pub recall: Option<f64>,
    /// The number of purchases that the fraud detector checked, flagged or not.
    pub judged: u64,
    /// Purchases that were fraud; null for unlabelled input.
    pub frauds: Option<u64>,
    /// Recall by fraud pattern; null for unlabelled input.
    pub recall_by_pattern: Option<BTreeMap<FraudPattern, f64>>,
    /// For each fraud signal, the number of flagged purchases that showed it.
    pub traces: BTreeMap<FraudSignal, u64>,
}

/// The results of a run.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    pub verdict: VerdictKind,
    /// Why the run did not pass. Empty if it passed.
    pub reasons: Vec<String>,
    /// The number of events that the brokers acknowledged.
    pub acknowledged: u64,
    /// The number of acknowledged events found when the topics were read back after the run.
    pub consumed: u64,
    /// The number of acknowledged events missing when the topics were read back after the run.
    pub lost: u64,
    /// The number of events that appear at more than one offset of the log.
    pub duplicated: u64,
    /// The number of events that were sent but never acknowledged, and so may or may not be in the
    /// log.
    pub unknown: u64,
    /// How long the run produced events.
    pub seconds: f64,
    /// Whether the user ended the run early.
    pub cancelled: bool,
    /// The faults, in order.
    pub faults: Vec<FaultReport>,
    /// The results of the three consumer groups.
    pub groups: Vec<GroupReport>,
    pub analytics: AnalyticsReport,
    pub recommendations: RecommendationsReport,
    pub fraud: FraudReport,
    /// The producer settings, which affect how long writes stall after a fault.
    pub client: BTreeMap<String, String>,
    /// Informational notes that are printed with the report, such as how the input file was
    /// interpreted.
    pub remarks: Vec<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_faults(f)?;
        self.write_analytics(f)?;
        self.write_recommendations(f)?;
        self.write_fraud(f)?;
        self.write_delivery_summary(f)
    }
}

impl Report {
    fn write_faults(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.faults.is_empty() {
            return Ok(());
        }
        writeln!(f, "Injected faults")?;
        for fault in &self.faults {
            let end = match (&fault.partition, fault.recovered) {
                (Some(partition), true) => {
                    format!("longest write gap {} ms, on {partition}", fault.write_gap_ms)
                }
                (Some(partition), false) => format!("writes to {partition} did not resume"),
                (None, _) => "no writes were delayed".to_owned(),
            };
            writeln!(f, "  at {:>5.1} s  {}: {end}", fault.at_second, fault.fault)?;
            writeln!(f, "              {}", fault.outcome)?;
        }
        writeln!(f)
    }

    fn write_analytics(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let analytics = &self.analytics;
        writeln!(f, "Live analytics")?;
        writeln!(
            f,
            "  {} ({}/s): {}, {}, {}",
            count_with_noun(analytics.events, "event"),
            format_with_thousands(analytics.events_per_second, 0),
            count_with_noun(analytics.clicks, "click"),
            count_with_noun(analytics.cart_additions, "cart addition"),
            count_with_noun(analytics.transactions, "purchase")
        )?;
        writeln!(
            f,
            "  revenue {}, {} per minute, {} per purchase",
            format_with_thousands(analytics.revenue, 2),
            format_with_thousands(analytics.revenue_per_minute, 2),
            format_with_thousands(analytics.average_purchase, 2)
        )?;
        if let Some(funnel) = &analytics.funnel {
            writeln!(
                f,
                "  visits {} -> with a cart {} -> with a purchase {}; abandoned carts: {}, worth \
                 {}",
                format_with_thousands(funnel.visits as f64, 0),
                format_with_thousands(funnel.with_cart as f64, 0),
                format_with_thousands(funnel.with_purchase as f64, 0),
                percent(analytics.abandonment),
                format_with_thousands(funnel.abandoned_value, 2)
            )?;
        }
        for sales in analytics.top_products.iter().take(5) {
            let revenue = format_with_thousands(sales.revenue, 2);
            writeln!(f, "  {revenue:>14}  {} ({} sold)", escape(&sales.product), sales.units)?;
        }
        writeln!(f)
    }

    fn write_recommendations(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Frequently bought together")?;
        if self.recommendations.top.is_empty() {
            writeln!(
                f,
                "  no significant pairs in {}",
                count_with_noun(self.recommendations.purchases, "purchase")
            )?;
        }
        for pair in self.recommendations.top.iter().take(5) {
            writeln!(
                f,
                "  {} + {}: {} purchases, lift {:.1}",
                escape(&pair.product),
                escape(&pair.with),
                pair.together,
                pair.lift
            )?;
        }
        writeln!(f)
    }

    fn write_fraud(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fraud = &self.fraud;
        writeln!(f, "Fraud detection")?;
        write!(
            f,
            "  {} of {} flagged",
            fraud.flagged,
            plain_count_with_noun(fraud.judged, "purchase")
        )?;
        match fraud.frauds {
            Some(frauds) => writeln!(
                f,
                "; {frauds} fraudulent: precision {}, recall {}",
                percent(fraud.precision),
                percent(fraud.recall)
            )?,
            None => writeln!(f, "; the input has no fraud labels")?,
        }
        writeln!(f)
    }

    fn write_delivery_summary(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for group in &self.groups {
            writeln!(
                f,
                "Group {}: {} consumed, {} redelivered, lag {}",
                group.group,
                format_with_thousands(group.consumed as f64, 0),
                group.redelivered,
                group.behind
            )?;
        }
        for remark in &self.remarks {
            writeln!(f, "Note: {}", escape(remark))?;
        }
        writeln!(
            f,
            "\n{}: {} acknowledged, {} read back, {} lost, {} duplicated",
            self.verdict.to_string().to_uppercase(),
            count_with_noun(self.acknowledged, "event"),
            format_with_thousands(self.consumed as f64, 0),
            self.lost,
            self.duplicated
        )?;
        for reason in &self.reasons {
            writeln!(f, "  {reason}")?;
        }
        Ok(())
    }
}

fn percent(share: Option<f64>) -> String {
    share.map_or("unknown".to_owned(), |share| format!("{:.0} %", share * 100.0))
}

pub(crate) fn format_with_thousands(number: f64, decimals: usize) -> String {
    // Add 0.0 so that -0.0, which is the sum of an empty list of floats, is not printed with a
    // minus sign.
    util::words::with_thousands_separators(format!("{:.decimals$}", number + 0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_thousands_separators() {
        assert_eq!(format_with_thousands(1_234_567.891, 2), "1,234,567.89");
        assert_eq!(format_with_thousands(999.0, 0), "999");
        assert_eq!(format_with_thousands(-1000.0, 0), "-1,000");
    }
}
