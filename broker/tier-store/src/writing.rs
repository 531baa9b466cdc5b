//! Writes objects and manifests, and checks stored ones. Neither uses the cached blocks, because the
//! point is to see what the bucket has.

use std::sync::Arc;

use metadata::{LastBatch, ManifestId, ManifestSummary, Tier, TierState, Uuid};
use tier_state::{Contents, Expiry, FormatError, Manifest, ObjectBuilder, Span, keys};

use crate::index::{Access, object_key};
use crate::store::Direction;
use crate::{TierError, TierStore};

/// A check reads an object in parts of about this share of a full one.
const CHECK_PARTS: usize = 4;

impl TierStore {
    /// Uploads an object and reads it back. `None` if it has no batch.
    pub async fn write_object(
        &self,
        tier: Uuid,
        object: ObjectBuilder,
        now_ms: i64,
    ) -> Result<Option<(Span, LastBatch)>, TierError> {
        let Some((bytes, span, last_batch)) = object.finish(rand::random(), now_ms) else {
            return Ok(None);
        };
        let (key, _) = object_key(tier, &span)?;
        self.throttle(Direction::Up, bytes.len()).await;
        let written = async {
            self.put(&key, bytes).await?;
            self.check_object(tier, &span).await
        };
        if let Err(error) = written.await {
            // No manifest names it. If this fails too, it is deleted when the tier's start passes it.
            self.delete(&key).await.ok();
            return Err(error);
        }
        Ok(Some((span, last_batch)))
    }

    /// Reads a whole object, and checks every CRC.
    pub async fn check_object(&self, tier: Uuid, span: &Span) -> Result<(), TierError> {
        let ((key, _), footer) = (object_key(tier, span)?, self.download_footer(tier, span).await?);
        let mut first = 0;
        while first < footer.blocks.len() {
            let start = footer.positions(first).start;
            let limit = start + (self.object_bytes / CHECK_PARTS) as u64;
            let end = footer.blocks.partition_point(|it| it.end_position <= limit).max(first + 1);
            let bytes = self.get(&key, start..footer.positions(end - 1).end).await?;
            for index in first..end {
                let block = footer.positions(index);
                let block = bytes.get((block.start - start) as usize..(block.end - start) as usize);
                footer.check(index, block.unwrap_or_default()).map_err(TierError::format(&key))?;
            }
            first = end;
        }
        Ok(())
    }

    /// Checks the objects of `tier` from `offset` on, until it has read `bytes_max`. Returns the offset
    /// at which to continue, and what is missing or corrupt.
    pub async fn check_from(
        &self,
        tier: &Tier,
        mut offset: i64,
        bytes_max: u64,
    ) -> Result<(i64, Vec<(Span, TierError)>), TierError> {
        let id = tier.manifest.ok_or(TierError::Unlisted(offset))?.id;
        let manifest = self.download_manifest(tier.id, id).await?;
        let (mut bytes, mut losses) = (0, Vec::new());
        let mut note = |span: &Span, error: TierError| match error.is_loss() {
            true => {
                losses.push((*span, error));
                Ok(())
            }
            false => Err(error),
        };
        offset = offset.max(tier.start_offset);
        for span in Span::from(&manifest.spans, offset) {
            let objects = match span.contents {
                Contents::Page { nonce } => {
                    self.download_page(&keys::page(tier.id, span.end_offset, nonce), tier.id, span)
                        .await
                }
                _ => Ok(vec![*span]),
            };
            let objects = objects.or_else(|error| note(span, error).map(|()| Vec::new()))?;
            for object in Span::from(&objects, offset) {
                if bytes >= bytes_max {
                    return Ok((object.start_offset, losses));
                }
                // Small objects cost a request each.
                bytes += object.size_bytes.max(bytes_max / 256);
                let _memory = self.reserve_upload(self.object_bytes / CHECK_PARTS).await;
                self.throttle(Direction::Down, object.size_bytes as usize).await;
                match self.check_object(tier.id, object).await {
                    Ok(()) => self.forget_failed_read(tier.id, object),
                    Err(error) => note(object, error)?,
                }
            }
        }
        Ok((tier.end_offset, losses))
    }

    /// The end of the objects that `expiry` deletes.
    pub async fn expired_offset(
        &self,
        manifest: &Manifest,
        mut expiry: Expiry,
    ) -> Result<i64, TierError> {
        let mut offset = manifest.start_offset;
        for span in &manifest.spans {
            for object in Span::from(&self.objects_of(manifest.tier, span).await?, offset) {
                if !expiry.deletes(object.newest_ms(), object.size_bytes) {
                    return Ok(offset);
                }
                offset = object.end_offset;
            }
        }
        Ok(offset)
    }

    /// See [`Manifest::summarize`].
    pub async fn summarize(&self, manifest: &mut Manifest) -> Result<ManifestSummary, TierError> {
        let first = match manifest.spans.first() {
            Some(span) => self.objects_of(manifest.tier, span).await?,
            None => Arc::default(),
        };
        Ok(manifest.summarize(&first))
    }

    /// Writes `manifest` under a new id, with the pages that it needs, and reads them back.
    pub async fn write_manifest(
        &self,
        manifest: &mut Manifest,
        leader_epoch: i32,
        sequence: u64,
    ) -> Result<ManifestSummary, TierError> {
        let tier = manifest.tier;
        let differs =
            |key: &str| TierError::format(key)(FormatError::Corrupt("it reads back differently"));
        loop {
            let (mut shorter, nonce) = (manifest.clone(), rand::random());
            let Some((span, page)) = shorter.split_off_page(nonce) else { break };
            let key = keys::page(tier, span.end_offset, nonce);
            self.put(&key, page.encode().into()).await?;
            if *self.objects_of(tier, &span).await? != page.spans {
                return Err(differs(&key));
            }
            *manifest = shorter;
        }
        manifest.id = ManifestId { leader_epoch, sequence, nonce: rand::random() };
        let (summary, key) = (self.summarize(manifest).await?, keys::manifest(tier, manifest.id));
        self.put(&key, manifest.encode().into()).await?;
        match *self.manifest_by_id(tier, manifest.id, Access::Needed).await? == *manifest {
            true => Ok(summary),
            false => Err(differs(&key)),
        }
    }

    /// The ids of a tier's manifests, oldest first.
    pub(crate) async fn manifest_ids(&self, tier: Uuid) -> Result<Vec<ManifestId>, TierError> {
        let (mut ids, mut after) = (Vec::new(), None);
        loop {
            let page = self.list(&keys::manifests(tier), &mut after).await?;
            ids.extend(page.iter().filter_map(|it| keys::manifest_id_of(&it.key)));
            if after.is_none() {
                return Ok(ids);
            }
        }
    }

    /// The newest manifest of `tier` that may have been committed. `None` if the bucket has none.
    ///
    /// A corrupt one is passed over if there is an older one, which a commit would have deleted. If
    /// all predate the last unclean election, a commit has deleted the recorded one, so they count.
    pub async fn newest_manifest(&self, tier: &Tier) -> Result<Option<Manifest>, TierError> {
        let recorded = tier.manifest.map(|it| it.id);
        let is_plausible = |id: &ManifestId| match tier.state {
            TierState::Unverified { unclean_epoch } => {
                id.leader_epoch >= unclean_epoch || Some(*id) <= recorded
            }
            _ => true,
        };
        let (mut ids, mut corrupt) = (self.manifest_ids(tier.id).await?, None);
        if ids.iter().any(is_plausible) {
            ids.retain(is_plausible);
        }
        for id in ids.into_iter().rev() {
            match self.download_manifest(tier.id, id).await {
                Err(error @ TierError::Format { error: FormatError::Corrupt(_), .. }) => {
                    tracing::warn!("{error}");
                    corrupt.get_or_insert(error);
                }
                found => return found.map(Some),
            }
        }
        corrupt.map_or(Ok(None), Err)
    }

    pub async fn has_keys(&self, tier: Uuid) -> Result<bool, TierError> {
        Ok(!self.list(&keys::tier(tier), &mut None).await?.is_empty())
    }

    /// The first tier in the bucket whose id is above `after`.
    pub async fn next_tier(&self, after: Option<Uuid>) -> Result<Option<Uuid>, TierError> {
        // This sorts after every key of that tier.
        let mut after = after.map(|it| keys::tier(it) + "~");
        loop {
            let page = self.list(keys::TIERS, &mut after).await?;
            let found = page.iter().find_map(|it| keys::tier_of(&it.key));
            if found.is_some() || after.is_none() {
                return Ok(found);
            }
        }
    }
}
