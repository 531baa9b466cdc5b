//! A randomized test that runs stream threads under lost responses, slow revocations, crashes, late
//! assignments, failed writes, failovers and compaction.
//!
//! No task may be active on two threads, or open twice in one process. A transaction of a task's
//! former owner must be rejected. Without faults, the group must reach a complete assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinator_state::StaticClusterMetadata;
use group_state::request::{LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use group_state::streams::{
    AssignmentSpec, Endpoint, Endpoints, StagedChange, Status, StreamsChange, StreamsContext,
    StreamsError, StreamsGroup, StreamsHeartbeat, TaskId, TaskRole, Tasks,
};
use group_state::{GroupError, Name, Record};
use proptest::collection::vec;
use proptest::prelude::*;

use super::notation::{cluster, create_topic, topology};
use super::requests::{commit, context, heartbeat, in_transaction, join};

const THREADS: usize = 4;
const TOPOLOGY: &str = "0 in:five log:@store out:@r; 1 from:@r=2; 2 in:two";
/// The input topic of each subtopology.
const INPUTS: [&str; 3] = ["five", "app-r", "two"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    LostResponse,
    FailedWrite,
    /// The assignor runs as a job, which a later event finishes.
    LateAssignment,
}

#[derive(Clone, Debug)]
enum Event {
    Heartbeat {
        thread: usize,
        fault: Option<Fault>,
    },
    /// The thread opens and closes tasks, to match the last assignment that it received.
    Apply(usize),
    Restart {
        thread: usize,
        process: usize,
        is_static: bool,
        leaves: bool,
    },
    FinishJob,
    /// The sessions of stopped threads time out.
    Expire,
    AddPartition,
    DeleteChangelog,
    SetStandbys(usize),
    FailOver {
        compacted: usize,
    },
    Settle,
}

#[derive(Debug, Default)]
struct Thread {
    id: Name,
    instance_id: Option<Name>,
    process: usize,
    epoch: i32,
    running: Tasks,
    received: Option<Tasks>,
    must_report: bool,
    endpoints: Arc<Endpoints>,
}

#[derive(Default)]
struct World {
    group: StreamsGroup,
    log: Vec<Record>,
    cluster: StaticClusterMetadata,
    metadata_version: u64,
    standby_replicas: usize,
    job: Option<(i32, AssignmentSpec)>,
    threads: [Thread; THREADS],
    restarts: usize,
    /// For each task, the members that have run it as active, with their epochs at the time.
    history: BTreeMap<TaskId, Vec<(Name, i32)>>,
}

impl World {
    fn new() -> Self {
        let mut world = Self { cluster: cluster(), standby_replicas: 1, ..Self::default() };
        (0..THREADS).for_each(|it| world.restart(it, it % 3, it % 2 == 0));
        world
    }

    fn run(&mut self, event: Event) {
        match event {
            Event::Heartbeat { thread, fault } => self.heartbeat(thread, fault),
            Event::Apply(thread) => self.apply(thread),
            Event::Restart { thread, process, is_static, leaves } => {
                let Thread { id, instance_id, .. } = &self.threads[thread];
                let epoch = if instance_id.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
                let leave =
                    StreamsHeartbeat { instance_id: instance_id.clone(), ..heartbeat(id, epoch) };
                if leaves {
                    _ = self.group.heartbeat(&leave, &context(&self.cluster, 0), |_, _| None);
                }
                self.restart(thread, process, is_static);
            }
            Event::FinishJob => {
                if let Some((epoch, spec)) = self.job.take() {
                    self.group.set_target(epoch, spec.assign(), 0);
                }
            }
            Event::Expire => {
                let members = Vec::from_iter(self.group.state().members.keys().cloned());
                let stopped =
                    members.iter().filter(|id| self.threads.iter().all(|it| it.id != **id));
                stopped.for_each(|id| self.group.remove_member(id));
            }
            Event::AddPartition => {
                self.cluster.topics[0].partitions += 1;
                self.metadata_version += 1;
            }
            Event::DeleteChangelog => {
                self.cluster.topics.retain(|it| &*it.name != "app-store");
                self.metadata_version += 1;
            }
            Event::SetStandbys(count) => self.standby_replicas = count,
            Event::FailOver { compacted } => self.fail_over(compacted),
            Event::Settle => self.settle(),
        }
        self.write();
        self.assert_exclusive();
    }

    fn restart(&mut self, thread: usize, process: usize, is_static: bool) {
        self.restarts += 1;
        self.threads[thread] = Thread {
            id: format!("member-{}", self.restarts).into(),
            instance_id: is_static.then(|| format!("instance-{thread}").into()),
            process,
            ..Thread::default()
        };
    }

    fn write(&mut self) {
        let staged = self.group.take_staged();
        self.log.extend(staged.iter().map(|it| it.change.encode(&"app".into())));
    }

    fn request(thread: &Thread) -> StreamsHeartbeat {
        let request = match thread.epoch {
            0 => StreamsHeartbeat {
                endpoint: Some(Endpoint { host: thread.id.clone(), port: 80 }),
                ..join(&thread.id, &thread.process.to_string(), topology(TOPOLOGY))
            },
            epoch => StreamsHeartbeat {
                owned: thread.must_report.then(|| thread.running.clone()),
                ..heartbeat(&thread.id, epoch)
            },
        };
        let (instance_id, endpoints_epoch) = (thread.instance_id.clone(), thread.endpoints.epoch);
        StreamsHeartbeat { instance_id, endpoints_epoch, ..request }
    }

    fn heartbeat(&mut self, index: usize, fault: Option<Fault>) {
        let thread = &mut self.threads[index];
        let context = StreamsContext {
            standby_replicas: self.standby_replicas,
            max_size: usize::MAX,
            ..context(&self.cluster, self.metadata_version)
        };
        let before = self.group.state().clone();
        let result = self.group.heartbeat(&Self::request(thread), &context, |epoch, spec| {
            if self.job.is_none() && fault != Some(Fault::LateAssignment) {
                return Some(spec.assign());
            }
            self.job.get_or_insert((epoch, spec));
            None
        });
        if fault == Some(Fault::FailedWrite) {
            for StagedChange { undo, .. } in self.group.take_staged().into_iter().rev() {
                self.group.apply(undo);
            }
            self.job = None;
        }
        if fault == Some(Fault::FailedWrite) || result.is_err() {
            assert_eq!(*self.group.state(), before);
        }
        match result {
            _ if matches!(fault, Some(Fault::FailedWrite | Fault::LostResponse)) => {
                (thread.received, thread.must_report) = (None, true);
            }
            Ok(reply) => {
                (thread.epoch, thread.must_report) = (reply.member_epoch, false);
                thread.received = reply.assignment.or(thread.received.take());
                thread.endpoints = reply.endpoints.unwrap_or(thread.endpoints.clone());
                for status in reply.statuses {
                    if let Status::MissingInternalTopics(topics) = status {
                        topics.iter().for_each(|it| {
                            create_topic(&mut self.cluster, &it.name, it.partitions)
                        });
                        self.metadata_version += 1;
                    }
                }
            }
            Err(StreamsError::Group(GroupError::FencedMemberEpoch)) => {
                (thread.epoch, thread.running, thread.received) = (0, Tasks::new(), None);
            }
            Err(error) => assert_eq!(error, GroupError::UnreleasedInstanceId.into()),
        }
        self.write();
    }

    fn apply(&mut self, index: usize) {
        let thread = &mut self.threads[index];
        let Some(tasks) = thread.received.take() else { return };
        (thread.running, thread.must_report) = (tasks, true);
        for replica in thread.running.iter().filter(|it| it.role == TaskRole::Active) {
            let owners = self.history.entry(replica.task.clone()).or_default();
            let topic = INPUTS[replica.task.subtopology.parse::<usize>().unwrap()];
            let validate = |id: &str, epoch| {
                let commit = commit(id, epoch, topic, replica.task.partition);
                self.group.validate_commit(&in_transaction(commit))
            };
            assert_eq!(validate(&thread.id, thread.epoch), Ok(()));
            for (id, epoch) in owners.iter().filter(|it| it.0 != thread.id) {
                assert!(validate(id, *epoch).is_err(), "{id} commits {replica:?} in epoch {epoch}");
            }
            owners.push((thread.id.clone(), thread.epoch));
        }
    }

    /// Loads the log, after removing the overwritten records among the first `compacted` ones.
    fn fail_over(&mut self, compacted: usize) {
        let latest: BTreeMap<_, _> =
            self.log.iter().enumerate().map(|(at, it)| (&it.key, at)).collect();
        let kept = self
            .log
            .iter()
            .enumerate()
            .filter(|(at, it)| *at >= compacted || latest[&it.key] == *at);
        self.log = kept.map(|(_, it)| it.clone()).collect();
        let mut loaded = StreamsGroup::default();
        for Record { key, value } in &self.log {
            loaded.apply(StreamsChange::decode(key, value.as_ref()).unwrap().unwrap().1);
        }
        loaded.on_loaded();
        assert_eq!(loaded.state(), self.group.state());
        (self.group, self.job) = (loaded, None);
    }

    fn assert_exclusive(&self) {
        let (mut active, mut open) = (BTreeSet::new(), BTreeSet::new());
        for thread in &self.threads {
            for it in &thread.running {
                assert!(it.role != TaskRole::Active || active.insert(it), "{it:?} is active twice");
                assert!(open.insert((thread.process, &it.task)), "{it:?} is open twice");
            }
        }
    }

    fn settle(&mut self) {
        self.run(Event::FinishJob);
        for round in 0..8 {
            // A static member that has left gets one round to be replaced.
            if round == 1 {
                self.run(Event::Expire);
            }
            for thread in 0..THREADS {
                self.run(Event::Heartbeat { thread, fault: None });
                self.run(Event::Apply(thread));
            }
        }
        assert_eq!(self.group.state().state_name(), "Stable", "{:?}", self.group.state());
        let processes = BTreeSet::from_iter(self.threads.iter().map(|it| it.process)).len();
        let running = self.threads.iter().flat_map(|it| &it.running);
        let active = running.clone().filter(|it| it.role == TaskRole::Active).count();
        assert_eq!(active, 5 + 2 + self.cluster.topics[0].partitions as usize);
        assert_eq!(running.count() - active, 5 * self.standby_replicas.min(processes - 1));
        for thread in &self.threads {
            assert_eq!(thread.running, *self.group.state().target_assignment(&thread.id));
            let known =
                self.threads[0].endpoints.members.iter().find(|it| it.endpoint.host == thread.id);
            let partitions = known.unwrap().active.values().chain(known.unwrap().standby.values());
            assert_eq!(partitions.flatten().count(), thread.running.len());
        }
        let written = self.log.len();
        (0..THREADS).for_each(|thread| self.heartbeat(thread, None));
        assert_eq!(self.log.len(), written, "a stable group writes nothing");
    }
}

fn events() -> impl Strategy<Value = Event> {
    let fault = prop_oneof![
        5 => Just(None),
        1 => Just(Some(Fault::LostResponse)),
        1 => Just(Some(Fault::FailedWrite)),
        2 => Just(Some(Fault::LateAssignment)),
    ];
    let restart = (0..THREADS, 0..3_usize, any::<bool>(), prop::bool::weighted(0.8));
    prop_oneof![
        40 => (0..THREADS, fault).prop_map(|(thread, fault)| Event::Heartbeat { thread, fault }),
        25 => (0..THREADS).prop_map(Event::Apply),
        8 => restart.prop_map(|(thread, process, is_static, leaves)| {
            Event::Restart { thread, process, is_static, leaves }
        }),
        6 => Just(Event::FinishJob),
        3 => Just(Event::Expire),
        1 => Just(Event::AddPartition),
        1 => Just(Event::DeleteChangelog),
        2 => (0..3_usize).prop_map(Event::SetStandbys),
        2 => (0..200_usize).prop_map(|compacted| Event::FailOver { compacted }),
        1 => Just(Event::Settle),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn tasks_are_exclusive_and_the_group_settles(events in vec(events(), 0..150)) {
        let mut world = World::new();
        for event in events.into_iter().chain([Event::Settle, Event::FailOver { compacted: 0 }]) {
            world.run(event);
        }
    }
}
