//! `check` finds each defect of a store.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bucket::{Bucket, BucketError, CheckError, Entry, Failure, Object, Version, check};
use bytes::Bytes;

use crate::{assert_mentions, open};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Defect {
    IgnoresIfNoneMatch,
    IgnoresIfMatch,
    IgnoresRanges,
    ListsNothing,
    DeletesNothing,
    Denies(&'static str),
}

#[derive(Debug)]
struct Unfit(Arc<dyn Bucket>, Defect);

impl Unfit {
    fn allow(&self, operation: &'static str) -> Result<(), BucketError> {
        if self.1 != Defect::Denies(operation) {
            return Ok(());
        }
        let (location, reason) = ("the key".into(), "denied".into());
        Err(BucketError { failure: Failure::Denied, operation, location, reason })
    }
}

#[async_trait]
impl Bucket for Unfit {
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        self.0.get(key, if self.1 == Defect::IgnoresRanges { 0..u64::MAX } else { range }).await
    }

    async fn get_whole(&self, key: &str, max_bytes: u64) -> Result<Object, BucketError> {
        self.allow("read")?;
        self.0.get_whole(key, max_bytes).await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        self.allow("write")?;
        self.0.put(key, bytes).await
    }

    async fn put_if(
        &self,
        key: &str,
        bytes: Bytes,
        expected: Option<&Version>,
    ) -> Result<(), BucketError> {
        match (self.1, expected) {
            (Defect::IgnoresIfNoneMatch, None) | (Defect::IgnoresIfMatch, Some(_)) => {
                self.0.put(key, bytes).await
            }
            _ => self.0.put_if(key, bytes, expected).await,
        }
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Entry>, BucketError> {
        self.allow("list")?;
        if self.1 == Defect::ListsNothing {
            Ok(Vec::new())
        } else {
            self.0.list(prefix, after).await
        }
    }

    async fn delete(&self, key: &str) -> Result<(), BucketError> {
        self.allow("delete")?;
        if self.1 == Defect::DeletesNothing { Ok(()) } else { self.0.delete(key).await }
    }
}

#[tokio::test]
async fn each_defect_is_named_and_the_scratch_key_is_deleted_if_possible() {
    let root = tempfile::tempdir().unwrap();
    let directory = open(&format!("url=file://{}", root.path().display()));
    for (defect, text) in [
        (Defect::IgnoresIfNoneMatch, "accepted a second create"),
        (Defect::IgnoresIfMatch, "accepted a write with a stale version"),
        (Defect::IgnoresRanges, "wrong range"),
        (Defect::ListsNothing, "did not list"),
        (Defect::Denies("write"), "cannot write"),
        (Defect::Denies("read"), "cannot read"),
        (Defect::Denies("list"), "cannot list"),
        (Defect::Denies("delete"), "cannot delete"),
        (Defect::DeletesNothing, "returned a deleted object"),
    ] {
        let error = check(&Unfit(directory.clone(), defect), "1").await.unwrap_err();
        assert_mentions(&error, &[text]);
        let is_left = matches!(defect, Defect::DeletesNothing | Defect::Denies("delete"));
        assert_eq!(directory.list("", None).await.unwrap().len(), usize::from(is_left));
    }
    // What an interrupted check has left does not fail the next one.
    check(&*directory, "1").await.unwrap();

    root.close().unwrap();
    let error = check(&*directory, "1").await.unwrap_err();
    assert!(matches!(error, CheckError::Call(it) if it.failure == Failure::Unavailable));
}
