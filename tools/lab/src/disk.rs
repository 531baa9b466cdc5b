//! Injects disk faults: IO errors and delays, loss of unsynced data, and bit flips.
//!
//! The preloaded `libdisk_faults.so` injects errors and delays inside the server's process. For
//! data loss and bit flips, this module modifies the files of a killed server.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use fault_injection::FaultyDisk;
use rand::RngExt;
use util::atomic_file;

use crate::experiment::DiskFault;

/// The extended attribute in which `libdisk_faults.so` records a file's length at its last
/// sync.
const SYNCED: &str = "user.synced";
/// The size of a batch's base offset and length fields. The batch length excludes both.
const BATCH_PREFIX_BYTES: u64 = 12;
/// The byte position within a record batch from which a broker can detect corruption. The fields
/// before it are the base offset, the batch length and the leader epoch.
const PROTECTED_FROM: u64 = 16;

/// Sets or clears a disk's fault.
pub(crate) fn set_fault(disk: &FaultyDisk, fault: Option<DiskFault>) -> io::Result<()> {
    let word = match fault {
        None => return remove_if_exists(&disk.control_file),
        Some(DiskFault::Full) => "full".to_owned(),
        Some(DiskFault::ReadOnly) => "read-only".to_owned(),
        Some(DiskFault::Failing) => "failing".to_owned(),
        Some(DiskFault::Slow { delay_ms }) => format!("slow {delay_ms}"),
    };
    remove_if_exists(&triggered_marker_path(disk))?;
    atomic_file::write_unsynced(&disk.control_file, word.as_bytes())
}

/// Whether the injected disk fault has affected any of the server's IO calls since the fault was
/// set.
pub(crate) fn was_fault_triggered(disk: &FaultyDisk) -> bool {
    triggered_marker_path(disk).exists()
}

fn triggered_marker_path(disk: &FaultyDisk) -> PathBuf {
    disk.control_file.with_extension("met")
}

fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Truncates every file to its synced length, as a power failure would. Returns the bytes lost, or
/// `None` if the file system has not recorded any synced length.
pub fn discard_unsynced_data(disk: &FaultyDisk) -> io::Result<Option<u64>> {
    let mut lost = None;
    for path in list_files_recursively(&disk.data)? {
        let file = File::options().write(true).open(&path)?;
        let mut text = [0u8; 20];
        let Ok(read) = rustix::fs::fgetxattr(&file, SYNCED, &mut text) else { continue };
        let synced = std::str::from_utf8(&text[..read]).ok().and_then(|text| text.parse().ok());
        let synced: u64 = synced
            .ok_or_else(|| io::Error::other(format!("invalid {SYNCED} attribute on {path:?}")))?;
        let length = file.metadata()?.len();
        if length > synced {
            file.set_len(synced)?;
        }
        *lost.get_or_insert(0) += length.saturating_sub(synced);
    }
    // The machine has not rebooted, so a broker would trust this file to say that it has lost
    // nothing. It does not trust a copy.
    let states = disk.data.join("janus-high-watermarks");
    if let Ok(bytes) = fs::read(&states) {
        atomic_file::write_unsynced(&states, &bytes)?;
    }
    Ok(lost)
}

fn list_files_recursively(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => found.extend(list_files_recursively(&entry.path())?),
            kind if kind.is_file() => found.push(entry.path()),
            _ => {}
        }
    }
    Ok(found)
}

/// Flips one bit in a partition's log, and returns a description of the bit's position. `None` if
/// the log is empty.
///
/// Never changes a batch's base offset or leader epoch, because Kafka's checksum does not cover
/// those fields.
pub(crate) fn flip_random_bit_in_log(
    disk: &FaultyDisk,
    partition: &str,
    random: &mut impl RngExt,
) -> io::Result<Option<String>> {
    let mut segments = list_files_recursively(&disk.data.join(partition))?;
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    segments.sort();
    let mut batches: Vec<(PathBuf, u64, u64)> = Vec::new();
    for segment in segments {
        let file = File::open(&segment)?;
        let end = file.metadata()?.len();
        let mut at = 0;
        while at + BATCH_PREFIX_BYTES < end {
            let mut length = [0; 4];
            file.read_exact_at(&mut length, at + 8)?;
            let next = at + BATCH_PREFIX_BYTES + u64::from(u32::from_be_bytes(length));
            batches.push((segment.clone(), at + PROTECTED_FROM, next.min(end)));
            at = next;
        }
    }
    batches.retain(|(_, from, to)| from < to);
    if batches.is_empty() {
        return Ok(None);
    }
    let (segment, from, to) = &batches[random.random_range(0..batches.len())];
    let (at, bit) = (random.random_range(*from..*to), random.random_range(0..8));
    let file = File::options().read(true).write(true).open(segment)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    file.write_all_at(&[byte[0] ^ (1 << bit)], at)?;
    // A disk changes no cached page, and a broker may rely on that.
    file.sync_data()?;
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
    let name = segment.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok(Some(format!("bit {bit} of byte {at} in {partition}/{name}")))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    fn disk(folder: &Path) -> FaultyDisk {
        let data = folder.join("data");
        fs::create_dir_all(data.join("t-0")).unwrap();
        FaultyDisk { data, control_file: folder.join("disk") }
    }

    #[test]
    fn a_power_loss_keeps_only_synced_data() {
        let folder = tempfile::tempdir().unwrap();
        let disk = disk(folder.path());
        let path = |name: &str| disk.data.join("t-0").join(name);
        for (name, synced) in [("a", Some("3")), ("b", Some("9")), ("c", None)] {
            fs::write(path(name), "sixsix").unwrap();
            if let Some(synced) = synced {
                let file = File::open(path(name)).unwrap();
                let flags = rustix::fs::XattrFlags::empty();
                rustix::fs::fsetxattr(&file, SYNCED, synced.as_bytes(), flags).unwrap();
            }
        }
        assert_eq!(discard_unsynced_data(&disk).unwrap(), Some(3));
        let left = ["a", "b", "c"].map(|name| fs::read_to_string(path(name)).unwrap());
        assert_eq!(left, ["six", "sixsix", "sixsix"]);
    }

    #[test]
    fn flip_bit_changes_one_bit_that_the_checksum_covers() {
        let folder = tempfile::tempdir().unwrap();
        let disk = disk(folder.path());
        let mut random = StdRng::seed_from_u64(7);
        assert_eq!(flip_random_bit_in_log(&disk, "t-0", &mut random).unwrap(), None);
        let mut batch = [0; 40];
        batch[8..12].copy_from_slice(&28u32.to_be_bytes());
        let (path, log) = (disk.data.join("t-0/0.log"), batch.repeat(3));
        for _ in 0..200 {
            fs::write(&path, &log).unwrap();
            flip_random_bit_in_log(&disk, "t-0", &mut random).unwrap().unwrap();
            let changed = fs::read(&path).unwrap();
            let different: Vec<usize> =
                (0..log.len()).filter(|at| log[*at] != changed[*at]).collect();
            assert!(matches!(different[..], [at] if at % 40 >= 16), "{different:?}");
            assert_eq!((log[different[0]] ^ changed[different[0]]).count_ones(), 1);
        }
    }

    #[test]
    fn a_disk_fault_stays_set_until_it_is_cleared() {
        let folder = tempfile::tempdir().unwrap();
        let disk = disk(folder.path());
        set_fault(&disk, Some(DiskFault::Slow { delay_ms: 20 })).unwrap();
        assert_eq!(fs::read_to_string(&disk.control_file).unwrap(), "slow 20");
        assert!(!was_fault_triggered(&disk));
        set_fault(&disk, None).unwrap();
        set_fault(&disk, None).unwrap();
        assert!(!disk.control_file.exists());
    }
}
