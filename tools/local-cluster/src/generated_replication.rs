//! Removes the replication settings that release 0.5.0 wrote for a cluster of one or two brokers.
//! They would keep new topics at that many replicas after more brokers have joined.

use std::collections::BTreeSet;

use anyhow::Result;
use health::Role;

use super::LocalCluster;
use crate::paths::ServerPaths;

/// The keys and values for a cluster that began with `brokers`, which is below three.
fn generated(brokers: u8) -> [(&'static str, u8); 5] {
    [
        ("default.replication.factor", brokers),
        ("min.insync.replicas", 1),
        ("offsets.topic.replication.factor", brokers),
        ("transaction.state.log.replication.factor", brokers),
        ("transaction.state.log.min.isr", 1),
    ]
}

/// The generated lines in a broker's file. There are none if a user has edited one of them.
fn generated_lines(text: &str, chosen: &BTreeSet<String>) -> Option<Vec<String>> {
    let has = |line: &str| text.lines().any(|it| it == line);
    let lines = |brokers| {
        let unchosen = generated(brokers).into_iter().filter(|it| !chosen.contains(it.0));
        Vec::from_iter(unchosen.map(|(key, value)| format!("{key}={value}")))
    };
    let is_from_that_release = has("janus.log.flush.at.min.isr=true");
    let mut candidates = [1, 2].map(lines).into_iter();
    candidates.find(|it| is_from_that_release && !it.is_empty() && it.iter().all(|it| has(it)))
}

impl LocalCluster {
    /// Removes those settings from all files, and returns them. The servers must then be restarted.
    /// Call it only in a finalized cluster, because a rollback needs them.
    pub fn remove_generated_replication_settings(&self) -> Result<Vec<String>> {
        let state = self.state()?;
        let servers = state.of_role(Role::Controller).chain(state.of_role(Role::Broker));
        let mut files = Vec::new();
        for path in servers.map(|it| it.id.properties_path(&self.data)) {
            files.push((config::read_properties_text(&path)?, path));
        }
        let found = files.iter().find_map(|(text, _)| generated_lines(text, &state.set_keys));
        let Some(lines) = found else { return Ok(Vec::new()) };
        // The brokers' files come last, so that an interrupted removal is found again.
        for (text, path) in files {
            let kept = text.lines().filter(|line| !lines.iter().any(|it| it == line));
            let text = String::from_iter(kept.flat_map(|line| [line, "\n"]));
            deployment::secure::write_private(&path, &text)?;
        }
        Ok(lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(brokers: u8) -> String {
        let lines = generated(brokers).map(|(key, value)| format!("{key}={value}\n"));
        lines.concat() + "janus.log.flush.at.min.isr=true\n"
    }

    #[test]
    fn only_values_that_nobody_chose_are_removed() {
        let count = |text: &str, chosen: &[&str]| {
            let chosen = chosen.iter().map(ToString::to_string).collect();
            generated_lines(text, &chosen).map(|it| it.len())
        };
        assert_eq!(count(&file(1), &[]), Some(5));
        assert_eq!(count(&file(2), &["default.replication.factor"]), Some(4));
        assert_eq!(count(&file(3), &[]), None);
        assert_eq!(count(&file(1).replace("replicas=1", "replicas=2"), &[]), None);
        assert_eq!(count(&file(1).replace("janus.log", "#"), &[]), None);
    }
}
