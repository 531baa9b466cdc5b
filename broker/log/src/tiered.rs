//! What a log needs if its older records are in a tier: the tier's id, and the producer state that
//! those records have left.

use bytes::Bytes;
use uuid::Uuid;

use crate::disk::{self, StorageError};
use crate::log::Log;
use crate::producers::ProducerStates;
use crate::shared::segment_path;

impl Log {
    /// The tier that this log continues, as its directory says.
    pub fn tier_id(&self) -> Option<Uuid> {
        self.tier.tier_of(self.topic_id?)
    }

    /// Stores the id durably, unless it is the stored one.
    pub fn set_tier_id(&mut self, id: Option<Uuid>) -> Result<(), StorageError> {
        match id.zip(self.topic_id) {
            _ if id == self.tier_id() => Ok(()),
            Some((id, topic_id)) => self.tier.set(&self.location.directory, topic_id, id),
            None => self.tier.clear(&self.location.directory),
        }
    }

    /// The size of the batches from the one that contains `offset`. It may read from disk.
    pub fn bytes_from(&self, offset: i64) -> Result<u64, StorageError> {
        if offset >= self.log_end_offset {
            return Ok(0);
        }
        let segments = &self.segments[self.segment_index(offset)..];
        let position = match offset <= segments[0].base_offset {
            true => 0,
            false => segments[0].position_of(&self.location, offset)?,
        };
        Ok(segments.iter().map(|it| u64::from(it.size)).sum::<u64>() - u64::from(position))
    }

    /// The producer state before `offset`, in the format of a snapshot file. It reads the log unless a
    /// segment starts there.
    pub fn producer_snapshot_at(&self, offset: i64) -> Result<Bytes, StorageError> {
        Ok(self.producer_state_at(offset)?.encode().into())
    }

    /// Gives an empty log the producer state of the records before it. Without that, it would accept
    /// a retry of one of them. Does nothing if the log has records, or `snapshot` is corrupt.
    pub fn start_with_producers(&mut self, snapshot: &[u8]) -> Result<(), StorageError> {
        let offset = self.log_end_offset;
        let producers = ProducerStates::decode(snapshot).filter(|it| {
            self.segments[0].base_offset == offset && it.unstable.first_open_offset() < Some(offset)
        });
        if let Some(producers) = producers {
            // No replay of this log could rebuild it.
            disk::write_atomically(
                &segment_path(&self.location.directory, offset, "snapshot"),
                snapshot,
            )?;
            self.flush.on_directory_changed();
            (self.producers, self.snapshot_offset) = (producers, offset);
        }
        Ok(())
    }
}
