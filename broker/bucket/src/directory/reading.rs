//! Reads the files of a directory. A file never changes once it has its key, so reads take no lock.

use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use aws_lc_rs::digest::{Context, Digest, SHA256, digest};
use bytes::Bytes;

use super::is_absent;
use crate::{Cause, Object, Version};

pub(super) fn range(path: &Path, range: Range<u64>) -> Result<Bytes, Cause> {
    let (mut file, metadata) = open(path)?.ok_or_else(Cause::not_found)?;
    let [start, end] = [range.start, range.end].map(|it| it.min(metadata.len()));
    file.seek(SeekFrom::Start(start))?;
    Ok(read(file, end - start)?)
}

pub(super) fn whole(path: &Path, max_bytes: u64) -> Result<Object, Cause> {
    let (file, metadata) = open(path)?.ok_or_else(Cause::not_found)?;
    if metadata.len() > max_bytes {
        return Err(Cause::too_large(metadata.len(), max_bytes));
    }
    let bytes = read(file, metadata.len())?;
    let version = to_version(digest(&SHA256, &bytes));
    Ok(Object { bytes, version, modified_ms: modified_ms(&metadata) })
}

/// The version of an object, or `None` if it does not exist.
pub(super) fn version(path: &Path) -> io::Result<Option<Version>> {
    let Some((mut file, _)) = open(path)? else { return Ok(None) };
    let (mut hash, mut buffer) = (Context::new(&SHA256), vec![0; 64 << 10]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(Some(to_version(hash.finish()))),
            length => hash.update(&buffer[..length]),
        }
    }
}

pub(super) fn modified_ms(metadata: &Metadata) -> i64 {
    metadata.mtime().saturating_mul(1000).saturating_add(metadata.mtime_nsec() / 1_000_000)
}

fn open(path: &Path) -> io::Result<Option<(File, Metadata)>> {
    let file = match File::open(path) {
        Err(error) if is_absent(&error) => return Ok(None),
        opened => opened?,
    };
    let metadata = file.metadata()?;
    Ok(metadata.is_file().then_some((file, metadata)))
}

fn read(file: File, length: u64) -> io::Result<Bytes> {
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(usize::try_from(length).unwrap_or(usize::MAX))?;
    file.take(length).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

/// Inode numbers are reused and modification times are coarse, so a version is a hash of the contents.
fn to_version(hash: Digest) -> Version {
    Version(hex::encode(hash))
}
