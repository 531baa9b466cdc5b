//! Health rules that detect a broker using another broker's ID or address.

use std::collections::BTreeMap;

use super::Rules;
use crate::Health::{Degraded, Failing};
use crate::Subject;

impl Rules<'_> {
    pub(super) fn check_advertised_addresses(&mut self) {
        let seen = self.seen;
        let mut advertisers: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for (id, broker) in seen.listing.iter().flat_map(|it| &it.brokers).filter(|it| !it.1.fenced)
        {
            advertisers.entry(broker.address()).or_default().push(*id);
        }
        for (address, ids) in advertisers {
            let responder = seen.storage.get(&address).and_then(|it| it.as_ref().ok()?.broker_id);
            let what = match (&ids[..], responder) {
                ([_, _, ..], _) => format!("advertise the same address, {address}"),
                ([id], Some(other)) if *id != other => {
                    format!("advertises {address}, where broker {other} responds")
                }
                _ => continue,
            };
            if let Some(reason) =
                self.add_finding_for_servers(Failing, Subject::Brokers, &ids, (&what, &what))
            {
                reason.set_advice("correct advertised.listeners");
            }
        }
    }

    pub(super) fn check_rejected_registrations(&mut self) {
        let seen = self.seen;
        let active =
            seen.direct_quorum_responses().confirmed_active_id().and_then(|id| seen.reply_of(id));
        for it in active.iter().flat_map(|(_, reply)| &reply.rejected_brokers) {
            let summary = format!(
                "a process that advertises {} cannot register as broker {}",
                it.endpoint, it.id
            );
            self.add_finding(Degraded, Subject::Brokers, summary)
                .set_detail(&it.reason)
                .set_advice("stop it, and see its log");
        }
    }
}
