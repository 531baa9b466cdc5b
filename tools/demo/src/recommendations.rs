//! Recommends products that are bought together more often than expected by chance.
//!
//! The lift of a pair is how many times more often both are in one purchase than if customers chose
//! independently: `purchases(a and b) * purchases / (purchases(a) * purchases(b))`.

use std::collections::{BTreeSet, HashMap};

use serde::Serialize;

use crate::counting::BoundedCounter;
use crate::event::{CustomerAction, ShopEvent};

const PRODUCTS_MAX: usize = 50_000;
const PAIRS_MAX: usize = 300_000;

/// Only this many products of a purchase count, because the number of pairs grows quadratically.
const BASKET_MAX: usize = 40;

/// The minimum number of purchases that must contain both products of a pair before the pair is
/// recommended.
const SUPPORT_MIN: u64 = 3;

const PER_PRODUCT: usize = 5;
const TOP_PAIRS: usize = 10;
const TOP_PRODUCTS: usize = 10;

#[derive(Debug)]
pub struct Recommender {
    purchases: u64,
    numbers: HashMap<String, u32>,
    names: Vec<String>,
    products: BoundedCounter<u32>,
    pairs: BoundedCounter<(u32, u32)>,
}

/// Two products bought together.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ProductPair {
    /// One of the two products that were bought together.
    pub product: String,
    /// The product that was bought together with `product`.
    pub with: String,
    /// The number of purchases that contain both products.
    pub together: u64,
    /// The pair's lift: how often the two products are bought together, divided by how often chance
    /// alone would predict.
    pub lift: f64,
}

/// A product to recommend to the buyers of another product.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RecommendedProduct {
    /// The name of the recommended product.
    pub product: String,
    /// The number of purchases that contain both products.
    pub together: u64,
    /// The lift: how often the recommended product and the purchased product are bought together,
    /// divided by how often chance alone would predict.
    pub lift: f64,
}

/// A product and the other products to recommend to its buyers.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ProductRecommendations {
    pub product: String,
    /// The products to recommend with `product`, the most strongly associated (highest lift) first.
    pub offers: Vec<RecommendedProduct>,
}

/// The results of the recommender.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RecommendationsReport {
    /// The number of purchases that the recommender processed.
    pub purchases: u64,
    /// The number of distinct product pairs being counted.
    pub pairs: u64,
    /// The product pairs whose joint purchases exceed chance most significantly.
    pub top: Vec<ProductPair>,
    /// The recommendations for each of the best-selling products.
    pub bought_together: Vec<ProductRecommendations>,
    /// An upper bound on how much a product pair's count is too low. Counts can be too low because
    /// rare pairs are evicted to bound memory.
    pub count_error_max: u64,
}

impl Recommender {
    /// Creates an empty state.
    pub fn new() -> Recommender {
        Recommender {
            purchases: 0,
            numbers: HashMap::new(),
            names: Vec::new(),
            products: BoundedCounter::new(PRODUCTS_MAX),
            pairs: BoundedCounter::new(PAIRS_MAX),
        }
    }

    /// Processes one event. Only purchases matter.
    pub fn observe(&mut self, event: &ShopEvent) {
        let CustomerAction::Transaction { items, .. } = &event.action else { return };
        let basket: BTreeSet<u32> = items
            .iter()
            .filter_map(|item| self.intern_product(&item.product))
            .take(BASKET_MAX)
            .collect();
        self.purchases += 1;
        for product in &basket {
            self.products.add_and_evict_rarest(*product, 1);
        }
        for one in &basket {
            for other in basket.range(one + 1..) {
                self.pairs.add_and_evict_rarest((*one, *other), 1);
            }
        }
    }

    /// Returns `None` for a new product once the table is full.
    fn intern_product(&mut self, product: &str) -> Option<u32> {
        if let Some(number) = self.numbers.get(product) {
            return Some(*number);
        }
        if self.names.len() >= PRODUCTS_MAX {
            return None;
        }
        let number = self.names.len() as u32;
        self.names.push(product.to_owned());
        self.numbers.insert(product.to_owned(), number);
        Some(number)
    }

    fn lift(&self, one: u32, other: u32, together: u64) -> f64 {
        let expected = self.products.get(&one) as f64 * self.products.get(&other) as f64
            / self.purchases as f64;
        if expected > 0.0 { together as f64 / expected } else { 0.0 }
    }

    /// Up to five products to recommend to buyers of `product`, best first.
    pub fn recommend_for(&self, product: &str) -> Vec<RecommendedProduct> {
        let Some(number) = self.numbers.get(product).copied() else { return Vec::new() };
        let mut offers: Vec<RecommendedProduct> = self
            .frequent_pairs()
            .filter_map(|((one, other), together)| {
                let with = match number {
                    number if number == one => other,
                    number if number == other => one,
                    _ => return None,
                };
                let product = self.names[with as usize].clone();
                Some(RecommendedProduct {
                    product,
                    together,
                    lift: round_to_hundredths(self.lift(one, other, together)),
                })
            })
            .filter(|offer| offer.lift > 1.0)
            .collect();
        offers.sort_by(|a, b| b.lift.total_cmp(&a.lift).then(a.product.cmp(&b.product)));
        offers.truncate(PER_PRODUCT);
        offers
    }

    fn frequent_pairs(&self) -> impl Iterator<Item = ((u32, u32), u64)> {
        self.pairs
            .iter()
            .filter(|(_, together)| *together >= SUPPORT_MIN)
            .map(|(pair, together)| (*pair, together))
    }

    /// The final report.
    pub fn report(&self) -> RecommendationsReport {
        // Rank the product pairs by how many standard deviations their count exceeds the count
        // expected by chance. Ranking by the ratio of the two counts (the lift) would favour rare
        // pairs.
        let mut pairs: Vec<(f64, ProductPair)> = self
            .frequent_pairs()
            .map(|((one, other), together)| {
                let lift = self.lift(one, other, together);
                let expected = together as f64 / lift.max(f64::MIN_POSITIVE);
                let excess = (together as f64 - expected) / expected.sqrt();
                let (product, with) =
                    (self.names[one as usize].clone(), self.names[other as usize].clone());
                (excess, ProductPair { product, with, together, lift: round_to_hundredths(lift) })
            })
            .filter(|(_, pair)| pair.lift > 1.0)
            .collect();
        pairs.sort_by(|a, b| b.0.total_cmp(&a.0).then(a.1.product.cmp(&b.1.product)));
        pairs.truncate(TOP_PAIRS);

        let mut products: Vec<(u32, u64)> =
            self.products.iter().map(|(product, count)| (*product, count)).collect();
        products.sort_by_key(|(product, count)| (std::cmp::Reverse(*count), *product));
        let bought_together = products
            .into_iter()
            .map(|(number, _)| self.names[number as usize].as_str())
            .map(|product| ProductRecommendations {
                product: product.to_owned(),
                offers: self.recommend_for(product),
            })
            .take(TOP_PRODUCTS)
            .filter(|product| !product.offers.is_empty())
            .collect();
        RecommendationsReport {
            purchases: self.purchases,
            pairs: self.pairs.iter().count() as u64,
            top: pairs.into_iter().map(|(_, pair)| pair).collect(),
            bought_together,
            count_error_max: self.pairs.max_undercount(),
        }
    }
}

impl Default for Recommender {
    fn default() -> Recommender {
        Recommender::new()
    }
}

fn round_to_hundredths(number: f64) -> f64 {
    (number * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::LineItem;

    fn purchase_of(products: &[&str]) -> ShopEvent {
        let items = products
            .iter()
            .map(|product| LineItem { product: (*product).into(), quantity: 1.0, price: 1.0 })
            .collect();
        ShopEvent {
            time_ms: 0,
            customer: "c".into(),
            session: None,
            country: None,
            device: None,
            action: CustomerAction::Transaction { items, amount: 1.0 },
        }
    }

    #[test]
    fn lift_is_relative_to_chance_and_offers_are_sorted_best_first() {
        let mut recommendations = Recommender::new();
        for _ in 0..10 {
            recommendations.observe(&purchase_of(&["phone", "case", "phone"]));
            recommendations.observe(&purchase_of(&["bread", "butter"]));
        }
        for _ in 0..20 {
            recommendations.observe(&purchase_of(&["bread", "phone"]));
            recommendations.observe(&purchase_of(&["bread"]));
        }
        let offers = recommendations.recommend_for("phone");
        // Of 60 purchases, 30 contain a phone, 10 a case and 10 both. The expected lift is
        // therefore 10 * 60 / (30 * 10) = 2.
        assert_eq!(
            offers,
            [RecommendedProduct { product: "case".into(), together: 10, lift: 2.0 }]
        );
        let report = recommendations.report();
        assert_eq!((report.purchases, report.pairs), (60, 3));
        assert_eq!((report.top[0].lift, report.top.len()), (2.0, 2));
    }

    #[test]
    fn rare_pairs_are_not_offered_and_large_baskets_are_truncated() {
        let mut recommendations = Recommender::new();
        recommendations.observe(&purchase_of(&["a", "b"]));
        assert!(recommendations.recommend_for("a").is_empty());
        assert!(recommendations.recommend_for("unknown").is_empty());

        let names: Vec<String> = (0..500).map(|number| number.to_string()).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        recommendations.observe(&purchase_of(&names));
        assert_eq!(recommendations.pairs.iter().count(), 1 + BASKET_MAX * (BASKET_MAX - 1) / 2);
    }
}
