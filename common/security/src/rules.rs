//! What a broker's settings enforce, in the terms in which a cluster compares its brokers.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// How a broker's authorizer enforces ACLs, from the weakest to the strictest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AclMode {
    /// There is no authorizer, or it only audits.
    #[default]
    Off,
    AllowByDefault,
    DenyByDefault,
}

/// The listeners that demand a SASL login or a certificate, from the fewest to the most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoginScope {
    #[default]
    NotAll,
    /// Exactly one client listener accepts unauthenticated connections. Other brokers may be weaker.
    AllButOne,
    AllButInterBroker,
    All,
}

impl LoginScope {
    /// Another listener may become the inter-broker listener, as when a running cluster is secured.
    pub fn satisfies(self, rule: Self) -> bool {
        match rule {
            Self::NotAll | Self::AllButOne => true,
            Self::AllButInterBroker => self >= Self::AllButOne,
            Self::All => self == Self::All,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccessRules {
    pub acls: AclMode,
    pub login: LoginScope,
    pub super_users: BTreeSet<String>,
    /// Whether the operator lets this broker enforce less than the cluster.
    pub may_be_weaker: bool,
}

/// A broker's settings would admit clients that its cluster rejects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "{}. This broker serves no client until you correct that. To enforce less on purpose, set \
     janus.access.rules.optional=true on every broker (docs/security/acls.md)",
    self.reason()
)]
pub enum WeakerRules {
    NoAuthorizer,
    AllowsByDefault,
    NoLogin,
}

impl WeakerRules {
    fn reason(self) -> &'static str {
        match self {
            Self::NoAuthorizer => {
                "the cluster enforces ACLs, but the broker lacks authorizer.class.name or has \
                 janus.authorizer.audit.only=true"
            }
            Self::AllowsByDefault => {
                "the cluster denies what no ACL allows, but the broker has \
                 allow.everyone.if.no.acl.found=true"
            }
            Self::NoLogin => {
                "the cluster requires a login, but a listener of the broker has neither SASL nor \
                 ssl.client.auth=required, or accepts unsigned tokens"
            }
        }
    }
}

impl AccessRules {
    /// Whether ACLs are enforced, or every client listener requires authentication.
    pub fn is_secured(&self) -> bool {
        self.acls != AclMode::Off || self.login >= LoginScope::AllButInterBroker
    }

    /// Compares a broker's rules with its cluster's.
    pub fn check_against(&self, cluster: &Self) -> Result<(), WeakerRules> {
        match self.acls {
            _ if self.may_be_weaker => Ok(()),
            AclMode::Off if cluster.acls > self.acls => Err(WeakerRules::NoAuthorizer),
            _ if cluster.acls > self.acls => Err(WeakerRules::AllowsByDefault),
            _ if !self.login.satisfies(cluster.login) => Err(WeakerRules::NoLogin),
            _ => Ok(()),
        }
    }

    /// The super users of a broker that its cluster does not have, and that therefore are none.
    pub fn withheld_super_users<'a>(&'a self, cluster: &'a Self) -> impl Iterator<Item = &'a str> {
        let applies = cluster.acls != AclMode::Off && !self.may_be_weaker;
        let own = self.super_users.difference(&cluster.super_users);
        own.filter(move |_| applies).map(String::as_str)
    }
}
