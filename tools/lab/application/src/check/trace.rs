//! Traces each input to its records in a topic, and says how many it should have.
//!
//! A filter and a loss look alike in one run. So the number comes from a run without faults that had
//! the same inputs, unless the user has named the topic as the output.

use std::collections::{BTreeSet, HashMap, HashSet};

use super::index::IndexedHistory;
use super::reads::Consumption;
use crate::event::{ReadBackLog, StoredRecord, TransactionState};

/// In a list of expected outputs: the run without faults says nothing about this input.
const UNKNOWN: i32 = -1;

/// A record that the lab has produced.
pub(super) struct Input<'c, 'a> {
    pub source: &'c Consumption<'a>,
    /// Its position among the records of the log.
    pub index: usize,
    pub offset: i64,
    token: Option<u32>,
    /// The partition and the offset of each committed output.
    pub outputs: Vec<(i32, i64)>,
    pub has_open_output: bool,
    /// Whether a later input of its partition has an output.
    pub is_overtaken: bool,
    /// Whether it waits in another topic for a later stage of the application.
    pub is_under_way: bool,
}

impl Input<'_, '_> {
    /// Whether the consumer has moved past it without fetching it, which other rules judge.
    pub(super) fn is_skipped(&self) -> bool {
        self.source.deliveries[self.index].count == 0 && self.source.position > Some(self.offset)
    }
}

/// `None` if the records of `topic` cannot be told apart by their inputs.
pub(super) fn trace<'c, 'a>(
    history: &IndexedHistory<'a>,
    sources: &[&'c Consumption<'a>],
    topic: &str,
    under_way: &HashMap<u32, &str>,
) -> Option<Vec<Input<'c, 'a>>> {
    let (mut inputs, mut by_token, mut by_key) = (Vec::new(), HashMap::new(), HashMap::new());
    for &source in sources {
        // An application may put a record back into its input, to try it again later.
        for (index, record) in
            source.log.records.iter().enumerate().filter(|it| !source.is_own(it.0))
        {
            let (offset, token) = (record.offset, source.log.tokens_at(record.offset).next());
            by_token.extend(token.map(|it| (it, inputs.len())));
            by_key.insert(record.key, inputs.len());
            let (outputs, has_open_output, is_overtaken) = Default::default();
            let is_under_way =
                token.and_then(|it| under_way.get(&it)).is_some_and(|it| *it != topic);
            inputs.push(Input {
                is_under_way,
                source,
                index,
                offset,
                token,
                outputs,
                has_open_output,
                is_overtaken,
            });
        }
    }
    // A key that is a plain number may equal that of an input by chance, so a token outranks it.
    let origins = |log: &ReadBackLog, record: &StoredRecord| {
        let tokens = Vec::from_iter(
            log.tokens_at(record.offset).filter_map(|it| by_token.get(&it)).copied(),
        );
        let key = by_key
            .get(&record.key)
            .filter(|it| history.is_output(topic) && (tokens.is_empty() || tokens.contains(it)));
        key.map_or(tokens, |it| vec![*it])
    };
    let mut groups = HashSet::new();
    for log in history.logs_of(topic) {
        for record in log.records.iter().filter(|it| it.state != TransactionState::Aborted) {
            let origins = origins(log, record);
            for &origin in &origins {
                match record.state {
                    TransactionState::Open => inputs[origin].has_open_output = true,
                    _ => inputs[origin].outputs.push((log.partition.1, record.offset)),
                }
            }
            groups.extend(Some(origins).filter(|it| it.len() > 1));
        }
    }
    for partition in inputs.chunk_by_mut(|one, other| std::ptr::eq(one.source, other.source)) {
        let last = partition.iter().rposition(|it| !it.outputs.is_empty()).unwrap_or(0);
        partition[..last].iter_mut().for_each(|it| it.is_overtaken = true);
    }
    // An aggregate mentions its inputs again and again. Only faults make batches overlap.
    let mut seen = HashSet::new();
    let overlaps =
        groups.iter().filter(|it| it.iter().filter(|it| !seen.insert(**it)).count() > 0).count();
    let is_aggregate = overlaps > 2 && 2 * overlaps > groups.len();
    (!is_aggregate && inputs.iter().any(|it| !it.outputs.is_empty())).then_some(inputs)
}

/// The number of outputs of each input, by token, for later runs to compare with. The last inputs of
/// a partition may still have been under way.
pub(super) fn count_outputs(inputs: &[Input<'_, '_>]) -> Vec<i32> {
    let mut counts = vec![UNKNOWN; inputs.len()];
    for partition in inputs.chunk_by(|one, other| std::ptr::eq(one.source, other.source)) {
        let is_filtered = partition.iter().all(|it| it.outputs.is_empty());
        // An input that was fetched twice may have been processed twice.
        let is_plain = |it: &&Input<'_, '_>| {
            let fetches = it.source.deliveries[it.index].count;
            (fetches == 1 || fetches > 1 && it.outputs.len() < 2)
                && (is_filtered || it.is_overtaken)
                && !it.is_under_way
        };
        for input in partition.iter().filter(is_plain) {
            let count = input.token.and_then(|it| counts.get_mut(it as usize));
            count.into_iter().for_each(|it| *it = input.outputs.len() as i32);
        }
    }
    counts
}

/// How many records each input must have in a topic.
pub(super) struct Expected<'a> {
    known: &'a [i32],
    /// The different numbers that occur.
    kinds: BTreeSet<i32>,
}

impl<'a> Expected<'a> {
    /// Without a run to compare with, the numbers are known only if all inputs have the same.
    pub(super) fn of(history: &IndexedHistory<'a>, topic: &str, observed: &[i32]) -> Self {
        let known = history.expected.expected_outputs.get(topic).map(Vec::as_slice);
        let kinds = known.unwrap_or(observed).iter().copied().filter(|it| *it >= 0).collect();
        match history.is_output(topic) {
            true => Self { known: &[], kinds: [1].into() },
            false => Self { known: known.unwrap_or_default(), kinds },
        }
    }

    /// `None` if several numbers are possible.
    pub(super) fn count(&self, input: &Input<'_, '_>) -> Option<usize> {
        let known = input.token.and_then(|it| self.known.get(it as usize)).filter(|it| **it >= 0);
        // Where inputs get either nothing or one number of records, that number is right.
        let is_plain = |count: &&i32| {
            self.kinds.len() == 1
                || self.kinds.len() == 2
                    && self.kinds.contains(&0)
                    && !input.outputs.is_empty()
                    && **count > 0
        };
        known.or(self.kinds.last().filter(is_plain)).map(|it| *it as usize)
    }
}
