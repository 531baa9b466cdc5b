//! Generates fraudulent purchases, as a fixed share of all purchases. They follow four patterns and
//! resemble legitimate purchases.

use rand::RngExt;
use rand::rngs::StdRng;
use serde::Serialize;

use crate::event::{CustomerAction, LineItem, ShopEvent};

use super::{
    COUNTRIES, HOUR_MS, MINUTE_MS, SECOND_MS, ShopperGenerator, amount_of, random_device,
    sample_exponential,
};

/// The share of all purchases that are fraud.
pub const FRAUD_SHARE: f64 = 0.04;

/// Fraud starts only after this many purchases, so that the detector has some history.
const HONEST_TRANSACTIONS_MIN: u64 = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FraudPattern {
    /// Many small purchases within minutes, to find out whether a stolen card works.
    CardTesting,
    /// One or two purchases far above the customer's usual spending, typically from an unfamiliar
    /// device or country.
    AccountTakeover,
    /// Several ordinary purchases in quick succession.
    Velocity,
    /// Some larger purchases while the customer sleeps.
    Night,
}

impl FraudPattern {
    pub const ALL: [FraudPattern; 4] = [
        FraudPattern::CardTesting,
        FraudPattern::AccountTakeover,
        FraudPattern::Velocity,
        FraudPattern::Night,
    ];
}

/// The parameters of one fraud incident: the timing and amounts of its purchases, and the
/// probabilities that it uses a new device or country.
struct FraudIncident {
    first_ms: i64,
    purchases: usize,
    pause_ms: f64,
    /// The range of amounts, as multiples of the customer's mean. `None` picks the cheapest
    /// products.
    amount_factor: Option<(f64, f64)>,
    new_device: f64,
    new_country: f64,
}

/// Schedules the purchases of a new fraud incident if the share of fraudulent purchases has fallen
/// below `FRAUD_SHARE`.
pub(super) fn schedule_fraud_if_due(shop: &mut ShopperGenerator, now_ms: i64) {
    let counts = shop.counts;
    let due = (counts.transactions as f64 * FRAUD_SHARE) as u64;
    if counts.transactions < HONEST_TRANSACTIONS_MIN || counts.frauds >= due {
        return;
    }
    let victim = pick_victim(shop);
    // Pick the fraud pattern with the fewest purchases so far. A random choice would give uneven
    // shares, because the patterns generate different numbers of purchases.
    let start = shop.random.random_range(0..FraudPattern::ALL.len());
    let place = (0..FraudPattern::ALL.len())
        .map(|step| (start + step) % FraudPattern::ALL.len())
        .min_by_key(|place| shop.stolen[*place])
        .expect("there are patterns");
    let pattern = FraudPattern::ALL[place];
    let theft = random_incident(pattern, now_ms, &mut shop.random);
    shop.stolen[place] += theft.purchases as u64;
    schedule_fraud_purchases(shop, victim, pattern, theft);
}

/// Picks a random customer to defraud, preferring one with at least three purchases.
fn pick_victim(shop: &mut ShopperGenerator) -> usize {
    let count = shop.customers.len();
    let mut victim = shop.random.random_range(0..count);
    for _ in 0..5 {
        if shop.customers[victim].purchases >= 3 {
            break;
        }
        victim = shop.random.random_range(0..count);
    }
    victim
}

fn random_incident(pattern: FraudPattern, now_ms: i64, random: &mut StdRng) -> FraudIncident {
    let soon_ms = now_ms + random.random_range(0..2 * HOUR_MS);
    match pattern {
        FraudPattern::CardTesting => FraudIncident {
            first_ms: soon_ms,
            purchases: random.random_range(5..12),
            pause_ms: 25.0 * SECOND_MS as f64,
            amount_factor: None,
            new_device: 0.6,
            new_country: 0.35,
        },
        FraudPattern::AccountTakeover => FraudIncident {
            first_ms: soon_ms,
            purchases: random.random_range(1..3),
            pause_ms: 8.0 * MINUTE_MS as f64,
            amount_factor: Some((3.0, 20.0)),
            new_device: 0.85,
            new_country: 0.55,
        },
        FraudPattern::Velocity => FraudIncident {
            first_ms: soon_ms,
            purchases: random.random_range(4..8),
            pause_ms: 1.5 * MINUTE_MS as f64,
            amount_factor: Some((0.5, 2.5)),
            new_device: 0.45,
            new_country: 0.2,
        },
        FraudPattern::Night => {
            let midnight_ms = now_ms - now_ms % (24 * HOUR_MS) + 24 * HOUR_MS;
            FraudIncident {
                first_ms: midnight_ms + HOUR_MS + random.random_range(0..3 * HOUR_MS),
                purchases: random.random_range(1..4),
                pause_ms: 15.0 * MINUTE_MS as f64,
                amount_factor: Some((1.2, 5.0)),
                new_device: 0.5,
                new_country: 0.25,
            }
        }
    }
}

fn schedule_fraud_purchases(
    shop: &mut ShopperGenerator,
    victim: usize,
    pattern: FraudPattern,
    theft: FraudIncident,
) {
    let random = &mut shop.random;
    let customer = &shop.customers[victim];
    let known = customer.devices.len();
    let device = if random.random_bool(theft.new_device) {
        random_device(random)
    } else {
        customer.devices[random.random_range(0..known)].clone()
    };
    let country = if random.random_bool(theft.new_country) {
        COUNTRIES[random.random_range(0..COUNTRIES.len())].0
    } else {
        customer.country
    };
    let (id, mean_amount) = (customer.id.clone(), customer.mean_amount);
    let mut time_ms = theft.first_ms;
    for _ in 0..theft.purchases {
        let item = match theft.amount_factor {
            None => pick_item(shop, None),
            Some((low, high)) => {
                let factor = low * (high / low).powf(shop.random.random::<f64>());
                pick_item(shop, Some(mean_amount * factor))
            }
        };
        let items = vec![item];
        let amount = amount_of(&items);
        let event = ShopEvent {
            time_ms,
            customer: id.clone(),
            session: Some(shop.next_session),
            country: Some(country.to_owned()),
            device: Some(device.clone()),
            action: CustomerAction::Transaction { items, amount },
        };
        shop.next_session += 1;
        shop.schedule_event(event, Some(pattern));
        let pause_ms = theft.pause_ms * (0.3 + 0.7 * sample_exponential(&mut shop.random));
        time_ms += SECOND_MS + pause_ms as i64;
    }
}

/// Picks an item that costs about `amount`, or a cheap one for `None`.
fn pick_item(shop: &mut ShopperGenerator, amount: Option<f64>) -> LineItem {
    let number = match amount {
        None => shop.catalogue.sample_cheap(&mut shop.random),
        Some(amount) => shop.catalogue.closest_by_price(amount),
    };
    let product = &shop.catalogue.products[number];
    let quantity = amount.map_or(1.0, |amount| (amount / product.price).round().clamp(1.0, 5.0));
    LineItem { product: product.name.to_owned(), quantity, price: product.price }
}
