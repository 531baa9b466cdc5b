//! Reports servers that have different values for a setting. This is only a notice, because values
//! differ temporarily during every rolling config change.

use std::collections::BTreeMap;

use config::compared;

use super::{Rules, abbreviated_list, printable};
use crate::Health::Healthy;
use crate::server_id::{Role, ServerId};
use crate::{SkippedCheck, Subject};

/// For one config key, maps each value to the servers that have it.
type ServersByValue = BTreeMap<String, Vec<ServerId>>;

impl Rules<'_> {
    pub(super) fn check_settings_agree(&mut self) {
        let seen = self.seen;
        let mut keys: BTreeMap<(&str, Option<Role>), ServersByValue> = BTreeMap::new();
        let mut record = |server: ServerId, key: &'static str, value: String| {
            let role = compared::PER_ROLE.contains(&key).then_some(server.role);
            keys.entry((key, role)).or_default().entry(value).or_default().push(server);
        };
        for (id, broker) in &seen.configured {
            for (key, value) in &broker.compared {
                record(ServerId::broker(*id), key, value.clone());
            }
        }
        // Skip keys with a cluster-wide dynamic value, which overrides the static config that
        // controllers report.
        let is_dynamic = |key: &str| seen.configured.values().any(|it| it.dynamic.contains(key));
        for (_, reply) in self.status.controllers.iter().filter_map(|it| seen.reply_of(it.id)) {
            let values = compared::normalized_values(|key| {
                // Only brokers report how these defaults follow the cluster's size.
                let follows_cluster = compared::REPLICATION_FACTORS.contains(&key)
                    || compared::MIN_ISRS.contains(&key);
                let found = reply.settings.iter().find(|it| it.key == key);
                found.filter(|it| !(it.is_default && follows_cluster)).map(|it| it.value.as_str())
            });
            for (key, value) in values.into_iter().filter(|it| !is_dynamic(it.0)) {
                record(ServerId::controller(reply.answered_by), key, value);
            }
        }
        for ((key, _), holders) in keys.into_iter().filter(|it| it.1.len() > 1) {
            let mut groups = Vec::from_iter(holders);
            groups.sort_by_key(|(_, servers)| servers.len());
            let values = groups.iter().map(|(value, servers)| {
                format!(
                    "{} on {}",
                    if value.is_empty() { "empty" } else { value },
                    format_servers(servers)
                )
            });
            let minority = groups[..groups.len() - 1].iter().flat_map(|it| &it.1);
            self.add_finding(Healthy, Subject::Settings, format!("servers disagree on {key}"))
                .set_detail(Vec::from_iter(values).join(", but "))
                .set_advice("give all of them the same value")
                .servers = minority.map(|it| it.id).collect();
        }
    }

    /// Lists the running servers whose settings could not be read, and so were not compared by
    /// [`Self::check_settings_agree`].
    pub(super) fn skipped_comparisons(&self) -> Vec<SkippedCheck> {
        let (status, seen) = (self.status, self.seen);
        let brokers = status.brokers.iter().filter(|it| {
            !it.contact.is_unresponsive()
                && seen.configured.get(&it.id).is_none_or(|it| it.compared.is_empty())
        });
        let controllers = status.controllers.iter().filter(|it| {
            !it.contact.is_unresponsive()
                && seen.reply_of(it.id).is_none_or(|it| it.1.settings.is_empty())
        });
        let groups = [
            (
                Vec::from_iter(brokers.map(|it| ServerId::broker(it.id))),
                "that needs a response from each, and DescribeConfigs on the cluster",
            ),
            (
                Vec::from_iter(controllers.map(|it| ServerId::controller(it.id))),
                "that needs --secret-file",
            ),
        ];
        let describe = |(servers, detail): (Vec<ServerId>, &str)| SkippedCheck {
            subject: Subject::Settings,
            summary: format!("the settings of {} were not compared", format_servers(&servers)),
            detail: printable(detail),
        };
        groups.into_iter().filter(|it| !it.0.is_empty()).map(describe).collect()
    }
}

/// Formats a list of servers, such as `brokers 1, 2 and controller 101`.
pub(super) fn format_servers(servers: &[ServerId]) -> String {
    let of_role = |role: Role| {
        let ids = Vec::from_iter(servers.iter().filter(|it| it.role == role).map(|it| it.id));
        let plural = if ids.len() == 1 { "" } else { "s" };
        (!ids.is_empty()).then(|| format!("{role}{plural} {}", abbreviated_list(&ids)))
    };
    Vec::from_iter([Role::Broker, Role::Controller].into_iter().filter_map(of_role)).join(" and ")
}
