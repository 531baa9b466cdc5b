//! The settings of a transaction coordinator shard (one partition of `__transaction_state`).

#[derive(Clone, Debug)]
pub struct Config {
    /// `transaction.max.timeout.ms`
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`
    pub id_expiration_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`
    pub expiration_interval_ms: i64,
    /// `add.partitions.to.txn.retry.backoff.max.ms`
    pub queue_timeout_ms: i64,
    /// `janus.transaction.state.max.bytes`
    pub state_bytes_max: usize,
}
