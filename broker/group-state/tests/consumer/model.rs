//! A randomized test that runs clients of both group protocols under lost responses, failed writes,
//! failovers and compaction.
//!
//! It checks that no partition ever has two owners. Without faults, every partition must get an
//! owner, and the log must match the coordinator's in-memory state.

use group_state::request::{
    ConsumerHeartbeat, Join, LEAVE_EPOCH, Leave, LeavingMember, STATIC_LEAVE_EPOCH,
};
use group_state::{CoordinatorShard, GroupError, Name, Reply, ReplyToken, Request, WriteError};
use proptest::prelude::*;
use uuid::Uuid;

use super::harness::Harness;
use super::requests::*;

const CLIENTS: usize = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum ClientKind {
    #[default]
    Classic,
    Dynamic,
    Static,
    Pattern,
}

#[derive(Clone, Debug)]
enum Event {
    Poll {
        client: usize,
        loses_response: bool,
    },
    Revoke(usize),
    Restart {
        client: usize,
        kind: ClientKind,
        leaves: bool,
    },
    Write {
        succeeds: bool,
    },
    RunJobs,
    /// Advances the clock far enough to time out a pending write, but not a member's session.
    Wait,
    AddPartition,
    FailOver {
        surviving_writes: usize,
        compacted_batches: usize,
    },
    Settle,
}

#[derive(Debug, Default)]
struct Client {
    kind: ClientKind,
    id: Name,
    instance_id: Option<Name>,
    epoch: i32,
    owned: Vec<i32>,
    assigned: Vec<i32>,
    waiting: Option<ReplyToken>,
    /// The next request of a classic member; `None` means JoinGroup.
    next: Option<Request>,
    /// If the client leads a classic group, the partition count that its assignment was based on.
    led: Option<i32>,
}

impl Client {
    fn heartbeat_request(&self, epoch: i32) -> Request {
        let mut request = ConsumerHeartbeat {
            instance_id: self.instance_id.clone(),
            ..full_heartbeat(&self.id, epoch, &self.owned)
        };
        if self.kind == ClientKind::Pattern {
            (request.topics, request.pattern) = (None, Some(TOPIC.into()));
        }
        Request::ConsumerHeartbeat(request)
    }

    fn next_request(&mut self, partitions: i32, new_member_uuid: Uuid) -> Request {
        if self.kind != ClientKind::Classic {
            return self.heartbeat_request(self.epoch);
        }
        self.next.take().filter(|_| self.led.is_none_or(|it| it == partitions)).unwrap_or_else(
            || {
                self.owned.clear();
                Request::Join(Join { new_member_uuid, ..join(&self.id, &[]) })
            },
        )
    }

    fn leave_request(&self) -> Request {
        let member =
            LeavingMember { member_id: self.id.clone(), group_instance_id: None, reason: None };
        match self.kind {
            ClientKind::Classic => {
                Request::Leave(Leave { group_id: GROUP.into(), members: vec![member] })
            }
            ClientKind::Static => self.heartbeat_request(STATIC_LEAVE_EPOCH),
            ClientKind::Dynamic | ClientKind::Pattern => self.heartbeat_request(LEAVE_EPOCH),
        }
    }

    fn receive(&mut self, reply: Reply, partitions: i32) {
        use GroupError::*;
        match reply {
            Reply::ConsumerHeartbeat(Ok(status)) => {
                self.epoch = status.member_epoch;
                self.assigned = status.assignment.unwrap().iter().map(|it| it.1).collect();
                self.owned.retain(|it| !self.assigned.contains(it));
                self.owned.extend(&self.assigned);
            }
            Reply::ConsumerHeartbeat(Err(FencedMemberEpoch | UnknownMemberId)) => {
                (self.epoch, self.owned) = (0, Vec::new())
            }
            Reply::ConsumerHeartbeat(Err(error)) => {
                assert!(
                    matches!(
                        error,
                        NotCoordinator | CoordinatorNotAvailable | UnreleasedInstanceId
                    ),
                    "{error}"
                );
            }
            Reply::Join(reply) => match reply.result {
                Ok(joined) => {
                    (self.id, self.epoch) = (reply.member_id, joined.generation_id);
                    self.led = (joined.leader == self.id).then_some(partitions);
                    let assignments = (0..).zip(&joined.members).map(|(first, member)| {
                        let share = (first..partitions).step_by(joined.members.len());
                        (member.member_id.clone(), assignment(share.collect(), None))
                    });
                    self.next = Some(sync(&self.id, self.epoch, assignments.collect()));
                }
                Err(UnknownMemberId) => self.id = Name::default(),
                Err(_) => {}
            },
            Reply::Sync(Ok(synced)) => {
                self.assigned = assigned_partitions(synced.assignment);
                self.owned.clone_from(&self.assigned);
                self.next = Some(classic_heartbeat(&self.id, self.epoch));
            }
            Reply::Heartbeat(Ok(()) | Err(NotCoordinator | CoordinatorNotAvailable)) => {
                self.next = Some(classic_heartbeat(&self.id, self.epoch));
            }
            _ => {}
        }
    }
}

struct Model {
    harness: Harness,
    clients: [Client; CLIENTS],
    steps: u128,
}

impl Model {
    fn apply(&mut self, event: &Event) {
        self.steps += 1;
        let it = &mut self.harness;
        let partitions = it.cluster.topics[0].partitions;
        match *event {
            Event::Poll { client, loses_response } => {
                let client = &mut self.clients[client];
                if let Some(reply) = client.waiting.and_then(|token| it.replies.remove(&token)) {
                    client.waiting = None;
                    if !loses_response {
                        client.receive(reply, partitions);
                    }
                }
                if client.waiting.is_none() {
                    client.waiting =
                        Some(it.send(client.next_request(partitions, Uuid::from_u128(self.steps))));
                }
            }
            Event::Revoke(client) => {
                let Client { owned, assigned, .. } = &mut self.clients[client];
                owned.retain(|it| assigned.contains(it));
            }
            Event::Restart { client, kind, leaves } => {
                if leaves {
                    it.send(self.clients[client].leave_request());
                }
                let id = if kind == ClientKind::Classic {
                    Name::default()
                } else {
                    self.steps.to_string().into()
                };
                let instance_id = (kind == ClientKind::Static).then(|| client.to_string().into());
                self.clients[client] = Client { kind, id, instance_id, ..Client::default() };
            }
            Event::Write { succeeds } => {
                it.finish_write(if succeeds { Ok(()) } else { Err(WriteError::NotEnoughReplicas) })
            }
            Event::RunJobs => it.run_jobs(),
            Event::Wait => it.advance_clock(100),
            Event::AddPartition => {
                it.cluster.topics[0].partitions += 1;
                it.step(CoordinatorShard::metadata_changed);
            }
            Event::FailOver { surviving_writes, compacted_batches } => {
                it.log.extend(it.in_flight.drain(..).take(surviving_writes));
                it.compact(compacted_batches);
                it.fail_over();
            }
            Event::Settle => self.assert_converges_and_survives_failover(),
        }
        assert!(
            self.owned_partitions().is_sorted_by(|a, b| a < b),
            "two owners: {:#?}",
            self.clients
        );
    }

    fn owned_partitions(&self) -> Vec<i32> {
        let mut owned: Vec<i32> = self.clients.iter().flat_map(|it| it.owned.clone()).collect();
        owned.sort_unstable();
        owned
    }

    fn assert_converges_and_survives_failover(&mut self) {
        for _ in 0..40 {
            self.harness.advance_clock(4_000);
            self.harness.run_jobs();
            for client in 0..CLIENTS {
                self.apply(&Event::Revoke(client));
                self.apply(&Event::Poll { client, loses_response: false });
                self.harness.complete_all_writes();
            }
        }
        let all: Vec<i32> = (0..self.harness.cluster.topics[0].partitions).collect();
        assert_eq!(self.owned_partitions(), all, "{:#?}", self.clients);
        assert!(
            self.clients.iter().all(|it| it.owned.len() >= all.len() / CLIENTS),
            "{:#?}",
            self.clients
        );
        let is_classic = self.clients.iter().all(|it| it.kind == ClientKind::Classic);
        assert_eq!(
            self.harness.group_types_and_states(),
            [(if is_classic { "classic" } else { "consumer" }, "Stable")]
        );
        let in_memory = self.harness.describe();
        self.apply(&Event::FailOver { surviving_writes: 0, compacted_batches: usize::MAX });
        assert_eq!(self.harness.describe(), in_memory);
    }
}

fn event_strategy() -> impl Strategy<Value = Event> {
    use prop::bool::weighted;
    let kinds = [
        ClientKind::Classic,
        ClientKind::Classic,
        ClientKind::Classic,
        ClientKind::Dynamic,
        ClientKind::Static,
        ClientKind::Pattern,
    ];
    let kind = prop::sample::select(kinds.to_vec());
    prop_oneof![
        80 => (0..CLIENTS, weighted(0.1)).prop_map(|(client, loses_response)| Event::Poll { client, loses_response }),
        20 => (0..CLIENTS).prop_map(Event::Revoke),
        12 => (0..CLIENTS, kind, weighted(0.9)).prop_map(|(client, kind, leaves)| Event::Restart { client, kind, leaves }),
        60 => weighted(0.85).prop_map(|succeeds| Event::Write { succeeds }),
        10 => Just(Event::RunJobs),
        10 => Just(Event::Wait),
        2 => Just(Event::AddPartition),
        4 => (0..3_usize, 0..20_usize).prop_map(|(surviving_writes, compacted_batches)| {
            Event::FailOver { surviving_writes, compacted_batches }
        }),
        2 => Just(Event::Settle),
    ]
}

proptest! {
    #[test]
    fn partitions_have_one_owner_and_groups_converge(
        events in prop::collection::vec(event_strategy(), 1..200),
        in_background: bool,
        assignment_interval_ms in prop::sample::select(vec![0, 100]),
    ) {
        let harness = Harness::with_config(|config| {
            config.offsets_commit_timeout_ms = 100;
            config.consumer.assignment_interval_ms.default = assignment_interval_ms;
            config.consumer.inline_assignment_max = if in_background { 0 } else { usize::MAX };
        });
        let mut model = Model { harness, clients: Default::default(), steps: 0 };
        events.iter().for_each(|event| model.apply(event));
        model.assert_converges_and_survives_failover();
    }
}
