//! The metrics of the transaction coordinator.

use std::time::Duration;

use metadata::{ClusterImage, TRANSACTION_STATE_TOPIC};
use telemetry::{Kind, MetricsPage};
use transaction_state::State;

use crate::broker::Broker;

/// How long a scrape waits for the coordinator's shards, one per `__transaction_state` partition.
const SHARDS_TIMEOUT: Duration = Duration::from_secs(2);

/// Writes the transaction coordinator's metrics to `page`. Blocks the calling thread.
pub(super) fn write(page: &mut MetricsPage, broker: &Broker, image: &ClusterImage) {
    let transactions = &broker.transactions;
    let counters = &transactions.marker_sender.counters;
    let help = "Transactions that this coordinator has completed";
    let mut completed =
        page.start_family("janus_transactions_completed_total", Kind::Counter, help);
    completed.write_sample(&[("result", "commit")], counters.committed.get());
    completed.write_sample(&[("result", "abort")], counters.aborted.get());
    completed.write_sample(&[("result", "timeout")], counters.timed_out.get());
    page.write_counter(
        "janus_transaction_marker_retries_total",
        "Transaction markers that this coordinator had to retry",
        counters.retries.get(),
    );
    page.write_counter(
        "janus_transaction_verification_failures_total",
        "Transactional writes to a partition that their coordinator did not confirm",
        transactions.verifier.failures.get(),
    );

    let shards = tokio::time::timeout(SHARDS_TIMEOUT, transactions.shards.gauges());
    let Ok(shards) = tokio::runtime::Handle::current().block_on(shards) else { return };
    let help = "Transactional IDs that this broker coordinates";
    let mut ids = page.start_family("janus_transactional_ids", Kind::Gauge, help);
    for state in State::ALL {
        let count: usize = shards.iter().filter_map(|it| it.ids.get(&state)).sum();
        ids.write_sample(&[("state", state.name())], count);
    }
    page.write_gauge(
        "janus_transaction_state_largest_partition_bytes",
        "Memory of the largest transaction state partition, which janus.transaction.state.max.bytes limits",
        shards.iter().map(|it| it.state_bytes).max().unwrap_or(0),
    );
    let topic = TRANSACTION_STATE_TOPIC.into();
    let led = image.partitions_of(&topic).filter(|it| it.leader == Some(broker.options.id));
    page.write_gauge(
        "janus_transaction_state_loading_partitions",
        "Transaction state partitions that this broker leads and does not serve yet",
        led.count().saturating_sub(shards.len()),
    );
}
