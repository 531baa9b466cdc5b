//! The shop's events and their three topics.

use serde::{Deserialize, Serialize};

/// The shop's three topics, in the order in which a customer's visit produces to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Topic {
    /// Clicks on product pages.
    Clicks,
    /// Products put into the cart.
    CartAdditions,
    /// Completed purchases.
    Transactions,
}

impl Topic {
    pub const ALL: [Topic; 3] = [Topic::Clicks, Topic::CartAdditions, Topic::Transactions];

    /// The topic's name in the cluster.
    pub fn name(self) -> &'static str {
        match self {
            Topic::Clicks => "cliques_do_site",
            Topic::CartAdditions => "adicoes_ao_carrinho",
            Topic::Transactions => "transacoes_concluidas",
        }
    }

    /// Looks up a topic by its name in the cluster.
    pub fn from_name(name: &str) -> Option<Topic> {
        Topic::ALL.into_iter().find(|topic| topic.name() == name)
    }

    /// The topic's index in [`Topic::ALL`].
    pub fn index(self) -> usize {
        self as usize
    }
}

/// A customer action in the demo shop: a click, a cart addition or a purchase.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShopEvent {
    /// The event time in milliseconds since 1970. The shop's simulated clock may run faster than
    /// real time.
    pub time_ms: i64,
    /// The customer ID. It is also the record key, which keeps a customer's events in order within
    /// a topic.
    pub customer: String,
    /// The ID of the visit, if the input has sessions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    /// Where the customer is, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub country: Option<String>,
    /// The device that the customer used, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
    /// What the customer did.
    #[serde(flatten)]
    pub action: CustomerAction,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum CustomerAction {
    /// The customer viewed a product.
    Click { product: String },
    /// The customer added a product to the cart.
    CartAddition {
        /// The product and its quantity.
        item: LineItem,
    },
    /// The customer completed a purchase.
    Transaction {
        /// Everything that was bought together.
        items: Vec<LineItem>,
        /// The total amount of the purchase.
        amount: f64,
    },
}

/// A product in a cart or a purchase.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LineItem {
    /// The product name. Empty if the input has none.
    pub product: String,
    pub quantity: f64,
    /// The unit price.
    pub price: f64,
}

impl ShopEvent {
    /// The topic that this event is produced to.
    pub fn topic(&self) -> Topic {
        match self.action {
            CustomerAction::Click { .. } => Topic::Clicks,
            CustomerAction::CartAddition { .. } => Topic::CartAdditions,
            CustomerAction::Transaction { .. } => Topic::Transactions,
        }
    }
}

/// A record value: an event with its unique ID.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PublishedEvent {
    /// The ID of the demo run that produced the event.
    pub run: String,
    /// The sequence number within the run.
    pub sequence: u64,
    #[serde(flatten)]
    pub event: ShopEvent,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_round_trips_as_flat_json() {
        let published = PublishedEvent {
            run: "a1".into(),
            sequence: 7,
            event: ShopEvent {
                time_ms: 1_000,
                customer: "c-1".into(),
                session: None,
                country: Some("BR".into()),
                device: None,
                action: CustomerAction::Transaction {
                    items: vec![LineItem { product: "mug".into(), quantity: 2.0, price: 1.5 }],
                    amount: 3.0,
                },
            },
        };
        let text = serde_json::to_string(&published).unwrap();
        assert_eq!(
            text,
            r#"{"run":"a1","sequence":7,"time_ms":1000,"customer":"c-1","country":"BR","type":"transaction","items":[{"product":"mug","quantity":2.0,"price":1.5}],"amount":3.0}"#
        );
        assert_eq!(serde_json::from_str::<PublishedEvent>(&text).unwrap(), published);
        assert_eq!(published.event.topic().name(), "transacoes_concluidas");
        assert_eq!(Topic::from_name("cliques_do_site"), Some(Topic::Clicks));
    }
}
