//! The settings of a transaction coordinator shard (one partition of `__transaction_state`).

#[derive(Clone, Debug)]
pub struct Config {
    /// `transaction.max.timeout.ms`: the longest transaction timeout that a producer may request.
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`: how long an idle transactional id is kept.
    pub id_expiration_ms: i64,
    /// How often expired transactional ids are removed
    /// (`transaction.remove.expired.transaction.cleanup.interval.ms`).
    pub expiration_interval_ms: i64,
    /// How long a request may queue behind earlier operations on its transactional id
    /// (`add.partitions.to.txn.retry.backoff.max.ms`).
    pub queue_timeout_ms: i64,
    /// `janus.transaction.state.max.bytes`: the state size above which new ids are rejected.
    pub state_bytes_max: usize,
}
