//! Generates an endless stream of shopper events in event-time order, reproducible from a seed.
//!
//! Customers visit by the hour of the day, click by popularity, fill carts, abandon many of them
//! and buy the rest. A fixed share of all purchases is fraud. Legitimate customers also behave
//! unusually (new phones, travel, gifts, repeat orders within minutes, shopping at night), so that
//! no detector can separate the two perfectly.
//!
//! The fraud label is returned separately from the event, and the publisher never writes it to a
//! record.

mod catalogue;
mod fraudsters;

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::Serialize;

use crate::event::{CustomerAction, LineItem, ShopEvent};

use catalogue::{Catalogue, Zipf};

pub use fraudsters::{FRAUD_SHARE, FraudPattern};

/// The start of the shop's simulated time, in milliseconds since 1970: Monday, 2 March 2026 at
/// 8:00.
const OPENING_MS: i64 = 1_772_438_400_000;

const SECOND_MS: i64 = 1_000;
const MINUTE_MS: i64 = 60 * SECOND_MS;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// The average number of shop visits per customer per day.
const VISITS_PER_DAY: f64 = 1.0;

/// The share of filled carts that are abandoned.
const ABANDONMENT: f64 = 0.55;

/// Products above this price are bought one at a time.
const SEVERAL_BELOW: f64 = 260.0;

/// The relative traffic in each hour. The daytime average is about 1.
const HOURS: [f64; 24] = [
    0.25, 0.12, 0.06, 0.05, 0.05, 0.10, 0.30, 0.60, 0.9, 1.1, 1.2, 1.2, 1.3, 1.2, 1.1, 1.1, 1.1,
    1.1, 1.2, 1.4, 1.6, 1.6, 1.2, 0.6,
];

const COUNTRIES: [(&str, f64); 6] =
    [("BR", 0.72), ("AR", 0.08), ("PT", 0.07), ("CL", 0.06), ("UY", 0.04), ("US", 0.03)];

/// One customer and their habits.
#[derive(Debug)]
struct Customer {
    id: String,
    country: &'static str,
    devices: Vec<String>,
    category: &'static str,
    /// The customer's typical spending, relative to the average customer's.
    generosity: f64,
    sleeps_at_night: bool,
    /// The number of purchases that the customer has made, over which `mean_amount` is averaged.
    purchases: u32,
    mean_amount: f64,
}

/// A scheduled event with its fraud label.
#[derive(Debug, Clone, PartialEq)]
pub struct LabelledEvent {
    pub event: ShopEvent,
    /// The fraud that this purchase is part of, if it is one.
    pub label: Option<FraudPattern>,
}

/// An endless, reproducible sequence of events in the order of their times.
pub struct ShopperGenerator {
    random: StdRng,
    catalogue: Catalogue,
    customers: Vec<Customer>,
    activity: Zipf,
    next_visit_ms: i64,
    next_session: u64,
    upcoming: BinaryHeap<Reverse<ScheduledEvent>>,
    planned: u64,
    counts: GeneratedCounts,
    /// The number of fraudulent purchases generated for each fraud pattern.
    stolen: [u64; FraudPattern::ALL.len()],
}

/// The numbers of purchases, frauds and abandoned carts generated so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct GeneratedCounts {
    /// Purchases, fraud included.
    pub transactions: u64,
    /// Purchases that are fraud.
    pub frauds: u64,
    /// The number of shop visits that added products to the cart but ended without a purchase.
    pub abandoned_carts: u64,
}

struct ScheduledEvent {
    time_ms: i64,
    order: u64,
    planned: LabelledEvent,
}

impl PartialEq for ScheduledEvent {
    fn eq(&self, other: &ScheduledEvent) -> bool {
        self.order == other.order
    }
}

impl Eq for ScheduledEvent {}

impl PartialOrd for ScheduledEvent {
    fn partial_cmp(&self, other: &ScheduledEvent) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ScheduledEvent {
    fn cmp(&self, other: &ScheduledEvent) -> std::cmp::Ordering {
        (self.time_ms, self.order).cmp(&(other.time_ms, other.order))
    }
}

impl ShopperGenerator {
    /// Creates a shopper generator with enough customers for about `expected_events` events, at
    /// several purchases each.
    pub fn new(seed: u64, expected_events: u64) -> ShopperGenerator {
        let mut random = StdRng::seed_from_u64(seed);
        let catalogue = Catalogue::new(&mut random);
        let count = (expected_events / 400).clamp(60, 20_000) as usize;
        let customers = (1..=count).map(|number| Customer::new(number, &mut random)).collect();
        ShopperGenerator {
            random,
            catalogue,
            customers,
            activity: Zipf::new(count, 0.5),
            next_visit_ms: OPENING_MS,
            next_session: 1,
            upcoming: BinaryHeap::new(),
            planned: 0,
            counts: GeneratedCounts::default(),
            stolen: [0; FraudPattern::ALL.len()],
        }
    }

    /// The numbers of purchases, frauds and abandoned carts generated, including those scheduled
    /// but not yet emitted.
    pub fn counts(&self) -> GeneratedCounts {
        self.counts
    }

    fn schedule_event(&mut self, event: ShopEvent, label: Option<FraudPattern>) {
        if let CustomerAction::Transaction { .. } = event.action {
            self.counts.transactions += 1;
            self.counts.frauds += u64::from(label.is_some());
        }
        self.planned += 1;
        self.upcoming.push(Reverse(ScheduledEvent {
            time_ms: event.time_ms,
            order: self.planned,
            planned: LabelledEvent { event, label },
        }));
    }

    /// Starts a visit and schedules all of its events.
    fn schedule_next_visit(&mut self) {
        let time_ms = self.next_visit_ms;
        let hour = (time_ms / HOUR_MS % 24) as usize;
        let visits_per_ms = self.customers.len() as f64 * VISITS_PER_DAY / (24 * HOUR_MS) as f64;
        let pause_ms = sample_exponential(&mut self.random) / (visits_per_ms * HOURS[hour]);
        self.next_visit_ms += pause_ms.max(1.0) as i64;

        let mut customer = self.activity.sample(&mut self.random);
        // Before 6:00, pick another customer if this one does not shop at night, so that most night
        // visits come from habitual night shoppers.
        for _ in 0..4 {
            if hour < 6 && self.customers[customer].sleeps_at_night {
                customer = self.activity.sample(&mut self.random);
            }
        }
        let bought_ms = self.schedule_visit_events(customer, time_ms);
        if let Some(bought_ms) = bought_ms
            && self.random.random_bool(0.04)
        {
            // Schedule a second visit by this customer a few minutes after the purchase.
            let again_ms = bought_ms + self.random.random_range(2..10) * MINUTE_MS;
            self.schedule_visit_events(customer, again_ms);
        }
        fraudsters::schedule_fraud_if_due(self, time_ms);
    }

    /// Generates one session. Returns the time of its purchase, if any.
    fn schedule_visit_events(&mut self, customer: usize, start_ms: i64) -> Option<i64> {
        let session = self.next_session;
        self.next_session += 1;
        let (country, device) = self.pick_country_and_device(customer);
        let mut time_ms = start_ms;
        let mut cart: Vec<LineItem> = Vec::new();
        let clicks = 1 + (sample_exponential(&mut self.random) * 7.0) as usize;
        let visitor = &self.customers[customer];
        let base = ShopEvent {
            time_ms,
            customer: visitor.id.clone(),
            session: Some(session),
            country: Some(country.to_owned()),
            device: Some(device),
            action: CustomerAction::Click { product: String::new() },
        };
        let (category, generosity) = (visitor.category, visitor.generosity);
        let mut wanted: Option<usize> = None;
        for _ in 0..clicks.min(40) {
            time_ms += SECOND_MS + (sample_exponential(&mut self.random) * 25_000.0) as i64;
            let follows = wanted.take();
            let product = follows.unwrap_or_else(|| self.pick_product(category));
            let chosen = self.catalogue.products[product].clone();
            let click = CustomerAction::Click { product: chosen.name.to_owned() };
            self.schedule_event(ShopEvent { time_ms, action: click, ..base.clone() }, None);
            // Expensive products are added to the cart less often, especially by low spenders.
            let reach = (600.0 * generosity / chosen.price).min(1.0);
            let temptation = if follows.is_some() { 0.65 } else { 0.05 + 0.17 * reach };
            if self.random.random_bool(temptation) && cart.len() < 10 {
                time_ms += SECOND_MS + (sample_exponential(&mut self.random) * 8_000.0) as i64;
                let quantity = self.sample_quantity(chosen.price);
                let item =
                    LineItem { product: chosen.name.to_owned(), quantity, price: chosen.price };
                cart.push(item.clone());
                let addition = CustomerAction::CartAddition { item };
                self.schedule_event(ShopEvent { time_ms, action: addition, ..base.clone() }, None);
                let companion = self.random.random_range(0..chosen.companions.len());
                wanted = Some(chosen.companions[companion]);
            }
        }
        if cart.is_empty() {
            return None;
        }
        if self.random.random_bool(ABANDONMENT) {
            self.counts.abandoned_carts += 1;
            return None;
        }
        time_ms += 10 * SECOND_MS + (sample_exponential(&mut self.random) * 60_000.0) as i64;
        let amount = amount_of(&cart);
        self.customers[customer].record_purchase(amount);
        let purchase = CustomerAction::Transaction { items: cart, amount };
        self.schedule_event(ShopEvent { time_ms, action: purchase, ..base }, None);
        Some(time_ms)
    }

    fn pick_product(&mut self, category: &str) -> usize {
        if self.random.random_bool(0.45) {
            self.catalogue.sample_in_category(category, &mut self.random)
        } else {
            self.catalogue.sample_by_popularity(&mut self.random)
        }
    }

    /// Only cheap products are bought in multiples.
    fn sample_quantity(&mut self, price: f64) -> f64 {
        if price > SEVERAL_BELOW {
            return 1.0;
        }
        match self.random.random::<f64>() {
            drawn if drawn < 0.88 => 1.0,
            drawn if drawn < 0.97 => 2.0,
            _ => f64::from(self.random.random_range(3..9)),
        }
    }

    /// Customers occasionally travel or use a new device.
    fn pick_country_and_device(&mut self, customer: usize) -> (&'static str, String) {
        let customer = &mut self.customers[customer];
        let country = if self.random.random_bool(0.03) {
            COUNTRIES[self.random.random_range(0..COUNTRIES.len())].0
        } else {
            customer.country
        };
        if self.random.random_bool(0.015) {
            customer.devices.push(random_device(&mut self.random));
        }
        // Usually pick the customer's newest device.
        let newest = customer.devices.len() - 1;
        let chosen = if self.random.random_bool(0.75) {
            newest
        } else {
            self.random.random_range(0..=newest)
        };
        (country, customer.devices[chosen].clone())
    }
}

impl Iterator for ShopperGenerator {
    type Item = LabelledEvent;

    fn next(&mut self) -> Option<LabelledEvent> {
        while self.upcoming.peek().is_none_or(|next| next.0.time_ms >= self.next_visit_ms) {
            self.schedule_next_visit();
        }
        self.upcoming.pop().map(|next| next.0.planned)
    }
}

impl Customer {
    fn new(number: usize, random: &mut StdRng) -> Customer {
        let mut drawn = random.random::<f64>();
        let country = COUNTRIES
            .iter()
            .find(|(_, share)| {
                drawn -= share;
                drawn < 0.0
            })
            .unwrap_or(&COUNTRIES[0])
            .0;
        let categories = ["phones", "computers", "kitchen", "books", "sports", "fashion", "toys"];
        Customer {
            id: format!("customer-{number:05}"),
            country,
            devices: (0..random.random_range(1..3)).map(|_| random_device(random)).collect(),
            category: categories[random.random_range(0..categories.len())],
            generosity: (sample_normal(random) * 0.7).exp(),
            sleeps_at_night: random.random_bool(0.85),
            purchases: 0,
            mean_amount: 150.0,
        }
    }

    fn record_purchase(&mut self, amount: f64) {
        self.purchases += 1;
        self.mean_amount += (amount - self.mean_amount) / f64::from(self.purchases);
    }
}

fn amount_of(items: &[LineItem]) -> f64 {
    let sum: f64 = items.iter().map(|item| item.quantity * item.price).sum();
    (sum * 100.0).round() / 100.0
}

fn random_device(random: &mut StdRng) -> String {
    let kinds = ["android", "iphone", "windows", "mac", "linux"];
    format!(
        "{}-{:06x}",
        kinds[random.random_range(0..kinds.len())],
        random.random_range(0..1 << 24)
    )
}

/// Samples the exponential distribution with mean 1.
fn sample_exponential(random: &mut StdRng) -> f64 {
    -(1.0 - random.random::<f64>()).ln()
}

/// Samples the standard normal distribution, with the Box-Muller transform.
fn sample_normal(random: &mut StdRng) -> f64 {
    let radius = (2.0 * sample_exponential(random)).sqrt();
    radius * (std::f64::consts::TAU * random.random::<f64>()).cos()
}
