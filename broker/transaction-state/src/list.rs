//! The filters of ListTransactions.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka::messages::ListTransactionsRequest;
use kafka::{ErrorCode, Str};
use regex::{Regex, RegexBuilder};

use crate::metadata::{Name, State, TransactionMetadata};

/// State names that are valid as filters but match nothing, because Kafka never stores them.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];
const COMPILED_PATTERN_BYTES_MAX: usize = 2 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTransaction {
    pub transactional_id: Name,
    pub producer_id: i64,
    pub state: State,
}

/// The state, producer id and duration filters of a ListTransactions request.
#[derive(Clone, Debug)]
pub struct Filter {
    states: Vec<State>,
    /// The producer ids to list. An empty set matches all producers.
    producer_ids: Arc<BTreeSet<i64>>,
    /// List only transactions that have run for longer than this. A negative value matches all.
    longer_than_ms: i64,
}

impl Filter {
    /// Builds the filter of a request. Also returns the requested state names that are unknown.
    pub fn new(request: &ListTransactionsRequest) -> (Self, Vec<Str>) {
        let mut names: BTreeSet<&str> = request.state_filters.iter().map(|it| &**it).collect();
        let mut states = State::ALL.to_vec();
        if !names.is_empty() {
            states.retain(|state| names.remove(state.name()));
        }
        let unknown = names.into_iter().filter(|name| !TRANSIENT_STATES.contains(name));
        let producer_ids = Arc::new(request.producer_id_filters.iter().copied().collect());
        let filter = Self { states, producer_ids, longer_than_ms: request.duration_filter };
        (filter, unknown.map(Str::from).collect())
    }

    pub(crate) fn listing_if_matches(
        &self,
        id: &Name,
        metadata: &TransactionMetadata,
        wall_ms: i64,
    ) -> Option<ListedTransaction> {
        let (producer_id, state) = (metadata.producer.id, metadata.state);
        let duration_ms = wall_ms.saturating_sub(metadata.start_ms);
        let matches = self.states.contains(&state)
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&producer_id))
            && (self.longer_than_ms < 0 || duration_ms > self.longer_than_ms);
        matches.then(|| ListedTransaction { transactional_id: id.clone(), producer_id, state })
    }
}

/// The ListTransactions regex, which must match a whole transactional id. Matching can be slow, so
/// it runs outside the transaction coordinator's state machine.
#[derive(Debug)]
pub struct IdPattern(Regex);

impl IdPattern {
    pub fn new(pattern: &str) -> Result<Self, ErrorCode> {
        let compile = |pattern: &str| {
            let compiled =
                RegexBuilder::new(pattern).size_limit(COMPILED_PATTERN_BYTES_MAX).build();
            compiled.map_err(|_| ErrorCode::InvalidRegularExpression)
        };
        // Compile the bare pattern first, because the added parentheses would make `a)(b` valid.
        compile(pattern)?;
        compile(&format!("^(?:{pattern})$")).map(Self)
    }

    pub fn matches(&self, id: &str) -> bool {
        self.0.is_match(id)
    }
}
