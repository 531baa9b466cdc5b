//! Builds the ACL authorizer and the access rules from a server's settings.

use security::{AccessRules, AclMode, Authorizer, InvalidPrincipal, LoginScope, Principal};

use crate::loader::Loader;
use crate::{Key, Listener, Listeners, Settings, setting};

const CLASS: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";
const AUDIT_ONLY: &str = "janus.authorizer.audit.only";
const SECRET: &str = "janus.cluster.secret.file";

/// The value of `authorizer.class.name` that enables ACLs.
pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// The authorizer class of Kafka's ZooKeeper mode, which also enables ACLs.
const ACL_AUTHORIZER: &str = "kafka.security.authorizer.AclAuthorizer";

impl Settings {
    /// The configured authorizer, or `None` if ACLs are disabled.
    pub fn authorizer(&self) -> Option<Authorizer> {
        (!self.get(setting!(CLASS)).trim().is_empty()).then(|| Authorizer {
            super_users: self.super_users().flatten().collect(),
            allow_if_no_acl: self.get(setting!("allow.everyone.if.no.acl.found")),
            audit_only: self.get(setting!(AUDIT_ONLY)),
        })
    }

    /// What a broker with these settings and listeners enforces.
    pub fn access_rules(&self, listeners: &Listeners) -> AccessRules {
        let authorizer = self.authorizer().filter(|it| !it.audit_only);
        let open = listeners.listeners.iter().filter(|it| !self.demands_login(it));
        let login = match &Vec::from_iter(open)[..] {
            [] => LoginScope::All,
            [_] if listeners.listeners.len() == 1 => LoginScope::NotAll,
            [it] if it.name == listeners.inter_broker => LoginScope::AllButInterBroker,
            [_] => LoginScope::AllButOne,
            _ => LoginScope::NotAll,
        };
        AccessRules {
            acls: match &authorizer {
                None => AclMode::Off,
                Some(it) if it.allow_if_no_acl => AclMode::AllowByDefault,
                Some(_) => AclMode::DenyByDefault,
            },
            login,
            super_users: (authorizer.iter().flat_map(|it| &it.super_users))
                .map(ToString::to_string)
                .collect(),
            may_be_weaker: self.get(setting!("janus.access.rules.optional")),
        }
    }

    fn demands_login(&self, listener: &Listener) -> bool {
        let properties = self.listener_security_properties(&listener.name, Some("OAUTHBEARER"));
        let get = |key: &str| properties.get(key).map_or("", |it| it.trim());
        let accepts_unsigned = get("sasl.enabled.mechanisms").contains("OAUTHBEARER")
            && get("sasl.oauthbearer.jwks.endpoint.url").is_empty();
        match listener.security_protocol {
            it if it.has_sasl() => !accepts_unsigned,
            it => it.has_tls() && get("ssl.client.auth") == "required",
        }
    }

    fn super_users(&self) -> impl Iterator<Item = Result<Principal, InvalidPrincipal>> {
        self.get(setting!(SUPER_USERS))
            .split(';')
            .map(str::trim)
            .filter(|it| !it.is_empty())
            .map(str::parse)
    }
}

impl Loader {
    pub(crate) fn check_authorizer(&mut self) {
        let enable = format!("set {CLASS}={STANDARD_AUTHORIZER}");
        match self.settings.get(setting!(CLASS)).trim() {
            "" => {
                let keys: [&Key; 3] = [
                    setting!(SUPER_USERS).into(),
                    setting!("allow.everyone.if.no.acl.found").into(),
                    setting!(AUDIT_ONLY).into(),
                ];
                for key in keys {
                    if self.settings.is_set(key) {
                        let key = key.name;
                        let origin = self.settings.origin(key);
                        self.add_warning(
                            &origin,
                            format!("{key} has no effect without an authorizer; {enable}"),
                        );
                    }
                }
                return;
            }
            STANDARD_AUTHORIZER | ACL_AUTHORIZER => {}
            other => {
                let reason = format!("{CLASS}: Janus cannot load the Java class {other}");
                return self.add_error_at_key(CLASS, reason, enable);
            }
        }
        let invalid = self.settings.super_users().find_map(|parsed| match parsed {
            Ok(principal) => principal.likely_typo().map(str::to_owned),
            Err(error) => Some(error.to_string()),
        });
        if let Some(error) = invalid {
            self.add_error_at_key(
                SUPER_USERS,
                format!("{SUPER_USERS}: {error}"),
                "write User:alice;User:bob",
            );
        }
        if self.settings.get(setting!(SECRET)).is_none_or(str::is_empty) {
            let reason = format!(
                "{CLASS} requires a cluster secret: without one, any client can claim to be a broker and bypass the ACLs"
            );
            self.add_error_at_key(CLASS, reason, format!("set {SECRET} on every server"));
        }
        if self.settings.get(setting!(AUDIT_ONLY)) {
            let origin = self.settings.origin(AUDIT_ONLY);
            self.add_warning(&origin, format!("{AUDIT_ONLY} is set, so ACLs are not enforced"));
        }
    }
}
