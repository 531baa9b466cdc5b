//! Tries every kind of call on a scratch key, so that an unfit store is found before it holds records.
//!
//! It uses no clock and no random number, so the simulation can run it.

use bytes::Bytes;

use crate::{Bucket, BucketError, Failure, Object};

const PREFIX: &str = "checks/";
const FIRST: Bytes = Bytes::from_static(b"first");
const SECOND: Bytes = Bytes::from_static(b"second");
const REJECTED: Bytes = Bytes::from_static(b"rejected");
const OBJECT_BYTES_MAX: u64 = 1024;

/// Why a store cannot be used. Its text contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// A call failed. It names the operation, and the setting or permission to check.
    #[error(transparent)]
    Call(#[from] BucketError),
    #[error(
        "the object store accepted {accepted}, so it cannot keep two writers apart; use a store \
         with conditional writes"
    )]
    NoConditionalWrites { accepted: &'static str },
    #[error("the object store {observed}; use a store with strong read-after-write consistency")]
    Inconsistent { observed: &'static str },
}

/// Proves on the key `checks/{unique}` that the store allows writing, reading, listing and deleting,
/// and that it rejects a second create and a write with a stale version.
///
/// No concurrent check may use the same `unique`. The key is deleted unless the store fails.
pub async fn check(bucket: &dyn Bucket, unique: &str) -> Result<(), CheckError> {
    let key = format!("{PREFIX}{unique}");
    bucket.put(&key, FIRST).await?;
    let checked = check_reads_and_conditions(bucket, &key).await;
    let deleted = bucket.delete(&key).await;
    checked?;
    deleted?;
    match bucket.get_whole(&key, OBJECT_BYTES_MAX).await {
        Err(error) if error.failure == Failure::NotFound => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => Err(CheckError::Inconsistent { observed: "returned a deleted object" }),
    }
}

async fn check_reads_and_conditions(bucket: &dyn Bucket, key: &str) -> Result<(), CheckError> {
    let first = read_back(bucket, key, FIRST).await?;
    require(bucket.get(key, 1..3).await? == FIRST[1..3], "returned the wrong range of an object")?;

    // Starts just below the key, so that the leftovers of other checks cannot fill the page.
    let below = &key[..key.floor_char_boundary(key.len() - 1)];
    let page = bucket.list(PREFIX, Some(below)).await?;
    require(page.iter().any(|it| it.key == key), "did not list a new object")?;

    let created = bucket.put_if(key, REJECTED, None).await;
    require_conflict(created, "a second create of one key (If-None-Match)")?;
    match bucket.put_if(key, SECOND, Some(&first.version)).await {
        Err(error) if error.failure == Failure::Conflict => {
            require(false, "rejected a write with the current version")?;
        }
        replaced => replaced?,
    }
    let replaced = bucket.put_if(key, REJECTED, Some(&first.version)).await;
    require_conflict(replaced, "a write with a stale version (If-Match)")?;
    read_back(bucket, key, SECOND).await.map(drop)
}

async fn read_back(bucket: &dyn Bucket, key: &str, written: Bytes) -> Result<Object, CheckError> {
    match bucket.get_whole(key, OBJECT_BYTES_MAX).await {
        Ok(object) if object.bytes == written => Ok(object),
        Err(error) if !matches!(error.failure, Failure::NotFound | Failure::TooLarge) => {
            Err(error.into())
        }
        _ => Err(CheckError::Inconsistent { observed: "did not return what was just written" }),
    }
}

fn require(holds: bool, observed: &'static str) -> Result<(), CheckError> {
    if holds { Ok(()) } else { Err(CheckError::Inconsistent { observed }) }
}

fn require_conflict(
    result: Result<(), BucketError>,
    accepted: &'static str,
) -> Result<(), CheckError> {
    match result {
        Err(error) if error.failure == Failure::Conflict => Ok(()),
        Err(error) => Err(error.into()),
        Ok(()) => Err(CheckError::NoConditionalWrites { accepted }),
    }
}
