//! The health check rules for brokers, their disks and their partitions.

use std::collections::{BTreeMap, BTreeSet};

use conditions::{ConditionKind, kinds};
use util::words::plain_count_with_noun;

use super::{Rules, abbreviated_list, count_with_verb, is_under_min_isr, printable};
use crate::Health::{Degraded, Failing, Healthy};
use crate::observation::{BrokerStorage, failures, reachability_of};
use crate::status::{BrokerState, BrokerStatus};
use crate::view::PartitionView;
use crate::{Finding, Health, Reachability, Subject};

/// The percentage of free disk space below which the health check adds a notice.
const FREE_PERCENT_MIN: u64 = 5;

impl Rules<'_> {
    pub(super) fn check_brokers(&mut self) {
        let status = self.status;
        let ids = |wanted: &dyn Fn(&BrokerStatus) -> bool| -> Vec<i32> {
            status.brokers.iter().filter(|it| wanted(it)).map(|it| it.id).collect()
        };
        let is_down = |it: &BrokerStatus| {
            it.state == BrokerState::Down
                || (it.contact == Reachability::Refused && it.pid.is_none())
        };
        let down = ids(&is_down);
        if down.len() == status.brokers.len() {
            // Do not report "no broker is running" for a remote cluster with a metadata store
            // problem. Its brokers may be running and just return an empty broker list.
            if status.is_local || status.store_problem.is_none() {
                self.add_finding(Failing, Subject::Brokers, "no broker is running");
            }
            return;
        }
        if status
            .brokers
            .iter()
            .all(|it| it.state != BrokerState::Running || it.contact.is_unresponsive())
        {
            self.add_finding(Failing, Subject::Brokers, "no broker is serving");
        }
        let reason = self.add_finding_for_servers(
            Degraded,
            Subject::Brokers,
            &down,
            ("is down", "are down"),
        );
        match (reason, &down[..]) {
            (Some(reason), [id]) if status.is_local => {
                reason.set_advice(format!("`janus start broker {id}` starts it"));
            }
            (Some(reason), _) if status.is_local => {
                reason.set_advice("`janus start all` starts them");
            }
            (Some(reason), [id]) if status.controller.is_some() => {
                let is_empty = status.brokers.iter().any(|it| it.id == *id && it.replicas == 0);
                let verb = if is_empty { "remove" } else { "drain" };
                reason.set_advice(format!(
                    "start it or, if it is lost, replace it or run `janus brokers {verb} {id}`"
                ));
            }
            _ => {}
        }
        let of_state = |state| ids(&|it| it.state == state && !is_down(it));
        for (state, verbs) in [
            (BrokerState::Fenced, ("is fenced", "are fenced")),
            (BrokerState::Stopping, ("is stopping", "are stopping")),
        ] {
            let mut causes: BTreeMap<_, Vec<i32>> = BTreeMap::new();
            for broker in status.brokers.iter().filter(|it| it.state == state && !is_down(it)) {
                causes.entry(self.cause_and_advice(broker)).or_default().push(broker.id);
            }
            for ((detail, advice), ids) in causes {
                if let Some(reason) =
                    self.add_finding_for_servers(Degraded, Subject::Brokers, &ids, verbs)
                {
                    reason.set_detail(detail).advice = advice.map(str::to_owned);
                }
            }
        }
        let silent = ids(&|it| it.state == BrokerState::Running && it.contact.is_unresponsive());
        for (ids, verbs) in [
            (silent, ("does not respond", "do not respond")),
            (of_state(BrokerState::Starting), ("is starting", "are starting")),
        ] {
            self.add_finding_for_servers(Degraded, Subject::Brokers, &ids, verbs);
        }
        let unasked = ids(&|it| {
            it.state == BrokerState::Running
                && matches!(it.contact, Reachability::Unknown | Reachability::Rejected)
        });
        if !unasked.is_empty() {
            let cause = failures(&self.seen.brokers).next().map(|it| format!(" ({})", it.message));
            let detail =
                format!("the state is taken from the metadata{}", cause.unwrap_or_default());
            let summary =
                format!("{} not checked directly", count_with_verb(unasked.len(), "broker"));
            self.add_skipped_check(Subject::Brokers, summary, detail);
        }
    }

    fn storage(&self, broker: &BrokerStatus) -> Option<&BrokerStorage> {
        let storage = self.seen.storage.get(&format!("{}:{}", broker.host, broker.port))?;
        storage.as_ref().ok().filter(|it| it.broker_id.is_none_or(|id| id == broker.id))
    }

    /// Why a broker is fenced or stopping, as far as that was observed, and what to do.
    fn cause_and_advice(&self, broker: &BrokerStatus) -> (&'static str, Option<&'static str>) {
        let reports_disks = self.storage(broker).is_some_and(|it| it.is_stopping.is_some());
        match broker.state {
            _ if !broker.full_directories.is_empty() => ("out of disk space", None),
            BrokerState::Stopping if reports_disks => ("in a graceful shutdown", None),
            BrokerState::Stopping => {
                ("in a graceful shutdown, or serving only reads because a disk is full", None)
            }
            _ if broker.contact.is_unresponsive() => (
                "unreachable, hanging or still starting",
                Some(match broker.replicas {
                    0 => {
                        "check the machine and the log; `janus brokers remove` unregisters a lost broker"
                    }
                    _ => {
                        "check the machine and the log; `janus brokers drain` moves the replicas of a lost broker"
                    }
                }),
            ),
            _ if reports_disks => (
                "responding to clients, but not active in the controller",
                Some("check the log, and the connection to the controllers"),
            ),
            _ => ("unreachable, starting, out of disk space, or running an outdated release", None),
        }
    }

    /// Reports unresponsive bootstrap addresses that match no known broker. A broker that has never
    /// started is not in the metadata, so only the bootstrap list shows it.
    pub(super) fn check_unknown_bootstrap_addresses(&mut self) {
        let (status, seen) = (self.status, self.seen);
        let is_known = |address: &str| {
            status.brokers.iter().any(|it| format!("{}:{}", it.host, it.port) == address)
        };
        let lost =
            seen.bootstrap.iter().filter(|it| reachability_of(&seen.brokers, it).is_unresponsive());
        let unknown = Vec::from_iter(lost.clone().filter(|it| !is_known(it)));
        // Warn only if there are more unreachable bootstrap addresses than unreachable known
        // brokers. Otherwise the unknown addresses may be aliases of brokers that are already
        // reported.
        let reported =
            status.brokers.iter().filter(|it| it.contact != Reachability::Responding).count();
        if unknown.is_empty() || status.brokers.is_empty() || lost.count() <= reported {
            return;
        }
        let factors =
            seen.configured.values().map(|it| it.compared.get("default.replication.factor"));
        let factor = factors.filter_map(|it| it?.parse::<usize>().ok()).max().unwrap_or(1);
        let summary =
            format!("no broker of this cluster responds at {}", abbreviated_list(&unknown));
        let advice = "start that broker and read its log, or correct the bootstrap list";
        if status.brokers.len() < factor {
            let count = status.brokers.len();
            self.add_finding(Degraded, Subject::Brokers, summary)
                .set_detail(format!(
                    "new topics need {factor} brokers, and the cluster has {count}"
                ))
                .set_advice(advice);
        } else {
            self.add_skipped_check(Subject::Brokers, printable(summary), advice);
        }
    }

    pub(super) fn check_disks(&mut self) {
        let status = self.status;
        for broker in &status.brokers {
            self.check_halted_offline_and_stray_logs(broker);
            if let Some(storage) = self.storage(broker).filter(|it| !it.read_only.is_empty()) {
                let what = format!(
                    "rejects writes to {} because a disk is full",
                    abbreviated_list(&storage.read_only)
                );
                self.add_finding_for_servers(Failing, Subject::Disks, &[broker.id], (&what, ""));
            }
            if let Some(directory) = &broker.failed_directory {
                let what = format!("cannot use {}", directory.display());
                self.add_storage_finding(Degraded, broker, kinds::LOG_DIRECTORY_FAILED, &what);
            }
            for (kind, names, what) in [
                (kinds::LOG_DIRECTORY_FULL, &broker.full_directories, "has no space for writes in"),
                (kinds::CORRUPT_DATA, &broker.corrupt_replicas, "cannot repair corrupt records of"),
            ] {
                if !names.is_empty() {
                    let what = format!("{what} {}", abbreviated_list(names));
                    self.add_storage_finding(Degraded, broker, kind, &what);
                }
            }
            if let Some((free, all)) = broker.free_bytes.zip(broker.disk_bytes)
                && free < all / 100 * FREE_PERCENT_MIN
            {
                let percent = free * 100 / all.max(1);
                let summary = format!("a disk of broker {} has {percent} % free space", broker.id);
                self.add_finding(Healthy, Subject::Disks, summary).servers.push(broker.id);
            }
        }
        let errors: Vec<&String> =
            self.seen.storage.values().filter_map(|it| it.as_ref().err()).collect();
        if let Some(error) = errors.first() {
            let summary = format!(
                "the disks of {} were not checked",
                plain_count_with_noun(errors.len(), "broker")
            );
            self.add_skipped_check(Subject::Disks, summary, error);
        }
    }

    fn check_halted_offline_and_stray_logs(&mut self, broker: &BrokerStatus) {
        let (halted, offline) = (&broker.halted_replicas, &broker.offline_replicas);
        if !halted.is_empty() {
            let what = format!("stopped replicating {}", abbreviated_list(halted));
            self.add_storage_finding(Failing, broker, kinds::FOLLOWER_HALTED, &what)
                .set_detail("the leader lacks committed records");
        }
        // Report offline replicas as `Failing`, because a replica stays offline only while it is,
        // or may become, the partition's leader.
        if !offline.is_empty() {
            let what = format!("has no usable log of {}", abbreviated_list(offline));
            self.add_storage_finding(Failing, broker, kinds::REPLICA_OFFLINE, &what);
        }
        if let Some(count @ 1..) = broker.strays {
            let summary =
                format!("broker {} keeps {}", broker.id, plain_count_with_noun(count, "stray log"));
            self.add_finding(Healthy, Subject::Disks, summary)
                .set_advice("see `janus strays list`")
                .servers = vec![broker.id];
        }
    }

    /// Adds a finding that names the affected directories or partitions, which a condition does
    /// not. [`Self::report_conditions`] adds the detail and the remedy of the condition of `kind`.
    fn add_storage_finding(
        &mut self,
        severity: Health,
        broker: &BrokerStatus,
        kind: &ConditionKind,
        what: &str,
    ) -> &mut Finding {
        let summary = format!("broker {} {what}", broker.id);
        let finding = self.add_finding(severity, Subject::Disks, summary);
        (finding.servers, finding.condition) = (vec![broker.id], Some(kind.name.into()));
        finding
    }

    pub(super) fn check_partitions(&mut self) {
        let (status, seen) = (self.status, self.seen);
        let Some(view) = &seen.view else {
            self.add_finding(Failing, Subject::Partitions, "partition state is unknown")
                .set_detail("no broker or active controller responded");
            return;
        };
        let lost = status.brokers.iter().filter(|it| it.contact.is_unresponsive());
        let lost: BTreeSet<i32> = lost.map(|it| it.id).collect();
        let mut add = |severity, what: &str, wanted: &dyn Fn(&PartitionView) -> bool| {
            let those: Vec<&PartitionView> =
                view.partitions.iter().filter(|it| wanted(it)).collect();
            let have = if those.len() == 1 { "has" } else { "have" };
            if !those.is_empty() {
                let summary =
                    format!("{} {have} {what}", plain_count_with_noun(those.len(), "partition"));
                self.add_finding(severity, Subject::Partitions, summary)
                    .set_detail(abbreviated_list(&those));
            }
        };
        add(Failing, "no leader", &|it| it.leader.is_none());
        add(Failing, "a leader that does not respond", &|it| {
            it.leader.is_some_and(|id| lost.contains(&id))
        });
        let what = "fewer in-sync replicas than min.insync.replicas, so writes with acks=all fail";
        add(Failing, what, &|it| is_under_min_isr(seen, it));
        let behind = || view.partitions.iter().filter(|it| it.is_under_replicated());
        if behind().any(|it| !is_under_min_isr(seen, it)) {
            add(Degraded, "out-of-sync replicas", &PartitionView::is_under_replicated);
        }
        let unread =
            behind().filter(|it| it.leader.is_some() && !seen.min_isr.contains_key(&it.topic));
        let unread: BTreeSet<&str> = unread.map(|it| &*it.topic).collect();
        if !unread.is_empty() {
            let summary = format!(
                "min.insync.replicas of {} was not checked",
                plain_count_with_noun(unread.len(), "topic")
            );
            let detail =
                "writes with acks=all may fail; the check needs DescribeConfigs on the topic";
            self.add_skipped_check(Subject::Partitions, summary, detail);
        }
    }

    /// Reports brokers that block a leader election until an operator intervenes. Such a broker's
    /// replica is offline, or may hold committed records that the other replicas lack.
    pub(super) fn check_blocked_elections(&mut self) {
        let seen = self.seen;
        let Some(view) = &seen.view else { return };
        let mut add = |brokers: fn(&PartitionView) -> &[i32], what: (&str, &str), remedy: &str| {
            let leaderless = view.partitions.iter().filter(|it| it.leader.is_none());
            let those: Vec<&PartitionView> =
                leaderless.filter(|it| !brokers(it).is_empty()).collect();
            let ids: BTreeSet<i32> = those.iter().flat_map(|it| brokers(it)).copied().collect();
            let ids = Vec::from_iter(ids);
            if let Some(reason) =
                self.add_finding_for_servers(Failing, Subject::Brokers, &ids, what)
            {
                reason.set_detail(abbreviated_list(&those)).set_advice(format!(
                    "{remedy}, or continue without those logs with `janus mode recover \
                     --accept-data-loss`"
                ));
            }
        };
        add(
            |it| it.offline_logs.as_slice(),
            (
                "has offline replicas of partitions without a leader",
                "have offline replicas of partitions without a leader",
            ),
            "start all brokers with their log directories",
        );
        let what = "may have committed records that the other replicas lack";
        add(|it| it.awaited.as_slice(), (what, what), "start all brokers");
    }
}
