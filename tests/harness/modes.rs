//! Chooses whether a test runs in raft mode, in ZooKeeper mode, or in both.
//!
//! The tests of stores, switches, recovery and upgrades run in both. Every other test gets one by a hash of
//! its name. `JANUS_TEST_MODE` names one mode for all tests, or is `other` for the one that the hash omits.

use std::fmt;

/// The module prefixes of the tests that depend on the coordination mode.
const IN_BOTH_MODES: [&str; 8] = [
    "failover::",
    "mirroring::failover::",
    "modes::",
    "operations::backups::",
    "operations::machines::",
    "operations::runbooks::",
    "security::access::persistence::",
    "upgrades::",
];

/// Where the cluster stores its metadata: in a raft quorum or in ZooKeeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The controllers store the metadata in their raft quorum.
    Raft,
    /// A ZooKeeper ensemble: one server, unless the test asks for [`crate::FULL_ENSEMBLE`].
    ZooKeeper,
}

impl Mode {
    pub const ALL: [Self; 2] = [Self::Raft, Self::ZooKeeper];

    /// The modes of the running test. There is at least one.
    pub fn of_this_test() -> Vec<Self> {
        let name = test_name();
        select(&name, IN_BOTH_MODES.iter().any(|it| name.starts_with(it)), &requested())
    }

    /// Both modes, unless the environment names one.
    pub fn both() -> Vec<Self> {
        select("", true, &requested())
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Raft => "raft",
            Self::ZooKeeper => "zookeeper",
        })
    }
}

/// The path of the running test, after which Rust's test harness names its thread.
pub(crate) fn test_name() -> String {
    std::thread::current().name().unwrap_or("test").to_owned()
}

fn requested() -> String {
    std::env::var_os("JANUS_TEST_MODE").unwrap_or_default().to_string_lossy().into_owned()
}

fn select(name: &str, needs_both: bool, requested: &str) -> Vec<Mode> {
    let hash: usize = name.bytes().map(usize::from).sum();
    match requested {
        "raft" => vec![Mode::Raft],
        "zookeeper" => vec![Mode::ZooKeeper],
        "" | "other" if needs_both => Mode::ALL.into(),
        "" => vec![Mode::ALL[hash % 2]],
        "other" => vec![Mode::ALL[1 - hash % 2]],
        _ => panic!("JANUS_TEST_MODE must be raft, zookeeper or other, and is {requested:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_other_mode_completes_a_test() {
        for name in ["a", "b"] {
            assert_ne!(select(name, false, ""), select(name, false, "other"));
        }
    }

    #[test]
    #[should_panic = "must be raft, zookeeper or other"]
    fn a_wrong_mode_fails() {
        select("a", true, "ZooKeeper");
    }
}
