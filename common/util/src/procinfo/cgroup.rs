//! The memory limit of a cgroup, in version 1 or 2.

use std::path::Path;

use procfs::process::Process;

pub(crate) fn own_memory_limit() -> Option<u64> {
    let process = Process::myself().ok()?;
    let groups = process.cgroups().ok()?.0;
    let limits = process.mountinfo().ok()?.into_iter().filter_map(|mount| {
        let (group, files): (_, &[&str]) = match mount.fs_type.as_str() {
            "cgroup2" => {
                (groups.iter().find(|it| it.hierarchy == 0)?, &["memory.max", "memory.high"])
            }
            "cgroup" if mount.super_options.contains_key("memory") => (
                groups.iter().find(|it| it.controllers.iter().any(|name| name == "memory"))?,
                &["memory.limit_in_bytes"],
            ),
            _ => return None,
        };
        // Make the path relative to the mount, since a container often sees only its own cgroup
        // subtree.
        let group = Path::new(&group.pathname).strip_prefix(&mount.root).ok()?;
        lowest_limit(&mount.mount_point, group, files)
    });
    limits.min()
}

/// The lowest memory limit of a cgroup and its ancestors. A file that contains `max` sets no limit.
fn lowest_limit(mount_point: &Path, group: &Path, files: &[&str]) -> Option<u64> {
    let paths = group
        .ancestors()
        .flat_map(|it| files.iter().map(move |file| mount_point.join(it).join(file)));
    paths.filter_map(|path| std::fs::read_to_string(path).ok()?.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_applies() {
        let root = tempfile::tempdir().unwrap();
        let group = Path::new("system.slice/janus.service");
        std::fs::create_dir_all(root.path().join(group)).unwrap();
        let limit_after = |directory: &Path, text: &str| {
            std::fs::write(root.path().join(directory).join("memory.max"), text).unwrap();
            lowest_limit(root.path(), group, &["memory.max"])
        };
        assert_eq!(limit_after(group, "max\n"), None);
        assert_eq!(limit_after(Path::new(""), "900\n"), Some(900));
        assert_eq!(limit_after(Path::new("system.slice"), "500\n"), Some(500));
        assert_eq!(limit_after(group, "700\n"), Some(500));
    }
}
