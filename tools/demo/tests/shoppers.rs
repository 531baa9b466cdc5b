//! Tests of the generated shoppers and the accuracy of the three event processors, without a
//! cluster.

use std::collections::{BTreeMap, HashMap};

use demo::{
    Analytics, CustomerAction, Detector, FRAUD_SHARE, FraudPattern, LabelledEvent, Recommender,
    ShopperGenerator, TimeResolution, Topic,
};

const EVENTS: usize = 30_000;

fn generate_events(seed: u64) -> Vec<LabelledEvent> {
    ShopperGenerator::new(seed, EVENTS as u64).take(EVENTS).collect()
}

fn purchases(day: &[LabelledEvent]) -> impl Iterator<Item = &LabelledEvent> {
    day.iter().filter(|planned| planned.event.topic() == Topic::Transactions)
}

#[test]
fn generated_events_are_determined_by_the_seed() {
    assert_eq!(generate_events(1), generate_events(1));
    assert_ne!(generate_events(1), generate_events(2));
}

#[test]
fn time_never_runs_backwards() {
    assert!(
        generate_events(3).windows(2).all(|pair| pair[0].event.time_ms <= pair[1].event.time_ms)
    );
}

#[test]
fn clicks_outnumber_cart_additions_which_outnumber_purchases() {
    let day = generate_events(4);
    let count = |topic| day.iter().filter(|planned| planned.event.topic() == topic).count();
    let (clicks, carts, purchases) =
        (count(Topic::Clicks), count(Topic::CartAdditions), count(Topic::Transactions));
    assert!(
        clicks > 3 * carts && carts > purchases && purchases > 500,
        "{clicks} {carts} {purchases}"
    );
}

#[test]
fn a_few_products_get_most_of_the_clicks() {
    let mut clicks: HashMap<String, u64> = HashMap::new();
    for planned in generate_events(5) {
        if let CustomerAction::Click { product } = planned.event.action {
            *clicks.entry(product).or_default() += 1;
        }
    }
    let mut counts: Vec<u64> = clicks.into_values().collect();
    counts.sort_unstable_by(|a, b| b.cmp(a));
    let all: u64 = counts.iter().sum();
    let top: u64 = counts.iter().take(counts.len() / 5).sum();
    assert!(top * 2 > all, "the most popular fifth got {top} of {all} clicks");
    assert!(counts.len() > 80, "only {} products were ever clicked", counts.len());
}

#[test]
fn fraud_occurs_at_the_expected_rate_and_in_every_pattern() {
    let day = generate_events(6);
    let mut patterns: BTreeMap<FraudPattern, u64> = BTreeMap::new();
    purchases(&day).filter_map(|p| p.label).for_each(|l| *patterns.entry(l).or_default() += 1);
    let frauds: u64 = patterns.values().sum();
    let share = frauds as f64 / purchases(&day).count() as f64;
    assert!((share - FRAUD_SHARE).abs() < 0.015, "the share of fraud is {share}");
    assert_eq!(patterns.len(), FraudPattern::ALL.len(), "{patterns:?}");
}

#[test]
fn records_do_not_reveal_their_fraud_label() {
    let day = generate_events(7);
    let keys = |planned: &LabelledEvent| -> Vec<String> {
        let value = serde_json::to_value(&planned.event).unwrap();
        value.as_object().unwrap().keys().cloned().collect()
    };
    let fraud = purchases(&day).find(|planned| planned.label.is_some()).unwrap();
    let honest = purchases(&day).find(|planned| planned.label.is_none()).unwrap();
    assert_eq!(keys(fraud), keys(honest));
    assert!(!serde_json::to_string(&fraud.event).unwrap().contains("raud"));
}

#[test]
fn the_detector_is_far_better_than_chance_and_not_perfect() {
    let (mut hits, mut flagged, mut frauds) = (0.0, 0.0, 0.0);
    for seed in 100..106 {
        let mut detector = Detector::new(TimeResolution::Exact);
        for planned in generate_events(seed) {
            let fraud = f64::from(u8::from(planned.label.is_some()));
            let alert = f64::from(u8::from(detector.score_and_learn(&planned.event).is_some()));
            frauds += fraud;
            flagged += alert;
            hits += fraud * alert;
        }
    }
    let (precision, recall) = (hits / flagged, hits / frauds);
    assert!((0.6..0.98).contains(&precision), "precision {precision}");
    assert!((0.5..0.95).contains(&recall), "recall {recall}");
}

#[test]
fn analytics_finds_the_carts_that_were_really_abandoned() {
    let mut shoppers = ShopperGenerator::new(8, EVENTS as u64);
    let mut analytics = Analytics::new();
    let mut revenue = 0.0;
    for planned in shoppers.by_ref().take(EVENTS) {
        if let CustomerAction::Transaction { amount, .. } = planned.event.action {
            revenue += amount;
        }
        analytics.observe(&planned.event, 0);
    }
    let report = analytics.report(30.0);
    let funnel = report.funnel.unwrap();
    let truth = shoppers.counts().abandoned_carts;
    // Allow a small error, because carts still open at the end may or may not count as abandoned.
    let difference = truth.abs_diff(funnel.abandoned_carts);
    assert!(difference <= 10, "{} found, {truth} planned", funnel.abandoned_carts);
    assert!((report.revenue - revenue).abs() < 0.02);
    assert_eq!(report.events, EVENTS as u64);
}

#[test]
fn products_bought_together_are_recommended() {
    let mut recommendations = Recommender::new();
    for planned in generate_events(9) {
        recommendations.observe(&planned.event);
    }
    let report = recommendations.report();
    assert!(report.top.len() >= 5, "{report:?}");
    assert!(report.top.iter().all(|pair| pair.lift > 1.0 && pair.together >= 3));
    assert!(report.bought_together.iter().all(|product| product.offers.len() <= 5));
}
