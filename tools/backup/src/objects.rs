//! The files of a part, each named by the SHA-256 of its contents.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{DirBuilder, File};
use std::io::{self, BufRead, BufReader, BufWriter, Cursor, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use util::atomic_file::PendingFile;

use crate::error::{Error, Result};
use crate::location::{Location, list};
use crate::pace::Pace;
use crate::remote::Remote;

pub(crate) const BUFFER_BYTES: usize = 256 << 10;
const INCOMING: &str = "incoming";
/// S3 cannot rename, so an object waits in memory until its name is known. Logs are cut to this size.
pub(crate) const REMOTE_PIECE_BYTES: u64 = 32 << 20;
/// Limits what cannot be cut: a file of settings, the metadata, or a single batch.
const REMOTE_OBJECT_BYTES_MAX: u64 = 1 << 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Checksum(pub(crate) [u8; 32]);

impl Checksum {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes).into())
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl From<Checksum> for String {
    fn from(checksum: Checksum) -> Self {
        checksum.to_string()
    }
}

impl TryFrom<String> for Checksum {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        hex::FromHex::from_hex(text).map(Self).map_err(|_| "expected 64 hexadecimal digits")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Object {
    pub(crate) sha256: Checksum,
    pub(crate) bytes: u64,
}

/// Reads the objects of a part.
#[derive(Clone, Debug)]
pub(crate) struct Objects(pub(crate) Location);

impl Objects {
    pub(crate) fn path(&self, object: &Object) -> PathBuf {
        let name = object.sha256.to_string();
        self.0.path.join(&name[..2]).join(name)
    }

    /// Whether the file exists and has the object's size.
    pub(crate) fn has(&self, object: &Object) -> bool {
        match &self.0.remote {
            Some(remote) => remote.size(&self.path(object)) == Some(object.bytes),
            None => self.path(object).metadata().is_ok_and(|it| it.len() == object.bytes),
        }
    }

    /// The reader fails at its end unless the contents were the object's.
    pub(crate) fn open(&self, object: &Object) -> Result<BufReader<CheckingReader>> {
        let path = self.path(object);
        let (found, file): (u64, Box<dyn Read + Send + Sync>) = match &self.0.remote {
            Some(remote) => {
                let bytes = remote.read(&path, object.bytes)?;
                (bytes.len() as u64, Box::new(Cursor::new(bytes)))
            }
            None => {
                let file = File::open(&path).map_err(|error| match error.kind() {
                    io::ErrorKind::NotFound => Error::corrupt(&path, "it is missing"),
                    _ => Error::reading(&path)(error),
                })?;
                (file.metadata().map_err(Error::reading(&path))?.len(), Box::new(file))
            }
        };
        if found != object.bytes {
            let reason = format!("it has {found} bytes, not {}", object.bytes);
            return Err(Error::corrupt(&path, reason));
        }
        let reader = CheckingReader { file: Hashing::new(file), expected: *object };
        Ok(BufReader::with_capacity(BUFFER_BYTES, reader))
    }

    pub(crate) fn read(&self, object: &Object) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open(object)?.read_to_end(&mut bytes).map_err(Error::reading(&self.path(object)))?;
        Ok(bytes)
    }

    /// Reads some bytes without checking them. `None` if they cannot be read.
    pub(crate) fn peek<const N: usize>(&self, object: &Object, position: u64) -> Option<[u8; N]> {
        let (path, mut bytes) = (self.path(object), [0; N]);
        let Some(remote) = &self.0.remote else {
            return File::open(path).ok()?.read_exact_at(&mut bytes, position).ok().map(|()| bytes);
        };
        let range = position..position.checked_add(N as u64).filter(|_| self.has(object))?;
        remote.read_range(&path, range).ok()?.first_chunk().copied()
    }

    pub(crate) fn verify(&self, object: &Object, pace: &mut Pace) -> Result<()> {
        let (mut reader, path) = (self.open(object)?, self.path(object));
        while let length @ 1.. = reader.fill_buf().map_err(Error::reading(&path))?.len() {
            reader.consume(length);
            pace.wait(length);
        }
        Ok(())
    }

    /// Deletes every file that `kept` does not name.
    pub(crate) fn retain(&self, kept: &BTreeSet<Checksum>) -> Result<()> {
        for directory in self.0.directories()? {
            for path in directory.entries()? {
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                if Checksum::try_from(name).is_ok_and(|it| !kept.contains(&it)) {
                    self.0.delete(&path)?;
                }
            }
        }
        Ok(())
    }
}

pub(crate) struct CheckingReader {
    file: Hashing<Box<dyn Read + Send + Sync>>,
    expected: Object,
}

impl Read for CheckingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.inner.read(buffer)?;
        self.file.count(&buffer[..length]);
        match length > 0 || buffer.is_empty() || self.file.object() == self.expected {
            true => Ok(length),
            false => Err(io::Error::new(io::ErrorKind::InvalidData, "its checksum is wrong")),
        }
    }
}

/// Adds objects to a part. Each is durable once it has its name.
#[derive(Debug)]
pub(crate) struct ObjectWriter {
    objects: Objects,
    /// The objects that a manifest names, or that this writer has added. Any other file may be torn.
    trusted: BTreeSet<Object>,
    pace: Pace,
    pub(crate) bytes_added: u64,
}

impl ObjectWriter {
    pub(crate) fn new(objects: Objects, trusted: BTreeSet<Object>, pace: Pace) -> Result<Self> {
        if objects.0.remote.is_none() {
            create_private_directory(&objects.0.path)?;
        }
        Ok(Self { objects, trusted, pace, bytes_added: 0 })
    }

    pub(crate) fn is_remote(&self) -> bool {
        self.objects.0.remote.is_some()
    }

    pub(crate) fn has(&self, object: &Object) -> bool {
        self.trusted.contains(object) && self.objects.has(object)
    }

    /// Reads the trusted objects that follow `after`, in a circle, until `share` of their bytes and
    /// at least `bytes_min` are read. A corrupt one is no longer trusted, so it is copied again.
    /// Returns the last one that was read, and the errors.
    pub(crate) fn recheck(
        &mut self,
        after: Option<Checksum>,
        share: f64,
        bytes_min: u64,
    ) -> (Option<Checksum>, Vec<Error>) {
        let total: f64 = self.trusted.iter().map(|it| it.bytes as f64).sum();
        let mut left = bytes_min.max((total * share) as u64);
        let (mut due, read): (Vec<Object>, Vec<Object>) =
            self.trusted.iter().partition(|it| Some(it.sha256) > after);
        due.extend(read);
        let (mut last, mut errors) = (after, Vec::new());
        for object in due {
            if left == 0 {
                break;
            }
            (left, last) = (left.saturating_sub(object.bytes), Some(object.sha256));
            if let Err(error) = self.objects.verify(&object, &mut self.pace) {
                self.trusted.remove(&object);
                errors.push(error);
            }
        }
        (last, errors)
    }

    pub(crate) fn add_bytes(&mut self, bytes: &[u8]) -> Result<Object> {
        let object = Object { sha256: Checksum::of(bytes), bytes: bytes.len() as u64 };
        if self.has(&object) {
            return Ok(object);
        }
        let mut incoming = self.begin()?;
        incoming.write(bytes)?;
        self.finish(incoming)
    }

    /// Starts an object. Only one may be unfinished at a time.
    pub(crate) fn begin(&self) -> Result<IncomingObject> {
        let path = self.objects.0.path.join(INCOMING);
        let contents = match &self.objects.0.remote {
            Some(remote) => Contents::Memory(remote.clone(), Vec::new()),
            None => {
                let file = PendingFile::create(path.clone(), 0o600);
                let file = file.map_err(Error::io("create", &path))?;
                Contents::File(BufWriter::with_capacity(BUFFER_BYTES, file))
            }
        };
        Ok(IncomingObject { file: Hashing::new(contents), path, pace: self.pace })
    }

    pub(crate) fn finish(&mut self, incoming: IncomingObject) -> Result<Object> {
        let (object, temporary) = (incoming.file.object(), incoming.path);
        self.pace = incoming.pace;
        if !self.has(&object) {
            let path = self.objects.path(&object);
            match incoming.file.inner {
                Contents::Memory(remote, bytes) => remote.add(&path, bytes.into())?,
                Contents::File(file) => {
                    create_private_directory(path.parent().expect("an object is in a directory"))?;
                    let file = file.into_inner().map_err(|it| it.into_error());
                    file.and_then(|it| it.commit(&path)).map_err(Error::io("write", &temporary))?;
                }
            }
            self.trusted.insert(object);
            self.bytes_added += object.bytes;
        }
        Ok(object)
    }
}

#[derive(Debug)]
pub(crate) struct IncomingObject {
    file: Hashing<Contents>,
    path: PathBuf,
    pace: Pace,
}

#[derive(Debug)]
enum Contents {
    File(BufWriter<PendingFile>),
    Memory(Arc<Remote>, Vec<u8>),
}

impl IncomingObject {
    /// Whether a piece of a log should end before a batch of this size.
    pub(crate) fn is_full_before(&self, batch_bytes: usize) -> bool {
        matches!(&self.file.inner, Contents::Memory(_, bytes) if !bytes.is_empty())
            && self.file.bytes + batch_bytes as u64 > REMOTE_PIECE_BYTES
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.count(bytes);
        self.pace.wait(bytes.len());
        match &mut self.file.inner {
            Contents::File(file) => file.write_all(bytes).map_err(Error::io("write", &self.path)),
            Contents::Memory(..) if self.file.bytes > REMOTE_OBJECT_BYTES_MAX => Err(Error::Usage(
                "a backup in S3 takes no file above 1 GiB; leave it out of --include".into(),
            )),
            Contents::Memory(_, buffer) => {
                buffer.extend_from_slice(bytes);
                Ok(())
            }
        }
    }
}

/// A file, and the hash of what was read from it or written to it.
#[derive(Debug)]
struct Hashing<T> {
    inner: T,
    hasher: Sha256,
    bytes: u64,
}

impl<T> Hashing<T> {
    fn new(inner: T) -> Self {
        Self { inner, hasher: Sha256::new(), bytes: 0 }
    }

    fn count(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
        self.bytes += bytes.len() as u64;
    }

    fn object(&self) -> Object {
        Object { sha256: Checksum(self.hasher.clone().finalize().into()), bytes: self.bytes }
    }
}

/// Calls `visit` with everything below a server's directory.
pub(crate) fn visit_contents(
    directory: &Path,
    visit: &mut dyn FnMut(&Path) -> Result<()>,
) -> Result<()> {
    for path in list(directory)?.iter().filter(|it| !it.ends_with("lost+found")) {
        visit(path)?;
        if path.is_dir() && !path.is_symlink() {
            visit_contents(path, visit)?;
        }
    }
    Ok(())
}

/// Durably creates a directory and its missing parents.
pub(crate) fn create_private_directory(path: &Path) -> Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.map_or(Ok(()), create_private_directory)?;
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(Error::io("create", path))?;
    sync(parent.unwrap_or(Path::new(".")))
}

/// Syncs a file, or the entries of a directory.
pub(crate) fn sync(path: &Path) -> Result<()> {
    File::open(path).and_then(|it| it.sync_all()).map_err(Error::io("sync", path))
}
