//! Verifies that all replicas of a partition are byte-identical after the writes have stopped.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long followers may take to write the last batch.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);

/// The size of a batch's base offset and length fields. The batch length excludes both.
const BATCH_PREFIX_BYTES: usize = 12;

/// The offset range in which a partition's replicas must be identical.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ComparedRange {
    Whole,
    /// Compare from the highest log start offset, because each replica applies retention on its
    /// own.
    Retained,
}

/// The partitions whose replicas differ, and where they diverge. `directories` has each broker's
/// log directory.
pub(super) fn find_diverged_replicas(
    directories: &BTreeMap<i32, PathBuf>,
    topic: &str,
    replicas: &BTreeMap<i32, Vec<i32>>,
    range: ComparedRange,
) -> Vec<String> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let start = |folder: &str| {
        let starts = directories.values().filter_map(|it| start_offset(&it.join(folder)));
        starts.max().filter(|_| range == ComparedRange::Retained)
    };
    let differs = |partition: i32, brokers: &[i32]| {
        let folder = format!("{topic}-{partition}");
        let from = start(&folder);
        let mut digests = brokers.iter().map(|broker| {
            directories
                .get(broker)
                .and_then(|directory| log_length_and_hash(&directory.join(&folder), from).ok())
        });
        let first = digests.next().flatten();
        first.is_none() || !digests.all(|digest| digest == first)
    };
    let mut left: Vec<i32> = replicas.keys().copied().collect();
    loop {
        left.retain(|partition| differs(*partition, &replicas[partition]));
        if left.is_empty() || Instant::now() >= deadline {
            let part = |it: &i32| {
                let folder = format!("{topic}-{it}");
                describe_divergence(directories, &folder, &replicas[it], start(&folder))
            };
            return left.iter().map(part).collect();
        }
        std::thread::sleep(PAUSE);
    }
}

/// Describes the offset at which two replicas diverge.
fn describe_divergence(
    directories: &BTreeMap<i32, PathBuf>,
    partition: &str,
    brokers: &[i32],
    from: Option<i64>,
) -> String {
    let log = |broker: &i32| {
        let folder = directories.get(broker)?.join(partition);
        let mut bytes = Vec::new();
        for segment in segments(&folder).ok()? {
            open_segment_at(&segment, from).ok()?.read_to_end(&mut bytes).ok()?;
        }
        Some((*broker, bytes))
    };
    let logs: Vec<(i32, Vec<u8>)> = brokers.iter().filter_map(log).collect();
    let Some(((first, one), others)) = logs.split_first() else {
        return format!("{partition} cannot be read on any broker");
    };
    for (second, other) in others {
        let same = one.iter().zip(other).take_while(|(one, other)| one == other).count();
        if same < one.len().max(other.len()) {
            let longer = if other.len() > one.len() { other } else { one };
            let offset = batch_base_offset_at(longer, same);
            return format!(
                "{partition}: broker {first} and broker {second} diverge at offset {offset}"
            );
        }
    }
    format!("{partition} is missing on a broker")
}

/// The base offset of the record batch that contains the byte at `position` in `log`.
fn batch_base_offset_at(log: &[u8], position: usize) -> i64 {
    let (mut at, mut offset) = (0, 0);
    while let Some(prefix) = log.get(at..at + BATCH_PREFIX_BYTES).filter(|_| at <= position) {
        let (base, length) = prefix.split_at(8);
        offset = i64::from_be_bytes(base.try_into().expect("8 bytes"));
        let length = u32::from_be_bytes(length.try_into().expect("4 bytes"));
        at += BATCH_PREFIX_BYTES + length as usize;
    }
    offset
}

/// The segment files of a partition's log, in order.
fn segments(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let files = fs::read_dir(folder)?.map(|entry| Ok(entry?.path()));
    let mut segments: Vec<PathBuf> = files.collect::<io::Result<_>>()?;
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    segments.sort();
    Ok(segments)
}

fn start_offset(folder: &Path) -> Option<i64> {
    segments(folder).ok()?.first()?.file_stem()?.to_str()?.parse().ok()
}

/// Opens a segment file, positioned at the first batch whose base offset is at least `from`.
fn open_segment_at(segment: &Path, from: Option<i64>) -> io::Result<File> {
    let mut file = File::open(segment)?;
    let Some(from) = from else { return Ok(file) };
    let (mut base, mut length) = ([0; 8], [0; 4]);
    while file.read_exact(&mut base).and_then(|()| file.read_exact(&mut length)).is_ok() {
        if from <= i64::from_be_bytes(base) {
            file.seek_relative(-(BATCH_PREFIX_BYTES as i64))?;
            break;
        }
        file.seek_relative(u32::from_be_bytes(length).into())?;
    }
    Ok(file)
}

/// Length and hash of a partition's log, from its first segment to its last. Segments may end at
/// different places on different brokers.
fn log_length_and_hash(folder: &Path, from: Option<i64>) -> io::Result<(u64, u64)> {
    let (mut length, mut hasher) = (0, DefaultHasher::new());
    let mut buffer = vec![0; 256 << 10];
    for segment in segments(folder)? {
        let mut file = open_segment_at(&segment, from)?;
        loop {
            match file.read(&mut buffer)? {
                0 => break,
                read => {
                    length += read as u64;
                    hasher.write(&buffer[..read]);
                }
            }
        }
    }
    Ok((length, hasher.finish()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_diverge_on_one_byte_but_not_on_segment_boundaries() {
        let folder = tempfile::tempdir().unwrap();
        let log = |broker: i32, name: &str, bytes: &[u8]| {
            let partition = folder.path().join(broker.to_string()).join("t-0");
            fs::create_dir_all(&partition).unwrap();
            fs::write(partition.join(name), bytes).unwrap();
        };
        let directories: BTreeMap<i32, PathBuf> =
            [1, 2].map(|broker| (broker, folder.path().join(broker.to_string()))).into();
        let replicas = [(0, vec![1, 2])].into();
        log(1, "0.log", b"abc");
        log(1, "3.log", b"def");
        log(2, "0.log", b"abcdef");
        assert!(
            find_diverged_replicas(&directories, "t", &replicas, ComparedRange::Whole).is_empty()
        );
        let batch = |offset: i64, text: &[u8]| {
            [&offset.to_be_bytes()[..], &(text.len() as u32).to_be_bytes(), text].concat()
        };
        fs::remove_file(folder.path().join("1/t-0/3.log")).unwrap();
        log(1, "0.log", &[batch(0, b"abc"), batch(5, b"def")].concat());
        log(2, "0.log", &[batch(0, b"abc"), batch(5, b"deg")].concat());
        let parted = find_diverged_replicas(&directories, "t", &replicas, ComparedRange::Whole);
        assert_eq!(parted, ["t-0: broker 1 and broker 2 diverge at offset 5"]);
        fs::remove_file(folder.path().join("2/t-0/0.log")).unwrap();
        log(2, "5.log", &batch(5, b"def"));
        assert!(
            find_diverged_replicas(&directories, "t", &replicas, ComparedRange::Retained)
                .is_empty()
        );
    }
}
