//! The description of one run of `janus backup`: a line of JSON, and a line with its SHA-256.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kafka::PartitionId;
use metadata::backup::MetadataCut;
use metadata::{ClusterImage, TRANSACTION_STATE_TOPIC};
use records::BatchHeader;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::objects::{Checksum, Object};

pub(crate) const VERSION: u32 = 1;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) version: u32,
    pub(crate) cluster_id: String,
    /// Every copy has the records that were acknowledged before this Unix time.
    pub(crate) started_ms: i64,
    pub(crate) files: Vec<SavedFile>,
    /// Files that may hold a password or private key, omitted because others can read the backup location.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) omitted_files: Vec<PathBuf>,
    /// `None` on a machine that has only a controller.
    pub(crate) broker: Option<SavedBroker>,
    /// The last of the earlier runs' objects that this run has read again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rechecked: Option<Checksum>,
    /// Whether pruning has left only the logs of which no later run has a copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_reduced: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedFile {
    pub(crate) path: PathBuf,
    pub(crate) mode: u32,
    pub(crate) object: Object,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedBroker {
    pub(crate) cut: MetadataCut,
    /// The encoded metadata records.
    pub(crate) metadata: Object,
    /// A JSON list of [`LogCopy`].
    pub(crate) logs: Object,
    /// `None` in a run of 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) retention: Option<RetentionDefaults>,
    /// The encrypted SCRAM credentials, if `metadata` lacks them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sealed_users: Option<String>,
}

/// What a broker applies to groups, and to topics without settings of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RetentionDefaults {
    pub(crate) deletes: bool,
    /// Negative if it is unlimited.
    pub(crate) records_ms: i64,
    pub(crate) offsets_ms: i64,
}

/// The log of a replica that was in sync.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct LogCopy {
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
    pub(crate) start_offset: i64,
    pub(crate) end_offset: i64,
    pub(crate) last_epoch: i32,
    pub(crate) segments: Vec<SegmentCopy>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SegmentCopy {
    pub(crate) base_offset: i64,
    /// The segment's file is their concatenation. Each run adds what was appended since the last.
    pub(crate) pieces: Vec<Piece>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) object: Object,
    /// If a later run finds this batch at the same position, the piece is unchanged.
    pub(crate) last_batch: BatchIdentity,
    /// The largest timestamp of that batch. Only in S3, where it saves a restore a request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_timestamp: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct BatchIdentity {
    pub(crate) next_offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) crc: u32,
    pub(crate) bytes: u64,
}

impl BatchIdentity {
    pub(crate) fn of(header: &BatchHeader) -> Self {
        Self {
            next_offset: header.next_offset(),
            leader_epoch: header.partition_leader_epoch,
            crc: header.crc,
            bytes: header.size_bytes() as u64,
        }
    }
}

impl LogCopy {
    pub(crate) fn key(&self) -> PartitionId {
        (self.topic_id, self.partition)
    }

    pub(crate) fn objects(&self) -> impl Iterator<Item = &Object> {
        self.segments.iter().flat_map(|it| &it.pieces).map(|it| &it.object)
    }

    /// Whether this copy may have records that an unclean election of `partition` has given up since.
    /// `later` are the later copies in the same part, which share the pieces that have stayed.
    pub(crate) fn has_given_up_records(
        &self,
        partition: &metadata::Partition,
        later: &[&Self],
    ) -> bool {
        let Some(last) = self.objects().last() else { return false };
        let covers =
            |it: &&Self| it.start_offset >= self.end_offset || it.objects().any(|it| it == last);
        partition.unclean_epoch() > Some(self.last_epoch) && !later.iter().any(covers)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.objects().fold(0, |sum, it| sum.saturating_add(it.bytes))
    }
}

impl Manifest {
    pub(crate) fn started(&self) -> Timestamp {
        Timestamp::from_millisecond(self.started_ms).unwrap_or_default()
    }

    /// The objects that the manifest names itself. The list of logs names the others.
    pub(crate) fn objects(&self) -> impl Iterator<Item = &Object> {
        let of_broker = self.broker.iter().flat_map(|it| [&it.metadata, &it.logs]);
        self.files.iter().map(|it| &it.object).chain(of_broker)
    }

    /// All objects of the run, whose list of logs is `logs`.
    pub(crate) fn objects_with(&self, logs: &[LogCopy]) -> BTreeSet<Object> {
        self.objects().chain(logs.iter().flat_map(LogCopy::objects)).copied().collect()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let json = serde_json::to_string(self).expect("saved paths are UTF-8");
        format!("{json}\n{}\n", Checksum::of(json.as_bytes())).into_bytes()
    }

    /// `path` is the name of the file in errors.
    pub(crate) fn decode(bytes: &[u8], path: &Path) -> Result<Self> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let lines = str::from_utf8(bytes).ok().and_then(|it| it.trim_end().rsplit_once('\n'));
        let lines = lines.map(|(json, checksum)| (json.trim_end(), checksum));
        let (json, _) = lines
            .filter(|(json, checksum)| Checksum::of(json.as_bytes()).to_string() == *checksum)
            .ok_or_else(|| Error::corrupt(path, "it does not end with its checksum"))?;
        match serde_json::from_str(json).map_err(|error| Error::corrupt(path, error))? {
            Versioned { version: VERSION } => {
                serde_json::from_str(json).map_err(|error| Error::corrupt(path, error))
            }
            Versioned { version } => Err(Error::NewerFormat { path: path.into(), version }),
        }
    }
}

/// The partitions that a backup must have. A restore ends all transactions, so it needs no
/// transaction log.
pub(crate) fn saved_partitions(
    image: &ClusterImage,
) -> impl Iterator<Item = (PartitionId, &metadata::Partition)> {
    let topics = image.topics.values().filter(|it| *it.name != *TRANSACTION_STATE_TOPIC);
    topics.flat_map(|topic| {
        image.partitions_of(&topic.name).map(|it| ((topic.id, it.id.partition), &**it))
    })
}
