//! The state of the `live-analytics` consumer group: its aggregates, and the recent events that the
//! web console shows.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use serde::Serialize;
use util::locks::lock;

use crate::analytics::Analytics;
use crate::event::{CustomerAction, PublishedEvent, ShopEvent};
use crate::ledger::RecordPosition;
use crate::readback::LiveDeliveryCheck;

/// How many recent events are shown.
const LAST_EVENTS: usize = 6;

/// A customer's action, formatted for display.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RecentAction {
    /// The customer ID.
    pub customer: String,
    /// The action's verb: `looked at`, `put into the cart` or `bought`.
    pub did: &'static str,
    /// The product names to display, with the total amount if the action is a purchase.
    pub what: String,
}

/// The shop's sales statistics, plus the recent customer actions that the web console shows.
pub(crate) struct SalesProcessor {
    pub analytics: Analytics,
    readback: Arc<Mutex<LiveDeliveryCheck>>,
    /// The latest customer actions, the newest first.
    pub last: VecDeque<RecentAction>,
    /// Customer and product of the last purchase.
    pub buyer: Option<(String, String)>,
}

impl SalesProcessor {
    pub(crate) fn new(readback: Arc<Mutex<LiveDeliveryCheck>>) -> Self {
        Self { analytics: Analytics::new(), readback, last: VecDeque::new(), buyer: None }
    }

    pub(crate) fn observe(
        &mut self,
        published: &PublishedEvent,
        place: RecordPosition,
        second: u64,
    ) {
        self.analytics.observe(&published.event, second);
        lock(&self.readback).record_consumed(published.sequence, place);
        if let CustomerAction::Transaction { items, .. } = &published.event.action
            && let Some(first) = items.first().filter(|it| !it.product.is_empty())
        {
            self.buyer = Some((published.event.customer.clone(), first.product.clone()));
        }
        self.last.push_front(RecentAction::of(&published.event));
        self.last.truncate(LAST_EVENTS);
    }
}

impl RecentAction {
    fn of(event: &ShopEvent) -> Self {
        let (did, what) = match &event.action {
            CustomerAction::Click { product } => ("looked at", product.clone()),
            CustomerAction::CartAddition { item } => ("put into the cart", item.product.clone()),
            CustomerAction::Transaction { items, amount } => {
                let names: Vec<&str> = items.iter().map(|it| it.product.as_str()).collect();
                ("bought", format!("{}, {amount:.2}", names.join(" and ")))
            }
        };
        Self { customer: event.customer.clone(), did, what }
    }
}
