//! A broker's client of the simulated object store.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bucket::{Bucket, BucketError, Entry, Failure, Object, OpenError, PAGE_KEYS, Version};
use bytes::Bytes;
use config::{Settings, setting};
use tokio::time::sleep;

use crate::kernel::{BucketWrite, Kernel};
use crate::system_calls::try_with_kernel;

#[derive(Debug)]
struct SimulatedBucket;

/// Every `janus.remote.url` names the same bucket.
pub(super) fn open(settings: &Settings) -> Result<Option<Arc<dyn Bucket>>, OpenError> {
    Ok(settings.get(setting!("janus.remote.url")).map(|_| Arc::new(SimulatedBucket) as _))
}

fn with_kernel<T>(work: impl FnOnce(&mut Kernel) -> T) -> T {
    try_with_kernel(work).expect("a simulated process is running")
}

fn error(failure: Failure, operation: &'static str, key: &str) -> BucketError {
    BucketError { failure, operation, location: key.to_owned(), reason: format!("{failure:?}") }
}

async fn read<T>(
    operation: &'static str,
    key: &str,
    look: impl FnOnce(&BTreeMap<String, Object>) -> Result<T, Failure>,
) -> Result<T, BucketError> {
    let passage = with_kernel(Kernel::send_bucket_request);
    sleep(Duration::from_nanos(passage.delays[0])).await;
    let found = with_kernel(|it| look(it.bucket_objects()));
    sleep(Duration::from_nanos(passage.delays[1])).await;
    let outcome = if passage.fails { Err(Failure::Unavailable) } else { found };
    outcome.map_err(|it| error(it, operation, key))
}

async fn write(operation: &'static str, key: &str, write: BucketWrite) -> Result<(), BucketError> {
    let passage = with_kernel(|it| it.send_bucket_write(key, write));
    sleep(Duration::from_nanos(passage.delays.iter().sum())).await;
    let outcome = match passage.fails {
        true => Err(Failure::Unavailable),
        false => with_kernel(|it| it.take_bucket_outcome(passage.id)),
    };
    outcome.map_err(|it| error(it, operation, key))
}

#[async_trait]
impl Bucket for SimulatedBucket {
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        let bytes = self.get_whole(key, u64::MAX).await?.bytes;
        let [start, end] = [range.start, range.end].map(|it| it.min(bytes.len() as u64) as usize);
        Ok(bytes.slice(start..end))
    }

    async fn get_whole(&self, key: &str, max_bytes: u64) -> Result<Object, BucketError> {
        read("read", key, |objects| match objects.get(key) {
            Some(object) if object.bytes.len() as u64 > max_bytes => Err(Failure::TooLarge),
            object => object.cloned().ok_or(Failure::NotFound),
        })
        .await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        write("write", key, BucketWrite::Put(bytes)).await
    }

    async fn put_if(
        &self,
        key: &str,
        bytes: Bytes,
        expected: Option<&Version>,
    ) -> Result<(), BucketError> {
        write("write", key, BucketWrite::PutIf(bytes, expected.cloned())).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Entry>, BucketError> {
        read("list", prefix, |objects| {
            let listed = objects.range(prefix.to_owned()..);
            let listed = listed.take_while(|(key, _)| key.starts_with(prefix));
            let entry = |(key, object): (&String, &Object)| Entry {
                key: key.clone(),
                size_bytes: object.bytes.len() as u64,
                modified_ms: object.modified_ms,
            };
            Ok(listed.filter(|it| Some(&**it.0) > after).take(PAGE_KEYS).map(entry).collect())
        })
        .await
    }

    async fn delete(&self, key: &str) -> Result<(), BucketError> {
        write("delete", key, BucketWrite::Delete).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::SECOND;
    use crate::world::World;

    fn run_in_world(test: impl FnOnce(&mut World) + Send + 'static) {
        std::thread::spawn(|| test(&mut World::new(1, 1))).join().unwrap();
    }

    #[test]
    fn the_simulated_bucket_passes_the_contract() {
        run_in_world(|world| {
            world.start(0, bucket::contract::run(&SimulatedBucket));
            world.run_until(60 * SECOND, || false);
            assert!(!world.is_running(0), "the contract has not finished");
        });
    }

    #[test]
    fn a_write_arrives_after_its_process_is_killed() {
        run_in_world(|world| {
            let is_stored = || with_kernel(|it| it.bucket_objects().contains_key("key"));
            world.start(0, async { SimulatedBucket.put("key", "x".into()).await.unwrap() });
            world.run_until(1, || false);
            world.kill(0);
            assert!(!is_stored());
            assert!(world.run_until(SECOND, is_stored));
        });
    }
}
