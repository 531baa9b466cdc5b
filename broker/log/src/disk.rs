//! All disk access of this crate. It is in one module so that a simulated disk can replace it.
//!
//! Errors name the operation and the file. Nothing here retries: the caller decides how to handle a
//! failed write or sync.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSliceMut, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;

use crate::buffers::BufferPool;
use crate::removal;
use crate::removal::RemovalPermit;
use crate::unreadable::{self, MaskedBytes};

/// A failed file system call. The replica is offline until its directory is reopened, and clients
/// receive `KAFKA_STORAGE_ERROR`.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {}: {source}", path.display())]
pub struct StorageError {
    pub operation: &'static str,
    pub path: PathBuf,
    pub source: io::Error,
}

impl StorageError {
    /// Whether the disk or a quota is full. Existing data is intact, and a retry may succeed.
    pub fn is_out_of_space(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// Whether the process ran out of file descriptors or memory, which is not a disk failure.
    pub fn is_out_of_resources(&self) -> bool {
        use rustix::io::Errno;
        let scarce = [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::AGAIN];
        Errno::from_io_error(&self.source).is_some_and(|error| scarce.contains(&error))
    }

    /// Whether a read failed because the disk cannot return the bytes, or their checksum is wrong.
    pub fn is_media_error(&self) -> bool {
        use rustix::io::Errno;
        let media = [Errno::IO, Errno::BADMSG, Errno::UCLEAN, Errno::NODATA, Errno::ILSEQ];
        self.operation == "read"
            && Errno::from_io_error(&self.source).is_some_and(|error| media.contains(&error))
    }

    /// Whether one file could not be opened or read. That changed nothing, and says nothing about
    /// the other files of its log directory.
    pub fn is_unreadable_file(&self) -> bool {
        matches!(self.operation, "open" | "read")
            && !self.is_out_of_resources()
            && !self.is_out_of_space()
    }

    /// Whether a file could not be opened for lack of file descriptors. If so, nothing was written
    /// or synced through it.
    pub fn is_out_of_descriptors(&self) -> bool {
        use rustix::io::Errno;
        matches!(Errno::from_io_error(&self.source), Some(Errno::MFILE | Errno::NFILE))
    }

    pub(crate) fn new(operation: &'static str, path: &Path, source: io::Error) -> Self {
        Self { operation, path: path.to_owned(), source }
    }

    pub(crate) fn error_mapper<'a>(
        operation: &'static str,
        path: &'a Path,
    ) -> impl FnOnce(io::Error) -> Self + 'a {
        move |source| Self::new(operation, path, source)
    }
}

/// Direct I/O needs buffers, positions and lengths that are multiples of the block size.
const DIRECT_ALIGNMENT: usize = 4096;
/// The size of the reads that go through a range of any length.
const COPY_BYTES: usize = 1 << 20;

type Result<T> = std::result::Result<T, StorageError>;

/// Whether a read may wait for the disk, and where its buffer comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadMode<'a> {
    Blocking,
    Pooled(&'a Arc<BufferPool>),
    /// Never waits for the disk: the read fails unless all its bytes are in the page cache.
    CachedOnly(&'a Arc<BufferPool>),
}

/// An open file with positional reads and writes.
#[derive(Debug)]
pub(crate) struct DiskFile {
    path: PathBuf,
    file: File,
    /// Whether the file was opened with `O_DIRECT`.
    is_direct: bool,
}

impl AsFd for DiskFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl DiskFile {
    /// Opens an existing file for reading and writing.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        Self::open_with(path, OpenOptions::new().read(true).write(true))
    }

    /// Opens a file for reading and writing, and creates it if it is missing.
    pub(crate) fn open_or_create(path: &Path) -> Result<Self> {
        let mut options = OpenOptions::new();
        Self::open_with(path, options.read(true).write(true).create(true).truncate(false))
    }

    /// Creates or truncates a file, and opens it for reading and writing.
    pub(crate) fn create(path: &Path) -> Result<Self> {
        let mut options = OpenOptions::new();
        Self::open_with(path, options.read(true).write(true).create(true).truncate(true))
    }

    fn open_with(path: &Path, options: &OpenOptions) -> Result<Self> {
        let file = options.open(path).map_err(StorageError::error_mapper("open", path))?;
        Ok(Self { path: path.to_owned(), file, is_direct: false })
    }

    /// Opens a file for reads that come from the disk and leave the page cache as it is. On a file
    /// system without direct I/O, they go through the cache.
    pub(crate) fn open_uncached(path: &Path) -> Result<Self> {
        let direct = rustix::fs::OFlags::DIRECT.bits() as i32;
        match Self::open_with(path, OpenOptions::new().read(true).custom_flags(direct)) {
            Err(error) if error.source.kind() == io::ErrorKind::InvalidInput => Self::open(path),
            opened => Ok(Self { is_direct: true, ..opened? }),
        }
    }

    fn read_direct(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let skipped = position as usize % DIRECT_ALIGNMENT;
        let aligned_len = (skipped + len).next_multiple_of(DIRECT_ALIGNMENT);
        let mut buffer = vec![0; aligned_len + DIRECT_ALIGNMENT];
        let start = buffer.as_ptr().align_offset(DIRECT_ALIGNMENT);
        let mut filled = 0;
        // Stop after a read that ends inside a block, because it has reached the end of the file.
        while filled < aligned_len && filled % DIRECT_ALIGNMENT == 0 {
            let at = position - skipped as u64 + filled as u64;
            match self.file.read_at(&mut buffer[start + filled..start + aligned_len], at)? {
                0 => break,
                read => filled += read,
            }
        }
        let wanted = start + skipped.min(filled)..start + (skipped + len).min(filled);
        Ok(Bytes::from(buffer).slice(wanted))
    }

    /// The path under which the file was opened; it may have been renamed since.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn len(&self) -> Result<u64> {
        let metadata =
            self.file.metadata().map_err(StorageError::error_mapper("inspect", &self.path))?;
        Ok(metadata.len())
    }

    /// Fails if this open file was deleted or replaced at `path`. Writes to it would still succeed,
    /// but be lost at the next startup.
    pub(crate) fn check_not_deleted_or_replaced(&self, path: &Path) -> Result<()> {
        let is_replaced = match (self.file.metadata(), path.metadata()) {
            (Ok(open), Ok(named)) => (open.dev(), open.ino()) != (named.dev(), named.ino()),
            (_, named) => named.is_err_and(|error| error.kind() == io::ErrorKind::NotFound),
        };
        if is_replaced {
            let error =
                io::Error::other("it was deleted or replaced while this broker was running");
            return Err(StorageError::new("write to", path, error));
        }
        Ok(())
    }

    /// Reads `len` bytes from `position`, or fewer if the file ends first.
    pub(crate) fn read_at(&self, position: u64, len: usize) -> Result<Bytes> {
        self.read_reusing_buffer(Bytes::new(), position, len)
    }

    /// Like [`Self::read_reusing_buffer`], for a caller that verifies the bytes: an unreadable
    /// block is returned as corrupt bytes.
    pub(crate) fn read_masking_bad_blocks(
        &self,
        used: Bytes,
        position: u64,
        len: usize,
    ) -> Result<Bytes> {
        Ok(self.read_masked(used, position, len)?.bytes)
    }

    /// Like [`Self::read_masking_bad_blocks`], and tells whether a block was unreadable.
    pub(crate) fn read_masked(
        &self,
        used: Bytes,
        position: u64,
        len: usize,
    ) -> Result<MaskedBytes> {
        self.or_mask_bad_blocks(self.read_reusing_buffer(used, position, len), position, len)
    }

    fn or_mask_bad_blocks(
        &self,
        read: Result<Bytes>,
        position: u64,
        len: usize,
    ) -> Result<MaskedBytes> {
        match read {
            Err(error) if error.is_media_error() => {
                let read = |at, len| self.read_at(at, len);
                unreadable::read_filling_bad_blocks(
                    position,
                    len,
                    read,
                    StorageError::is_media_error,
                )
            }
            read => read.map(|bytes| MaskedBytes { bytes, filler_end: 0 }),
        }
    }

    /// Fails if a block in this range is unreadable.
    pub(crate) fn check_readable(&self, bytes: std::ops::Range<u32>) -> Result<()> {
        bytes.clone().step_by(COPY_BYTES).try_for_each(|at| {
            self.read_at(at.into(), COPY_BYTES.min((bytes.end - at) as usize)).map(drop)
        })
    }

    /// Like [`Self::read_masking_bad_blocks`], with the blocking behavior and buffer source given
    /// by `mode`.
    pub(crate) fn read_with(&self, mode: ReadMode<'_>, position: u64, len: usize) -> Result<Bytes> {
        let read = match mode {
            ReadMode::Blocking => return self.read_masking_bad_blocks(Bytes::new(), position, len),
            ReadMode::Pooled(buffers) => buffers.fill(len, |buffer| self.fill(buffer, position)),
            ReadMode::CachedOnly(buffers) => {
                buffers.fill(len, |buffer| self.fill_from_cache(buffer, position))
            }
        };
        let read = read.map_err(StorageError::error_mapper("read", &self.path));
        match mode {
            ReadMode::CachedOnly(_) => read,
            _ => Ok(self.or_mask_bad_blocks(read, position, len)?.bytes),
        }
    }

    fn fill(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            let at = position + filled as u64;
            match self.file.read_at(&mut buffer[filled..], at) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn fill_from_cache(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let (len, flags) = (buffer.len(), rustix::io::ReadWriteFlags::NOWAIT);
        match rustix::io::preadv2(&self.file, &mut [IoSliceMut::new(buffer)], position, flags)? {
            read if read == len => Ok(read),
            _ => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Like [`Self::read_at`], but reuses the allocation of `used` if it is not shared, because
    /// fresh memory costs more than the read.
    pub(crate) fn read_reusing_buffer(
        &self,
        used: Bytes,
        position: u64,
        len: usize,
    ) -> Result<Bytes> {
        if self.is_direct {
            return self
                .read_direct(position, len)
                .map_err(StorageError::error_mapper("read", &self.path));
        }
        let is_reusable = used.len() >= len && used.is_unique();
        let mut buffer = if is_reusable { Vec::from(used) } else { vec![0; len] };
        let filled = self.fill(&mut buffer[..len], position);
        buffer.truncate(filled.map_err(StorageError::error_mapper("read", &self.path))?);
        Ok(buffer.into())
    }

    /// Writes all of `bytes` at `position`. After an error, any part of it may have been written.
    pub(crate) fn write_at(&self, position: u64, bytes: &[u8]) -> Result<()> {
        self.file
            .write_all_at(bytes, position)
            .map_err(StorageError::error_mapper("write to", &self.path))
    }

    /// Truncates a file that holds no records, such as an index.
    pub(crate) fn truncate(&self, len: u64) -> Result<()> {
        reject_record_file("truncate", &self.path)?;
        self.set_len(len)
    }

    pub(crate) fn truncate_records(&self, len: u64, _: &RemovalPermit) -> Result<()> {
        if let Err(error) = self.detach_cached_page(len) {
            let path = self.path.display();
            tracing::warn!(%path, %error, "a response that is still being sent may become corrupt");
        }
        self.set_len(len)
    }

    /// Takes the page with `position` out of the page cache, even if a socket still refers to it
    /// after `sendfile`. Otherwise a truncation and the next append would change the bytes that the
    /// consumer has yet to receive. Only a direct write does that, so this rewrites a block as it is.
    fn detach_cached_page(&self, position: u64) -> io::Result<()> {
        let start = position - position % DIRECT_ALIGNMENT as u64;
        let mut buffer = vec![0; 2 * DIRECT_ALIGNMENT];
        let aligned = buffer.as_ptr().align_offset(DIRECT_ALIGNMENT);
        let block = &mut buffer[aligned..aligned + DIRECT_ALIGNMENT];
        let flags = rustix::io::ReadWriteFlags::NOWAIT;
        // A zero-copy read needs this call too, so nothing refers to a page that it cannot read.
        let cached = rustix::io::preadv2(&self.file, &mut [IoSliceMut::new(block)], start, flags);
        // The read may be short because only part of the block is in the page cache. Writing that
        // buffer back would replace the segment's remaining bytes with zeros.
        let file_bytes = || self.file.metadata().map(|it| it.len());
        match cached {
            Ok(read) if start + read as u64 <= position => return Ok(()),
            Ok(read) if read == DIRECT_ALIGNMENT || start + read as u64 == file_bytes()? => {}
            _ => return Ok(()),
        }
        // The file may have been renamed since it was opened.
        let path = format!("/proc/self/fd/{}", self.file.as_raw_fd());
        let direct = rustix::fs::OFlags::DIRECT.bits() as i32;
        OpenOptions::new().write(true).custom_flags(direct).open(path)?.write_all_at(block, start)
    }

    /// Whether a truncation in `directory` leaves the bytes as they are that `sendfile` has already
    /// queued. It does not where the file system turns a direct write into a buffered one, as ext4
    /// does with `data=journal`.
    pub(crate) fn keeps_sent_bytes(directory: &Path) -> bool {
        const SENT: [u8; 64] = [1; 64];
        let probe = || -> io::Result<bool> {
            let unnamed = rustix::fs::OFlags::TMPFILE.bits() as i32;
            let file =
                OpenOptions::new().read(true).write(true).custom_flags(unnamed).open(directory)?;
            let file = Self { path: directory.to_owned(), file, is_direct: false };
            file.file.write_all_at(&SENT, 0)?;
            let (mut reader, writer) = io::pipe()?;
            rustix::fs::sendfile(writer, &file, Some(&mut 0), SENT.len())?;
            file.detach_cached_page(1)?;
            file.file.set_len(1)?;
            let mut received = [0; SENT.len()];
            reader.read_exact(&mut received)?;
            Ok(received == SENT)
        };
        probe().unwrap_or(false)
    }

    /// A number that changes if the file is replaced with a copy. `None` if the file system has no
    /// creation times, because a copy often gets the inode number of the file that it replaces.
    pub(crate) fn identity(&self) -> Result<Option<u32>> {
        let found = self.file.metadata().map_err(StorageError::error_mapper("stat", &self.path))?;
        let created = found.created().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        let fields = created.map(|it| [u128::from(found.ino()), it.as_nanos()]);
        Ok(fields.map(|it| records::crc32c(&it.map(u128::to_be_bytes).concat())))
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.file.set_len(len).map_err(StorageError::error_mapper("truncate", &self.path))
    }

    /// Copies a range of bytes to a new file. An unreadable block is copied as corrupt bytes.
    pub(crate) fn copy_to(&self, bytes: std::ops::Range<u32>, path: &Path) -> Result<Self> {
        let copy = Self::open_with(path, OpenOptions::new().write(true).create_new(true))?;
        for position in bytes.clone().step_by(COPY_BYTES) {
            let len = COPY_BYTES.min((bytes.end - position) as usize);
            let block = self.read_masking_bad_blocks(Bytes::new(), position.into(), len)?;
            copy.write_at((position - bytes.start).into(), &block)?;
        }
        Ok(copy)
    }

    /// Asks for blocks without writing them. Some file systems, such as ZFS, allocate none.
    pub(crate) fn allocate(&self, len: u64) -> Result<()> {
        match rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::empty(), 0, len) {
            Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
            Err(error) => Err(StorageError::new("allocate", &self.path, error.into())),
        }
    }

    /// Sets the file's modification time.
    pub(crate) fn set_modified_ms(&self, modified_ms: i64) -> Result<()> {
        let since = Duration::from_millis(u64::try_from(modified_ms).unwrap_or(0));
        let modified = UNIX_EPOCH.checked_add(since).unwrap_or(UNIX_EPOCH);
        self.file.set_modified(modified).map_err(StorageError::error_mapper("date", &self.path))
    }

    /// Makes the next reads come from the disk. After a failed writeback Linux marks the pages
    /// clean and keeps them, so the page cache can hold records that the disk lacks.
    pub(crate) fn sync_and_drop_cached_pages(&self) -> Result<()> {
        // Sync first, because the kernel drops only clean pages.
        let synced = self.sync();
        if let Err(error) = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed) {
            tracing::warn!(path = %self.path.display(), %error, "cannot drop cached pages");
        }
        synced
    }

    /// Makes contents and length durable (fdatasync).
    pub(crate) fn sync(&self) -> Result<()> {
        self.file.sync_data().map_err(StorageError::error_mapper("sync", &self.path))
    }
}

/// A file that a deferred operation, such as a flush, uses after the partition's lock is released.
/// An operation may cover more files than the process can open, so only its first few files are
/// kept open.
#[derive(Debug)]
pub(crate) enum DeferredFileHandle {
    Open(Arc<DiskFile>),
    Closed(PathBuf),
}

impl DeferredFileHandle {
    const OPEN_MAX: usize = 6;

    /// Wraps the `index`-th file that a deferred operation, such as a flush, will use. Only the
    /// first `OPEN_MAX` files stay open; the others are reopened by path.
    pub(crate) fn new(index: usize, file: Arc<DiskFile>) -> Self {
        if index < Self::OPEN_MAX { Self::Open(file) } else { Self::Closed(file.path.clone()) }
    }

    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Open(file) => file.path(),
            Self::Closed(path) => path,
        }
    }

    /// Returns the file, and reopens it if it was not kept open. `None` if it must be reopened but
    /// has been deleted.
    pub(crate) fn open(&self) -> Result<Option<Arc<DiskFile>>> {
        match self {
            Self::Open(file) => Ok(Some(file.clone())),
            Self::Closed(path) => match DiskFile::open(path) {
                Err(error) if error.source.kind() == io::ErrorKind::NotFound => Ok(None),
                opened => Ok(Some(Arc::new(opened?))),
            },
        }
    }
}

/// An entry of a directory listing.
#[derive(Clone, Debug)]
pub(crate) struct DirectoryEntry {
    pub(crate) name: String,
    pub(crate) len: u64,
    pub(crate) modified_ms: i64,
    /// Whether the entry is a directory that is named like a `.log` file. Such entries are listed
    /// so that the missing segment is detected instead of silently skipped.
    pub(crate) is_directory: bool,
}

/// Lists the regular files of a directory, and subdirectories named `*.log`. Names that are not
/// UTF-8 are skipped.
pub(crate) fn list(directory: &Path) -> Result<Vec<DirectoryEntry>> {
    let error = |source| StorageError::new("list", directory, source);
    let mut entries = Vec::new();
    for entry in fs::read_dir(directory).map_err(error)? {
        let entry = entry.map_err(error)?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        let metadata = entry.metadata().map_err(error)?;
        let is_directory = metadata.is_dir() && name.ends_with(".log");
        if metadata.is_file() || is_directory {
            entries.push(DirectoryEntry {
                name,
                len: metadata.len().max(is_directory.into()),
                modified_ms: modified_ms(&metadata),
                is_directory,
            });
        }
    }
    Ok(entries)
}

fn modified_ms(metadata: &fs::Metadata) -> i64 {
    let since = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    since.and_then(|since| i64::try_from(since.as_millis()).ok()).unwrap_or(0)
}

/// Creates a directory if it is missing. Returns true if it was created, and so is empty.
pub(crate) fn create_directory(directory: &Path) -> Result<bool> {
    // Fast path for startup, which may call this for 100,000 existing directories.
    if directory.is_dir() {
        return Ok(false);
    }
    fs::create_dir_all(directory).map_err(StorageError::error_mapper("create", directory))?;
    Ok(true)
}

/// Syncs a directory, which makes file creations, renames and deletions in it durable.
pub fn sync_directory(directory: &Path) -> Result<()> {
    File::open(directory)
        .and_then(|directory| directory.sync_all())
        .map_err(StorageError::error_mapper("sync", directory))
}

fn reject_record_file(operation: &'static str, path: &Path) -> Result<()> {
    if removal::is_record_file(path) {
        let error = io::Error::other("it contains records, and no reason was given");
        return Err(StorageError::new(operation, path, error));
    }
    Ok(())
}

/// Renames a file or directory that contains records, which removes them from the log.
pub(crate) fn rename_record_file(from: &Path, to: &Path, _: &RemovalPermit) -> Result<()> {
    fs::rename(from, to).map_err(StorageError::error_mapper("rename", from))
}

pub(crate) fn rename(from: &Path, to: &Path) -> Result<()> {
    reject_record_file("rename", from)?;
    fs::rename(from, to).map_err(StorageError::error_mapper("rename", from))
}

/// Removes a file that contains no records, if it exists.
pub(crate) fn remove(path: &Path) -> Result<()> {
    reject_record_file("remove", path)?;
    unlink(path)
}

pub(crate) fn remove_record_file(path: &Path, _: &RemovalPermit) -> Result<()> {
    unlink(path)
}

fn unlink(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StorageError::new("remove", path, error))
        }
        _ => Ok(()),
    }
}

/// Removes a directory and everything in it; it may be gone already.
pub(crate) fn remove_directory(directory: &Path, _: &RemovalPermit) -> Result<()> {
    if directory.is_file() {
        return unlink(directory);
    }
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StorageError::new("remove", directory, error))
        }
        _ => Ok(()),
    }
}

/// Reads a small file. Returns `None` if it is missing.
pub(crate) fn read_small(path: &Path) -> Result<Option<Vec<u8>>> {
    let file = match DiskFile::open_with(path, OpenOptions::new().read(true)) {
        Err(error) if error.source.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    Ok(Some(file.read_at(0, file.len()? as usize)?.into()))
}

/// Like [`read_small`], for a caller that verifies the bytes: an unreadable block is returned as
/// corrupt bytes.
pub(crate) fn read_small_masked(path: &Path) -> Result<Option<Vec<u8>>> {
    match read_small(path) {
        Err(error) if error.is_media_error() => {
            let file = DiskFile::open(path)?;
            Ok(Some(file.read_masking_bad_blocks(Bytes::new(), 0, file.len()? as usize)?.into()))
        }
        read => read,
    }
}

pub(crate) fn inode(path: &Path) -> Result<u64> {
    Ok(fs::metadata(path).map_err(StorageError::error_mapper("stat", path))?.ino())
}

/// Whether something other than a write changed a file last, as a program does that copies a backup
/// over it and then sets its modification time.
pub(crate) fn may_be_restored(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| (it.mtime(), it.mtime_nsec()) != (it.ctime(), it.ctime_nsec()))
}

/// Replaces a small file so that a crash leaves the old contents or the new ones.
pub(crate) fn write_atomically(path: &Path, contents: &[u8]) -> Result<()> {
    let temporary = temporary_path(path);
    let written = File::create(&temporary).and_then(|mut file| {
        file.write_all(contents)?;
        file.sync_data()
    });
    written.map_err(StorageError::error_mapper("write", &temporary))?;
    rename(&temporary, path)
}

/// Writes a new small file without syncing. A process crash may leave it missing or empty. So may a
/// power loss, if the file system persists the name but not the contents.
pub(crate) fn write_non_atomically(path: &Path, contents: &[u8]) -> Result<()> {
    fs::write(path, contents).map_err(StorageError::error_mapper("write", path))
}

/// Atomically replaces a small file without syncing, for files that may be lost in a power failure.
/// A process crash leaves the old or the new contents.
pub(crate) fn write_atomically_unsynced(path: &Path, contents: &[u8]) -> Result<()> {
    let temporary = temporary_path(path);
    fs::write(&temporary, contents).map_err(StorageError::error_mapper("write", &temporary))?;
    rename(&temporary, path)
}

fn temporary_path(path: &Path) -> PathBuf {
    let mut temporary = path.to_owned().into_os_string();
    temporary.push(".tmp");
    temporary.into()
}
