//! Tests when the controller reassigns a lost broker's replicas, and to which brokers.

use std::time::Duration;

use metadata::healing::{DiskUsage, Healer, MAINTENANCE, Obstacle, Options, Status};
use metadata::{
    Broker, BrokerId, ClusterImage, Command, Config, ConfigResource, ControllerSettings,
    ModeRecord, Record, StoreLocation, Topic, TopicPartition, Uuid, contract, decide,
};

const DELAY: u64 = 60;
const TOPIC_ID: Uuid = Uuid::from_u128(9);

/// A test cluster of six brokers in three racks: {1, 4}, {2, 5} and {3, 6}. Brokers 1 to 3 host
/// four partitions of 100 bytes each.
struct Cluster {
    image: ClusterImage,
    healer: Healer,
    options: Options,
    now: Duration,
    spare_bytes: u64,
}

impl Cluster {
    fn with_broker_1_fenced() -> Self {
        let options = Options {
            is_enabled: true,
            is_in_maintenance: false,
            delay: Duration::from_secs(DELAY),
        };
        let mut cluster = Self {
            image: ClusterImage::default(),
            healer: Healer::default(),
            options,
            now: Duration::ZERO,
            spare_bytes: 1000,
        };
        (1..=6).for_each(|id| cluster.start(id));
        (0..4).for_each(|index| {
            cluster.image.apply(&contract::partition("t", index, &[1, 2, 3]).into())
        });
        cluster.image.apply(&Record::Topic(Topic {
            name: "t".into(),
            id: TOPIC_ID,
            partitions: 4,
        }));
        cluster.fence(1);
        cluster
    }

    fn start(&mut self, id: BrokerId) {
        self.image.apply(&Record::Broker(Broker {
            rack: Some((id % 3).to_string()),
            ..contract::broker(id, 1)
        }));
    }

    fn fence(&mut self, id: BrokerId) {
        self.execute(&Command::FenceBroker { id, epoch: 1 });
    }

    fn configure(&mut self, resource: ConfigResource, key: &str, value: &str) {
        self.image.apply(&Record::Config(Config {
            resource,
            values: [(key.into(), value.into())].into(),
        }));
    }

    fn execute(&mut self, command: &Command) {
        decide(&ControllerSettings::default(), &self.image, command)
            .unwrap()
            .iter()
            .for_each(|it| self.image.apply(it));
    }

    /// Runs the healer, which reassigns the replicas of lost brokers, for `seconds` of simulated
    /// time. Returns how many reassignments it started.
    fn run_healer_and_count_moves(&mut self, seconds: u64) -> usize {
        let mut moves = 0;
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            let live = (1..=6).filter(|id| self.image.is_active(*id)).collect();
            let commands = self.healer.advance_and_plan_reassignments(
                self.options,
                &self.image,
                &live,
                self.now,
            );
            commands.iter().for_each(|it| self.execute(it));
            moves += commands.len();
            for id in live {
                if let Some(request) = self.healer.usage_request_for(id) {
                    let sizes = (0..4).map(|index| ((TOPIC_ID, index), 100)).collect();
                    self.healer.record_usage(
                        id,
                        request,
                        DiskUsage { spare_bytes: Some(self.spare_bytes), sizes },
                    );
                }
            }
        }
        moves
    }
}

#[test]
fn replicas_move_within_their_rack_after_the_delay_and_only_once() {
    let mut cluster = Cluster::with_broker_1_fenced();
    assert_eq!(
        (cluster.run_healer_and_count_moves(DELAY), cluster.run_healer_and_count_moves(2)),
        (0, 4)
    );
    assert!(cluster.image.partitions.values().all(|it| *it.replicas == [4, 2, 3, 1]));
    cluster.healer = Healer::default();
    assert_eq!(cluster.run_healer_and_count_moves(3 * DELAY), 0);
    assert_eq!(cluster.healer.status().to_string(), "healing of broker 1 is moving 4 partitions");
}

#[test]
fn a_restart_or_a_failover_starts_the_delay_again() {
    let events: [fn(&mut Cluster); 3] = [
        |it| it.healer = Healer::default(),
        |it| {
            it.fence(5);
            it.start(5);
        },
        |it| {
            it.start(1);
            it.fence(1);
        },
    ];
    for event in events {
        let mut cluster = Cluster::with_broker_1_fenced();
        cluster.run_healer_and_count_moves(DELAY - 1);
        event(&mut cluster);
        assert_eq!(
            (cluster.run_healer_and_count_moves(DELAY), cluster.run_healer_and_count_moves(2)),
            (0, 4)
        );
    }
}

#[test]
fn nothing_moves_while_there_is_an_obstacle() {
    let waits = |expected: Status, cause: fn(&mut Cluster)| {
        let mut cluster = Cluster::with_broker_1_fenced();
        cause(&mut cluster);
        assert_eq!(
            (cluster.run_healer_and_count_moves(3 * DELAY), cluster.healer.status()),
            (0, &expected)
        );
    };
    let because = |obstacle| Status::Waiting { lost: 1, obstacle };
    let first = || TopicPartition::new("t", 0);
    waits(Status::Off, |it| it.options = ControllerSettings::default().healing);
    waits(Status::Maintenance, |it| {
        it.configure(ConfigResource::BrokerDefault, MAINTENANCE, "true")
    });
    waits(Status::SeveralAbsent(vec![1, 2]), |it| it.fence(2));
    waits(because(Obstacle::RackDown("1".into())), |it| it.fence(4));
    waits(because(Obstacle::RackUnknown), |it| it.execute(&Command::UnregisterBroker { id: 1 }));
    waits(because(Obstacle::Inactive(2)), |it| {
        it.execute(&Command::BeginControlledShutdown { id: 2, epoch: 1 })
    });
    waits(because(Obstacle::NoSpace(first())), |it| it.spare_bytes = 99);
    waits(because(Obstacle::NoBroker(first())), |it| {
        it.configure(ConfigResource::Broker(4), "cordoned.log.dirs", "*")
    });
    waits(because(Obstacle::Recovery), |it| {
        it.image.apply(&contract::partition("t", 0, &[1, 2, 3]).without_leader_isr_and_elr().into())
    });
    waits(because(Obstacle::Switch), |it| {
        let store = StoreLocation::Raft { group: Uuid::nil(), voters: Vec::new() };
        it.image.apply(&Record::Mode(ModeRecord {
            generation: 1,
            serves: store.clone(),
            next: Some(store),
            left_at_ms: 0,
        }));
    });
}

#[test]
fn planned_moves_together_fit_into_the_free_disk_space() {
    let mut cluster = Cluster::with_broker_1_fenced();
    cluster.spare_bytes = 250;
    assert_eq!(cluster.run_healer_and_count_moves(3 * DELAY), 2);
}

#[test]
fn a_move_that_cannot_finish_does_not_hold_up_the_others() {
    let mut cluster = Cluster::with_broker_1_fenced();
    cluster.start(1);
    cluster.image.apply(&contract::partition("t", 0, &[1]).into());
    cluster.fence(1);
    cluster.execute(&Command::ReassignPartition {
        partition: TopicPartition::new("t", 0),
        replicas: Some(vec![4]),
    });
    assert_eq!(cluster.run_healer_and_count_moves(2 * DELAY), 3);
}
