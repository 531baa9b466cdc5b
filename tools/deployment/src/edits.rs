//! Combines generated properties with the operator's edits, key by key.
//!
//! An edit is a difference between a host's file and its baseline, the text that was last generated
//! for it. Messages name keys but no values, which may be passwords.

use std::collections::BTreeSet;

use config::{PropertiesFile, compared};
use util::UsageError;
use util::words::list;

use crate::keys::without_unit;

pub(crate) const SHARED_FILE: &str = "cluster.properties";

pub(crate) const VOTERS: &str = "controller.quorum.voters";
pub(crate) const CONNECT: &str = "zookeeper.connect";
/// The keys whose values are derived from the hosts, their roles and the mode.
pub(crate) const TOPOLOGY: [&str; 3] = ["controller.quorum.bootstrap.servers", VOTERS, CONNECT];
/// The keys whose values differ from host to host.
pub(crate) const IDENTITY: [&str; 4] =
    ["node.id", "broker.id", "broker.rack", "advertised.listeners"];

/// An existing host's properties file, with generated settings and operator edits merged.
pub(crate) struct MergedFile<'a> {
    pub host: &'a str,
    pub file: PropertiesFile,
    pub generated: PropertiesFile,
}

/// Applies to `file` the differences between the previously generated settings (`baseline`) and the
/// newly generated ones. Keys that the operator edited keep their values. The exception is an
/// edited controller list, which is updated if all its entries also occur in the generated
/// settings.
pub(crate) fn merge(
    file: &mut PropertiesFile,
    baseline: &PropertiesFile,
    generated: &PropertiesFile,
    shared: &PropertiesFile,
) {
    for key in generated.keys().chain(baseline.keys()) {
        let (own, old, new) = (file.get(key), baseline.get(key), generated.get(key));
        let is_known =
            || entries(own).all(|it| entries(old).chain(entries(new)).any(|known| known == it));
        // Decide whether a change of hosts, roles or metadata mode overrides the operator's edit of
        // this key. An edited `zookeeper.connect` never gets a new value, because it points to the
        // ensemble that holds the metadata.
        let is_binding = TOPOLOGY.contains(&key)
            && old != new
            && (new.is_none() || key != CONNECT && is_known());
        if own == old || is_binding || (own.is_none() && shared.get(key).is_some()) {
            file.copy_key(key, generated);
        }
    }
    if generated.get(VOTERS).is_some() && file.get(CONNECT).is_some() {
        file.remove(VOTERS);
    }
}

fn entries(list: Option<&str>) -> impl Iterator<Item = &str> {
    list.unwrap_or_default().split(',').map(str::trim).filter(|it| !it.is_empty())
}

impl MergedFile<'_> {
    /// Rejects a setting that appears with different units, such as `.hours` and `.ms`, in a host's
    /// file and in the shared `cluster.properties`. Otherwise the precedence of the units would
    /// decide which value applies.
    pub(crate) fn check_no_conflicting_units(
        &self,
        shared: &PropertiesFile,
    ) -> Result<(), UsageError> {
        for own in self.edited_keys().filter(|key| self.file.get(key).is_some()) {
            if let Some(other) =
                shared.keys().find(|it| *it != own && without_unit(it) == without_unit(own))
            {
                return Err(UsageError::new(format!(
                    "nothing was written: host {} sets {own}, and {SHARED_FILE} sets {other}; use \
                     the same key in both, or remove one",
                    self.host
                )));
            }
        }
        Ok(())
    }

    /// The keys for which the operator's edit of this host's file overrides a value from
    /// `cluster.properties` or from the deployment's topology.
    pub(crate) fn overriding_keys(&self, shared: &PropertiesFile) -> BTreeSet<&str> {
        let is_described = |key: &&str| TOPOLOGY.contains(key) || shared.get(key).is_some();
        self.edited_keys().filter(is_described).collect()
    }

    fn edited_keys(&self) -> impl Iterator<Item = &str> {
        let keys = self.file.keys().chain(self.generated.keys());
        keys.filter(|key| self.file.get(key) != self.generated.get(key))
    }

    fn contains_own_host_name(&self, key: &str) -> bool {
        let is_separator = |it: char| !it.is_alphanumeric() && !".-_".contains(it);
        self.file.get(key).is_some_and(|value| {
            value.contains(&format!("[{}]", self.host))
                || value.split(is_separator).any(|word| word == self.host)
        })
    }
}

/// Copies into a new server's `file` the operator's edits that all existing servers of the same
/// role share. Returns the edited keys that were not copied. Fails if leaving one out could lose
/// data or weaken security.
pub(crate) fn inherit_edits<'a>(
    file: &mut PropertiesFile,
    others: &'a [MergedFile<'_>],
    shared: &PropertiesFile,
) -> Result<Vec<&'a str>, UsageError> {
    let mut omitted = Vec::new();
    for key in BTreeSet::from_iter(others.iter().flat_map(|it| it.edited_keys())) {
        let is_compared = compared::keys_with_synonyms().any(|it| it == key);
        let is_common = others.iter().all(|it| it.file.get(key) == others[0].file.get(key));
        let is_own = IDENTITY.contains(&key)
            || (!is_compared
                && !TOPOLOGY.contains(&key)
                && others.iter().all(|it| it.contains_own_host_name(key)));
        if is_common && !is_own {
            file.copy_key(key, &others[0].file);
        } else if is_compared && shared.get(key).is_none() {
            let edited = others.iter().filter(|it| it.file.get(key) != it.generated.get(key));
            return Err(UsageError::new(format!(
                "the existing hosts disagree on {key}, which is edited for {}; set the value for \
                 new hosts in {SHARED_FILE}",
                list(edited.map(|it| it.host))
            )));
        } else if shared.get(key).is_none() {
            omitted.push(key);
        }
    }
    Ok(omitted)
}
