//! Defines a history, which is a test scenario: a cluster, its clients' operations, and a fault
//! schedule.
//!
//! A history is generated from a seed (`generate`) or parsed from a file (`text`). Its execution is
//! deterministic, down to each packet. Failed histories are kept as files, because a later
//! generator would produce different ones from the same seeds.

mod application_text;
mod applications;
mod defaults;
mod defect;
mod expectation;
mod expirations;
mod family;
mod file_kinds;
mod flushing;
mod generate;
mod idle_epochs;
mod incidents;
mod links;
mod mirror;
mod mirrors;
mod outages;
mod queues;
mod retention;
mod situations;
mod storage;
mod storage_text;
mod switches;
mod text;
mod tier_text;
mod tiers;
mod upgrades;
mod workloads;

pub use applications::{
    DelayedConnections, GroupMemberSpec, MemberKind, PollingConsumer, REPLICA_SELECTOR,
    ShareConsumer, TransactionalProducer,
};
pub use defaults::WITHOUT_DEFAULTS;
pub use defect::RunnerFault;
pub use expectation::{ExpectedResult, SCHEDULES};
pub use family::FaultFamily;
pub use file_kinds::{Coverage, FileKind};
pub use flushing::FLUSH_AT_MIN_ISR;
pub use generate::generate;
pub use mirror::{MirrorOperation, MirrorSpec};
pub use text::parse;

pub use crate::kernel::{BucketFault, DiskActivity, LinkFault};

/// A test scenario: the complete input of a simulation run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    /// A description of what the scenario tests.
    pub comment: Vec<String>,
    pub expectation: Option<ExpectedResult>,
    /// The seed for all randomness that the scenario does not specify: latencies, scheduling and
    /// ids.
    pub seed: u64,
    pub brokers: usize,
    pub controllers: usize,
    /// Whether each broker has a second log directory. A log directory fault implies this.
    pub two_directories: bool,
    /// Whether faults start on schedule even if together they exceed what the cluster must
    /// tolerate. If false, such faults are postponed.
    pub overlap: bool,
    /// Whether the fault `kill` leaves a part of a batch at the end of a broker's logs.
    pub tears_writes: bool,
    /// Whether each server supports only the previous release's feature level until it is upgraded.
    pub has_previous_level: bool,
    /// Whether the servers have their built-in defaults instead of [`WITHOUT_DEFAULTS`].
    pub has_defaults: bool,
    pub late_brokers: Vec<LateBroker>,
    /// Additional broker settings.
    pub settings: Vec<Setting>,
    /// The settings of single brokers, each with the broker's number.
    pub broker_settings: Vec<(usize, Setting)>,
    /// The topics that exist at time 0.
    pub topics: Vec<Topic>,
    pub mirror: Option<MirrorSpec>,
    pub clients: Vec<ClientScript>,
    pub faults: Vec<ScheduledFault>,
}

/// A broker that starts for the first time after the topics were created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LateBroker {
    pub number: usize,
    pub until_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub key: String,
    pub value: String,
}

/// The definition of a topic. It also applies when the topic is recreated.
#[derive(Clone, Debug, PartialEq)]
pub struct Topic {
    pub name: String,
    pub partitions: i32,
    /// The replicas of partition 0, initial leader first. The list is rotated by one for each
    /// further partition. If it is empty, the topic has the default replication factor.
    pub replicas: Vec<i32>,
    pub settings: Vec<Setting>,
}

/// A client that runs its steps sequentially.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientScript {
    pub producer: ProducerKind,
    pub steps: Vec<RepeatedOperation>,
}

/// A client's producer semantics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProducerKind {
    /// Retries each batch until it is acknowledged.
    #[default]
    Idempotent,
    /// Sends each batch once, so the outcome may be unknown.
    Once,
    /// Sends each batch once with acks=1, so acknowledged records may be lost.
    Hasty,
}

#[derive(Clone, Debug, PartialEq)]
pub struct RepeatedOperation {
    pub operation: ClientOperation,
    pub times: u32,
    /// The pause after each repetition.
    pub pause_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub topic: String,
    pub index: i32,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ClientOperation {
    /// Produces one batch. Records have a key if the topic is compacted.
    Produce {
        to: Partition,
        records: u32,
        bytes: u32,
        key: Option<u32>,
    },
    /// Writes a tombstone.
    Erase {
        to: Partition,
        key: u32,
    },
    /// Consumes from the client's position to the end of the partition.
    Read {
        from: Partition,
    },
    /// Consumes the whole partition from the log start offset.
    Reread {
        from: Partition,
    },
    /// Requests the end offset (ListOffsets).
    End {
        of: Partition,
    },
    /// Commits the client's position for a group.
    Commit {
        group: String,
        of: Partition,
    },
    /// Fetches the group's committed offset.
    Committed {
        group: String,
        of: Partition,
    },
    /// Joins a group, and stays for the given time.
    Join {
        group: String,
        stay_ms: u64,
    },
    Transact(TransactionalProducer),
    Poll(PollingConsumer),
    Subscribe(GroupMemberSpec),
    Dequeue(ShareConsumer),
    /// Changes a setting of a share group.
    AlterGroup {
        group: String,
        setting: Setting,
    },
    /// Tries once to reset a share group's start offset to 0.
    Rewind {
        group: String,
        of: Partition,
    },
    Stream(ContinuousProducer),
    Mirror(MirrorOperation),
    /// Moves a replica to one of its broker's log directories.
    Relocate {
        of: Partition,
        on: i32,
        directory: usize,
    },
    /// Requests an unclean election once. The cluster may reject the request.
    ElectUnclean {
        of: Partition,
    },
    /// Raises the number of partitions to `count`.
    AddPartitions {
        topic: String,
        count: i32,
    },
    Create {
        topic: String,
    },
    Delete {
        topic: String,
    },
    /// Sends DeleteRecords for all but the last `keep` records of a partition.
    Trim {
        of: Partition,
        keep: u32,
    },
    /// Sends DeleteRecords for the records that a group has finished, as Kafka Streams does.
    Purge {
        of: Partition,
        group: String,
    },
    Alter {
        topic: String,
        setting: Setting,
    },
    /// Gives a user an ACL, a SCRAM credential and a quota.
    Grant {
        user: String,
    },
    Revoke {
        user: String,
    },
    /// Reassigns a partition.
    Move {
        of: Partition,
        to: Vec<i32>,
    },
    /// Switches the cluster from ZooKeeper mode to raft mode, or the reverse.
    Switch,
    /// Requests the latest feature level once. The cluster may reject the request.
    Finalize,
    Plant(RunnerFault),
    /// Waits until the given time since the start of the scenario.
    Wait {
        until_ms: u64,
    },
}

/// A producer that writes until shortly after the last fault.
#[derive(Clone, Debug, PartialEq)]
pub struct ContinuousProducer {
    pub to: Partition,
    /// How many keys the producer updates and deletes at random. With 0, its records have no key.
    pub keys: u32,
    pub pause_ms: u64,
    /// If above 1, a new idempotent producer pipelines this many batches before it retries any of
    /// them.
    pub in_flight: u32,
}

/// A fault with a start time and a duration.
#[derive(Clone, Debug, PartialEq)]
pub struct ScheduledFault {
    /// The fault's start time, relative to the scenario's start. It starts later if it would cause
    /// more simultaneous failures than the cluster must tolerate.
    pub at_ms: u64,
    pub lasts_ms: u64,
    pub what: FaultKind,
}

#[derive(Clone, Debug, PartialEq)]
pub enum FaultKind {
    /// `kill -9`. The process restarts when the fault ends.
    Kill(Machine),
    /// Kills a broker and restarts it at once. Its log recovery then hangs until the fault ends.
    StallRecovery(Machine),
    /// A graceful shutdown with SIGTERM.
    Terminate(Machine),
    /// A power failure, which loses unsynced data.
    PowerCut(Machine),
    /// Cuts a broker's power in the middle of `activity`, such as a segment roll, after `changes`
    /// disk operations. Has no effect unless the broker starts that activity soon.
    PowerCutDuring {
        activity: DiskActivity,
        changes: u32,
        on: Machine,
    },
    /// Some bytes of a batch are inverted while the broker runs.
    Corrupt {
        of: Partition,
        on: Machine,
    },
    /// Damages a random byte in a file of a replica or of its log directory, whether or not the
    /// broker runs. Without `kind`, every kind of file is equally likely.
    DamageFile {
        damage: FileDamage,
        kind: Option<FileKind>,
        of: Partition,
        on: Machine,
    },
    /// Limits a log directory's capacity to its current contents plus `free_percent`.
    DiskSize {
        number: usize,
        on: Machine,
        free_percent: u64,
    },
    /// A pseudo-fault that waits until the cluster has recovered. Later faults are postponed by the
    /// length of the wait.
    Settle,
    /// Pauses the process with SIGSTOP, and resumes it when the fault ends.
    Freeze(Machine),
    /// A one-way network partition between two machines.
    Cut {
        from: Machine,
        to: Machine,
    },
    /// Breaks one direction of a link. Any number of these faults can overlap.
    Link {
        fault: LinkFault,
        from: Machine,
        to: Machine,
    },
    /// Delays every packet between two controllers.
    Distance {
        one_way_ms: u64,
    },
    /// Kills a standby controller, which restarts with its disk of the last backup.
    RollBack(Machine),
    /// A two-way network partition between one machine and all brokers or all controllers.
    Isolate {
        of: Machine,
        from: MachineRole,
    },
    /// Packet loss, per 1,000 packets. Lost packets arrive late, because TCP retransmits them.
    Losses {
        per_mille: u64,
    },
    /// Delays every packet by up to the given time.
    Delays {
        up_to_ms: u64,
    },
    DelayConnections(DelayedConnections),
    /// The copiers get no records, as from Kafka with a quota or with slow tiered storage.
    LimitSource(crate::kernel::SourceLimit),
    /// Affects the requests to the bucket from one broker, or from all.
    Bucket {
        fault: BucketFault,
        on: Option<Machine>,
    },
    /// Another cluster writes its token to the bucket. The operator claims the bucket back when the
    /// fault has ended.
    TakeBucket,
    /// The wall clock jumps forward by the given time, and back when the fault ends.
    Clock {
        of: Machine,
        ahead_ms: i64,
    },
    /// Limits the free disk space to the given number of bytes.
    FullDisk {
        of: Machine,
        room_bytes: u64,
    },
    /// Every write to the machine's disk fails.
    BrokenDisk(Machine),
    /// Each write and each sync takes this time.
    SlowDisk {
        of: Machine,
        takes_ms: u64,
    },
    /// The broker's replica of a partition is unreadable.
    Unreadable {
        of: Partition,
        on: Machine,
    },
    /// Kills the broker, and corrupts a block in the middle of its log of a partition.
    Damage {
        of: Partition,
        on: Machine,
    },
    /// New connections from servers to either machine reach the other one, as with stale DNS
    /// records.
    SwapAddresses(Machine, Machine),
    /// A graceful shutdown. The server restarts with support for the latest feature level.
    Upgrade(Machine),
    /// Rolls a server back: after a graceful shutdown, it supports only the previous release's
    /// feature level. The cap is not applied if the latest level is already finalized.
    Downgrade(Machine),
    Operator(OperatorFault),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileDamage {
    /// The byte gets another value.
    Byte,
    /// The byte is lost, and every read of it fails.
    BadSector,
    /// Reads of the byte fail until the fault ends.
    ReadError,
}

/// An operator action or storage fault that the cluster cannot be expected to repair by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorFault {
    /// Copies every disk and exports the metadata.
    Backup,
    /// Kills the servers and replaces their data permanently. They restart when the fault ends.
    Replace { disks: AffectedDisks, with: DiskContents },
    /// Temporarily swaps the contents of `disks` for `with`. The servers restart at the swap, and
    /// again with their original data when the fault ends.
    Exchange { disks: AffectedDisks, with: DiskContents },
    /// Restarts the controllers with a mistyped ZooKeeper chroot until the fault ends. If ZooKeeper
    /// is not configured, they get an empty metadata store for that time instead.
    WrongChroot,
    /// Kills a controller, whose raft log silently loses every entry written since the backup.
    CorruptLog(Machine),
    /// Deletes the ZooKeeper znodes of the last topic in [`History::topics`].
    DeleteZnodes,
    /// Restarts a broker without one of its two log directories, and with both when the fault ends.
    MissingDirectory { number: usize, on: Machine },
    /// Every write to one of a broker's two log directories fails. The broker restarts when the
    /// fault ends.
    FailedDirectory { number: usize, on: Machine },
    /// Runs `janus mode recover` without waiting for the servers that are down.
    Recover,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AffectedDisks {
    /// The disks of the ZooKeeper ensemble or of all controllers, whichever holds the metadata.
    Store,
    Ensemble,
    Controllers,
    Of(Machine),
}

/// What an [`OperatorFault`] puts on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskContents {
    /// A newly formatted disk with the same cluster id.
    Empty,
    /// The disk's contents at the last [`OperatorFault::Backup`].
    Backup,
    /// The data of another cluster with the same cluster id and topic names.
    Foreign,
}

/// A simulated machine, identified by its role and a number that starts at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Machine {
    Broker(usize),
    Controller(usize),
    /// A server that the controllers depend on, such as a ZooKeeper server. Faults on it are
    /// ignored if the cluster has no such server.
    Server(usize),
    /// A copier of the mirror. Faults on it are ignored if the scenario has no mirror.
    Copier(usize),
    Clients,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MachineRole {
    Brokers,
    Controllers,
}

impl History {
    /// Adds or replaces a broker setting.
    fn set_server_setting(&mut self, key: &str, value: impl ToString) {
        self.settings.retain(|it| it.key != key);
        self.settings.push(Setting { key: key.to_owned(), value: value.to_string() });
    }

    /// The value of a setting in the configuration of the servers.
    pub fn setting(&self, key: &str) -> Option<&str> {
        self.settings.iter().rfind(|it| it.key == key).map(|it| &*it.value)
    }

    /// Whether idle producers and transactional ids expire during this scenario.
    pub fn has_expirations(&self) -> bool {
        self.setting("producer.id.expiration.ms").is_some()
    }

    pub fn has_two_directories(&self) -> bool {
        self.two_directories
            || self.operator_faults().any(|fault| {
                matches!(
                    fault,
                    OperatorFault::MissingDirectory { .. } | OperatorFault::FailedDirectory { .. }
                )
            })
    }

    /// Whether the configuration or a client asks for unclean elections in a topic.
    pub fn allows_unclean_election(&self, topic: &str) -> bool {
        let configured =
            self.topic(topic).and_then(|it| it.setting("unclean.leader.election.enable"));
        configured == Some("true")
            || self
                .operations()
                .any(|it| matches!(it, ClientOperation::ElectUnclean { of } if of.topic == topic))
    }

    /// Whether the scenario switches between ZooKeeper and raft mode.
    pub fn has_mode_switch(&self) -> bool {
        let mut steps = self.clients.iter().flat_map(|client| &client.steps);
        steps.any(|step| step.operation == ClientOperation::Switch)
    }

    /// Whether the scenario has faults that only the quorum checker judges.
    pub fn tests_the_quorum(&self) -> bool {
        self.faults.iter().any(|it| {
            matches!(
                it.what,
                FaultKind::Link { .. } | FaultKind::Distance { .. } | FaultKind::RollBack(_)
            )
        })
    }

    pub fn operator_faults(&self) -> impl Iterator<Item = OperatorFault> {
        self.faults.iter().filter_map(|fault| match fault.what {
            FaultKind::Operator(fault) => Some(fault),
            _ => None,
        })
    }

    /// Whether the scenario needs disks from a second cluster, to swap in for this cluster's. The
    /// second cluster must then be simulated first.
    pub fn needs_foreign_cluster(&self) -> bool {
        self.operator_faults().any(|fault| {
            matches!(
                fault,
                OperatorFault::Replace { with: DiskContents::Foreign, .. }
                    | OperatorFault::Exchange { with: DiskContents::Foreign, .. }
            )
        })
    }

    pub fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.iter().find(|topic| topic.name == name)
    }
}

impl Partition {
    /// The name of the partition's directory on a broker.
    pub fn directory_name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }
}

impl Topic {
    /// The replicas of a partition, preferred leader first.
    pub fn replicas_of(&self, partition: i32) -> Vec<i32> {
        let mut replicas = self.replicas.clone();
        let count = replicas.len().max(1);
        replicas.rotate_left(partition as usize % count);
        replicas
    }

    pub fn setting(&self, key: &str) -> Option<&str> {
        self.settings.iter().find(|it| it.key == key).map(|it| &*it.value)
    }
}
