//! A demo workload that simulates an online shop. It produces clicks, cart additions and purchases
//! to three topics while faults are injected. The `ledger` records every acknowledgement, and a
//! final read of the topics checks that no acknowledged event was lost or duplicated.
//!
//! ```text
//!  shoppers | input ──> publish ──(idempotent, on schedule)──> cliques_do_site
//!                          │                                   adicoes_ao_carrinho
//!                       ledger                                 transacoes_concluidas
//!                          │                                        │
//!        verifying read ───┴──> verdict <── analytics, recommendations, fraud (one group each)
//! ```
//!
//! Read `event`, `shoppers`, then the processors `analytics`, `recommendations` and `fraud`
//! (functions of events, no IO), then `run`, which puts it all together on any Kafka cluster.
//!
//! This crate neither starts clusters nor implements faults. The caller supplies the fault actions.

mod event;
mod shoppers;

mod counting;

mod analytics;
mod fraud;
mod recommendations;

pub mod input;

mod fault;
mod group;
mod groups;
mod ledger;
mod picture;
mod publish;
mod readback;
mod report;
mod run;
mod sales;
mod screen;
mod verdict;

pub use analytics::{Analytics, AnalyticsReport, Funnel, ProductSales};
pub use event::{CustomerAction, LineItem, PublishedEvent, ShopEvent, Topic};
pub use fault::{FaultFuture, ScheduledFault};
pub use fraud::{Alert, Detector, FraudSignal, TimeResolution};
pub use group::GroupReport;
pub use picture::{FraudSnapshot, PurchaseRecommendations, ShopSnapshot};
pub use recommendations::{
    ProductPair, ProductRecommendations, RecommendationsReport, RecommendedProduct, Recommender,
};
pub use report::{FaultReport, FraudReport, Report};
pub use run::{Options, run};
pub use sales::RecentAction;
pub use screen::{ProgressEvent, ProgressPrinter, ProgressStats};
pub use shoppers::{FRAUD_SHARE, FraudPattern, GeneratedCounts, LabelledEvent, ShopperGenerator};
