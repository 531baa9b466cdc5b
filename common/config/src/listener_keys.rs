//! Keys that apply to one listener: `listener.name.NAME.[MECHANISM.]KEY`.

use crate::{Key, Origin, Source, server_key};

pub(crate) const PREFIX: &str = "listener.name.";

/// The value of a key with a `listener.name.` prefix.
#[derive(Clone)]
pub(crate) struct ListenerOverride {
    /// The listener, and optionally the SASL mechanism, from the prefix: `NAME` or
    /// `NAME.MECHANISM`.
    pub(crate) scope: String,
    pub(crate) key: &'static Key,
    pub(crate) value: String,
    pub(crate) source: Source,
    pub(crate) origin: Origin,
}

impl ListenerOverride {
    pub(crate) fn full_key_name(&self) -> String {
        format!("{PREFIX}{}.{}", self.scope, self.key.name)
    }

    /// Whether this value applies to `scope`, a listener or a listener's SASL mechanism. For a
    /// value from an environment variable, `.`, `_` and `-` are treated as equal, because variable
    /// names often use `_` for all three, as in `SASL_SSL_SCRAM_SHA_256`.
    pub(crate) fn applies_to_scope(&self, scope: &str) -> bool {
        let dotted = |text: &str| text.replace(['_', '-'], ".");
        match self.source {
            Source::Environment => dotted(&self.scope).eq_ignore_ascii_case(&dotted(scope)),
            _ => self.scope.eq_ignore_ascii_case(scope),
        }
    }
}

/// Whether a listener can have its own value of the key.
pub(crate) fn is_per_listener(key: &Key) -> bool {
    let others = [
        "connections.max.reauth.ms",
        "max.connection.creation.rate",
        "max.connections",
        "principal.builder.class",
    ];
    ["ssl.", "sasl.", "janus.sasl."].iter().any(|prefix| key.name.starts_with(prefix))
        || others.contains(&key.name)
}

/// Splits a `listener.name.*` config name into its scope (`NAME` or `NAME.MECHANISM`) and the key
/// that it sets.
pub fn parse_listener_key(name: &str) -> Option<(&str, &'static Key)> {
    const NAME_BYTES_MAX: usize = 512;
    let rest = name.strip_prefix(PREFIX).filter(|_| name.len() <= NAME_BYTES_MAX)?;
    rest.match_indices('.').find_map(|(dot, _)| {
        let key = server_key(&rest[dot + 1..]).filter(|key| is_per_listener(key))?;
        Some((&rest[..dot], key))
    })
}

/// The server key that a name sets, with or without a listener prefix.
pub fn known_key(name: &str) -> Option<&'static Key> {
    server_key(name).or_else(|| Some(parse_listener_key(name)?.1))
}
