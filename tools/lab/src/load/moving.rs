//! Moves a running workload to a standby cluster, which has only a prefix of each partition.
//!
//! The records beyond that prefix are taken out of the history, because the standby gives their
//! offsets to other records. The checker then verifies everything else as for one cluster.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex};

use admin_client::Bootstrap;
use anyhow::{Context, Result};
use history::{ClientAction, MissingRecord};
use util::locks::lock;

use super::evidence::{SendOutcome, partition_of};
use super::payload::pack_producer_and_sequence;
use super::reader::ConsumerHistory;
use super::{Clients, LoadOptions, RunningWorkload, SharedLoadState};

/// Starts the clients that replace a workload's first ones.
pub(crate) struct PendingMove {
    options: LoadOptions,
    run: SharedLoadState,
}

/// The clients that run on the standby.
pub(crate) struct MovedClients {
    options: LoadOptions,
    run: SharedLoadState,
    clients: Clients,
    copied_ends: BTreeMap<i32, i64>,
}

/// What the clients of the lost cluster have left.
#[derive(Default)]
pub(super) struct BeforeMove {
    pub logs: Vec<ConsumerHistory>,
    /// The acknowledged records that the standby did not show before the failover.
    pub at_risk: Vec<MissingRecord>,
}

impl PendingMove {
    /// Stops the first clients without waiting for their records, as if they were killed.
    pub(crate) fn abandon_clients(&self) {
        self.run.abandon();
    }

    /// `copied_ends` are the standby's end offsets before the failover.
    pub(crate) async fn start_clients(
        self,
        standby: &Bootstrap,
        copied_ends: BTreeMap<i32, i64>,
    ) -> Result<MovedClients> {
        let options = LoadOptions { bootstrap: standby.clone(), ..self.options };
        let mut positions = lock(&self.run.group_positions).clone();
        positions.iter_mut().for_each(|(partition, it)| *it = copied_ends[partition].min(*it));
        let run = SharedLoadState {
            has_moved: true,
            group_positions: Arc::new(Mutex::new(positions)),
            stop_sending: Arc::default(),
            stop_reading: Arc::default(),
            abandoned: Arc::default(),
            ..self.run
        };
        run.consumer_stall_trackers().for_each(|it| lock(it).give_up_all_pending());
        let clients = Clients::start(&options, &run, &copied_ends).await?;
        Ok(MovedClients { options, run, clients, copied_ends })
    }
}

impl RunningWorkload {
    pub(crate) fn prepare_move(&self) -> PendingMove {
        PendingMove { options: self.options.clone(), run: self.run.clone() }
    }

    /// Makes the moved clients the workload's, and collects the histories of the first ones.
    pub(crate) async fn finish_move(&mut self, moved: MovedClients) -> Result<()> {
        let MovedClients { options, run, clients, copied_ends } = moved;
        let first = std::mem::replace(&mut self.clients, clients);
        (self.options, self.run) = (options, run);
        for producer in first.producers {
            producer.await.context("a workload producer panicked")??;
        }
        for reader in first.readers {
            let mut log = reader.await.context("a workload consumer panicked")??;
            forget_polls_beyond(&mut log, &copied_ends);
            self.before_move.logs.push(log);
        }
        for (producer, log) in self.run.sends.iter().enumerate().take(self.options.producers) {
            for (sequence, outcome) in (0..).zip(&mut lock(log).outcomes) {
                let partition = partition_of(producer, sequence, self.run.partitions);
                let offset = outcome.offset();
                if *outcome == SendOutcome::SOMEWHERE || offset >= Some(copied_ends[&partition]) {
                    *outcome = SendOutcome::UNKNOWN;
                    let key = format!("{}-{partition}", self.options.topic);
                    let value = pack_producer_and_sequence(producer, sequence);
                    self.before_move.at_risk.push(MissingRecord { key, offset, value });
                }
            }
        }
        Ok(())
    }
}

fn forget_polls_beyond(log: &mut ConsumerHistory, ends: &BTreeMap<i32, i64>) {
    for operation in &mut log.operations {
        if let ClientAction::Poll(polls) = &mut operation.action {
            polls.retain_mut(|poll| {
                poll.records.retain(|(offset, _)| *offset < ends[&(poll.key as i32)]);
                !poll.records.is_empty()
            });
        }
    }
}

/// The records among `at_risk` that the final read did not find.
pub(super) fn not_copied(
    at_risk: &[MissingRecord],
    final_read: &ConsumerHistory,
) -> Vec<MissingRecord> {
    if at_risk.is_empty() {
        return Vec::new();
    }
    let polls = final_read.operations.iter().flat_map(|it| it.read_committed_polls());
    let found: HashSet<u64> = polls.flat_map(|it| &it.records).map(|(_, value)| *value).collect();
    at_risk.iter().filter(|it| !found.contains(&it.value)).cloned().collect()
}
