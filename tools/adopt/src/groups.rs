//! Finds the streams groups in a Kafka broker's `__consumer_offsets`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use kafka::Decoder;
use metadata::OFFSETS_TOPIC;
use partition_log::PartitionDirectoryKind;
use records::{BatchReader, ReadBatchError, RecordIter};

/// The type of the record that exists for as long as a streams group does.
const STREAMS_GROUP: i16 = 17;
const BATCH_BYTES_MAX: usize = 256 << 20;

/// The groups whose protocols Janus lacks.
#[derive(Debug, Default)]
pub(crate) struct UnsupportedGroups {
    pub(crate) streams: BTreeSet<String>,
}

impl UnsupportedGroups {
    /// Reads the groups that have a replica in `log_dirs`. Kafka may be running.
    pub(crate) fn read(log_dirs: &[PathBuf]) -> Result<Self, String> {
        let mut groups = Self::default();
        // `Findings::check_directory` reports an unreadable directory.
        for entry in log_dirs.iter().flat_map(fs::read_dir).flatten().flatten() {
            let kind = PartitionDirectoryKind::parse(&entry.file_name().to_string_lossy());
            if !matches!(kind, Some(PartitionDirectoryKind::Partition { topic, .. }) if topic == OFFSETS_TOPIC)
            {
                continue;
            }
            let files =
                fs::read_dir(entry.path()).into_iter().flatten().flatten().map(|it| it.path());
            for path in
                BTreeSet::from_iter(files.filter(|it| it.extension().is_some_and(|it| it == "log")))
            {
                groups.replay(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            }
        }
        Ok(groups)
    }

    fn replay(&mut self, segment: &Path) -> Result<(), ReadBatchError> {
        let file = match File::open(segment) {
            // The cleaner has replaced it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            file => file?,
        };
        // An incomplete or corrupt batch ends the log, as it does for Kafka.
        for (header, batch) in BatchReader::new(BufReader::new(file)).map_while(Result::ok) {
            if header.is_control() {
                continue;
            }
            for record in RecordIter::new(&batch, BATCH_BYTES_MAX)? {
                let record = record?;
                let mut key = Decoder::new(record.key.unwrap_or_default());
                if key.i16() != Ok(STREAMS_GROUP) {
                    continue;
                }
                let Ok(name) = key.string(false) else { continue };
                match record.value {
                    Some(_) => self.streams.insert(name.to_string()),
                    None => self.streams.remove(&*name),
                };
            }
        }
        Ok(())
    }
}
