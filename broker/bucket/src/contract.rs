//! The test that every [`Bucket`] must pass. It uses no clock, random number or task of its own.

use bytes::Bytes;
use futures::future::join_all;

use crate::{Bucket, BucketError, Failure, PAGE_KEYS, Version, check};

const RACERS: usize = 4;
const RACES: usize = 3;
/// How many calls run at once while many keys are written or deleted.
const BATCH: usize = 16;

/// Panics unless `bucket` behaves as the trait describes. It must be empty, and is left empty.
pub async fn run(bucket: &dyn Bucket) {
    assert_eq!(keys(bucket, "", None).await, [""; 0], "the bucket must be empty");
    missing_objects(bucket).await;
    reads(bucket).await;
    large_objects(bucket).await;
    conditional_puts(bucket).await;
    races(bucket).await;
    listings(bucket).await;
    pages(bucket).await;
    check(bucket, "contract").await.unwrap();
    assert_eq!(keys(bucket, "", None).await, [""; 0]);
}

async fn missing_objects(bucket: &dyn Bucket) {
    bucket.put("present/key", "x".into()).await.unwrap();
    for key in ["missing", "missing/key", "present/missing"] {
        assert_eq!(failure(bucket.get(key, 0..1).await), Some(Failure::NotFound), "{key}");
        assert_eq!(failure(bucket.get_whole(key, 1).await), Some(Failure::NotFound), "{key}");
        bucket.delete(key).await.unwrap();
    }
    assert_eq!(keys(bucket, "", None).await, ["present/key"]);
    bucket.delete("present/key").await.unwrap();
    assert_eq!(failure(bucket.get("present/key", 0..1).await), Some(Failure::NotFound));
}

async fn reads(bucket: &dyn Bucket) {
    let key = "reads/digits";
    bucket.put(key, "0123456789".into()).await.unwrap();
    for (range, expected) in [
        (0..10, "0123456789"),
        (3..4, "3"),
        (7..100, "789"),
        (9..u64::MAX, "9"),
        (10..11, ""),
        (50..60, ""),
    ] {
        assert_eq!(bucket.get(key, range.clone()).await.unwrap(), expected, "{range:?}");
    }
    assert_eq!(bucket.get_parts(key, &[1, 2, 5, 12, 20]).await.unwrap(), ["1", "234", "56789", ""]);
    let old = bucket.get_whole(key, 10).await.unwrap();
    assert_eq!(old.bytes, "0123456789");
    assert_eq!(bucket.get_whole(key, u64::MAX).await.unwrap(), old);
    assert_eq!(failure(bucket.get_whole(key, 9).await), Some(Failure::TooLarge));

    bucket.put(key, "9876543210".into()).await.unwrap();
    let new = bucket.get_whole(key, 10).await.unwrap();
    assert_eq!(new.bytes, "9876543210");
    assert_ne!(new.version, old.version);
    assert!(new.modified_ms >= old.modified_ms);
    let listed = bucket.list("reads/", None).await.unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|it| it.size_bytes)), [10]);
    // An HTTP date has whole seconds.
    assert!(listed[0].modified_ms.abs_diff(new.modified_ms) <= 1000, "{listed:?} {new:?}");

    bucket.put(key, Bytes::new()).await.unwrap();
    assert_eq!(bucket.get_whole(key, 0).await.unwrap().bytes, "");
    assert_eq!(bucket.get(key, 0..1).await.unwrap(), "");
    bucket.delete(key).await.unwrap();
}

async fn large_objects(bucket: &dyn Bucket) {
    // The period is a prime, so bytes from a wrong block differ.
    let bytes = Bytes::from(Vec::from_iter(0..251).repeat(40_000));
    bucket.put("large", bytes.clone()).await.unwrap();
    assert!(bucket.get_whole("large", u64::MAX).await.unwrap().bytes == bytes);
    assert!(
        bucket.get("large", 4_000_001..9_000_000).await.unwrap() == bytes[4_000_001..9_000_000]
    );
    bucket.delete("large").await.unwrap();
}

async fn conditional_puts(bucket: &dyn Bucket) {
    let key = "conditional/owner";
    let put_if = async |text: &'static str, expected: Option<&Version>| {
        failure(bucket.put_if(key, text.into(), expected).await)
    };
    assert_eq!(put_if("a", None).await, None);
    assert_eq!(put_if("b", None).await, Some(Failure::Conflict));
    let a = bucket.get_whole(key, 1).await.unwrap();
    assert_eq!(a.bytes, "a");

    assert_eq!(put_if("c", Some(&a.version)).await, None);
    assert_eq!(put_if("d", Some(&a.version)).await, Some(Failure::Conflict));
    let c = bucket.get_whole(key, 1).await.unwrap();
    assert_eq!(c.bytes, "c");

    bucket.delete(key).await.unwrap();
    assert_eq!(put_if("e", Some(&c.version)).await, Some(Failure::Conflict));
    assert_eq!(failure(bucket.get_whole(key, 1).await), Some(Failure::NotFound));
    assert_eq!(put_if("f", None).await, None);
    bucket.delete(key).await.unwrap();
}

/// The first race creates the key, and the others replace it.
async fn races(bucket: &dyn Bucket) {
    let mut version = None;
    for race in 0..RACES {
        let text = |racer: usize| Bytes::from(format!("racer {racer} of race {race}"));
        let puts = (0..RACERS).map(|racer| bucket.put_if("race", text(racer), version.as_ref()));
        let failures = Vec::from_iter(join_all(puts).await.into_iter().map(failure));
        let losers = failures.iter().filter(|it| **it == Some(Failure::Conflict)).count();
        let winner = failures.iter().position(Option::is_none).filter(|_| losers == RACERS - 1);
        let winner = winner.unwrap_or_else(|| panic!("race {race} ended with {failures:?}"));
        let object = bucket.get_whole("race", 100).await.unwrap();
        assert_eq!(object.bytes, text(winner));
        version = Some(object.version);
    }
    bucket.delete("race").await.unwrap();
}

async fn listings(bucket: &dyn Bucket) {
    let all = ["a/1", "a/2/x", "a/2/y", "a/3", "ab/1", "b", "c/A=1", "c/_", "c/a"];
    for key in all.iter().rev() {
        bucket.put(key, "x".into()).await.unwrap();
    }
    assert_eq!(keys(bucket, "", None).await, all);
    assert_eq!(keys(bucket, "a/", None).await, all[..4]);
    assert_eq!(keys(bucket, "a/2/", None).await, all[1..3]);
    assert_eq!(keys(bucket, "missing/", None).await, [""; 0]);
    for (index, key) in all.iter().enumerate() {
        assert_eq!(keys(bucket, "", Some(key)).await, all[index + 1..], "after {key}");
    }
    // `after` need not exist, nor begin with the prefix.
    assert_eq!(keys(bucket, "a/", Some("a/2/xx")).await, all[2..4]);
    assert_eq!(keys(bucket, "a/", Some("a/2/")).await, all[1..4]);
    assert_eq!(keys(bucket, "c/", Some("b")).await, all[6..]);
    assert_eq!(keys(bucket, "a/", Some("b")).await, [""; 0]);
    for key in all {
        bucket.delete(key).await.unwrap();
    }
}

async fn pages(bucket: &dyn Bucket) {
    let mut all = Vec::from_iter((0..PAGE_KEYS + 2).map(|it| format!("pages/a/{it:05}")));
    all.push("pages/b/0".into());
    for batch in all.chunks(BATCH) {
        let puts = join_all(batch.iter().map(|key| bucket.put(key, "x".into()))).await;
        puts.into_iter().for_each(Result::unwrap);
    }
    assert_eq!(keys(bucket, "pages/", None).await, all[..PAGE_KEYS]);
    assert_eq!(keys(bucket, "pages/", Some(&all[PAGE_KEYS - 1])).await, all[PAGE_KEYS..]);
    assert_eq!(keys(bucket, "pages/", Some(&all[2])).await, all[3..]);
    for batch in all.chunks(BATCH) {
        let deletions = join_all(batch.iter().map(|key| bucket.delete(key))).await;
        deletions.into_iter().for_each(Result::unwrap);
    }
}

async fn keys(bucket: &dyn Bucket, prefix: &str, after: Option<&str>) -> Vec<String> {
    bucket.list(prefix, after).await.unwrap().into_iter().map(|it| it.key).collect()
}

fn failure<T>(result: Result<T, BucketError>) -> Option<Failure> {
    result.err().map(|it| it.failure)
}
