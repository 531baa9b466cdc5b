//! Lists transactional IDs for the console, starting with those that have an open transaction, and
//! finds hanging transactions.

use admin_client::Pool;
use admin_client::transactions::OpenTransaction;
use anyhow::Result;
use kafka::ErrorCode;
use kafka::messages::describe_transactions::TransactionState;
use kafka::messages::{DescribeTransactionsRequest, ListTransactionsRequest};
use serde::Serialize;

use super::{Listing, ListingWarning, ListingWarningKind, list_from_all_brokers};
use crate::observe::ClusterMonitor;

/// The maximum number of partitions listed per transaction.
const PARTITIONS_MAX: usize = 20;

#[derive(Debug, Serialize)]
pub(crate) struct TransactionListing {
    #[serde(flatten)]
    listing: Listing<TransactionRow>,
    /// The number of open transactions, before the search filter is applied.
    open: usize,
}

#[derive(Debug, Default, Serialize)]
struct TransactionRow {
    transactional_id: String,
    state: String,
    coordinator: i32,
    producer_id: i64,
    /// The producer epoch. It is unset, like the timeout, start time and partitions, if
    /// DescribeTransactions failed for this ID.
    producer_epoch: Option<i16>,
    timeout_ms: Option<i32>,
    /// The start time of the open transaction.
    start_time_ms: Option<i64>,
    partitions: Vec<String>,
    partitions_all: usize,
}

impl TransactionRow {
    fn is_open(&self) -> bool {
        self.state == "Ongoing" || self.state.starts_with("Prepare")
    }

    fn add_details(&mut self, details: &TransactionState) {
        self.state = details.transaction_state.to_string();
        self.producer_id = details.producer_id;
        self.producer_epoch = Some(details.producer_epoch);
        self.timeout_ms = Some(details.transaction_timeout_ms);
        if self.is_open() {
            self.start_time_ms = Some(details.transaction_start_time_ms).filter(|ms| *ms >= 0);
            let topics = details.topics.iter();
            let names = topics.flat_map(|it| it.partitions.iter().map(|index| (&it.topic, index)));
            self.partitions_all = names.clone().count();
            let names = names.take(PARTITIONS_MAX);
            self.partitions = names.map(|(topic, index)| format!("{topic}-{index}")).collect();
        }
    }
}

impl ClusterMonitor {
    pub(crate) async fn list_transactions(&self, find: &str) -> TransactionListing {
        let layout = self.lock_model().layout.clone();
        let (pool, request) =
            (self.broker_connections(&layout), ListTransactionsRequest::default());
        let listed = list_from_all_brokers(&pool, "transactions", &request, |broker, response| {
            let rows = response.transaction_states.iter().map(|it| TransactionRow {
                transactional_id: it.transactional_id.to_string(),
                state: it.transaction_state.to_string(),
                coordinator: broker,
                producer_id: it.producer_id,
                ..Default::default()
            });
            (response.error_code, rows.collect())
        });
        let ((mut all, mut gaps), sees_all) = tokio::join!(listed, self.has_no_authorizer());
        gaps.extend(ListingWarning::for_offline_coordinators(
            &layout,
            admin_client::TRANSACTION_STATE_TOPIC,
            "transactions",
        ));
        if let Some(all) = &mut all {
            all.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
            // Deduplicate, because two brokers may list an ID while its coordinator moves.
            all.dedup_by(|a, b| a.transactional_id == b.transactional_id);
            all.sort_by_key(|it| !it.is_open());
            if !sees_all {
                let message =
                    "Only transactional IDs that the console's principal may describe are listed.";
                gaps.push(ListingWarning::new(ListingWarningKind::Filtered, message));
            }
        }
        let open = all.iter().flatten().filter(|it| it.is_open()).count();
        let text = |it: &TransactionRow| {
            format!("{} {} {}", it.transactional_id, it.state, it.producer_id)
        };
        let mut listing = Listing::new(all, gaps, find, text);
        add_transaction_details(&pool, &mut listing).await;
        TransactionListing { listing, open }
    }

    /// Finds hanging transactions. This queries every partition, so it runs only on request.
    pub(crate) async fn list_hanging_transactions(&self) -> Result<Listing<OpenTransaction>> {
        let hanging = self.connect_admin_client().await?.hanging_transactions(None).await?;
        let mut gaps = Vec::new();
        if !self.has_no_authorizer().await {
            let message = "Only topics that the console's principal may describe were searched. A \
                           transaction also appears to hang if the principal may not describe its \
                           transactional ID.";
            gaps.push(ListingWarning::new(ListingWarningKind::Filtered, message));
        }
        Ok(Listing::new(Some(Vec::from_iter(hanging)), gaps, "", |_| String::new()))
    }
}

/// Fills in the displayed rows with one DescribeTransactions request per coordinator.
async fn add_transaction_details(pool: &Pool, listing: &mut Listing<TransactionRow>) {
    let requests = pool.broker_ids().into_iter().filter_map(|id| {
        let rows = listing.rows.iter().filter(|it| it.coordinator == id);
        let transactional_ids: Vec<_> =
            rows.map(|it| it.transactional_id.as_str().into()).collect();
        (!transactional_ids.is_empty())
            .then_some((id, DescribeTransactionsRequest { transactional_ids }))
    });
    for (id, response) in pool.call_each(requests.collect()).await {
        let action = format!("describe the transactions of broker {id}");
        let described =
            response.map_err(|error| ListingWarning::failed(&action, error)).and_then(|response| {
                // Tolerate IDs that expired between ListTransactions and DescribeTransactions.
                let expired = ErrorCode::TransactionalIdNotFound.code();
                for it in response.transaction_states.iter().filter(|it| it.error_code != expired) {
                    ListingWarning::check(&action, it.error_code, None)?;
                    let rows = listing.rows.iter_mut();
                    rows.filter(|row| row.transactional_id == *it.transactional_id)
                        .for_each(|row| row.add_details(it));
                }
                Ok(())
            });
        listing.gaps.extend(described.err());
    }
}
