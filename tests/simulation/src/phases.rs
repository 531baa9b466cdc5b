//! Checks how `janus lab` splits a failover into phases: a delay injected into one phase must be
//! attributed to that phase alone.
//!
//! Each failover runs with and without the delay. The delay is caused by a real fault, such as a
//! frozen process, so it does not depend on the servers' own instrumentation.

use std::rc::Rc;
use std::time::Duration;

use critical_path::{CriticalPathSteps, Outage, OutagePhase, RecordedEvent, Server};
use recorder::{Cursor, Event, EventCategory, PartitionId};
use serde::{Deserialize, Serialize};

use crate::client::{AckProbe, Client};
use crate::cluster::{Cluster, Mode, id_of};
use crate::history::{History, ProducerKind};
use crate::judge::now;
use crate::kernel::{MILLISECOND, NodeId, SECOND, Time};
use crate::system_calls::try_with_kernel;

pub const HISTORY: &str = "seed 1\ncontrollers 3\ntopic t partitions 1 replicas 1,2,3\n";
pub const PLANTED: [OutagePhase; 8] = [
    OutagePhase::Detect,
    OutagePhase::Elect,
    OutagePhase::Load,
    OutagePhase::Commit,
    OutagePhase::Publish,
    OutagePhase::Downtime,
    OutagePhase::IsrRecovery,
    OutagePhase::Client,
];
pub const DELAY_MS: u64 = 500;
const TOLERANCE_MS: u64 = 100;
const LEADER: NodeId = 0;
const FOLLOWERS: [NodeId; 2] = [1, 2];
const WAIT_MAX: Time = 30 * SECOND;

/// A leader failover with a delay injected into one phase. The delay may be 0.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct DelayedFailover {
    pub phase: OutagePhase,
    pub delay_ms: u64,
}

struct FailoverRun {
    cluster: Cluster,
    cursor: Cursor,
    events: Vec<RecordedEvent>,
}

/// Compares a failover with and without an injected delay. Returns whether only `planted`, the
/// delayed phase, took longer, and a description of each phase's change.
pub fn compare_phase_durations(
    planted: OutagePhase,
    plain: &CriticalPathSteps,
    delayed: &CriticalPathSteps,
) -> (bool, String) {
    let growth = OutagePhase::ALL
        .map(|it| (it, (delayed.phase_us(it) as i64 - plain.phase_us(it) as i64) / 1000));
    let is_expected = |(phase, ms): &(OutagePhase, i64)| match *phase == planted {
        true => ms.abs_diff(DELAY_MS as i64) <= TOLERANCE_MS,
        false => *ms <= TOLERANCE_MS as i64,
    };
    let changed =
        growth.iter().filter(|(_, ms)| *ms != 0).map(|(it, ms)| format!("{it:?} {ms:+} ms"));
    (growth.iter().all(is_expected), changed.collect::<Vec<_>>().join(", "))
}

impl DelayedFailover {
    /// Kills the partition's leader, and returns the producer's outage split into failover phases.
    pub fn run(self, history: &History, mode: Mode) -> CriticalPathSteps {
        let cluster = Cluster::new(history, "".as_ref(), mode);
        let mut run = FailoverRun { cluster, cursor: Cursor::default(), events: Vec::new() };
        run.cluster.start_all();
        run.wait(5 * SECOND);
        let probe = run.start_producer(history);
        run.wait_until(|_| probe.acknowledged.borrow().len() > 100);
        let (active, layout) = (run.last_elected(), run.cluster.layout.clone());
        let standbys: Vec<NodeId> = layout.controller_nodes().filter(|it| *it != active).collect();
        // The nodes that `controller` needs for a metadata commit: ZooKeeper servers or raft peers.
        let store = |controller: NodeId| -> Vec<NodeId> {
            match mode {
                Mode::Zookeeper => layout.zookeeper_nodes().collect(),
                _ => standbys.iter().copied().filter(|it| *it != controller).collect(),
            }
        };
        let (fault, delay, acknowledged) =
            (now(), self.delay_ms * MILLISECOND, probe.acknowledged.borrow().len());
        run.events.clear();
        run.cluster.kill(LEADER);
        match self.phase {
            OutagePhase::Detect => run.freeze(&[active], delay),
            OutagePhase::Elect => {
                run.cluster.kill(active);
                run.freeze(&store(standbys[0]), delay);
            }
            OutagePhase::Load => {
                run.cluster.kill(active);
                run.wait_until(|events| {
                    events.iter().any(|it| matches!(it.event, Event::Elected { .. }))
                });
                run.freeze(&store(run.last_elected()), delay);
            }
            OutagePhase::Commit => run.freeze(&store(active), delay),
            OutagePhase::Publish => run.freeze(&FOLLOWERS, delay),
            OutagePhase::Downtime => run.restart(FOLLOWERS[1], SECOND + delay),
            OutagePhase::IsrRecovery => {
                run.restart(FOLLOWERS[1], SECOND);
                run.wait_until(|events| {
                    events.iter().any(|it| matches!(it.event, Event::LogsRecovered { .. }))
                });
                // Freeze the new leader, so that the restarted follower's fetches are delayed.
                run.freeze(&[FOLLOWERS[0]], delay);
            }
            _ => probe.backoff.set(Duration::from_nanos(delay)),
        }
        run.wait_until(|_| probe.acknowledged.borrow().len() > acknowledged);
        let to_us = probe.acknowledged.borrow()[acknowledged] / 1000;
        let outage = Outage { fault_us: fault / 1000, from_us: fault / 1000, to_us };
        critical_path::explain_write_outage(
            &run.events,
            &PartitionId { topic: "t".into(), index: 0 },
            outage,
        )
    }
}

impl FailoverRun {
    fn start_producer(&mut self, history: &History) -> Rc<AckProbe> {
        let probe = Rc::new(AckProbe::default());
        let (brokers, metadata, shared) =
            (self.cluster.bootstrap(), self.cluster.metadata.clone(), probe.clone());
        let history = Rc::new(history.clone());
        let mut client =
            Client::new(1, ProducerKind::Once, brokers, history, Rc::default(), metadata, None);
        self.cluster.world.start(self.cluster.layout.client_node(), async move {
            client.produce_continuously("t", &shared).await
        });
        probe
    }

    fn last_elected(&self) -> NodeId {
        let elected = self.events.iter().rfind(|it| matches!(it.event, Event::Elected { .. }));
        let server = elected.expect("a controller was elected").server;
        let mut nodes = self.cluster.layout.controller_nodes();
        nodes
            .find(|it| Server::Controller(id_of(*it)) == server)
            .expect("only controllers are elected")
    }

    fn restart(&mut self, node: NodeId, downtime: Time) {
        self.cluster.kill(node);
        self.wait(downtime);
        self.cluster.start(node);
    }

    fn freeze(&mut self, nodes: &[NodeId], time: Time) {
        nodes.iter().for_each(|it| self.cluster.set_frozen(*it, true));
        self.wait(time);
        nodes.iter().for_each(|it| self.cluster.set_frozen(*it, false));
    }

    fn wait(&mut self, time: Time) {
        self.run_and_collect_events(time, |_| false);
    }

    fn wait_until(&mut self, done: impl Fn(&[RecordedEvent]) -> bool) {
        assert!(self.run_and_collect_events(WAIT_MAX, done), "the cluster made no progress");
    }

    /// Runs the cluster until `done` returns true or `time` elapses, and collects the recorded
    /// events. All simulated servers share one event recorder, so it is read each time a process
    /// yields.
    fn run_and_collect_events(
        &mut self,
        time: Time,
        done: impl Fn(&[RecordedEvent]) -> bool,
    ) -> bool {
        let brokers = self.cluster.layout.broker_nodes();
        self.cluster.world.run_until(time, || {
            let node = try_with_kernel(|it| it.current).unwrap_or_default();
            let server = if brokers.contains(&node) { Server::Broker } else { Server::Controller };
            let (page, at_us, server) = (
                recorder::read(self.cursor, &EventCategory::ALL),
                now() / 1000,
                server(id_of(node)),
            );
            self.cursor = page.next;
            self.events.extend(page.events.into_iter().map(|it| RecordedEvent {
                at_us,
                server,
                event: it.event,
            }));
            done(&self.events)
        })
    }
}
