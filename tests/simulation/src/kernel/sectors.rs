//! Bad sectors: places in a file at which every read fails.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{Mode, OFlags};

use super::disk::{FileId, stat_of};
use super::{Errno, ExecutionContext, Kernel};

/// A sector stays bad until its file is truncated before it. Overwriting its bytes does not heal
/// it, because the kernel would have to read the rest of the block.
pub(super) struct BadSector {
    file: FileId,
    position: u64,
    is_transient: bool,
    /// Keeps another file from getting the inode number.
    _open: OwnedFd,
}

impl Kernel {
    pub fn add_bad_sector(
        &mut self,
        path: &Path,
        position: u64,
        is_transient: bool,
    ) -> Result<(), Errno> {
        let open = rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
        let file = stat_of(open.as_fd()).ok_or(Errno::BADF)?.id;
        self.disk.bad_sectors.push(BadSector { file, position, is_transient, _open: open });
        Ok(())
    }

    pub fn end_transient_read_errors(&mut self) {
        self.disk.bad_sectors.retain(|it| !it.is_transient);
    }

    /// Called before a read of `length` bytes, at `position` or else at the file's own position.
    pub fn before_read(
        &self,
        file: BorrowedFd<'_>,
        position: Option<u64>,
        length: usize,
    ) -> Result<(), Errno> {
        if self.disk.bad_sectors.is_empty() || self.running != ExecutionContext::Process {
            return Ok(());
        }
        let position = position.or_else(|| rustix::fs::tell(file).ok());
        let Some((stat, position)) = stat_of(file).zip(position) else { return Ok(()) };
        let read = position..position + length as u64;
        let is_hit = |it: &BadSector| it.file == stat.id && read.contains(&it.position);
        if self.disk.bad_sectors.iter().any(is_hit) { Err(Errno::IO) } else { Ok(()) }
    }

    pub(super) fn free_bad_sectors_from(&mut self, file: BorrowedFd<'_>, length: u64) {
        if !self.disk.bad_sectors.is_empty() {
            let id = stat_of(file).map(|it| it.id);
            self.disk.bad_sectors.retain(|it| Some(it.file) != id || it.position < length);
        }
    }
}
