//! Limits the memory and CPU time that the broker spends on one request.
//!
//! The limits count array elements rather than bytes, because a one-byte group id can cause
//! hundreds of bytes in the response. They grow with the cluster, so a request that names every
//! partition is always accepted.

use std::collections::BTreeSet;

use kafka::{DecodeError, DecodeReason, Decoder, Message};

use super::{ConnectionState, RequestContext};
use crate::broker::Broker;
use crate::limits::ORDINARY_REQUEST_ELEMENTS;
use crate::memory::ResponseReservation;

/// The array elements that a request may have per partition. The worst case is a reassignment,
/// which names a topic, a partition and its replicas.
const ELEMENTS_PER_PARTITION: usize = 5;
/// The estimated memory for one array element of a request, its handler state and its response.
const BYTES_PER_ELEMENT: usize = 1 << 10;
/// How many array elements a long-polling Fetch request may have in addition to its per-partition
/// allowance ([`ELEMENTS_PER_PARTITION`]).
const WAITING_ELEMENTS: usize = 256;
/// How many duplicate resources in one request get their own entry in the response.
const REPETITIONS_MAX: usize = 16;

pub(super) struct ArrayElementLimits {
    pub(super) elements_max: usize,
    /// A request with more array elements than this counts against the response memory limit.
    elements_free: usize,
}

/// Why a request was rejected during decoding. The broker then closes the connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecodeRejection {
    #[error(transparent)]
    Malformed(DecodeError),
    #[error("{0}; split the request, or raise janus.request.max.elements")]
    TooLarge(DecodeReason),
    #[error("janus.queued.max.response.bytes has no space for {0} elements; the client can retry")]
    Overloaded(usize),
}

impl ArrayElementLimits {
    pub(super) fn new(broker: &Broker, caller: &ConnectionState) -> Self {
        if caller.authenticated_broker_id().is_some() {
            return Self { elements_max: usize::MAX, elements_free: usize::MAX };
        }
        let of_cluster = broker.image().partitions.len() * ELEMENTS_PER_PARTITION;
        Self {
            elements_max: broker.options.request_elements_max + of_cluster,
            elements_free: ORDINARY_REQUEST_ELEMENTS + of_cluster,
        }
    }

    /// Decodes a request. If it has many array elements, reserves memory for its response up front.
    pub(super) fn decode_and_reserve_memory<R: Message>(
        &self,
        context: &RequestContext,
        body: &mut Decoder,
    ) -> Result<(R, Option<ResponseReservation>), DecodeRejection> {
        let request = R::decode(body, context.version).map_err(|error| match error.reason {
            DecodeReason::TooManyElements(_) => DecodeRejection::TooLarge(error.reason),
            _ => DecodeRejection::Malformed(error),
        })?;
        let elements = body.elements_counted();
        if elements <= self.elements_free {
            return Ok((request, None));
        }
        let charge = context.broker.memory.try_reserve_response(elements * BYTES_PER_ELEMENT);
        Ok((request, Some(charge.ok_or(DecodeRejection::Overloaded(elements))?)))
    }
}

/// Whether this Fetch request may long-poll. Returns false if the request has far more array
/// elements than its `partitions` need, because an unauthorized client could otherwise hold that
/// memory for the whole wait.
pub(super) fn may_long_poll(context: &RequestContext, partitions: usize) -> bool {
    let existing = || partitions.min(context.broker.image().partitions.len());
    context.request_elements <= WAITING_ELEMENTS
        || context.caller.authenticated_broker_id().is_some()
        || context.request_elements <= WAITING_ELEMENTS + existing() * ELEMENTS_PER_PARTITION
}

/// Drops all but a few duplicate items, because each adds a whole description to the response.
pub(super) fn limit_duplicates<T, K: Ord>(items: &mut Vec<T>, key: impl Fn(&T) -> K) {
    let mut admit = duplicate_limiter();
    items.retain(|item| admit(key(item)));
}

/// Returns a predicate that accepts the first occurrence of each key, and at most
/// [`REPETITIONS_MAX`] duplicates.
pub(super) fn duplicate_limiter<K: Ord>() -> impl FnMut(K) -> bool {
    let (mut seen, mut repetitions) = (BTreeSet::new(), 0);
    move |key| {
        let is_new = seen.insert(key);
        repetitions += usize::from(!is_new);
        is_new || repetitions <= REPETITIONS_MAX
    }
}
