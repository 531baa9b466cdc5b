//! Decides which changes of a server's file need a restart.

/// Whether a server that started with the value `old` must restart to run a file with `new`.
///
/// A controller stores where the metadata is. So the keys that only record a mode switch, by
/// appearing or disappearing, matter only to a controller on a new disk.
pub fn is_needed(key: &str, old: Option<&str>, new: Option<&str>) -> bool {
    match key {
        _ if old == new => false,
        "controller.quorum.voters" | "zookeeper.connect" => old.is_some() && new.is_some(),
        "janus.zookeeper.dedicated.connect" => new.is_some(),
        _ => true,
    }
}
