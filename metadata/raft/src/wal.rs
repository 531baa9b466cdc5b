//! Tells a torn tail from corruption in RocksDB's write-ahead logs and manifests.
//!
//! RocksDB's recovery modes cannot tell them apart: the default drops everything after the first
//! invalid record, and the stricter one takes a corrupt length in the last block for a torn write.
//! Here an invalid record is a torn tail only if no valid record follows it. This needs no
//! checkpoint, so it also covers logs of earlier releases.
//!
//! ```text
//! file:   blocks of 32 KiB, padded where no header fits
//! record: masked crc32c:u32 length:u16 type:u8 payload     little endian; within one block
//! ```

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use crc_fast::CrcAlgorithm::Crc32Iscsi;

use crate::config::OpenError;
use crate::database::corrupt;

const BLOCK_BYTES: u64 = 32 << 10;
const HEADER_BYTES: usize = 7;
const CRC_MASK: u32 = 0xa282_ead8;

/// Checks the files of the database in `directory` without changing them.
pub(crate) fn check_no_mid_file_corruption(directory: &Path) -> Result<(), OpenError> {
    if !directory.try_exists()? {
        return Ok(());
    }
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if (name.ends_with(".log") || name.starts_with("MANIFEST-"))
            && let Some(offset) = find_corruption(File::open(&path)?)?
        {
            let reason =
                format!("the record at byte {offset} is invalid, and valid records follow it");
            return Err(corrupt(path.display(), reason));
        }
    }
    Ok(())
}

/// The offset of the first invalid record, if a valid one follows.
fn find_corruption(mut file: impl Read) -> io::Result<Option<usize>> {
    let (mut block, mut start, mut invalid) = (Vec::new(), 0, None);
    while file.by_ref().take(BLOCK_BYTES).read_to_end(&mut block)? > 0 {
        let mut at = 0;
        while at + HEADER_BYTES <= block.len() {
            match valid_record_length(&block[at..]) {
                Some(_) if invalid.is_some() => return Ok(invalid),
                Some(length) => at += length,
                None => {
                    invalid.get_or_insert(start + at);
                    at += 1;
                }
            }
        }
        start += block.len();
        block.clear();
    }
    Ok(None)
}

/// The length of the record at the start of `bytes`, with its header, if it is valid.
fn valid_record_length(bytes: &[u8]) -> Option<usize> {
    // Record types 1 to 4 are a whole write, and the first, middle and last fragment of one.
    let &[a, b, c, d, low, high, 1..=4, ..] = bytes else { return None };
    let length = HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]));
    let crc = crc_fast::checksum(Crc32Iscsi, bytes.get(HEADER_BYTES - 1..length)?) as u32;
    (crc.rotate_right(15).wrapping_add(CRC_MASK) == u32::from_le_bytes([a, b, c, d]))
        .then_some(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_may_end_anywhere_in_a_block() {
        let directory = tempfile::tempdir().unwrap();
        let db = rocksdb::DB::open_default(directory.path()).unwrap();
        // Choose value sizes that leave 0 to 8 bytes free at the end of a 32 KiB WAL block. The
        // value of 100,000 bytes spans several blocks.
        for length in (32_735..=32_743).rev().chain([100_000, 1]) {
            db.put(b"k", vec![7; length]).unwrap();
        }
        drop(db);
        check_no_mid_file_corruption(directory.path()).unwrap();
        let mut paths = fs::read_dir(directory.path()).unwrap().map(|it| it.unwrap().path());
        let mut log =
            fs::read(paths.find(|it| it.extension().is_some_and(|it| it == "log")).unwrap())
                .unwrap();
        assert_eq!(find_corruption(&log[..70_000]).unwrap(), None);
        log[32_768..65_536].fill(0);
        assert_eq!(find_corruption(&log[..]).unwrap(), Some(32_768));
    }
}
