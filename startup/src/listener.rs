//! How one listener of a broker encrypts and authenticates.

use std::sync::Arc;

use authentication::kerberos::Validator;
use authentication::server::Verifier;
use authentication::{MappingRules, Mechanism, Properties, jaas, oauth};
use config::{ConfigError, Listener, SecurityProtocol, Settings, setting};
use gssapi::Keytab;
use tls::Acceptor;

use crate::jwks::{self, KeyRefreshHandle};
use crate::kerberos;
use crate::scope::ListenerSettings;

#[derive(Clone, Default)]
pub struct ListenerSecurity {
    pub tls: Option<Acceptor>,
    /// The `ssl.principal.mapping.rules`, if the principal comes from the client's certificate.
    pub mapping_rules: Option<MappingRules>,
    pub mechanisms: Vec<Arc<EnabledMechanism>>,
    /// The maximum request size during SASL authentication (`sasl.server.max.receive.size`).
    pub login_bytes_max: usize,
    ssl_properties: Properties,
}

pub struct EnabledMechanism {
    pub mechanism: Mechanism,
    pub verifier: Verifier,
    /// The longest SASL session before a client must reauthenticate (`connections.max.reauth.ms`).
    pub session_ms_max: Option<u64>,
    pub key_refresh: Option<KeyRefreshHandle>,
    pub(crate) keytab: Option<Arc<Keytab>>,
}

impl ListenerSecurity {
    /// Whether OAUTHBEARER is enabled, but its JWKS has not been fetched yet.
    pub fn lacks_keys(&self) -> bool {
        self.mechanisms.iter().any(|it| it.verifier.lacks_keys())
    }

    pub(crate) fn load(
        settings: &Settings,
        listener: &Listener,
        section: &[jaas::LoginModuleEntry],
        previous: Option<&Self>,
    ) -> Result<Self, ConfigError> {
        let (protocol, mut loaded) = (listener.security_protocol, Self::default());
        let scope = ListenerSettings::of_listener(settings, listener);
        if protocol != SecurityProtocol::Plaintext || settings.authorizer().is_some() {
            scope.reject_custom_classes("principal.")?;
        }
        if protocol == SecurityProtocol::Ssl {
            let rules = MappingRules::parse(&scope.properties["ssl.principal.mapping.rules"]);
            loaded.mapping_rules = Some(rules.map_err(|error| scope.sasl_error(error))?);
        }
        if protocol.has_sasl() {
            let key = setting!("delegation.token.secret.key");
            if settings.get(key).is_some_and(|it| !it.is_empty()) {
                return Err(scope.error(
                    key.name(),
                    "delegation tokens are not supported",
                    "remove the setting",
                ));
            }
            loaded.login_bytes_max =
                scope.non_negative_setting("sasl.server.max.receive.size") as usize;
            let known = previous.map_or(&[][..], |it| &it.mechanisms);
            for mechanism in scope.enabled_sasl_mechanisms()? {
                let scope = ListenerSettings::new(settings, &listener.name, Some(mechanism));
                loaded.mechanisms.push(EnabledMechanism::load(&scope, mechanism, section, known)?);
            }
        }
        if protocol.has_tls() {
            loaded.ssl_properties = scope.properties.clone();
            loaded.ssl_properties.retain(|key, _| key.starts_with("ssl."));
            loaded.tls = match previous {
                Some(previous) if previous.ssl_properties == loaded.ssl_properties => {
                    previous.tls.clone()
                }
                _ => Some(replacement_acceptor(&scope, previous.and_then(|it| it.tls.as_ref()))?),
            };
        }
        Ok(loaded)
    }
}

/// Builds a listener's new TLS acceptor. Fails rather than replace a working certificate with one
/// that peers would reject.
fn replacement_acceptor(
    scope: &ListenerSettings<'_>,
    previous: Option<&Acceptor>,
) -> Result<Acceptor, ConfigError> {
    let acceptor = scope.build_tls_acceptor()?;
    if let Some(previous) = previous {
        acceptor
            .stores()
            .check_keeps_host_names(previous.stores())
            .map_err(|error| scope.tls_error(error))?;
    }
    match acceptor.stores().certificate_warning() {
        Some(error) if previous.is_some_and(|it| it.stores().certificate_warning().is_none()) => {
            Err(scope.tls_error(error))
        }
        _ => Ok(acceptor),
    }
}

impl EnabledMechanism {
    fn load(
        scope: &ListenerSettings<'_>,
        mechanism: Mechanism,
        section: &[jaas::LoginModuleEntry],
        known: &[Arc<Self>],
    ) -> Result<Arc<Self>, ConfigError> {
        // Reuse a SASL mechanism that is already loaded. Only Kerberos has a dynamic setting, its rules.
        let same = known.iter().find(|it| it.mechanism == mechanism);
        if let Some(same) = same.filter(|_| mechanism != Mechanism::Gssapi) {
            return Ok(same.clone());
        }
        scope.reject_custom_classes("sasl.")?;
        let options = scope.jaas_options(mechanism, section)?;
        // Reject an unresolved `${...}` reference, whose literal text would become a password.
        if let Some((name, _)) =
            options.iter().find(|(_, value)| value.starts_with("${") && value.ends_with('}'))
        {
            let reason = format!("option {name} is a variable of an unknown provider");
            return Err(scope.error("sasl.jaas.config", reason, "add it to config.providers"));
        }
        let mut verifier = Verifier::new(mechanism, &scope.properties, &options)
            .map_err(|it| scope.sasl_error(it))?;
        let mut keytab = same.and_then(|it| it.keytab.clone());
        if let Verifier::Kerberos(validator) = &mut verifier {
            if keytab.is_none() {
                keytab = kerberos::open_keytab(scope, &options)?;
            }
            *validator = Arc::new(Validator {
                acceptor: keytab.clone().map(|it| it as _),
                rules: validator.rules.clone(),
                default_realm: keytab.as_ref().map(|it| it.default_realm()).unwrap_or_default(),
            });
        }
        if mechanism == Mechanism::OAuthBearer {
            jwks::check_settings(scope)?;
        }
        let key_refresh = match &verifier {
            Verifier::OAuthBearer(validator) if scope.settings.is_for_this_machine() => {
                KeyRefreshHandle::start(
                    scope,
                    validator.clone(),
                    oauth::provider_ssl_properties(&options),
                )?
            }
            _ => None,
        };
        let session_ms_max =
            Some(scope.non_negative_setting("connections.max.reauth.ms")).filter(|ms| *ms > 0);
        Ok(Arc::new(Self { mechanism, verifier, session_ms_max, key_refresh, keytab }))
    }
}
