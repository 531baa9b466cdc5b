//! Detects fraud by comparing each purchase with the customer's earlier purchases.
//!
//! Each fraud signal (`FraudSignal`) adds to a purchase's score, and a purchase that scores above a
//! threshold is flagged. The weights and the threshold are heuristics based on typical fraud
//! patterns. They were not fitted to the generated data's fraud labels, which the detector never
//! receives. Flagged purchases do not update the customer's profile.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt;

use serde::Serialize;

use crate::event::{CustomerAction, ShopEvent};

/// The maximum number of customer profiles. The least recently seen are evicted.
const CUSTOMERS_MAX: usize = 200_000;

/// The maximum number of devices, and of countries, remembered per customer.
const PLACES_MAX: usize = 8;

/// The time window in which a customer's purchases count as one burst, and the maximum number of
/// recent purchases kept to detect a burst.
const BURST_MS: i64 = 10 * 60 * 1000;
const BURST_MAX: usize = 16;

/// The weight, in purchases, of the shop-wide average when it is blended with a customer's own
/// average spending.
const PRIOR_PURCHASES: f64 = 2.0;

/// The number of purchases that a customer must have made before a new device or country counts as
/// a fraud signal.
const ACQUAINTED: u32 = 2;

/// The number of purchases that the shop must have seen before a new customer's amounts are
/// compared with the shop-wide statistics.
const SHOP_ACQUAINTED: u32 = 30;

const THRESHOLD: f64 = 2.5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeResolution {
    /// Timestamps are precise to the minute or better.
    Exact,
    /// Dates only, which disables the signals that need the time of day.
    DaysOnly,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FraudSignal {
    /// The amount is far above the customer's usual spending.
    LargeAmount,
    /// The customer never used this device.
    NewDevice,
    /// The customer never bought from this country.
    NewCountry,
    /// The customer made other purchases within the last few minutes.
    Burst,
    /// The purchase is small, and the customer made others within minutes.
    SmallAmounts,
    /// The customer does not usually shop at night.
    Night,
}

/// A purchase that was flagged as fraud.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Alert {
    pub customer: String,
    pub amount: f64,
    /// The purchase's fraud score. The threshold for flagging a purchase is 2.5.
    pub score: f64,
    /// The signals that contributed to the score.
    pub traces: Vec<FraudSignal>,
}

/// The state of the detector.
#[derive(Debug)]
pub struct Detector {
    times: TimeResolution,
    customers: HashMap<String, CustomerProfile>,
    /// Statistics of the purchase amounts of all customers.
    shop: AmountStats,
    seen: u64,
    flagged: u64,
    traces: BTreeMap<FraudSignal, u64>,
}

#[derive(Debug, Default)]
struct CustomerProfile {
    amounts: AmountStats,
    night_purchases: u32,
    devices: Vec<String>,
    countries: Vec<String>,
    recent_ms: VecDeque<i64>,
    last_seen: u64,
}

/// The running mean and variance of the logarithms of purchase amounts, computed with Welford's
/// algorithm.
#[derive(Debug, Clone, Copy, Default)]
struct AmountStats {
    count: u32,
    mean: f64,
    squares: f64,
}

impl AmountStats {
    fn add(&mut self, logarithm: f64) {
        self.count += 1;
        let before = logarithm - self.mean;
        self.mean += before / f64::from(self.count);
        self.squares += before * (logarithm - self.mean);
    }

    /// Estimates the mean and standard deviation of a customer's log purchase amounts. The fewer
    /// purchases the customer has made, the more weight the shop-wide statistics `shop` get.
    fn estimate_mean_and_std_dev(&self, shop: &AmountStats) -> (f64, f64) {
        let own = f64::from(self.count);
        let weight = own + PRIOR_PURCHASES;
        let mean = (own * self.mean + PRIOR_PURCHASES * shop.mean) / weight;
        let shop_variance = shop.squares / f64::from(shop.count.max(1));
        let variance = (self.squares + PRIOR_PURCHASES * shop_variance) / weight;
        (mean, variance.sqrt().max(0.5))
    }
}

impl Detector {
    /// Creates a detector without any history.
    pub fn new(times: TimeResolution) -> Detector {
        Detector {
            times,
            customers: HashMap::new(),
            shop: AmountStats::default(),
            seen: 0,
            flagged: 0,
            traces: BTreeMap::new(),
        }
    }

    /// Scores one event. Only purchases can raise an alert.
    pub fn score_and_learn(&mut self, event: &ShopEvent) -> Option<Alert> {
        let CustomerAction::Transaction { amount, .. } = event.action else { return None };
        self.seen += 1;
        if !self.customers.contains_key(&event.customer) && self.customers.len() >= CUSTOMERS_MAX {
            self.evict_oldest_customers();
        }
        let habits = self.customers.entry(event.customer.clone()).or_default();
        habits.last_seen = self.seen;
        let logarithm = amount.max(0.01).ln();
        let (score, traces) = habits.score(event, logarithm, &self.shop, self.times);

        habits.recent_ms.push_back(event.time_ms);
        if habits.recent_ms.len() > BURST_MAX {
            habits.recent_ms.pop_front();
        }
        self.shop.add(logarithm);
        if score < THRESHOLD {
            habits.record_legitimate_purchase(event, logarithm);
            return None;
        }
        self.flagged += 1;
        for trace in &traces {
            *self.traces.entry(*trace).or_default() += 1;
        }
        let score = (score * 100.0).round() / 100.0;
        Some(Alert { customer: event.customer.clone(), amount, score, traces })
    }

    pub fn purchases_flagged(&self) -> u64 {
        self.flagged
    }

    pub fn purchases_checked(&self) -> u64 {
        self.seen
    }

    /// For each fraud signal, the number of flagged purchases that showed it.
    pub fn signal_counts(&self) -> &BTreeMap<FraudSignal, u64> {
        &self.traces
    }

    fn evict_oldest_customers(&mut self) {
        let mut ages: Vec<u64> = self.customers.values().map(|habits| habits.last_seen).collect();
        let middle = ages.len() / 2;
        let (_, median, _) = ages.select_nth_unstable(middle);
        let limit = *median;
        self.customers.retain(|_, habits| habits.last_seen > limit);
    }
}

fn is_night(time_ms: i64) -> bool {
    time_ms.div_euclid(3_600_000).rem_euclid(24) < 5
}

impl CustomerProfile {
    fn score(
        &self,
        event: &ShopEvent,
        logarithm: f64,
        shop: &AmountStats,
        times: TimeResolution,
    ) -> (f64, Vec<FraudSignal>) {
        let mut score = 0.0;
        let mut traces = Vec::new();
        let mut add = |trace, weight: f64| {
            if weight > 0.0 {
                score += weight;
                traces.push(trace);
            }
        };
        let acquainted = self.amounts.count >= ACQUAINTED;
        let (mean, deviation) = self.amounts.estimate_mean_and_std_dev(shop);
        // Score the amount only if the customer or the whole shop has enough purchases to compare
        // it with.
        let comparable = acquainted || shop.count >= SHOP_ACQUAINTED;
        let deviations = if comparable { (logarithm - mean) / deviation } else { 0.0 };
        add(FraudSignal::LargeAmount, (deviations - 1.5).clamp(0.0, 2.5));

        let unknown = |known: &[String], here: &Option<String>| {
            acquainted && here.as_ref().is_some_and(|here| !known.contains(here))
        };
        add(FraudSignal::NewDevice, if unknown(&self.devices, &event.device) { 1.5 } else { 0.0 });
        add(
            FraudSignal::NewCountry,
            if unknown(&self.countries, &event.country) { 1.3 } else { 0.0 },
        );

        if times == TimeResolution::DaysOnly {
            return (score, traces);
        }
        let burst = self
            .recent_ms
            .iter()
            .filter(|time_ms| (event.time_ms - **time_ms).abs() <= BURST_MS)
            .count();
        add(
            FraudSignal::Burst,
            match burst {
                0 => 0.0,
                1 => 0.6,
                2 => 1.6,
                _ => 2.6,
            },
        );
        let small = burst > 0 && deviations < -1.0;
        add(FraudSignal::SmallAmounts, if small { 1.0 } else { 0.0 });

        let usual_nights = f64::from(self.night_purchases) / f64::from(self.amounts.count.max(1));
        let unusual = acquainted && is_night(event.time_ms) && usual_nights < 0.2;
        add(FraudSignal::Night, if unusual { 1.0 } else { 0.0 });
        (score, traces)
    }

    fn record_legitimate_purchase(&mut self, event: &ShopEvent, logarithm: f64) {
        self.amounts.add(logarithm);
        self.night_purchases += u32::from(is_night(event.time_ms));
        for (known, here) in
            [(&mut self.devices, &event.device), (&mut self.countries, &event.country)]
        {
            if let Some(here) = here
                && !known.contains(here)
            {
                if known.len() >= PLACES_MAX {
                    known.remove(0);
                }
                known.push(here.clone());
            }
        }
    }
}

impl fmt::Display for Alert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} paid {:.2}:", self.customer, self.amount)?;
        for (place, trace) in self.traces.iter().enumerate() {
            let words = match trace {
                FraudSignal::LargeAmount => "unusually large amount",
                FraudSignal::NewDevice => "new device",
                FraudSignal::NewCountry => "new country",
                FraudSignal::Burst => "burst of purchases",
                FraudSignal::SmallAmounts => "small amounts",
                FraudSignal::Night => "at night",
            };
            write!(f, "{} {words}", if place == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 24 * 3_600_000;
    const NOON_MS: i64 = DAY_MS / 2;

    fn purchase(time_ms: i64, amount: f64, device: &str, country: &str) -> ShopEvent {
        ShopEvent {
            time_ms,
            customer: "c".into(),
            session: None,
            country: Some(country.into()),
            device: Some(device.into()),
            action: CustomerAction::Transaction { items: Vec::new(), amount },
        }
    }

    /// Builds a detector that has seen five ordinary purchases by the customer, all at noon.
    fn trained_detector() -> Detector {
        let mut detector = Detector::new(TimeResolution::Exact);
        for day in 0..5 {
            let amount = 90.0 + 5.0 * day as f64;
            let ordinary = purchase(day * DAY_MS + NOON_MS, amount, "phone", "BR");
            assert_eq!(detector.score_and_learn(&ordinary), None);
        }
        detector
    }

    #[test]
    fn a_purchase_with_at_most_one_fraud_signal_is_not_flagged() {
        let day = 10 * DAY_MS;
        for event in [
            purchase(day + NOON_MS, 110.0, "phone", "BR"),
            purchase(day + NOON_MS, 110.0, "new phone", "BR"),
            purchase(day + NOON_MS, 110.0, "phone", "PT"),
            purchase(day + 3_600_000, 110.0, "phone", "BR"),
        ] {
            assert_eq!(trained_detector().score_and_learn(&event), None);
        }
    }

    #[test]
    fn an_account_that_was_taken_over_is_flagged() {
        let alert = trained_detector()
            .score_and_learn(&purchase(10 * DAY_MS + NOON_MS, 2500.0, "other", "US"))
            .unwrap();
        assert_eq!(
            alert.traces,
            [FraudSignal::LargeAmount, FraudSignal::NewDevice, FraudSignal::NewCountry]
        );
        assert!(alert.to_string().contains("new device"));
    }

    #[test]
    fn small_purchases_in_a_row_are_flagged_and_not_learned() {
        let mut detector = trained_detector();
        let flagged = (0..8)
            .filter(|step| {
                let time_ms = 10 * DAY_MS + NOON_MS + step * 20_000;
                detector.score_and_learn(&purchase(time_ms, 5.0, "phone", "BR")).is_some()
            })
            .count();
        assert_eq!(flagged, 6);
        assert_eq!(detector.purchases_flagged(), 6);
        let normal = purchase(11 * DAY_MS + NOON_MS, 110.0, "phone", "BR");
        assert_eq!(detector.score_and_learn(&normal), None);
    }

    #[test]
    fn date_only_timestamps_raise_no_burst_or_night_signal() {
        let mut detector = Detector::new(TimeResolution::DaysOnly);
        for _ in 0..10 {
            assert_eq!(
                detector.score_and_learn(&purchase(10 * DAY_MS, 100.0, "phone", "BR")),
                None
            );
        }
    }

    #[test]
    fn the_first_purchase_of_a_new_customer_is_not_flagged() {
        let mut detector = Detector::new(TimeResolution::Exact);
        assert_eq!(detector.score_and_learn(&purchase(0, 900.0, "a", "BR")), None);
    }
}
