//! Live analytics: event counts, revenue, and the conversion funnel.
//!
//! The events of one visit arrive on three topics in any order, so nothing here depends on
//! ordering: each visit accumulates its events, and cart abandonment is evaluated at query time.

use std::collections::{HashMap, VecDeque};

use serde::Serialize;

use crate::counting::BoundedCounter;
use crate::event::{CustomerAction, ShopEvent};

/// A cart without a purchase counts as abandoned after half an hour of event time.
const ABANDONED_AFTER_MS: i64 = 30 * 60 * 1000;

/// The maximum number of visits in memory. Beyond it, the oldest are added to the totals and
/// evicted.
const VISITS_MAX: usize = 100_000;

const PRODUCTS_MAX: usize = 50_000;
const TOP_PRODUCTS: usize = 10;

/// The sliding window of the revenue rate.
const WINDOW_SECONDS: u64 = 60;

/// The state of live analytics.
#[derive(Debug)]
pub struct Analytics {
    clicks: u64,
    cart_additions: u64,
    transactions: u64,
    revenue: f64,
    /// The revenue of the last minute, as (second of processing time, revenue in that second)
    /// pairs.
    recent: VecDeque<(u64, f64)>,
    first_second: Option<u64>,
    units: BoundedCounter<String>,
    product_revenue: HashMap<String, f64>,
    hours: [u64; 24],
    visits: HashMap<u64, ShopVisit>,
    settled: Funnel,
    latest_ms: i64,
}

#[derive(Debug, Clone, Copy, Default)]
struct ShopVisit {
    last_ms: i64,
    clicked: bool,
    cart_value: f64,
    filled_cart: bool,
    bought: bool,
}

/// The conversion funnel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Funnel {
    /// The number of shop visits seen.
    pub visits: u64,
    /// Visits with a click.
    pub with_click: u64,
    /// Visits that put something into the cart.
    pub with_cart: u64,
    /// The number of shop visits with a purchase.
    pub with_purchase: u64,
    /// The number of shop visits that added products to the cart but ended without a purchase.
    pub abandoned_carts: u64,
    /// The total value of the abandoned carts.
    pub abandoned_value: f64,
    /// The number of filled carts that are neither purchased nor abandoned yet.
    pub open_carts: u64,
}

/// The units sold and the revenue of one product.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ProductSales {
    pub product: String,
    /// The number of units of the product sold.
    pub units: u64,
    /// The revenue from the product.
    pub revenue: f64,
}

/// The results of live analytics.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct AnalyticsReport {
    /// The number of shop events processed.
    pub events: u64,
    /// The average event rate over the run.
    pub events_per_second: f64,
    pub clicks: u64,
    pub cart_additions: u64,
    /// The number of purchases.
    pub transactions: u64,
    /// The total amount of all purchases.
    pub revenue: f64,
    /// Revenue per minute of processing time.
    pub revenue_per_minute: f64,
    /// What a purchase costs on average.
    pub average_purchase: f64,
    /// Best sellers by revenue.
    pub top_products: Vec<ProductSales>,
    /// The conversion funnel; null if the input has no sessions.
    pub funnel: Option<Funnel>,
    /// The share of filled carts that were abandoned; null if there were none.
    pub abandonment: Option<f64>,
    /// The hour of the day, in event time, with the most purchases. Null if there were no
    /// purchases.
    pub busiest_hour: Option<usize>,
}

impl Analytics {
    /// Creates an empty state.
    pub fn new() -> Analytics {
        Analytics {
            clicks: 0,
            cart_additions: 0,
            transactions: 0,
            revenue: 0.0,
            recent: VecDeque::new(),
            first_second: None,
            units: BoundedCounter::new(PRODUCTS_MAX),
            product_revenue: HashMap::new(),
            hours: [0; 24],
            visits: HashMap::new(),
            settled: Funnel::default(),
            latest_ms: i64::MIN,
        }
    }

    /// Processes one event. `arrival_second` is its processing time.
    pub fn observe(&mut self, event: &ShopEvent, arrival_second: u64) {
        self.first_second.get_or_insert(arrival_second);
        self.latest_ms = self.latest_ms.max(event.time_ms);
        match &event.action {
            CustomerAction::Click { .. } => self.clicks += 1,
            CustomerAction::CartAddition { .. } => self.cart_additions += 1,
            CustomerAction::Transaction { items, amount } => {
                self.transactions += 1;
                self.revenue += amount;
                self.hours[(event.time_ms.div_euclid(3_600_000)).rem_euclid(24) as usize] += 1;
                self.add_recent_revenue(*amount, arrival_second);
                for item in items.iter().filter(|item| !item.product.is_empty()) {
                    let units = item.quantity.max(0.0).round() as u64;
                    self.units.add_and_evict_rarest(item.product.clone(), units.max(1));
                    *self.product_revenue.entry(item.product.clone()).or_default() +=
                        item.quantity * item.price;
                }
                if self.product_revenue.len() > 2 * PRODUCTS_MAX {
                    let units = &self.units;
                    self.product_revenue.retain(|product, _| units.get(product.as_str()) > 0);
                }
            }
        }
        if let Some(session) = event.session {
            self.update_visit(session, event);
        }
    }

    fn add_recent_revenue(&mut self, amount: f64, second: u64) {
        match self.recent.back_mut() {
            Some((last, sum)) if *last >= second => *sum += amount,
            _ => self.recent.push_back((second, amount)),
        }
        while self.recent.front().is_some_and(|(old, _)| old + WINDOW_SECONDS <= second) {
            self.recent.pop_front();
        }
    }

    fn update_visit(&mut self, session: u64, event: &ShopEvent) {
        let visit = self.visits.entry(session).or_default();
        visit.last_ms = visit.last_ms.max(event.time_ms);
        match &event.action {
            CustomerAction::Click { .. } => visit.clicked = true,
            CustomerAction::CartAddition { item } => {
                visit.filled_cart = true;
                visit.cart_value += item.quantity * item.price;
            }
            CustomerAction::Transaction { .. } => visit.bought = true,
        }
        if self.visits.len() > VISITS_MAX {
            self.evict_oldest_visits();
        }
    }

    /// Evicts the older half of the tracked shop visits to bound memory, after adding them to the
    /// conversion funnel totals.
    fn evict_oldest_visits(&mut self) {
        let mut times: Vec<i64> = self.visits.values().map(|visit| visit.last_ms).collect();
        let (_, median, _) = times.select_nth_unstable(VISITS_MAX / 2);
        let limit_ms = *median;
        let settled = &mut self.settled;
        self.visits.retain(|_, visit| {
            let stays = visit.last_ms > limit_ms;
            if !stays {
                settled.add_visit(visit, i64::MAX);
            }
            stays
        });
    }

    /// The revenue of the last minute, extrapolated if less than a minute has passed.
    pub fn revenue_per_minute_now(&self, second: u64) -> f64 {
        let Some(first) = self.first_second else { return 0.0 };
        let span = (second.saturating_sub(first) + 1).min(WINDOW_SECONDS);
        let since = (second + 1).saturating_sub(WINDOW_SECONDS);
        let sum: f64 =
            self.recent.iter().filter(|(at, _)| *at >= since).map(|(_, amount)| amount).sum();
        sum * 60.0 / span as f64
    }

    pub fn event_count(&self) -> u64 {
        self.clicks + self.cart_additions + self.transactions
    }

    /// Revenue so far.
    pub fn revenue(&self) -> f64 {
        self.revenue
    }

    /// The conversion funnel so far.
    pub fn funnel(&self) -> Funnel {
        let mut funnel = self.settled;
        for visit in self.visits.values() {
            funnel.add_visit(visit, self.latest_ms);
        }
        funnel
    }

    /// The fraction of filled carts that were abandoned. Carts that may still be purchased are not
    /// counted.
    pub fn cart_abandonment_rate(&self) -> Option<f64> {
        let funnel = self.funnel();
        let decided = funnel.with_cart - funnel.open_carts;
        (decided > 0).then(|| funnel.abandoned_carts as f64 / decided as f64)
    }

    /// The final report of a run that lasted `seconds`.
    pub fn report(&self, seconds: f64) -> AnalyticsReport {
        let seconds = seconds.max(1.0);
        let mut sales: Vec<ProductSales> = self
            .product_revenue
            .iter()
            .map(|(product, revenue)| ProductSales {
                product: product.clone(),
                units: self.units.get(product.as_str()),
                revenue: round_to_cents(*revenue),
            })
            .collect();
        sales.sort_by(|a, b| b.revenue.total_cmp(&a.revenue).then(a.product.cmp(&b.product)));
        sales.truncate(TOP_PRODUCTS);
        let funnel = self.funnel();
        AnalyticsReport {
            events: self.event_count(),
            events_per_second: (self.event_count() as f64 / seconds * 10.0).round() / 10.0,
            clicks: self.clicks,
            cart_additions: self.cart_additions,
            transactions: self.transactions,
            revenue: round_to_cents(self.revenue),
            revenue_per_minute: round_to_cents(self.revenue * 60.0 / seconds),
            average_purchase: round_to_cents(self.revenue / self.transactions.max(1) as f64),
            top_products: sales,
            funnel: (funnel.visits > 0).then_some(Funnel {
                abandoned_value: round_to_cents(funnel.abandoned_value),
                ..funnel
            }),
            abandonment: self
                .cart_abandonment_rate()
                .map(|share| (share * 1000.0).round() / 1000.0),
            busiest_hour: (self.transactions > 0)
                .then(|| (0..24).max_by_key(|hour| self.hours[*hour]))
                .flatten(),
        }
    }
}

impl Default for Analytics {
    fn default() -> Analytics {
        Analytics::new()
    }
}

impl Funnel {
    fn add_visit(&mut self, visit: &ShopVisit, now_ms: i64) {
        self.visits += 1;
        self.with_click += u64::from(visit.clicked);
        self.with_cart += u64::from(visit.filled_cart);
        self.with_purchase += u64::from(visit.bought);
        if visit.filled_cart && !visit.bought {
            if now_ms.saturating_sub(visit.last_ms) >= ABANDONED_AFTER_MS {
                self.abandoned_carts += 1;
                self.abandoned_value += visit.cart_value;
            } else {
                self.open_carts += 1;
            }
        }
    }
}

pub(crate) fn round_to_cents(amount: f64) -> f64 {
    (amount * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::LineItem;

    fn event(session: u64, minute: i64, action: CustomerAction) -> ShopEvent {
        ShopEvent {
            time_ms: minute * 60_000,
            customer: "c".into(),
            session: Some(session),
            country: None,
            device: None,
            action,
        }
    }

    fn item(price: f64) -> LineItem {
        LineItem { product: format!("thing of {price}"), quantity: 2.0, price }
    }

    fn purchase(price: f64) -> CustomerAction {
        CustomerAction::Transaction { items: vec![item(price)], amount: 2.0 * price }
    }

    #[test]
    fn abandoned_carts_are_counted_regardless_of_event_order() {
        let click = || CustomerAction::Click { product: "x".into() };
        let mut events = [
            event(1, 0, click()),
            event(1, 1, CustomerAction::CartAddition { item: item(10.0) }),
            event(1, 2, purchase(10.0)),
            event(2, 3, click()),
            event(2, 4, CustomerAction::CartAddition { item: item(5.0) }),
            event(3, 100, click()),
            event(3, 101, CustomerAction::CartAddition { item: item(7.0) }),
        ];
        for _ in 0..events.len() {
            events.rotate_left(1);
            let mut analytics = Analytics::new();
            events.iter().for_each(|event| analytics.observe(event, 0));
            let funnel = analytics.funnel();
            assert_eq!((funnel.visits, funnel.with_cart, funnel.with_purchase), (3, 3, 1));
            assert_eq!((funnel.abandoned_carts, funnel.open_carts), (1, 1));
            assert_eq!(funnel.abandoned_value, 10.0);
            assert_eq!(analytics.cart_abandonment_rate(), Some(0.5));
        }
    }

    #[test]
    fn revenue_per_minute_covers_the_last_minute_only() {
        let mut analytics = Analytics::new();
        analytics.observe(&event(1, 0, purchase(50.0)), 0);
        assert_eq!(analytics.revenue_per_minute_now(29), 200.0);
        analytics.observe(&event(2, 0, purchase(10.0)), 100);
        assert_eq!(analytics.revenue_per_minute_now(100), 20.0);
        assert_eq!(analytics.revenue(), 120.0);
        let report = analytics.report(60.0);
        assert_eq!(report.top_products[0].product, "thing of 50");
        assert_eq!(report.top_products[0].units, 2);
    }

    #[test]
    fn memory_is_bounded_and_evicted_visits_still_count() {
        let mut analytics = Analytics::new();
        let visits = VISITS_MAX as u64 * 2;
        for session in 0..visits {
            let addition = CustomerAction::CartAddition { item: item(1.0) };
            analytics.observe(&event(session, session as i64, addition), 0);
        }
        assert!(analytics.visits.len() <= VISITS_MAX);
        assert_eq!(analytics.funnel().visits, visits);
        assert_eq!(analytics.funnel().abandoned_carts, visits - 30);
    }
}
