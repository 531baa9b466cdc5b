//! Tests the store on a bucket in memory, with a paused clock.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use bucket::{Bucket, BucketError, Entry, Failure, Object, PAGE_KEYS, Version};
use bytes::Bytes;
use metadata::{Tier, TierState, Uuid};
use records::BatchBuilder;
use tier_state::{Manifest, ObjectBuilder, keys};
use tokio::time::{Instant, sleep};

use crate::{Options, Target, TierError, TierStore, Wanted};

const TIER: Uuid = Uuid::from_u128(1);
const LATENCY: Duration = Duration::from_millis(50);
const MEMORY_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
struct Memory {
    objects: Mutex<BTreeMap<String, Bytes>>,
    corrupts: AtomicBool,
}

impl Memory {
    fn keys(&self, prefix: &str) -> Vec<String> {
        self.objects.lock().unwrap().keys().filter(|it| it.starts_with(prefix)).cloned().collect()
    }
}

#[async_trait]
impl Bucket for Memory {
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        Ok(self
            .get_whole(key, u64::MAX)
            .await?
            .bytes
            .slice(range.start as usize..range.end as usize))
    }

    async fn get_parts(&self, key: &str, bounds: &[u64]) -> Result<Vec<Bytes>, BucketError> {
        let bytes = self.get_whole(key, u64::MAX).await?.bytes;
        Ok(bounds.windows(2).map(|it| bytes.slice(it[0] as usize..it[1] as usize)).collect())
    }

    async fn get_whole(&self, key: &str, _: u64) -> Result<Object, BucketError> {
        sleep(LATENCY).await;
        let bytes = self.objects.lock().unwrap().get(key).cloned().ok_or(BucketError {
            failure: Failure::NotFound,
            operation: "read",
            location: key.into(),
            reason: String::new(),
        })?;
        Ok(Object { bytes, version: Version(String::new()), modified_ms: 0 })
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        let mut bytes = bytes.to_vec();
        bytes[0] ^= u8::from(self.corrupts.load(Ordering::Relaxed));
        assert!(self.objects.lock().unwrap().insert(key.into(), bytes.into()).is_none());
        Ok(())
    }

    async fn put_if(&self, key: &str, _: Bytes, _: Option<&Version>) -> Result<(), BucketError> {
        panic!("the store has written {key} conditionally")
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Entry>, BucketError> {
        let keys = self.keys(prefix).into_iter().filter(|it| Some(&**it) > after).take(PAGE_KEYS);
        Ok(keys.map(|key| Entry { key, size_bytes: 0, modified_ms: 0 }).collect())
    }

    async fn delete(&self, key: &str) -> Result<(), BucketError> {
        self.objects.lock().unwrap().remove(key);
        Ok(())
    }
}

/// The timestamps rise, but are out of order.
fn timestamp(offset: i64) -> i64 {
    offset * 3 + offset * 7919 % 101
}

fn batch(offset: i64) -> Bytes {
    let mut batch = BatchBuilder::new(offset);
    batch.push_next(timestamp(offset), None, Some(&[offset as u8; 900]));
    batch.build().unwrap()
}

struct Fixture {
    bucket: Arc<Memory>,
    store: Arc<TierStore>,
    manifest: Manifest,
}

impl Fixture {
    async fn new(objects: usize, batches: i64) -> Self {
        let bucket = Arc::new(Memory::default());
        let options = Options {
            memory_bytes: MEMORY_BYTES,
            object_bytes: 1 << 17,
            lease: Duration::from_secs(1 << 20),
        };
        let store = Arc::new(TierStore::new(bucket.clone(), options));
        store.lease.confirm(Instant::now(), 0);
        let manifest = Manifest {
            topic: "t".into(),
            topic_id: TIER,
            partitions: 1,
            ..Manifest::empty(TIER, 0, 0)
        };
        let mut it = Self { bucket, store, manifest };
        for _ in 0..objects {
            it.upload(batches).await.unwrap();
        }
        it
    }

    async fn upload(&mut self, batches: i64) -> Result<(), TierError> {
        let start = self.manifest.end_offset;
        let mut object = ObjectBuilder::new(TIER, start, self.store.object_bytes, 0);
        (start..start + batches).for_each(|it| object.push(&batch(it), i64::MAX));
        let (span, last_batch) = self.store.write_object(TIER, object, 0).await?.unwrap();
        self.manifest.push_object(span, last_batch);
        Ok(())
    }

    async fn commit(&mut self, leader_epoch: i32) -> Arc<Tier> {
        let sequence = self.manifest.id.sequence + 1;
        let it =
            self.store.write_manifest(&mut self.manifest, leader_epoch, sequence).await.unwrap();
        let (start_offset, end_offset, state) = (it.start_offset, it.end_offset, TierState::Active);
        Arc::new(Tier {
            start_offset,
            end_offset,
            state,
            manifest: Some(it),
            ..Tier::unverified((TIER, 0), TIER)
        })
    }
}

/// Reads `offsets` as a consumer would, and compares them with what was written.
async fn consume(
    store: Arc<TierStore>,
    tier: Arc<Tier>,
    offsets: Range<i64>,
) -> Result<(), TierError> {
    let mut offset = offsets.start;
    while offset < offsets.end {
        let wanted = Wanted {
            offset,
            max_bytes: 10_000,
            at_least_one_batch: true,
            local_start_offset: offsets.end,
        };
        let (wake, woken) = tokio::sync::oneshot::channel();
        let Poll::Ready(records) = store.poll_read(&tier, wanted, || _ = wake.send(())) else {
            woken.await.ok();
            continue;
        };
        for chunk in records?.chunks {
            for (range, _) in records::batches(&chunk).map(Result::unwrap) {
                assert_eq!(chunk[range], batch(offset));
                offset += 1;
            }
        }
        assert!(store.cached_bytes() <= MEMORY_BYTES);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_tier_with_pages_is_read_searched_and_deleted() {
    let mut it = Fixture::new(1600, 2).await;
    it.manifest.delete_below(301);
    let tier = it.commit(0).await;
    assert_eq!(it.bucket.keys(&keys::pages(TIER)).len(), 1);
    it.store.delete_below(TIER, 301).await.unwrap();
    assert_eq!(it.bucket.keys(&keys::objects(TIER)).len(), 1450);
    consume(it.store.clone(), tier.clone(), 301..3200).await.unwrap();
    for wanted in (0..10_000).step_by(97) {
        let found = it.store.search(&tier, Target::AtOrAfter(wanted)).await.unwrap();
        assert_eq!(found.map(|it| it.offset), (301..3200).find(|it| timestamp(*it) >= wanted));
    }
    let largest = it.store.search(&tier, Target::Largest).await.unwrap();
    assert_eq!(largest.map(|it| it.timestamp), (301..3200).map(timestamp).max());

    let foreign = keys::objects(TIER) + "notes.txt";
    it.bucket.put(&foreign, "kept".into()).await.unwrap();
    it.store.purge(TIER).await.unwrap();
    assert_eq!(it.bucket.keys(""), [foreign]);
}

#[tokio::test(start_paused = true)]
async fn many_readers_share_the_memory_and_download_little_twice() {
    let mut it = Fixture::new(50, 100).await;
    let tier = it.commit(0).await;
    let before = it.store.counters.downloaded_bytes.get();
    let readers = (0..50)
        .map(|index| consume(it.store.clone(), tier.clone(), index * 100..(index + 1) * 100));
    futures::future::try_join_all(readers).await.unwrap();
    let downloaded = it.store.counters.downloaded_bytes.get() - before;
    assert!(downloaded < it.manifest.size_bytes() * 5 / 4, "{downloaded}");
}

#[tokio::test(start_paused = true)]
async fn a_reader_needs_no_wait_and_no_request_for_each_block() {
    let mut it = Fixture::new(5, 128).await;
    let (tier, begin) = (it.commit(0).await, Instant::now());
    let before = it.store.counters.requests.get();
    consume(it.store.clone(), tier, 0..640).await.unwrap();
    let requests = it.store.counters.requests.get() - before;
    assert!(requests < 5 * 32 / 4, "{requests}");
    assert!(begin.elapsed() < LATENCY * (5 * 32 / 4), "{:?}", begin.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_upload_fails_and_leaves_no_key() {
    let mut it = Fixture::new(0, 0).await;
    it.bucket.corrupts.store(true, Ordering::Relaxed);
    assert!(it.upload(3).await.unwrap_err().is_loss());
    assert_eq!(it.bucket.keys(""), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_or_deleted_without_the_lease() {
    let mut it = Fixture::new(1, 1).await;
    sleep(it.store.lease.duration).await;
    assert_eq!(it.upload(1).await, Err(TierError::NotOwned));
    assert_eq!(it.store.purge(TIER).await, Err(TierError::NotOwned));
    assert_eq!(it.bucket.keys("").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_gap_fails_a_read_and_is_reported_by_a_check() {
    let mut it = Fixture::new(1, 2).await;
    it.manifest.push_gap(5, 0);
    it.upload(2).await.unwrap();
    let (tier, gap) = (it.commit(0).await, TierError::Gap { start_offset: 2, end_offset: 5 });
    assert_eq!(consume(it.store.clone(), tier.clone(), 0..7).await.as_ref(), Err(&gap));
    consume(it.store.clone(), tier.clone(), 5..7).await.unwrap();
    let (end_offset, losses) = it.store.check_from(&tier, 0, 1 << 20).await.unwrap();
    assert_eq!((end_offset, Vec::from_iter(losses.into_iter().map(|it| it.1))), (7, vec![gap]));
}

#[tokio::test(start_paused = true)]
async fn a_manifest_from_before_an_unclean_election_counts_only_if_it_was_committed() {
    let mut it = Fixture::new(1, 1).await;
    let recorded = it.commit(3).await;
    it.upload(1).await.unwrap();
    let later = it.commit(3).await;
    let newest = async |unclean_epoch| {
        let tier =
            Tier { state: TierState::Unverified { unclean_epoch }, ..Tier::clone(&recorded) };
        it.store.newest_manifest(&tier).await.unwrap().map(|it| it.end_offset)
    };
    assert_eq!((newest(3).await, newest(4).await), (Some(2), Some(1)));
    it.store.delete_older_manifests(TIER, &later.manifest.unwrap()).await.unwrap();
    assert_eq!(newest(4).await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn the_rate_limit_delays_uploads() {
    let mut it = Fixture::new(0, 0).await;
    it.store.set_rates(10_000, u64::MAX);
    let begin = Instant::now();
    for _ in 0..20 {
        it.upload(10).await.unwrap();
    }
    assert!((17..=20).contains(&begin.elapsed().as_secs()), "{:?}", begin.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_check_ends_the_report_of_an_object_that_was_put_back() {
    let mut it = Fixture::new(2, 10).await;
    let (tier, key) = (it.commit(0).await, it.bucket.keys(&keys::objects(TIER)).remove(1));
    let object = it.bucket.objects.lock().unwrap().remove(&key).unwrap();
    consume(it.store.clone(), tier.clone(), 0..20).await.unwrap_err();
    it.store.check_from(&tier, 0, u64::MAX).await.unwrap();
    assert_eq!(it.store.failed_reads().len(), 1);
    it.bucket.put(&key, object).await.unwrap();
    it.store.check_from(&tier, 0, u64::MAX).await.unwrap();
    assert!(it.store.failed_reads().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_larger_than_the_memory_is_served() {
    let mut it = Fixture::new(1, 3).await;
    let tier = it.commit(0).await;
    let options = Options { memory_bytes: 1 << 16, object_bytes: 1 << 10, lease: LATENCY };
    let store = Arc::new(TierStore::new(it.bucket.clone(), options));
    let mut large = BatchBuilder::new(3);
    large.push_next(0, None, Some(&[0; 1 << 17]));
    let mut object = ObjectBuilder::new(TIER, 3, 1 << 10, 0);
    object.push(&large.build().unwrap(), i64::MAX);
    let (span, last_batch) = it.store.write_object(TIER, object, 0).await.unwrap().unwrap();
    it.manifest.push_object(span, last_batch);
    consume(store.clone(), tier, 0..3).await.unwrap();

    let tier = it.commit(0).await;
    let wanted =
        Wanted { offset: 3, max_bytes: 1, at_least_one_batch: true, local_start_offset: 4 };
    tokio::time::timeout(Duration::from_secs(60), store.download(&tier, 3)).await.unwrap();
    let Poll::Ready(Ok(records)) = store.poll_read(&tier, wanted, || ()) else {
        panic!("not cached")
    };
    assert!(records.chunks[0].len() > 1 << 17);
}
