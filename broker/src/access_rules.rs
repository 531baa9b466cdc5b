//! This broker's access rules, as the cluster's rules restrict them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwapOption, Guard};
use conditions::{ConditionList, kinds};
use config::{Listeners, Settings};
use metadata::{ClusterImage, access_rules};
use security::{AccessRules, Authorizer, WeakerRules};

pub struct BrokerAccess {
    own: AccessRules,
    of_file: Option<Authorizer>,
    in_force: ArcSwapOption<Authorizer>,
    is_cluster_secured: AtomicBool,
    violation: OnceLock<WeakerRules>,
}

impl BrokerAccess {
    /// `last_seen` is the metadata from before this process started.
    pub fn new(settings: &Settings, listeners: &Listeners, last_seen: &ClusterImage) -> Self {
        let of_file = settings.authorizer();
        Self {
            own: settings.access_rules(listeners),
            in_force: ArcSwapOption::from_pointee(of_file.clone()),
            of_file,
            is_cluster_secured: access_rules::of_cluster(last_seen).is_secured().into(),
            violation: OnceLock::new(),
        }
    }

    pub fn own_rules(&self) -> &AccessRules {
        &self.own
    }

    /// The authorizer of this broker's file, even if it only audits.
    pub fn configured_authorizer(&self) -> Option<&Authorizer> {
        self.of_file.as_ref()
    }

    /// Like [`Self::configured_authorizer`], with only the cluster's super users.
    pub fn authorizer(&self) -> Guard<Option<Arc<Authorizer>>> {
        self.in_force.load()
    }

    pub fn is_cluster_secured(&self) -> bool {
        self.is_cluster_secured.load(Ordering::Relaxed)
    }

    /// Follows the rules in `image`. After an error, the image must not be served.
    pub fn adopt(&self, image: &ClusterImage) -> Result<(), WeakerRules> {
        let cluster = access_rules::of_cluster(image);
        self.is_cluster_secured.store(cluster.is_secured(), Ordering::Relaxed);
        self.own.check_against(&cluster).inspect_err(|it| _ = self.violation.set(*it))?;
        let restricted = self.of_file.clone().map(|mut it| {
            let withheld = Vec::from_iter(self.own.withheld_super_users(&cluster));
            it.super_users.retain(|user| !withheld.contains(&user.as_str()));
            Arc::new(it)
        });
        self.in_force.store(restricted);
        Ok(())
    }

    /// The error of [`Self::adopt`], if it has failed.
    pub fn violation(&self) -> Option<WeakerRules> {
        self.violation.get().copied()
    }

    pub fn list_conditions(&self, image: &ClusterImage, list: &mut ConditionList) {
        if self.own.may_be_weaker {
            list.add(kinds::ACCESS_RULES_DIFFER, "janus.access.rules.optional is set");
        }
        if let Some(other) = access_rules::stricter_broker(image, self.own.acls) {
            let message = format!("it serves clients that the ACLs deny on broker {other}");
            list.add(kinds::ACCESS_RULES_DIFFER, message);
        }
        for user in self.own.withheld_super_users(&access_rules::of_cluster(image)) {
            let message = format!("{user} is no super user until every broker's file lists it");
            list.add(kinds::ACCESS_RULES_DIFFER, message);
        }
    }
}
