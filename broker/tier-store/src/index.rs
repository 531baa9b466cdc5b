//! Finds the block of an offset: through the manifest, a page and a footer, each from the cache or
//! the bucket.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::join_all;
use metadata::{ManifestId, Tier, Uuid};
use tier_state::{Abort, Block, Contents, Footer, Manifest, Page, Span, keys};
use tokio::time::sleep;

use crate::cache::{Key, Slot, Value};
use crate::{TierError, TierStore};

/// What is reserved for a manifest or a page until its size is known.
const LIST_BYTES: usize = 16 << 10;
/// How often a download that waits for memory tries again.
const MEMORY_POLL: Duration = Duration::from_millis(10);

/// What to do about a part that is not cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Give up, without ever waiting.
    Cached,
    /// Download it, if there is memory for reading ahead.
    Ahead,
    Needed,
}

#[derive(Debug)]
pub(crate) enum Miss {
    /// Never with [`Access::Needed`].
    Absent,
    Failed(TierError),
}

impl From<TierError> for Miss {
    fn from(error: TierError) -> Self {
        Self::Failed(error)
    }
}

impl From<Miss> for TierError {
    fn from(miss: Miss) -> Self {
        match miss {
            Miss::Absent => Self::Overloaded,
            Miss::Failed(error) => error,
        }
    }
}

/// An object whose footer has been read.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub(crate) key: String,
    pub(crate) footer: Arc<Footer>,
}

impl Object {
    pub(crate) fn block_key(&self, index: usize) -> Key {
        (self.key.clone(), Some(index))
    }

    /// Checks a downloaded block, and returns it with its size.
    fn check(&self, index: usize, block: Option<Bytes>) -> Result<(Bytes, usize), TierError> {
        let block = block.unwrap_or_default();
        self.footer.check(index, &block).map_err(TierError::format(&self.key))?;
        let size = block.len();
        Ok((block, size))
    }
}

impl TierStore {
    /// Returns a cached value, or what `load` returns together with its size.
    async fn cached<T: Send + Sync + 'static>(
        &self,
        key: Key,
        expected_bytes: usize,
        access: Access,
        load: impl Future<Output = Result<(T, usize), TierError>>,
    ) -> Result<Arc<T>, Miss> {
        let slot = loop {
            let slot = match access {
                Access::Cached => self.cache().get(&key).filter(|it| it.initialized()),
                _ => self.cache().get_or_reserve(&key, expected_bytes, access == Access::Ahead),
            };
            match slot {
                Some(slot) => break slot,
                None if access == Access::Needed => sleep(MEMORY_POLL).await,
                None => return Err(Miss::Absent),
            }
        };
        let value = match slot.get() {
            Some(value) => value,
            None => self.fill(&slot, &key, load).await,
        };
        Ok(value.clone()?.downcast().expect("a key has one kind of value"))
    }

    /// Runs `load` for `slot`, unless another task does.
    async fn fill<'a, T: Send + Sync + 'static>(
        &self,
        slot: &'a Slot,
        key: &Key,
        load: impl Future<Output = Result<(T, usize), TierError>>,
    ) -> &'a Result<Value, TierError> {
        let loading = async {
            let loaded = load.await;
            self.cache().on_loaded(key, loaded.as_ref().ok().map(|(_, bytes)| *bytes));
            loaded.map(|(value, _)| Arc::new(value) as Value)
        };
        slot.get_or_init(|| loading).await
    }

    /// The committed manifest of `tier`. Its start may be below the tier's.
    pub async fn manifest(&self, tier: &Tier) -> Result<Arc<Manifest>, TierError> {
        Ok(self.committed_manifest(tier, Access::Needed).await?)
    }

    async fn committed_manifest(&self, tier: &Tier, access: Access) -> Result<Arc<Manifest>, Miss> {
        let id = tier.manifest.ok_or(TierError::Unlisted(tier.start_offset))?.id;
        self.manifest_by_id(tier.id, id, access).await
    }

    pub(crate) async fn manifest_by_id(
        &self,
        tier: Uuid,
        id: ManifestId,
        access: Access,
    ) -> Result<Arc<Manifest>, Miss> {
        let load = async {
            let manifest = self.download_manifest(tier, id).await?;
            let bytes = size_of_val(&*manifest.spans);
            Ok((manifest, bytes))
        };
        self.cached((keys::manifest(tier, id), None), LIST_BYTES, access, load).await
    }

    pub(crate) async fn download_manifest(
        &self,
        tier: Uuid,
        id: ManifestId,
    ) -> Result<Manifest, TierError> {
        let key = keys::manifest(tier, id);
        Manifest::decode(&self.get_list(&key).await?, tier, id).map_err(TierError::format(&key))
    }

    /// The objects and gaps of a manifest's span: those of its page, or else itself.
    pub async fn objects_of(&self, tier: Uuid, span: &Span) -> Result<Arc<Vec<Span>>, TierError> {
        Ok(self.leaves(tier, span, Access::Needed).await?)
    }

    async fn leaves(
        &self,
        tier: Uuid,
        span: &Span,
        access: Access,
    ) -> Result<Arc<Vec<Span>>, Miss> {
        let Contents::Page { nonce } = span.contents else { return Ok(Arc::new(vec![*span])) };
        let key = keys::page(tier, span.end_offset, nonce);
        let load = async {
            let spans = self.download_page(&key, tier, span).await?;
            let bytes = size_of_val(&*spans);
            Ok((spans, bytes))
        };
        self.cached((key.clone(), None), LIST_BYTES, access, load).await
    }

    pub(crate) async fn download_page(
        &self,
        key: &str,
        tier: Uuid,
        span: &Span,
    ) -> Result<Vec<Span>, TierError> {
        let page = Page::decode(&self.get_list(key).await?, tier, span);
        Ok(page.map_err(TierError::format(key))?.spans)
    }

    /// The object or gap of `manifest` that has `offset`.
    pub(crate) async fn span_at(
        &self,
        manifest: &Manifest,
        offset: i64,
        access: Access,
    ) -> Result<Span, Miss> {
        let find = |spans| {
            let span = Span::from(spans, offset).first().filter(|it| it.start_offset <= offset);
            span.copied().ok_or(TierError::Unlisted(offset))
        };
        let leaves = self.leaves(manifest.tier, &find(&manifest.spans)?, access).await?;
        Ok(find(&leaves)?)
    }

    /// The object of `tier` that has `offset`.
    pub(crate) async fn locate(
        &self,
        tier: &Tier,
        offset: i64,
        access: Access,
    ) -> Result<Object, Miss> {
        let manifest = self.committed_manifest(tier, access).await?;
        self.open(tier.id, &self.span_at(&manifest, offset, access).await?, access).await
    }

    pub(crate) async fn open(
        &self,
        tier: Uuid,
        span: &Span,
        access: Access,
    ) -> Result<Object, Miss> {
        let (key, footer_bytes) = object_key(tier, span)?;
        let load = async {
            let footer = self.download_footer(tier, span).await?;
            let bytes =
                footer.blocks.len() * size_of::<Block>() + footer.aborts.len() * size_of::<Abort>();
            Ok((footer, bytes))
        };
        let footer = self.cached((key.clone(), None), footer_bytes as usize, access, load).await?;
        Ok(Object { key, footer })
    }

    pub(crate) async fn download_footer(
        &self,
        tier: Uuid,
        span: &Span,
    ) -> Result<Footer, TierError> {
        let (key, footer_bytes) = object_key(tier, span)?;
        let bytes = self.get(&key, span.size_bytes..span.size_bytes + footer_bytes).await?;
        Footer::decode(&bytes, tier, span).map_err(TierError::format(&key))
    }

    pub(crate) async fn block(
        &self,
        object: &Object,
        index: usize,
        access: Access,
    ) -> Result<Bytes, Miss> {
        let Range { start, end } = object.footer.positions(index);
        let download =
            async { object.check(index, self.get_blocks(&object.key, &[start, end]).await?.pop()) };
        let size = (end - start) as usize;
        Ok(Bytes::clone(&*self.cached(object.block_key(index), size, access, download).await?))
    }

    /// Starts one download for the first missing blocks of `indexes`, as far as there is memory for
    /// reading ahead.
    pub(crate) fn download_ahead(self: &Arc<Self>, object: Object, indexes: Range<usize>) {
        let slots = {
            let cache = &mut self.cache();
            let Some(first) =
                indexes.clone().find(|it| cache.get(&object.block_key(*it)).is_none())
            else {
                return;
            };
            Vec::from_iter((first..indexes.end).map_while(|index| {
                let (key, positions) = (object.block_key(index), object.footer.positions(index));
                let size = (positions.end - positions.start) as usize;
                cache
                    .get(&key)
                    .is_none()
                    .then(|| Some((index, cache.get_or_reserve(&key, size, true)?)))?
            }))
        };
        let Some((first, _)) = slots.first() else { return };
        let mut bounds = vec![object.footer.positions(*first).start];
        bounds.extend(slots.iter().map(|(index, _)| object.footer.positions(*index).end));
        let store = self.clone();
        tokio::spawn(async move {
            let blocks = store.get_blocks(&object.key, &bounds).shared();
            let mut loads = Vec::new();
            for (at, (index, slot)) in slots.into_iter().enumerate() {
                let (store, object, blocks) = (&store, &object, blocks.clone());
                loads.push(async move {
                    let load = async { object.check(index, blocks.await?.get(at).cloned()) };
                    store.fill(&slot, &object.block_key(index), load).await;
                });
            }
            join_all(loads).await;
        });
    }
}

/// The key of the object that `span` names, and the size of its footer.
pub(crate) fn object_key(tier: Uuid, span: &Span) -> Result<(String, u64), TierError> {
    let Span { start_offset, end_offset, .. } = *span;
    match span.contents {
        Contents::Object { nonce, footer_bytes } => {
            Ok((keys::object(tier, end_offset, nonce), footer_bytes.into()))
        }
        Contents::Gap | Contents::Page { .. } => Err(TierError::Gap { start_offset, end_offset }),
    }
}
