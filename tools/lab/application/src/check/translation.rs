//! Builds a history of one log for the checker that also judges the simulation and the lab's own
//! workload.

use std::ops::Range;

use history::{
    ClientAction, FinalReadCoverage, History, Operation, OperationOutcome, PolledRecords,
    ProducerSequence, SentRecord, Value, Verdict,
};

const KEY: u32 = 0;
const APPLICATION: u32 = u32::MAX - 1;
const FINAL_READER: u32 = u32::MAX;

pub(super) struct Translation(History);

impl Translation {
    pub(super) fn new() -> Self {
        let mut history = History::new();
        history.intern_partition("");
        Self(history)
    }

    /// The values of one `process` must be stored in the order of their sends.
    pub(super) fn send(&mut self, process: u32, outcome: OperationOutcome, value: Value) {
        let action = ClientAction::Send(SentRecord { key: KEY, offset: None, value });
        self.0.push(Operation { process, outcome, action });
    }

    pub(super) fn sequences(&mut self, sequences: Vec<(i64, ProducerSequence)>) {
        self.push(FINAL_READER, ClientAction::Sequences(KEY, sequences));
    }

    pub(super) fn poll(&mut self, records: Vec<(i64, Value)>) {
        self.push(APPLICATION, poll_of(records));
    }

    pub(super) fn consumed(&mut self, passed: Range<i64>, processed: Vec<Value>) {
        self.push(APPLICATION, ClientAction::Consumed("".into(), KEY, passed, processed));
    }

    /// `stored` are the committed records of the log.
    pub(super) fn check(mut self, stored: Vec<(i64, Value)>) -> Verdict {
        self.push(FINAL_READER, poll_of(stored));
        history::check(&self.0, FinalReadCoverage::Complete)
    }

    fn push(&mut self, process: u32, action: ClientAction) {
        self.0.push(Operation { process, outcome: OperationOutcome::Ok, action });
    }
}

fn poll_of(records: Vec<(i64, Value)>) -> ClientAction {
    ClientAction::Poll(vec![PolledRecords {
        key: KEY,
        rebalanced: true,
        records,
        received_us: None,
    }])
}

/// The values of an anomaly. Each is an index into a list of the caller.
pub(super) fn indexes(finding: &history::Finding) -> impl Iterator<Item = usize> {
    finding.records.iter().map(|it| it.1 as usize)
}
