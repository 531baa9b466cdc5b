//! The log levels of this process, which can change while it runs.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock};

use tracing::level_filters::LevelFilter;
use tracing_subscriber::{EnvFilter, Registry, reload};
use util::locks;

static CURRENT: OnceLock<Mutex<LogLevels>> = OnceLock::new();

/// Levels by prefix of the module path. The empty prefix is the default.
pub struct LogLevels {
    initial: BTreeMap<String, LevelFilter>,
    current: BTreeMap<String, LevelFilter>,
    /// The `RUST_LOG` directives that filter by tracing span or field instead of only by module.
    others: Vec<String>,
    handle: reload::Handle<EnvFilter, Registry>,
}

impl LogLevels {
    /// Locks the process's log levels. Returns `None` before [`crate::init_logging`].
    pub fn lock() -> Option<MutexGuard<'static, Self>> {
        Some(locks::lock(CURRENT.get()?))
    }

    /// Initializes the process's log levels from `filter`, and returns the layer that applies them.
    pub(crate) fn install(filter: EnvFilter) -> reload::Layer<EnvFilter, Registry> {
        let (levels, layer) = Self::new(filter);
        CURRENT.set(Mutex::new(levels)).ok();
        layer
    }

    fn new(filter: EnvFilter) -> (Self, reload::Layer<EnvFilter, Registry>) {
        let (mut initial, mut others) = (BTreeMap::new(), Vec::new());
        for directive in filter.to_string().split_terminator(',') {
            let (prefix, level) = directive.rsplit_once('=').unwrap_or(("", directive));
            match level.parse() {
                Ok(level) if !prefix.contains(['[', ']']) => {
                    _ = initial.insert(prefix.into(), level)
                }
                _ => others.push(directive.to_owned()),
            }
        }
        let (layer, handle) = reload::Layer::new(filter);
        (Self { current: initial.clone(), initial, others, handle }, layer)
    }

    /// The module path prefixes that have an explicit log level.
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.current.keys().map(String::as_str)
    }

    /// A module's log level: that of the longest prefix that matches its path.
    pub fn get(&self, module: &str) -> LevelFilter {
        let longest = self.current.iter().rfind(|(prefix, _)| module.starts_with(*prefix));
        longest.map_or(LevelFilter::OFF, |(_, level)| *level)
    }

    /// Sets the log level of a module path prefix. `None` restores its level at startup.
    pub fn set(&mut self, prefix: &str, level: Option<LevelFilter>) {
        match level.or(self.initial.get(prefix).copied()) {
            Some(level) => self.current.insert(prefix.into(), level),
            None => self.current.remove(prefix),
        };
        let directives = self.current.iter().map(|(prefix, level)| match prefix.is_empty() {
            true => level.to_string(),
            false => format!("{prefix}={level}"),
        });
        let directives = Vec::from_iter(directives.chain(self.others.iter().cloned()));
        // Ignore the error, which occurs only if the tracing subscriber was dropped.
        self.handle.reload(EnvFilter::builder().parse_lossy(directives.join(","))).ok();
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn a_change_applies_at_once_and_keeps_the_other_directives() {
        let (mut levels, layer) = LogLevels::new(EnvFilter::new("info,a=warn,a::quiet=off"));
        let _guard = tracing::subscriber::set_default(Registry::default().with(layer));
        let is_enabled = || tracing::enabled!(target: "a::b", Level::DEBUG);
        assert!(!is_enabled());
        levels.set("a", Some(LevelFilter::DEBUG));
        assert!(is_enabled() && !tracing::enabled!(target: "a::quiet", Level::ERROR));
        levels.set("a", None);
        assert!(!is_enabled());
        assert_eq!(["", "a::b"].map(|it| levels.get(it)), [LevelFilter::INFO, LevelFilter::WARN]);
    }
}
