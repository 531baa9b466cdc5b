//! Stores which tier has the records before a log, for the case that the metadata forgets it.

use std::path::Path;

use uuid::Uuid;

use crate::directory::Listing;
use crate::disk::{self, StorageError};
use crate::text_file::{self, TextFile};

/// It has the ids of the topic and of the tier. So it does not count once the log is given to another
/// topic.
const FILE_NAME: &str = "janus-tier";

#[derive(Debug, Default)]
pub(crate) struct TierMarker(Option<Box<(Uuid, Uuid)>>);

impl TierMarker {
    /// A corrupt file counts as missing, and is written again.
    pub(crate) fn load(directory: &Path, listing: &Listing) -> Result<Self, StorageError> {
        if !listing.has(FILE_NAME) {
            return Ok(Self::default());
        }
        Self::read(&directory.join(FILE_NAME))
    }

    fn read(path: &Path) -> Result<Self, StorageError> {
        let parse = |(topic, tier): (&str, &str)| topic.parse().ok().zip(tier.trim().parse().ok());
        let ids = match TextFile::read(path)? {
            TextFile::Verified(text) | TextFile::Unverified(text) => {
                text.split_once(' ').and_then(parse)
            }
            TextFile::Missing | TextFile::Corrupt => None,
        };
        if ids.is_none() {
            tracing::warn!(
                "{} is corrupt, so only the metadata names this log's tier; after a metadata \
                 recovery, look for it with `janus tier status --bucket`",
                path.display()
            );
        }
        Ok(Self(ids.map(Box::new)))
    }

    pub(crate) fn tier_of(&self, topic_id: Uuid) -> Option<Uuid> {
        self.0.as_deref().filter(|(topic, _)| *topic == topic_id).map(|(_, tier)| *tier)
    }

    /// The file is durable on return.
    pub(crate) fn set(
        &mut self,
        directory: &Path,
        topic_id: Uuid,
        tier: Uuid,
    ) -> Result<(), StorageError> {
        let contents = text_file::with_checksum(&format!("{topic_id} {tier}"));
        disk::write_atomically(&directory.join(FILE_NAME), &contents)?;
        disk::sync_directory(directory)?;
        self.0 = Some(Box::new((topic_id, tier)));
        Ok(())
    }

    pub(crate) fn clear(&mut self, directory: &Path) -> Result<(), StorageError> {
        self.0 = None;
        disk::remove(&directory.join(FILE_NAME))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_whose_trailing_blanks_were_stripped_still_names_its_tier() {
        let (directory, [topic, tier]) =
            (tempfile::tempdir().unwrap(), [1, 2].map(Uuid::from_u128));
        std::fs::write(directory.path().join(FILE_NAME), format!("{topic} {tier}\n")).unwrap();
        let marker = TierMarker::read(&directory.path().join(FILE_NAME)).unwrap();
        assert_eq!(marker.tier_of(topic), Some(tier));
    }
}
