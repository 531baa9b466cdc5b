//! The health check rules for the metadata store, the ZooKeeper ensemble and the controllers.

use util::words::{list, plain_count_with_noun};

use super::{Rules, abbreviated_list, broker_is_controller, count_with_verb};
use crate::Health::{Degraded, Failing, Healthy};
use crate::observation::{RelayedQuorum, failures};
use crate::status::{ControllerRole, ControllerStatus};
use crate::{Reachability, Subject};

const NO_ELECTIONS: &str = "metadata changes and leader elections are unavailable";

impl Rules<'_> {
    pub(super) fn check_store(&mut self) {
        let Some(problem) = &self.status.store_problem else { return };
        let is_migrated = self.status.features.as_ref().is_none_or(|it| !it.needs_migration());
        let serves = self.status.controller.is_some() && is_migrated;
        let severity = if serves { Degraded } else { Failing };
        match problem.split_once(": ") {
            Some((summary, detail)) => {
                self.add_finding(severity, Subject::Store, summary).set_detail(detail)
            }
            None => self.add_finding(severity, Subject::Store, problem),
        };
    }

    pub(super) fn check_ensemble(&mut self) {
        let status = self.status;
        let unused: Vec<i32> = status.unused_zookeeper.iter().map(|it| it.id).collect();
        let verbs = ("is running but not used", "are running but not used");
        if let Some(reason) =
            self.add_finding_for_servers(Healthy, Subject::ZooKeeper, &unused, verbs)
        {
            reason.set_advice("`janus stop zookeeper N` stops one");
        }
        let Some(ensemble) = &status.zookeeper else { return };
        let servers = &ensemble.servers;
        let of_role = |role: &'static str| servers.iter().filter(move |it| it.role == role);
        let (all, needed) = (servers.len(), servers.len() / 2 + 1);
        let (down, unknown) = (of_role("down").count(), of_role("unknown").count());
        // Check for a ZooKeeper majority only if the local cluster manages the ensemble. The
        // connect string of an external ensemble may list only some of its servers.
        let is_own = self.seen.local.as_ref().is_some_and(|it| it.needs_own_ensemble);
        if down == all || (is_own && all - down < needed) {
            let up = servers.iter().filter(|it| it.contact == Reachability::Responding).count();
            match up < needed {
                true => self
                    .add_finding(
                        Failing,
                        Subject::ZooKeeper,
                        "the ZooKeeper ensemble has no majority",
                    )
                    .set_detail(format!(
                        "{up} of {all} responding, {}",
                        format_needed_count(needed)
                    )),
                false => self
                    .add_finding(
                        Failing,
                        Subject::ZooKeeper,
                        "the ZooKeeper ensemble has no leader",
                    )
                    .set_detail(
                        "an election is in progress, or its servers cannot reach each other",
                    ),
            };
        } else {
            let ids: Vec<i32> = of_role("down").map(|it| it.id).collect();
            let reason = self.add_finding_for_servers(
                Degraded,
                Subject::ZooKeeper,
                &ids,
                ("is down", "are down"),
            );
            if let Some(reason) = reason.filter(|_| !is_own) {
                // Only the position of an external server is known, which need not be its ID.
                let servers = plain_count_with_noun(down, "ZooKeeper server");
                reason.summary = format!("{servers} {} down", if down == 1 { "is" } else { "are" });
                reason.set_detail(list(of_role("down").map(|it| &it.endpoint)));
            }
        }
        if unknown > 0 {
            let detail = format!(
                "no response to `srvr` from {}; it needs a plaintext client port that this machine can \
                 reach, and `srvr` in 4lw.commands.whitelist",
                list(of_role("unknown").map(|it| &it.endpoint))
            );
            let summary = format!("{} not checked", count_with_verb(unknown, "ZooKeeper server"));
            self.add_skipped_check(Subject::ZooKeeper, summary, detail);
        }
    }

    pub(super) fn check_active_controller(&mut self) {
        let (status, seen) = (self.status, self.seen);
        let is_known = match seen.relayed {
            _ if status.is_local || status.quorum.is_some() => true,
            _ if seen.named_cluster_id.is_some() => true,
            RelayedQuorum::TimedOut => true,
            RelayedQuorum::Unsupported => !broker_is_controller(seen),
            _ => false,
        };
        if !is_known || (status.controller.is_none() && status.store_problem.is_some()) {
            return;
        }
        let is_zookeeper = status.mode.as_deref() == Some("zookeeper");
        let seats = &self.controllers.seats;
        let counts =
            |it: &&ControllerStatus| is_zookeeper || seats.is_empty() || seats.contains(&it.id);
        let voters: Vec<&ControllerStatus> = status.controllers.iter().filter(counts).collect();
        let votes = |it: &&&ControllerStatus| {
            matches!(it.role, ControllerRole::Active | ControllerRole::Standby)
        };
        let (all, up) = (voters.len(), voters.iter().filter(votes).count());
        let needed = if is_zookeeper { 1 } else { all / 2 + 1 };
        let lacks_ensemble = self
            .reasons
            .iter()
            .any(|it| it.subject == Subject::ZooKeeper && it.severity == Failing);
        let detail = match status.controller {
            Some(_) if up >= needed => return,
            _ if all == 0 && seen.controllers.is_empty() => {
                "the brokers cannot reach one".to_owned()
            }
            _ if all == 0 => {
                let addresses: Vec<&String> = seen.controllers.keys().collect();
                format!("none responds at {}", abbreviated_list(&addresses))
            }
            _ if up >= needed && lacks_ensemble => "an election needs the ensemble".to_owned(),
            _ if !is_zookeeper && (needed..all).contains(&up) => format!(
                "{up} of {all} can vote, and an election or a change of the voters may be pending; if \
                 this lasts, start the other voters or, if their disks are lost, run `janus quorum recover`"
            ),
            _ if up >= needed => {
                "an election is in progress, or the controllers are not responding".to_owned()
            }
            _ if self.controllers.missing_votes.is_empty() => {
                format!("{up} of {all} running, {}", format_needed_count(needed))
            }
            _ => format!(
                "{up} of {all} can vote, {needed} needed; start the other voters or, if their disks are \
                 lost, run `janus quorum recover`"
            ),
        };
        // Use a different message if a controller is still active. It steps down only after a
        // timeout, so it may briefly be active without a majority.
        let summary = match status.controller {
            Some(_) => "the controllers have no majority",
            None => "no controller is active",
        };
        self.add_finding(Failing, Subject::Controllers, summary)
            .set_detail(detail)
            .set_advice(NO_ELECTIONS);
    }

    pub(super) fn check_other_controllers(&mut self) {
        let status = self.status;
        if status.controller.is_none() && status.store_problem.is_none() {
            return;
        }
        let is_down = |it: &ControllerStatus| it.role == ControllerRole::Down;
        let hangs = |it: &ControllerStatus| it.contact == Reachability::Silent;
        let mut add = |verbs, wanted: &dyn Fn(&ControllerStatus) -> bool| {
            let ids: Vec<i32> =
                status.controllers.iter().filter(|it| wanted(it)).map(|it| it.id).collect();
            self.add_finding_for_servers(Degraded, Subject::Controllers, &ids, verbs);
        };
        add(("is down", "are down"), &|it| is_down(it) && !hangs(it));
        add(("does not respond", "do not respond"), &|it| is_down(it) && hangs(it));
        add(("rejects the cluster secret", "reject the cluster secret"), &|it| {
            it.contact == Reachability::Rejected
        });
        add(
            ("is cut off from the active controller", "are cut off from the active controller"),
            &|it| {
                it.role == ControllerRole::Standby
                    && it.contact == Reachability::Responding
                    && it.in_contact == Some(false)
            },
        );
        add(("lags behind the active controller", "lag behind the active controller"), &|it| {
            it.role == ControllerRole::Standby
                && it.in_contact == Some(true)
                && it.in_sync == Some(false)
        });
        add(("is active, but its disk lacks committed entries", ""), &|it| {
            it.role == ControllerRole::Active
                && it.in_contact == Some(true)
                && it.in_sync == Some(false)
        });
        if status.controller.is_some() {
            for (id, command) in &self.controllers.missing_votes {
                if let Some(reason) = self.add_finding_for_servers(
                    Degraded,
                    Subject::Controllers,
                    &[*id],
                    ("has no vote", ""),
                ) {
                    reason.set_advice(format!("run `{command}`"));
                }
            }
        }
    }

    /// Reports fewer controllers than the brokers are configured with, as after `janus quorum
    /// recover` has removed the lost voters, or if a controller in ZooKeeper mode never registered.
    pub(super) fn check_missing_controllers(&mut self) {
        let (status, seen) = (self.status, self.seen);
        let listed = seen.configured.values().map(|it| it.controller_count).max().unwrap_or(0);
        let known = status.controllers.len();
        if status.is_local || status.controller.is_none() || listed <= known {
            return;
        }
        let is_raft = status.mode.as_deref() == Some("raft")
            || seen.relayed.view().is_some_and(|it| it.has_fetch_times());
        let (found, is_fragile, start) = if is_raft {
            let voters = self.controllers.seats.len();
            (
                format!("the quorum has {}", plain_count_with_noun(voters, "voter")),
                voters < 3 && listed >= 3,
                "start the others and run `janus quorum add`",
            )
        } else if self.controllers.reply.is_some() {
            let found = format!("the cluster has {}", plain_count_with_noun(known, "controller"));
            (found, known < 2, "start the others")
        } else {
            // Brokers alone do not know the registered controllers of ZooKeeper mode.
            return;
        };
        self.add_finding(
            if is_fragile { Degraded } else { Healthy },
            Subject::Controllers,
            format!("{found}, but brokers are configured with {listed} controllers"),
        )
        .set_advice(format!("{start}, or remove them from the brokers' files"))
        .detail = is_fragile.then(|| "it tolerates no failure".to_owned());
    }

    pub(super) fn report_skipped_coordination_checks(&mut self) {
        let (status, seen) = (self.status, self.seen);
        if status.is_local || self.controllers.reply.is_some() {
            return;
        }
        let controllers = "the controllers were not checked";
        let advice = match failures(&seen.controllers).next() {
            Some(failure) => {
                format!("no controller responds to this machine ({})", failure.message)
            }
            None if seen.has_secret => "the brokers do not name the controllers".to_owned(),
            None => "pass --secret-file for a Janus cluster".to_owned(),
        };
        match &seen.relayed {
            RelayedQuorum::NotAsked => self.add_skipped_check(
                Subject::Controllers,
                controllers,
                "no broker described them",
            ),
            RelayedQuorum::Denied => {
                let detail = "this requires Describe on the cluster; ACLs may also hide topics";
                self.add_skipped_check(Subject::Controllers, controllers, detail);
            }
            RelayedQuorum::Unsupported if status.zookeeper.is_none() => {
                let detail = "the brokers describe neither a quorum nor zookeeper.connect, which requires \
                              DescribeConfigs on the cluster";
                self.add_skipped_check(
                    Subject::ZooKeeper,
                    "the metadata store was not checked",
                    detail,
                );
            }
            RelayedQuorum::Unsupported => {}
            // In raft mode, the controllers count as checked, because the last fetch times in the
            // DescribeQuorum response show which voters are alive.
            RelayedQuorum::Described(view) if view.has_fetch_times() => {
                if !self.controllers.are_reachable && seen.has_secret {
                    self.add_skipped_check(
                        Subject::Controllers,
                        "the controllers were not checked directly",
                        advice,
                    );
                }
            }
            RelayedQuorum::Described(_) | RelayedQuorum::TimedOut => {
                let summary = "standby controllers and any ZooKeeper ensemble were not checked";
                self.add_skipped_check(Subject::Controllers, summary, advice);
            }
        }
    }
}

fn format_needed_count(count: usize) -> String {
    format!("{count} {} needed", if count == 1 { "is" } else { "are" })
}
