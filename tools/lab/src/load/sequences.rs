//! Looks up how the copies of duplicated records are numbered, which librdkafka does not tell.

use std::collections::HashSet;

use admin_client::Bootstrap;
use history::{ClientAction, History, Operation, OperationOutcome, Verdict};

/// Adds the sequence numbers to `history`. Without them, each duplicate counts against the cluster.
pub(super) async fn add(
    history: &mut History,
    verdict: &Verdict,
    bootstrap: &Bootstrap,
    topic: &str,
) {
    let duplicated: HashSet<_> = verdict.duplicated.records.iter().collect();
    for log in application_history::read_topic(bootstrap, topic).await.unwrap_or_default() {
        let key = log.partition.1.unsigned_abs();
        let polls = history.operations().iter().flat_map(Operation::read_committed_polls);
        let records = polls.filter(|it| it.key == key).flat_map(|it| &it.records);
        let copies = records.filter(|it| duplicated.contains(&(key, it.1)));
        let sequences =
            Vec::from_iter(copies.filter_map(|it| Some((it.0, log.sequence_at(it.0)?))));
        if !sequences.is_empty() {
            let action = ClientAction::Sequences(key, sequences);
            history.push(Operation { process: 0, outcome: OperationOutcome::Ok, action });
        }
    }
}
