//! Reconstructs each partition's log (its "version order") from what the clients observed.
//!
//! Offsets come from all polls, and from sends that are known to have committed. Offsets may have
//! gaps, for example at transaction markers, so each record also gets a consecutive index, called
//! its place.

use std::collections::{HashMap, HashSet};

use super::{
    ClientAction, FinalReadCoverage, History, InternedPartitionId, Operation, OperationOutcome,
    ProducerSequence, Value, Verdict,
};

/// What the clients observed about one record value in a partition: its offsets, its positions in
/// the reconstructed log, and the operations that wrote and read it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ObservedRecord {
    /// The operation that produced the value, as an index into the history.
    pub writer: Option<u32>,
    /// Whether a successful poll returned the value.
    pub read: bool,
    /// Whether the final read of the whole partition returned the value.
    pub read_last: bool,
    /// The first operation that polled the value, as an index into the history.
    pub reader: Option<u32>,
    /// The offset at which the value was first observed.
    offset: Option<i64>,
    /// The position of this record value's first occurrence in the reconstructed log, as an index
    /// into `ReconstructedLog::slots`.
    pub first: Option<u32>,
    /// The lowest offset at which the value occurs.
    first_offset: i64,
    /// The position of this record value's last occurrence in the reconstructed log, as an index
    /// into `ReconstructedLog::slots`.
    pub last: u32,
    /// The index of the record value's first occurrence in the reconstructed log
    /// (`ReconstructedLog::order`). `None` if the value's offset is unknown, or if `order` holds a
    /// conflicting value at that offset.
    pub place: Option<u32>,
}

/// Covers one partition.
#[derive(Debug, Default)]
pub(super) struct ReconstructedLog {
    pub values: HashMap<Value, ObservedRecord>,
    /// One value for each observed offset, in offset order.
    pub order: Vec<Value>,
    /// The observed offsets in ascending order, with the same indexes as `order`.
    pub slots: Vec<ObservedOffset>,
    evidence: Vec<(i64, Value)>,
    /// The number of (offset, value) pairs at the start of `evidence` that came from consumer
    /// polls. This prefix is sorted, so that it can be binary searched.
    polled: usize,
    sequences: HashMap<i64, ProducerSequence>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct ObservedOffset {
    pub offset: i64,
    /// Whether different values were observed at this offset.
    pub is_contested: bool,
}

impl ReconstructedLog {
    pub(super) fn first_seen_offset(&self, value: Value) -> Option<i64> {
        self.values.get(&value).and_then(|version| version.offset)
    }

    /// The first position of `value` in the reconstructed log, if it is in that log.
    pub(super) fn log_position(&self, value: Value) -> Option<i64> {
        self.values.get(&value).and_then(|version| version.place).map(i64::from)
    }

    /// The index in `slots` of the first observed offset at or above `offset`.
    pub(super) fn position_of_offset(&self, offset: i64) -> usize {
        self.slots.partition_point(|slot| slot.offset < offset)
    }

    fn record_observation(&mut self, offset: i64, value: Value) -> &mut ObservedRecord {
        let version = self.values.entry(value).or_default();
        // Do not store the same (offset, value) pair again. Repeats are common, because many
        // consumers read each record.
        if version.offset != Some(offset) {
            version.offset.get_or_insert(offset);
            self.evidence.push((offset, value));
        }
        version
    }

    fn sort_polled_observations(&mut self) {
        self.evidence.sort_unstable();
        self.polled = self.evidence.len();
    }

    /// Detects an acknowledgement with a wrong offset. If the consumers' polls prove that `value`
    /// is not at its acknowledged `offset`, returns the offset at which it was read. `was_reached`
    /// is true if the end-of-run read of the partition covered `offset`.
    fn conflicting_read_offset(&self, offset: i64, value: Value, was_reached: bool) -> Option<i64> {
        let version = self.values.get(&value).filter(|it| it.reader.is_some())?;
        let read = version.offset.filter(|it| *it != offset)?;
        let polled = &self.evidence[..self.polled];
        let is_known = was_reached || polled.binary_search_by_key(&offset, |it| it.0).is_ok();
        (is_known && polled.binary_search(&(offset, value)).is_err()).then_some(read)
    }

    fn build_order_and_report_conflicts(
        &mut self,
        key: InternedPartitionId,
        name: &str,
        verdict: &mut Verdict,
    ) {
        let (mut repeated, mut copies) = (Vec::new(), HashMap::<Value, Vec<i64>>::new());
        let mut evidence = std::mem::take(&mut self.evidence);
        evidence.sort_unstable();
        evidence.dedup();
        for claims in evidence.chunk_by(|left, right| left.0 == right.0) {
            let place = self.order.len() as u32;
            let (offset, chosen) = claims[0];
            self.order.push(chosen);
            self.slots.push(ObservedOffset { offset, is_contested: claims.len() > 1 });
            if claims.len() > 1 {
                verdict.inconsistent.count_occurrence(|| {
                    let values: Vec<_> = claims.iter().map(|(_, value)| value).collect();
                    format!("{name}: offset {offset} has conflicting values {values:?}")
                });
            }
            for (offset, value) in claims {
                let version = self.values.get_mut(value).expect("evidence was entered");
                if version.first.is_some() {
                    let offsets = copies.entry(*value).or_insert_with(|| {
                        repeated.push(*value);
                        vec![version.first_offset]
                    });
                    offsets.push(*offset);
                } else {
                    (version.first, version.first_offset) = (Some(place), *offset);
                }
                version.last = place;
                if *value == chosen {
                    version.place.get_or_insert(place);
                }
            }
        }
        for value in repeated {
            let offsets = &copies[&value];
            let numbers: HashSet<_> =
                offsets.iter().filter_map(|it| self.sequences.get(it)).collect();
            let is_resent = numbers.len() == offsets.len();
            let finding = if is_resent { &mut verdict.resent } else { &mut verdict.duplicated };
            finding.count_record(key, value, || {
                format!(
                    "{name}: value {value} appears at offsets {} and {}",
                    offsets[0], offsets[1]
                )
            });
        }
    }
}

/// Reconstructs the log of every partition from the recorded client operations. Adds the duplicates
/// and offset conflicts that it finds to `verdict`.
pub(super) fn reconstruct_logs(
    history: &History,
    final_read: FinalReadCoverage,
    verdict: &mut Verdict,
) -> Vec<ReconstructedLog> {
    let mut keys: Vec<ReconstructedLog> = Vec::new();
    keys.resize_with(history.partition_count(), ReconstructedLog::default);
    let last_reader = final_read_consumer(history);
    for (index, operation) in history.operations().iter().enumerate() {
        for send in operation.sends() {
            let version = keys[send.key as usize].values.entry(send.value).or_default();
            version.writer = Some(index as u32);
        }
        if let ClientAction::Sequences(key, sequences) = &operation.action {
            keys[*key as usize].sequences.extend(sequences.iter().copied());
        }
        for poll in operation.read_committed_polls() {
            let key = &mut keys[poll.key as usize];
            for (offset, value) in &poll.records {
                let version = key.record_observation(*offset, *value);
                version.reader.get_or_insert(index as u32);
                version.read |= operation.outcome == OperationOutcome::Ok;
                version.read_last |= Some(operation.process) == last_reader;
            }
        }
    }
    keys.iter_mut().for_each(ReconstructedLog::sort_polled_observations);
    let log_starts = history.log_start_offsets();
    for operation in history.operations() {
        if !must_have_committed(operation, &keys) {
            continue;
        }
        for send in operation.sends() {
            let (Some(offset), key) = (send.offset, send.key as usize) else { continue };
            let was_reached =
                final_read == FinalReadCoverage::Complete && log_starts[key] <= offset;
            match keys[key].conflicting_read_offset(offset, send.value, was_reached) {
                Some(read) => verdict.inconsistent.count_occurrence(|| {
                    let (name, value) = (history.partition_name(send.key), send.value);
                    format!("{name}: value {value} was acknowledged at offset {offset}, but is at offset {read}")
                }),
                None => _ = keys[key].record_observation(offset, send.value),
            }
        }
    }
    for (key, versions) in (0..).zip(&mut keys) {
        versions.build_order_and_report_conflicts(key, history.partition_name(key), verdict);
    }
    keys
}

/// The ID of the consumer that read the whole topic at the end of the run. A record that this
/// consumer did not receive counts as lost, even if another consumer read it earlier.
fn final_read_consumer(history: &History) -> Option<u32> {
    let reads = |operation: &&Operation| {
        matches!(
            operation.action,
            ClientAction::Poll(_) | ClientAction::Assign(_) | ClientAction::Subscribe(_)
        )
    };
    history.operations().iter().rfind(reads).map(|operation| operation.process)
}

/// Whether the operation must have committed: it was acknowledged, or a consumer read one of its
/// records.
pub(super) fn must_have_committed(operation: &Operation, keys: &[ReconstructedLog]) -> bool {
    match operation.outcome {
        OperationOutcome::Ok => true,
        OperationOutcome::Info => operation.sends().any(|send| {
            keys[send.key as usize].values.get(&send.value).is_some_and(|version| version.read)
        }),
        OperationOutcome::Fail => false,
    }
}
