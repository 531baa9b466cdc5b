//! The messages between the broker and the transaction coordinator's state machine.

use coordinator_state::Marker;
use kafka::ErrorCode;

use crate::config::Config;
use crate::list::{Filter, ListedTransaction};
use crate::metadata::{
    Name, Partitions, ProducerIdAndEpoch, TransactionMetadata, TransactionProtocol,
};

/// The longest transactional id that the key of a `__transaction_state` record can hold.
const ID_BYTES_MAX: usize = i16::MAX as usize;

#[derive(Clone, Debug)]
pub enum Request {
    /// An operation on a transactional id. It runs after the earlier operations on that id.
    Run(Name, Operation),
    Describe(Name),
    List(Filter),
}

impl Request {
    /// Validates the request without any coordinator state. These errors take precedence over
    /// NOT_COORDINATOR.
    pub fn validate(&self, config: &Config) -> Result<(), ErrorCode> {
        match self {
            Self::Run(id, _) | Self::Describe(id) if id.is_empty() || id.len() > ID_BYTES_MAX => {
                Err(ErrorCode::InvalidRequest)
            }
            Self::Run(_, Operation::Init { timeout_ms, .. })
                if !(1..=config.max_timeout_ms).contains(timeout_ms) =>
            {
                Err(ErrorCode::InvalidTransactionTimeout)
            }
            _ => Ok(()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// InitProducerId. A producer that recovers from an error sends its current id and epoch in
    /// `held` (KIP-360).
    Init {
        timeout_ms: i32,
        held: Option<ProducerIdAndEpoch>,
    },
    Add {
        producer: ProducerIdAndEpoch,
        partitions: Partitions,
        protocol: TransactionProtocol,
    },
    /// Checks that partitions are part of the ongoing transaction.
    Verify {
        producer: ProducerIdAndEpoch,
        partitions: Partitions,
    },
    End {
        producer: ProducerIdAndEpoch,
        commit: bool,
        protocol: TransactionProtocol,
    },
    /// Aborts the ongoing transaction after its timeout. The coordinator issues this, not a client.
    TimeOut,
}

pub type Reply = Result<Response, ErrorCode>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The response to `Init`, `Add` and `End`: the id and epoch that the producer uses next.
    Producer(ProducerIdAndEpoch),
    /// The response to `Verify`: the partitions that are not part of the transaction.
    Missing(Partitions),
    Described(TransactionMetadata),
    Listed(Vec<ListedTransaction>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BrokerTask {
    /// Allocates an unused producer id for this transactional id.
    ProducerId(Name),
    Markers(WriteMarkers),
}

/// A request to write a transaction marker. It completes when the marker is replicated in every
/// listed partition that still exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteMarkers {
    pub transactional_id: Name,
    pub marker: Marker,
    pub partitions: Partitions,
    /// Whether the transaction is being aborted because it timed out.
    pub timed_out: bool,
    /// Whether the transaction was loaded from `__transaction_state` rather than started on this
    /// coordinator. If so, its partitions may be missing because lost cluster metadata has since
    /// been recovered.
    pub inherited: bool,
}

/// The result of a [`BrokerTask`], a task that the broker runs for the coordinator. Each variant
/// corresponds to the `BrokerTask` variant of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskResult {
    ProducerId(Name, Result<i64, ErrorCode>),
    Markers(Name),
}
