//! Imports the metadata that `janus restore` took from a backup into the empty metadata store.

use std::path::Path;
use std::{fs, io};

use anyhow::{Context, anyhow};
use metadata::backup::RestoredMetadata;
use metadata::identity::{ConflictKind, StoreConflict};
use metadata::recovery::{EPOCHS_SKIPPED, last_broker_epoch};
use metadata::{ClusterImage, CommitError, ControllerEpoch, MetadataStore, Record, codec};
use tracing::info;
use util::clock::now_ms;

pub(crate) fn read(directory: &Path) -> anyhow::Result<Option<RestoredMetadata>> {
    let path = directory.join(RestoredMetadata::FILE);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.with_context(|| format!("read {}", path.display()))?,
    };
    RestoredMetadata::decode(&bytes).map(Some).map_err(|reason| {
        anyhow!("{}: {reason}; empty the directory, and run `janus restore` again", path.display())
    })
}

/// Any controller can repeat an interrupted import.
pub(crate) async fn import(
    restored: &RestoredMetadata,
    store: &dyn MetadataStore,
    epoch: ControllerEpoch,
) -> Result<(), CommitError> {
    // Broker epochs follow the clock, so this one tells when the store was filled.
    let stamp = |record: &Record| match record {
        Record::LastBrokerEpoch(it) => {
            Record::LastBrokerEpoch(now_ms().saturating_add(EPOCHS_SKIPPED.into()).max(*it))
        }
        other => other.clone(),
    };
    let records = restored.records_to_import(now_ms());
    for batch in codec::split_into_batches(&Vec::from_iter(records.iter().map(stamp))) {
        store.commit(epoch, batch).await?;
    }
    info!("Imported the metadata of the backup");
    Ok(())
}

/// Fails unless `store` was filled for this restore. One that has served an earlier restore of the same
/// backup would make the brokers repeat that cluster's deletions.
pub(crate) fn check_store(
    restored: &RestoredMetadata,
    store: &ClusterImage,
) -> Result<(), StoreConflict> {
    restored.check_store(store)?;
    let is_later =
        |it: &Record| matches!(it, Record::LastBrokerEpoch(it) if *it > last_broker_epoch(store));
    match !store.brokers.is_empty() && restored.records.iter().any(is_later) {
        true => {
            Err(ConflictKind::Restored
                .with_detail("it was in use before this controller was restored"))
        }
        false => Ok(()),
    }
}
