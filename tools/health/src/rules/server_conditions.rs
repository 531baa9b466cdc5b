//! Reports the conditions that the servers list about themselves. A new kind needs no change here.

use std::collections::BTreeMap;

use conditions::{Condition, ConditionKind, Severity, kinds};

use super::settings::format_servers;
use super::{Rules, printable};
use crate::server_id::{Role, ServerId};
use crate::{Health, Subject};

/// The kinds that other rules report for the cluster as a whole, from the responses of all servers.
const CLUSTER_WIDE: [&ConditionKind; 5] = [
    kinds::VOTER_OUT_OF_SYNC,
    kinds::METADATA_STORE_REJECTED,
    kinds::MIGRATION_REQUIRED,
    kinds::REGISTRATION_REJECTED,
    kinds::HEALING_PAUSED,
];

impl Rules<'_> {
    /// Run this after the other rules, so that it can complete their findings instead of repeating
    /// them.
    pub(super) fn report_conditions(&mut self) {
        let status = self.status;
        let brokers = status.brokers.iter().map(|it| (ServerId::broker(it.id), &it.conditions));
        let controllers =
            status.controllers.iter().map(|it| (ServerId::controller(it.id), &it.conditions));
        let mut notices: BTreeMap<(&str, Role), (&Condition, Vec<ServerId>)> = BTreeMap::new();
        for (server, conditions) in brokers.chain(controllers) {
            for condition in conditions {
                match condition.severity {
                    _ if CLUSTER_WIDE.iter().any(|it| it.name == condition.name) => {}
                    Severity::Degraded => {
                        self.report_condition(Health::Degraded, condition, &[server])
                    }
                    // A notice usually applies to all servers alike, so it gets one line per role.
                    Severity::Notice => {
                        let group = notices.entry((condition.name.as_str(), server.role));
                        group.or_insert((condition, Vec::new())).1.push(server);
                    }
                }
            }
        }
        for (condition, servers) in notices.into_values() {
            self.report_condition(Health::Healthy, condition, &servers);
        }
    }

    /// Reports `condition`, which is that of the first of `servers`.
    fn report_condition(&mut self, severity: Health, condition: &Condition, servers: &[ServerId]) {
        let (ids, first) = (Vec::from_iter(servers.iter().map(|it| it.id)), &servers[..1]);
        let is_broker = first[0].role == Role::Broker;
        let derived = self.reasons.iter().position(|it| {
            is_broker && it.servers == ids && it.condition.as_ref() == Some(&condition.name)
        });
        let finding = match derived {
            Some(at) => &mut self.reasons[at],
            None => {
                let subject = if is_broker { Subject::Brokers } else { Subject::Controllers };
                let summary = format!("{} on {}", condition.title, format_servers(servers));
                self.add_finding(severity, subject, summary)
            }
        };
        if let Some(message) = condition.messages.first().filter(|_| finding.detail.is_none()) {
            let mut detail = match servers.len() {
                1 => message.clone(),
                _ => format!("on {}, {message}", format_servers(first)),
            };
            if condition.count > 1 {
                detail += &format!(" (and {} more)", condition.count - 1);
            }
            finding.set_detail(detail);
        }
        finding.set_advice(format!("{} ({})", condition.remedy, condition.manual));
        (finding.servers, finding.condition) = (ids, Some(printable(&condition.name)));
    }
}
