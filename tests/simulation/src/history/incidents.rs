//! Generates faults that need a manual recovery, such as a disk restored from an old backup.
//!
//! A backup only does harm if something has changed since. So each scenario takes a backup, makes
//! changes (new records, a smaller ISR, a new topic), and then injects the fault, often with
//! restarts around it.

use super::generate::ScenarioRng;
use super::situations::{add_client, add_fault, once, step, wait};
use super::{
    AffectedDisks, ClientOperation, DiskContents, FaultKind, History, Machine, OperatorFault,
    Partition, ProducerKind, Setting, Topic,
};

const TOPIC: &str = "o";
/// The name of a topic that is created after the disks are backed up, so that the backup lacks it.
const NEW_TOPIC: &str = "n";
/// A broker downtime long enough that `janus mode recover` stops waiting for the brokers and uses
/// stale metadata.
const STALE_RECOVERY_MS: u64 = 18_000;
const CONTENTS: [DiskContents; 5] = [
    DiskContents::Empty,
    DiskContents::Empty,
    DiskContents::Backup,
    DiskContents::Backup,
    DiskContents::Foreign,
];

struct IncidentGenerator<'a> {
    rng: &'a mut ScenarioRng,
    history: &'a mut History,
    backup_ms: u64,
    at_ms: u64,
    lasts_ms: u64,
    /// The cluster's brokers, in random order.
    brokers: Vec<Machine>,
}

/// Adds a disk backup, some later changes, and then a fault that needs a manual recovery.
pub(super) fn add_incident(rng: &mut ScenarioRng, history: &mut History) {
    let backup_ms = rng.between(200, 2_000);
    let at_ms = backup_ms + rng.between(800, 1_500);
    let lasts_ms = rng.between(200, 2_500);
    let brokers = rng.some_of(&[1, 2, 3].map(Machine::Broker), 3);
    let mut incident = IncidentGenerator { rng, history, backup_ms, at_ms, lasts_ms, brokers };
    let kind = incident.rng.below(14);
    let is_stale_recovery = kind >= 12;
    let has_new_topic = is_stale_recovery || incident.rng.one_in(2);
    incident.add_clients(has_new_topic);
    incident.add_operator_fault(backup_ms, 0, OperatorFault::Backup);
    match kind {
        0..3 => incident.replace_store(),
        3..5 => incident.swap_store_temporarily(),
        5 => incident.corrupt_store(),
        6..8 => incident.lose_controllers(),
        8..11 => incident.lose_broker_disk(),
        11 => incident.swap_addresses(),
        _ => incident.recover_from_stale_copy(),
    }
}

impl IncidentGenerator<'_> {
    fn add_clients(&mut self, has_new_topic: bool) {
        let produce = |topic: &str, index| {
            let to = Partition { topic: topic.to_owned(), index };
            step(ClientOperation::Produce { to, records: 2, bytes: 50, key: None }, 2, 10)
        };
        self.add_topic(TOPIC, 2);
        let writes = [produce(TOPIC, 0), produce(TOPIC, 1)];
        let changes_ms = self.backup_ms + 450;
        // Start producers at three different times, so that producer ids are requested before the
        // backup, after it, and around the fault.
        for at_ms in [0, changes_ms, self.at_ms + self.rng.below(self.lasts_ms + 500)] {
            let producer = *self.rng.one_of(&[ProducerKind::Idempotent, ProducerKind::Once]);
            add_client(self.history, producer, [&[wait(at_ms)], &writes[..]].concat());
        }
        if has_new_topic {
            self.add_topic(NEW_TOPIC, 1);
            let steps = vec![
                once(ClientOperation::Delete { topic: NEW_TOPIC.into() }),
                wait(changes_ms),
                once(ClientOperation::Create { topic: NEW_TOPIC.into() }),
                produce(NEW_TOPIC, 0),
            ];
            add_client(self.history, ProducerKind::Once, steps);
        }
    }

    fn add_topic(&mut self, name: &str, partitions: i32) {
        let replicas = self.rng.some_of(&[1, 2, 3], 3);
        self.history.topics.push(Topic {
            name: name.into(),
            partitions,
            replicas,
            settings: Vec::new(),
        });
    }

    fn replace_store(&mut self) {
        let disks = *self.rng.one_of(&[
            AffectedDisks::Store,
            AffectedDisks::Store,
            AffectedDisks::Store,
            AffectedDisks::Controllers,
            AffectedDisks::Ensemble,
        ]);
        // Without mode switches the cluster may have no ZooKeeper ensemble, so replace the disks of
        // the active metadata store instead.
        let disks = if disks == AffectedDisks::Ensemble && !self.history.has_mode_switch() {
            AffectedDisks::Store
        } else {
            disks
        };
        let with = *self.rng.one_of(&CONTENTS);
        self.add_operator_fault(self.at_ms, self.lasts_ms, OperatorFault::Replace { disks, with });
        if self.rng.one_in(2) {
            self.restart_controllers();
        }
        self.restart_brokers_or_recover_early();
    }

    fn swap_store_temporarily(&mut self) {
        let with = *self.rng.one_of(&[DiskContents::Empty, DiskContents::Foreign]);
        let fault = *self.rng.one_of(&[
            OperatorFault::WrongChroot,
            OperatorFault::Exchange { disks: AffectedDisks::Store, with },
        ]);
        self.add_operator_fault(self.at_ms, self.lasts_ms + 1_000, fault);
        self.restart_brokers();
    }

    /// Adds faults that corrupt the raft metadata store: one controller misses the changes since
    /// the backup, another loses them, and the third restarts last.
    fn corrupt_store(&mut self) {
        let controllers = self.three_controllers();
        let end_ms = self.at_ms + self.lasts_ms;
        self.add_outage(controllers[0], self.backup_ms, end_ms);
        self.add_operator_fault(
            self.at_ms,
            self.lasts_ms,
            OperatorFault::CorruptLog(controllers[1]),
        );
        let late_ms = end_ms + self.rng.below(3_000);
        self.add_outage(controllers[2], self.at_ms, late_ms);
        self.add_operator_fault(self.at_ms, 0, OperatorFault::DeleteZnodes);
        self.restart_brokers();
    }

    /// Adds faults in which one or two of three controllers lose their disks. A surviving
    /// controller may have missed the metadata changes since the backup.
    fn lose_controllers(&mut self) {
        let controllers = self.three_controllers();
        if self.rng.one_in(2) {
            self.add_outage(controllers[0], self.backup_ms, self.at_ms + self.lasts_ms);
        }
        let survivors = if self.rng.one_in(4) { 2 } else { 1 };
        for controller in &controllers[survivors..] {
            let fault = OperatorFault::Replace {
                disks: AffectedDisks::Of(*controller),
                with: DiskContents::Empty,
            };
            self.add_operator_fault(self.at_ms, self.lasts_ms, fault);
        }
        self.restart_brokers_or_recover_early();
    }

    /// Replaces or removes a broker's disk. In half of the cases the broker is the last ISR member.
    fn lose_broker_disk(&mut self) {
        let on = self.brokers[0];
        if self.rng.one_in(2) {
            for (index, earlier_ms) in [(1, 200), (2, 100)] {
                let until_ms = self.at_ms + self.rng.below(self.lasts_ms + 500);
                self.add_outage(self.brokers[index], self.at_ms - earlier_ms, until_ms);
            }
        }
        let disks = AffectedDisks::Of(on);
        let fault = match self.rng.below(6) {
            0 => OperatorFault::Replace { disks, with: DiskContents::Empty },
            1..3 => OperatorFault::Replace { disks, with: DiskContents::Backup },
            3 => OperatorFault::Exchange { disks, with: DiskContents::Foreign },
            _ => OperatorFault::MissingDirectory { number: self.rng.between(1, 2) as usize, on },
        };
        self.add_operator_fault(self.at_ms, self.lasts_ms, fault);
        // Sometimes disable unclean recovery, to test followers that stop replicating instead of
        // truncating committed records. With unclean recovery enabled, followers hardly ever have
        // to stop.
        if self.rng.one_in(3) {
            self.history.settings.push(Setting {
                key: "janus.unclean.recovery.timeout.ms".into(),
                value: "0".into(),
            });
        }
    }

    fn swap_addresses(&mut self) {
        let servers =
            if self.rng.one_in(2) { self.three_controllers() } else { self.brokers.clone() };
        let servers = &servers[..self.rng.between(2, 3) as usize];
        for pair in servers.windows(2) {
            add_fault(
                self.history,
                self.at_ms,
                self.lasts_ms + 500,
                FaultKind::SwapAddresses(pair[0], pair[1]),
            );
        }
        for server in servers {
            self.add_outage(*server, self.at_ms, self.at_ms + 200);
        }
    }

    /// Forces a recovery from a stale metadata backup while all brokers are down. In that backup,
    /// the only ISR member is a broker that misses the later writes.
    fn recover_from_stale_copy(&mut self) {
        let end_ms = self.at_ms + self.lasts_ms;
        let late_ms = end_ms + STALE_RECOVERY_MS;
        for (index, earlier_ms) in [(1, 150), (2, 100)] {
            self.add_outage(self.brokers[index], self.backup_ms - earlier_ms, self.backup_ms + 10);
        }
        for (index, from_ms) in
            [self.backup_ms + 350, self.at_ms, self.at_ms].into_iter().enumerate()
        {
            let until_ms = late_ms + self.rng.below(1_000);
            add_fault(
                self.history,
                from_ms,
                until_ms - from_ms,
                FaultKind::Kill(self.brokers[index]),
            );
        }
        self.restart_controllers();
        self.add_operator_fault(
            self.at_ms,
            self.lasts_ms,
            OperatorFault::Replace { disks: AffectedDisks::Store, with: DiskContents::Empty },
        );
        self.add_operator_fault(end_ms + 200, 0, OperatorFault::Recover);
    }

    /// Usually adds broker restarts. One time in four, instead starts a metadata recovery while the
    /// brokers with the latest metadata are down. Those brokers may return at any point of the
    /// recovery.
    fn restart_brokers_or_recover_early(&mut self) {
        if !self.rng.one_in(4) {
            return self.restart_brokers();
        }
        let end_ms = self.at_ms + self.lasts_ms;
        let late_ms = end_ms + self.rng.between(5_000, 20_000);
        let first_ms = *self.rng.one_of(&[end_ms, end_ms, late_ms]);
        self.add_outage(self.brokers[0], self.backup_ms, first_ms);
        self.add_outage(self.brokers[1], self.at_ms, late_ms);
        let last_ms = late_ms + self.rng.below(500);
        self.add_outage(self.brokers[2], self.at_ms, last_ms);
        self.add_operator_fault(end_ms + 200, 0, OperatorFault::Recover);
    }

    /// Restarts up to three brokers. The first may stay down from the time of the disk backup, and
    /// so miss all later changes.
    fn restart_brokers(&mut self) {
        for index in 0..self.rng.below(4) as usize {
            let is_stale = index == 0 && self.rng.one_in(2);
            let from_ms =
                if is_stale { self.backup_ms } else { self.at_ms - 100 + self.rng.below(200) };
            let until_ms = self.at_ms + 100 + self.rng.below(self.lasts_ms + 1_000);
            self.add_outage(self.brokers[index], from_ms, until_ms);
        }
    }

    fn restart_controllers(&mut self) {
        for number in 1..=self.history.controllers {
            self.add_outage(
                Machine::Controller(number),
                self.at_ms - 1,
                self.at_ms + self.lasts_ms,
            );
        }
    }

    /// Returns three controllers, in random order.
    fn three_controllers(&mut self) -> Vec<Machine> {
        self.history.controllers = 3;
        self.rng.some_of(&[1, 2, 3].map(Machine::Controller), 3)
    }

    fn add_outage(&mut self, server: Machine, from_ms: u64, until_ms: u64) {
        let stop = if self.rng.one_in(4) { FaultKind::Terminate } else { FaultKind::Kill };
        add_fault(self.history, from_ms, until_ms - from_ms, stop(server));
    }

    fn add_operator_fault(&mut self, at_ms: u64, lasts_ms: u64, fault: OperatorFault) {
        add_fault(self.history, at_ms, lasts_ms, FaultKind::Operator(fault));
    }
}
