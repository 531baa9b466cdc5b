//! A snapshot of the demo shop's statistics, for the web console.

use std::collections::HashMap;
use std::sync::Mutex;

use serde::Serialize;
use util::locks::lock;

use crate::analytics::AnalyticsReport;
use crate::groups::Groups;
use crate::ledger::DeliveryLedger;
use crate::readback::LiveDeliveryCheck;
use crate::recommendations::RecommendedProduct;
use crate::sales::RecentAction;
use crate::shoppers::FraudPattern;

/// A snapshot of the demo shop's statistics, for the web console.
#[derive(Debug, Clone, Serialize)]
pub struct ShopSnapshot {
    /// Seconds since the run started.
    pub open_seconds: u64,
    /// Events that the cluster acknowledged.
    pub acknowledged: u64,
    /// The number of acknowledged events that the analytics consumer group has consumed.
    pub read: u64,
    /// The number of acknowledged events that were not at their acknowledged offset when the
    /// consumer read past it.
    pub lost: u64,
    /// The number of duplicated events: events that were consumed at two different offsets.
    pub doubled: u64,
    /// Event counts and revenue.
    pub analytics: AnalyticsReport,
    /// The latest events, the newest first.
    pub last: Vec<RecentAction>,
    /// Recommendations for the latest buyer; null if there are none.
    pub offers: Option<PurchaseRecommendations>,
    /// The accuracy of fraud detection.
    pub fraud: FraudSnapshot,
}

#[derive(Debug, Clone, Serialize)]
pub struct PurchaseRecommendations {
    pub customer: String,
    /// The product bought.
    pub product: String,
    /// The products that other customers bought together with `product`.
    pub offers: Vec<RecommendedProduct>,
}

/// The fraud detector's results so far: the purchases it flagged, compared with actual fraud.
#[derive(Debug, Clone, Serialize)]
pub struct FraudSnapshot {
    /// The number of purchases flagged as fraud.
    pub flagged: u64,
    /// The number of flagged purchases that really were fraud; null if the input has no fraud
    /// labels.
    pub right: Option<u64>,
    /// Frauds among all acknowledged purchases; null for unlabelled input.
    pub frauds: Option<u64>,
    /// The latest fraud alerts, newest first.
    pub alerts: Vec<String>,
}

/// Builds a snapshot of the shop's statistics from the three consumer groups. `labels` identifies
/// the fraudulent events by sequence number, and is `None` if the input has no fraud labels.
pub(crate) fn take_snapshot(
    groups: &Groups,
    ledger: &Mutex<DeliveryLedger>,
    readback: &Mutex<LiveDeliveryCheck>,
    labels: Option<&Mutex<HashMap<u64, FraudPattern>>>,
    open_us: u64,
) -> ShopSnapshot {
    let seconds = open_us as f64 / 1e6;
    let (analytics, last, buyer) = groups.analytics.with_processor(|processor| {
        let last = processor.last.iter().cloned().collect();
        (processor.analytics.report(seconds), last, processor.buyer.clone())
    });
    let offers = buyer.and_then(|(customer, product)| {
        let offers = groups.recommendations.with_processor(|core| core.recommend_for(&product));
        (!offers.is_empty()).then_some(PurchaseRecommendations { customer, product, offers })
    });
    let flagged = groups.fraud.with_processor(|processor| processor.flagged_purchases().sequences);
    let alerts =
        groups.fraud.with_processor(|processor| processor.last_alerts.iter().cloned().collect());
    let known = labels.map(|labels| {
        let (labels, ledger) = (lock(labels), lock(ledger));
        let right = flagged.iter().filter(|it| labels.contains_key(it)).count() as u64;
        let frauds = labels.keys().filter(|it| ledger.is_acknowledged(**it)).count() as u64;
        (right, frauds)
    });
    let acknowledged = lock(ledger).acknowledged();
    let readback = lock(readback);
    ShopSnapshot {
        open_seconds: seconds as u64,
        acknowledged,
        read: readback.read,
        lost: readback.lost,
        doubled: readback.doubled,
        analytics,
        last,
        offers,
        fraud: FraudSnapshot {
            flagged: flagged.len() as u64,
            right: known.map(|it| it.0),
            frauds: known.map(|it| it.1),
            alerts,
        },
    }
}
