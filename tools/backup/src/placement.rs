//! Assigns the logs of a restored broker to its log directories, which need not exist yet.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use config::Settings;
use config::directory::RESTORE_MARKER;
use metadata::TopicPartition;
use util::words;

use crate::choice::{Choice, Selection};
use crate::error::{Error, Result};
use crate::objects::visit_contents;

/// The blocks of a segment's small files, or of a log's.
const SMALL_FILES_BYTES: u64 = 16 << 10;
/// The indexes have 20 bytes for every 4096 of a segment.
const BYTES_PER_INDEX_BYTE: u64 = 200;

/// The partitions in each log directory.
pub(crate) type Placement = BTreeMap<PathBuf, Vec<TopicPartition>>;

/// Puts each of the broker's logs, largest first, in the directory with the most free space left.
pub(crate) fn place_logs(selection: &Selection<'_>, settings: &Settings) -> Result<Placement> {
    // Directories on one file system share its space.
    let (mut free, mut directories) = (BTreeMap::<u64, u64>::new(), Vec::new());
    for path in settings.log_dirs() {
        let (device, available) = file_system_of(&path)?;
        let space = free.entry(device).or_insert(available);
        *space = space.saturating_add(bytes_of_unfinished_restore(&path)?);
        directories.push((device, path, Vec::new()));
    }
    let size = |id| {
        let measure = |it: &Choice<'_>| (it.bytes(), it.copy.log.segments.len() as u64);
        let (bytes, segments) = selection.choices.get(id).map_or((0, 1), measure);
        bytes.saturating_add(bytes / BYTES_PER_INDEX_BYTE + (segments + 1) * SMALL_FILES_BYTES)
    };
    let image = &selection.set.image;
    let assigned = image.partitions_on(settings.node_id()).map(|it| &it.id);
    let mut partitions = Vec::from_iter(assigned.filter(|it| image.topics.contains_key(&it.topic)));
    partitions.sort_by_key(|it| Reverse(size(it)));
    for (index, id) in partitions.iter().enumerate() {
        let (device, path, placed) = directories
            .iter_mut()
            .max_by_key(|(device, _, placed)| (free[device], Reverse(placed.len())))
            .expect("a broker has a log directory");
        let Some(left) = free[device].checked_sub(size(id)) else {
            let needed = partitions[index..].iter().map(|it| size(it)).fold(0, u64::saturating_add);
            let in_all = needed.saturating_sub(free.values().copied().fold(0, u64::saturating_add));
            let missing = format!("at least {}", words::bytes(in_all.max(size(id) - free[device])));
            return Err(Error::NoSpace { path: path.clone(), missing });
        };
        free.insert(*device, left);
        placed.push((*id).clone());
    }
    Ok(directories.into_iter().map(|(_, path, placed)| (path, placed)).collect())
}

/// The device and the available bytes of the file system in which `path` is or would be created.
fn file_system_of(path: &Path) -> Result<(u64, u64)> {
    let absolute = std::path::absolute(path).map_err(Error::io("read", path))?;
    let existing = absolute.ancestors().find(|it| it.exists()).unwrap_or(&absolute);
    let disk =
        rustix::fs::statvfs(existing).map_err(|it| Error::io("read", existing)(it.into()))?;
    let device = existing.metadata().map_err(Error::io("read", existing))?.dev();
    Ok((device, disk.f_bavail.saturating_mul(disk.f_frsize)))
}

/// The next restore deletes those.
fn bytes_of_unfinished_restore(path: &Path) -> Result<u64> {
    let mut bytes = 0;
    if path.join(RESTORE_MARKER).exists() {
        visit_contents(path, &mut |it| {
            bytes += it.symlink_metadata().map_or(0, |it| it.blocks() * 512);
            Ok(())
        })?;
    }
    Ok(bytes)
}
