//! Deletes the keys that no committed manifest needs any more. It leaves every key that it does not
//! recognize.

use futures::{StreamExt, TryStreamExt, stream};
use metadata::{ManifestSummary, Uuid};
use tier_state::keys;

use crate::{TierError, TierStore};

const DELETIONS_AT_ONCE: usize = 8;

impl TierStore {
    /// Deletes the manifests before the `committed` one.
    pub async fn delete_older_manifests(
        &self,
        tier: Uuid,
        committed: &ManifestSummary,
    ) -> Result<(), TierError> {
        let older = self.manifest_ids(tier).await?.into_iter().filter(|it| *it < committed.id);
        self.delete_all(older.map(|it| keys::manifest(tier, it)).collect()).await
    }

    /// Deletes the objects and pages that end at or below `offset`, abandoned uploads included.
    pub async fn delete_below(&self, tier: Uuid, offset: i64) -> Result<(), TierError> {
        for prefix in [keys::objects(tier), keys::pages(tier)] {
            let mut after = None;
            loop {
                let page = self.list(&prefix, &mut after).await?.into_iter();
                let ends = page.filter_map(|it| Some((keys::end_offset_of(&it.key)?, it.key)));
                let (deleted, kept): (Vec<_>, Vec<_>) = ends.partition(|(end, _)| *end <= offset);
                self.delete_all(deleted.into_iter().map(|(_, key)| key).collect()).await?;
                if after.is_none() || !kept.is_empty() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Deletes all objects of a tier, and then its manifests.
    pub async fn purge(&self, tier: Uuid) -> Result<(), TierError> {
        self.delete_below(tier, i64::MAX).await?;
        let manifests = self.manifest_ids(tier).await?.into_iter();
        self.delete_all(manifests.map(|it| keys::manifest(tier, it)).collect()).await
    }

    async fn delete_all(&self, keys: Vec<String>) -> Result<(), TierError> {
        let deletions = stream::iter(keys).map(|key| async move { self.delete(&key).await });
        deletions.buffer_unordered(DELETIONS_AT_ONCE).try_collect().await
    }
}
