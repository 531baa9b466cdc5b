//! Simulated directory entries. As in POSIX, they are durable only after their directory is synced.
//!
//! Until then, each directory records its changes. A power failure undoes the latest ones: a new
//! file disappears, and a removed or replaced one reappears. As on a journaling file system,
//! changes persist in order, so a random prefix survives.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, IntoRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use libc::c_int;
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, openat, renameat, statat, unlinkat};

use super::disk::{FileId, stat_of};
use super::{Errno, Kernel, NodeId, Random};

/// The maximum number of unsynced changes per directory. Beyond this limit the oldest changes
/// become durable, as a real disk would have written them after a few seconds.
const CHANGES_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct UnsyncedDirectories {
    directories: BTreeMap<FileId, UnsyncedDirectory>,
    /// The directory that holds removed files for as long as a simulated power failure can restore
    /// them.
    trash: Option<PathBuf>,
    counter: u64,
}

struct UnsyncedDirectory {
    node: NodeId,
    /// A sequence number that orders directories by their first change. Inode numbers would differ
    /// between runs.
    number: u64,
    descriptor: OwnedFd,
    /// The directory's unsynced changes, oldest first.
    changes: VecDeque<DirectoryChange>,
}

enum DirectoryChange {
    Made(OsString),
    Removed(OsString, TrashPath),
    Renamed { from: OsString, to: OsString, replaced: Option<TrashPath> },
    MovedAway { from: OsString, to: DirectoryEntry },
}

type TrashPath = PathBuf;

/// A name in a directory. The file need not exist.
pub struct DirectoryEntry {
    directory: OwnedFd,
    name: OsString,
}

impl DirectoryEntry {
    /// Resolves `path` relative to `base`, unless it is absolute.
    pub fn resolve(base: BorrowedFd<'_>, path: &Path) -> Result<Self, Errno> {
        let name = path.file_name().ok_or(Errno::INVAL)?.to_owned();
        let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let directory = openat(base, parent.unwrap_or(Path::new(".")), flags, Mode::empty())?;
        Ok(Self { directory, name })
    }

    fn kind(&self) -> Result<FileType, Errno> {
        let stat = statat(&self.directory, &self.name, AtFlags::SYMLINK_NOFOLLOW)?;
        Ok(FileType::from_raw_mode(stat.st_mode))
    }
}

/// System calls on directory entries.
impl Kernel {
    /// `open` with O_CREAT or O_TRUNC.
    pub fn open_file(
        &mut self,
        place: DirectoryEntry,
        flags: OFlags,
        mode: Mode,
    ) -> Result<c_int, Errno> {
        self.check_directory_writable(place.directory.as_fd())?;
        let is_new = place.kind().is_err();
        if !is_new && flags.contains(OFlags::TRUNC) {
            let flags = OFlags::RDWR | OFlags::CLOEXEC;
            let file = openat(&place.directory, &place.name, flags, Mode::empty())?;
            self.before_truncate(file.as_fd(), 0)?;
        }
        let opened = openat(&place.directory, &place.name, flags, mode)?;
        if is_new {
            self.record_directory_change(place.directory, DirectoryChange::Made(place.name));
        }
        Ok(opened.into_raw_fd())
    }

    pub fn make_directory(&mut self, place: DirectoryEntry, mode: Mode) -> Result<(), Errno> {
        self.check_directory_writable(place.directory.as_fd())?;
        rustix::fs::mkdirat(&place.directory, &place.name, mode)?;
        self.record_directory_change(place.directory, DirectoryChange::Made(place.name));
        Ok(())
    }

    /// Removes a file, or an empty directory.
    pub fn remove(&mut self, place: DirectoryEntry, directory: bool) -> Result<(), Errno> {
        self.check_directory_writable(place.directory.as_fd())?;
        match (directory, place.kind()? == FileType::Directory) {
            (true, false) => return Err(Errno::NOTDIR),
            (false, true) => return Err(Errno::ISDIR),
            (true, true) if !is_empty(&place) => return Err(Errno::NOTEMPTY),
            _ => {}
        }
        let kept = self.disk.names.move_to_trash(&place)?;
        self.record_directory_change(place.directory, DirectoryChange::Removed(place.name, kept));
        Ok(())
    }

    /// A rename to another directory is a change of the one that the file leaves, and replaces no
    /// file.
    pub fn rename(&mut self, from: DirectoryEntry, to: DirectoryEntry) -> Result<(), Errno> {
        self.check_directory_writable(from.directory.as_fd())?;
        let id = |place: &DirectoryEntry| stat_of(place.directory.as_fd()).map(|it| it.id);
        from.kind()?;
        if id(&from) != id(&to) {
            if to.kind().is_ok() {
                return Err(Errno::XDEV);
            }
            renameat(&from.directory, &from.name, &to.directory, &to.name)?;
            let change = DirectoryChange::MovedAway { from: from.name, to };
            self.record_directory_change(from.directory, change);
            return Ok(());
        }
        let replaces = to.kind().is_ok_and(|kind| kind != FileType::Directory);
        let replaced = replaces.then(|| self.disk.names.move_to_trash(&to)).transpose()?;
        renameat(&from.directory, &from.name, &to.directory, &to.name)?;
        let change = DirectoryChange::Renamed { from: from.name, to: to.name, replaced };
        self.record_directory_change(from.directory, change);
        Ok(())
    }

    fn record_directory_change(&mut self, descriptor: OwnedFd, change: DirectoryChange) {
        if let DirectoryChange::Made(name) = &change {
            self.on_file_created(&name.to_string_lossy());
        }
        let (node, number) = (self.current, self.next_id());
        let Some(stat) = stat_of(descriptor.as_fd()) else { return };
        let new = || UnsyncedDirectory { node, number, descriptor, changes: VecDeque::new() };
        let changes = &mut self.disk.names.directories.entry(stat.id).or_insert_with(new).changes;
        changes.push_back(change);
        if changes.len() > CHANGES_MAX {
            changes.pop_front().into_iter().for_each(DirectoryChange::make_durable);
        }
    }
}

impl UnsyncedDirectories {
    /// Marks the changes of a directory as durable.
    pub(super) fn mark_synced(&mut self, directory: FileId) {
        let changes = self.directories.remove(&directory).map(|it| it.changes);
        changes.into_iter().flatten().for_each(DirectoryChange::make_durable);
    }

    /// Simulates a power failure on `node`: undoes a random suffix of each directory's unsynced
    /// changes.
    pub(super) fn apply_power_failure(&mut self, node: NodeId, random: &mut Random) {
        let directories = self.directories.extract_if(.., |_, it| it.node == node);
        let mut directories: Vec<UnsyncedDirectory> = directories.map(|(_, it)| it).collect();
        directories.sort_by_key(|it| it.number);
        for UnsyncedDirectory { descriptor, mut changes, .. } in directories {
            let kept =
                if random.below(2) == 0 { 0 } else { random.below(changes.len() as u64 + 1) };
            for change in changes.drain(kept as usize..).rev() {
                change.undo(&descriptor);
            }
            changes.into_iter().for_each(DirectoryChange::make_durable);
        }
    }

    /// Moves a removed file to a holding directory, from which a power failure can restore it.
    fn move_to_trash(&mut self, place: &DirectoryEntry) -> Result<TrashPath, Errno> {
        self.counter += 1;
        let name = self.counter.to_string();
        let kept = self.trash().join(name);
        renameat(&place.directory, &place.name, CWD, &kept)?;
        Ok(kept)
    }

    /// The directory that holds removed files until their removal is durable. It must be on the
    /// same file system as the nodes' data, because files are moved into it by renaming.
    fn trash(&mut self) -> &Path {
        self.trash.get_or_insert_with(|| {
            let path = crate::scratch::path_for_removed_files();
            std::fs::create_dir_all(&path).expect("a folder in memory");
            path
        })
    }

    /// Discards the saved directory changes and removed files at the end of a simulation run.
    pub(super) fn clear(&mut self) {
        self.directories.clear();
        if let Some(trash) = self.trash.take() {
            std::fs::remove_dir_all(trash).ok();
        }
    }
}

impl DirectoryChange {
    /// Undoes a change. Errors are ignored: they mean that the directory and its contents are
    /// already gone.
    fn undo(self, directory: &OwnedFd) {
        match self {
            Self::Made(name) => remove_recursively(directory, &name),
            Self::Removed(name, kept) => drop(renameat(CWD, &kept, directory, &name)),
            Self::MovedAway { from, to } => {
                renameat(&to.directory, &to.name, directory, &from).ok();
            }
            Self::Renamed { from, to, replaced } => {
                renameat(directory, &to, directory, &from).ok();
                if let Some(kept) = replaced {
                    renameat(CWD, &kept, directory, &to).ok();
                }
            }
        }
    }

    /// Makes this directory change durable. If it removed a file, a power failure can no longer
    /// restore that file.
    fn make_durable(self) {
        if let Self::Removed(_, kept) | Self::Renamed { replaced: Some(kept), .. } = self {
            remove_recursively(CWD, kept.as_os_str());
        }
    }
}

fn remove_recursively(directory: impl AsFd, name: &OsStr) {
    let directory = directory.as_fd();
    if unlinkat(directory, name, AtFlags::empty()) == Err(Errno::ISDIR) {
        std::fs::remove_dir_all(path_of(directory, name)).ok();
    }
}

fn is_empty(place: &DirectoryEntry) -> bool {
    let listed = std::fs::read_dir(path_of(place.directory.as_fd(), &place.name));
    listed.is_ok_and(|mut entries| entries.next().is_none())
}

/// The path of an entry in an open directory, for functions that require a path.
fn path_of(directory: BorrowedFd<'_>, name: &OsStr) -> PathBuf {
    match Path::new(name).is_absolute() {
        true => name.into(),
        false => Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(name),
    }
}
