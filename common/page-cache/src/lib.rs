//! Asks the kernel whether a range of a file is in the page cache, without reading it, and has it
//! write the page cache to the disk.
//!
//! Apart from `gssapi`, this is the only `unsafe` code in the servers. It passes the kernel buffers that it owns, and
//! never dereferences a mapping.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};

use rustix::fs::{Advice, fadvise};

/// The number of `cachestat`, which is the same on all architectures.
const SYS_CACHESTAT: libc::c_long = 451;

/// Whether every page with one of `bytes` is cached. False if the kernel cannot be asked. The
/// process must own the file or be allowed to write it, or the kernel reports every page as cached.
pub fn is_resident(file: BorrowedFd<'_>, bytes: Range<u64>) -> bool {
    let pages = pages_of(bytes);
    // `cachestat` is faster. But it needs Linux 6.5, a sandbox may reject it, and it sees no pages
    // through an overlay file system.
    pages.is_empty() || cachestat_finds_all(file, &pages) || mincore_finds_all(file, &pages)
}

/// Writes a file's pages to the disk and evicts them, so that the next read comes from the disk.
pub fn evict(file: &File) -> io::Result<()> {
    file.sync_data()?;
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// Calls `syncfs` for the file system of `file`. Like all other syncs, it goes through the C library,
/// where the lab and the simulation inject their faults.
pub fn sync_file_system(file: &File) -> io::Result<()> {
    // SAFETY: the call takes no pointer.
    match unsafe { libc::syncfs(file.as_raw_fd()) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

fn page_bytes() -> u64 {
    rustix::param::page_size() as u64
}

fn pages_of(bytes: Range<u64>) -> Range<u64> {
    bytes.start / page_bytes()..bytes.end.div_ceil(page_bytes())
}

fn cachestat_finds_all(file: BorrowedFd<'_>, pages: &Range<u64>) -> bool {
    let count = pages.end - pages.start;
    let start_and_length: [u64; 2] = [pages.start * page_bytes(), count * page_bytes()];
    // The first count is that of the cached pages.
    let mut counts = [0_u64; 5];
    // SAFETY: the arrays have the layouts of `struct cachestat_range` and `struct cachestat`.
    let result = unsafe {
        let (range, counts) = (start_and_length.as_ptr(), counts.as_mut_ptr());
        libc::syscall(SYS_CACHESTAT, file.as_raw_fd(), range, counts, 0)
    };
    result == 0 && counts[0] == count
}

fn mincore_finds_all(file: BorrowedFd<'_>, pages: &Range<u64>) -> bool {
    let mut states = vec![0_u8; (pages.end - pages.start) as usize];
    let length = states.len() * page_bytes() as usize;
    let start = (pages.start * page_bytes()) as libc::off_t;
    // SAFETY: the kernel chooses the address of the mapping, nothing else knows it, and it is gone
    // at the end of the block. `states` has one byte for each of its pages.
    let result = unsafe {
        let (anywhere, file) = (std::ptr::null_mut(), file.as_raw_fd());
        let mapping = libc::mmap(anywhere, length, libc::PROT_NONE, libc::MAP_SHARED, file, start);
        if mapping == libc::MAP_FAILED {
            return false;
        }
        let result = libc::mincore(mapping, length, states.as_mut_ptr());
        libc::munmap(mapping, length);
        result
    };
    result == 0 && states.iter().all(|it| it & 1 == 1)
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;
    use std::os::fd::AsFd;
    use std::os::unix::fs::FileExt;

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn both_system_calls_notice_an_evicted_page() {
        // The test program is on a disk, but /tmp may be in memory and so evict nothing.
        let program = std::env::current_exe().unwrap();
        let file = tempfile::tempfile_in(program.parent().unwrap()).unwrap();
        for at in 0..12 {
            file.write_all_at(&[7; MIB as usize], at * MIB).unwrap();
        }
        file.sync_all().unwrap();
        fadvise(&file, 4 * MIB, NonZeroU64::new(4 * MIB), Advice::DontNeed).unwrap();
        for (bytes, expected) in [
            (10..4 * MIB, true),
            (10..4 * MIB + 1, false),
            (8 * MIB - 1..9 * MIB, false),
            (8 * MIB..12 * MIB, true),
            (11 * MIB..13 * MIB, false),
        ] {
            assert_eq!(is_resident(file.as_fd(), bytes.clone()), expected, "{bytes:?}");
            assert_eq!(mincore_finds_all(file.as_fd(), &pages_of(bytes)), expected);
        }
    }
}
