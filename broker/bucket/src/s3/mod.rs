//! A bucket in Amazon S3 or a compatible server.
//!
//! The crate `object_store` signs the requests and parses the responses. `transport` sends them,
//! `credentials` chooses who signs, and `errors` explains a failure.

mod client;
mod credentials;
mod errors;
mod transport;

use std::fmt;
use std::ops::Range;
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use config::Settings;
use futures::StreamExt;
use hyper::StatusCode;
use object_store::aws::AmazonS3;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{GetOptions, GetResult, ObjectStore, ObjectStoreExt, PutMode, UpdateVersion};
use tokio::runtime::{Handle, RuntimeFlavor};

pub(crate) use self::client::SETTINGS;
use self::credentials::Source;
use self::transport::StreamResponse;
use crate::settings::{self, OpenError};
use crate::{Bucket, BucketError, Cause, Entry, Failure, Object, PAGE_KEYS, Version, key, within};

/// Servers parse the bounds of a range as signed 64-bit numbers.
const OFFSET_MAX: u64 = 1 << 62;
/// Hashing a larger object would delay the other tasks of a runtime thread.
const HASH_INLINE_BYTES_MAX: usize = 256 << 10;

pub(crate) struct S3 {
    store: AmazonS3,
    source: Source,
    url: String,
    /// Empty, or ends in `/`.
    prefix: String,
    timeout: Duration,
}

impl S3 {
    pub(crate) fn new(bucket: &str, prefix: &str, settings: &Settings) -> Result<Self, OpenError> {
        let (store, source) = client::build(bucket, settings)?;
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        let url = format!("s3://{bucket}/{prefix}").trim_end_matches('/').to_owned();
        Ok(Self { store, source, url, prefix, timeout: settings::timeout(settings) })
    }

    async fn call<T>(
        &self,
        operation: &'static str,
        key: &str,
        request: impl Future<Output = Result<T, Cause>>,
    ) -> Result<T, BucketError> {
        let call = async {
            // The request finds them in the cache. Asking first shows which server has failed.
            let credentials = self.store.credentials().get_credential().await;
            credentials.map_err(|error| errors::of_credentials(&error, self.source))?;
            request.await
        };
        within(self.timeout, call).await.map_err(|cause| cause.at(operation, &self.url, key))
    }

    fn path(&self, key: &str) -> Result<Path, Cause> {
        key::validate(key)?;
        let path = Path::parse(format!("{}{key}", self.prefix));
        path.map_err(|error| Cause::unavailable(error.to_string()))
    }

    async fn start_get(
        &self,
        path: &Path,
        range: Option<Range<u64>>,
    ) -> object_store::Result<GetResult> {
        let mut options = GetOptions { range: range.map(Into::into), ..Default::default() };
        options.extensions.insert(StreamResponse);
        self.store.get_opts(path, options).await
    }

    async fn write(&self, key: &str, bytes: Bytes, mode: PutMode) -> Result<(), BucketError> {
        self.call("write", key, async {
            let path = self.path(key)?;
            let is_slow_to_sign = bytes.len() > HASH_INLINE_BYTES_MAX
                && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
            let mut put = self.store.put_opts(&path, bytes.into(), mode.into());
            // The first poll hashes the object for the signature.
            let first_poll = std::future::poll_fn(|context| {
                let mut poll = || put.as_mut().poll(context);
                Poll::Ready(if is_slow_to_sign {
                    tokio::task::block_in_place(poll)
                } else {
                    poll()
                })
            });
            match first_poll.await {
                Poll::Ready(result) => result?,
                Poll::Pending => put.await?,
            };
            Ok(())
        })
        .await
    }

    /// A server may return fewer keys than it was asked for, although it has more.
    async fn fill_page(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Entry>, Cause> {
        key::validate_prefix(prefix)?;
        let full_prefix = format!("{}{prefix}", self.prefix);
        if after.is_some_and(|it| it > prefix && !it.starts_with(prefix)) {
            return Ok(Vec::new());
        }
        let offset = after.filter(|it| *it > prefix).map(|it| format!("{}{it}", self.prefix));
        let (mut page, mut page_token) = (Vec::new(), None);
        loop {
            let options = PaginatedListOptions {
                offset: offset.clone().filter(|_| page_token.is_none()),
                max_keys: Some(PAGE_KEYS - page.len()),
                page_token: page_token.clone(),
                ..Default::default()
            };
            let full_prefix = Some(full_prefix.as_str()).filter(|it| !it.is_empty());
            let response = self.store.list_paginated(full_prefix, options).await?;
            page.extend(response.result.objects.iter().filter_map(|object| {
                let key = object.location.as_ref().strip_prefix(&self.prefix)?;
                (key.starts_with(prefix) && Some(key) > after && key::is_valid(key)).then(|| {
                    Entry {
                        key: key.to_owned(),
                        size_bytes: object.size,
                        modified_ms: object.last_modified.timestamp_millis(),
                    }
                })
            }));
            let next = response.page_token.filter(|it| !it.is_empty());
            if next.is_none() || page.len() >= PAGE_KEYS {
                page.sort_by(|a: &Entry, b| a.key.cmp(&b.key));
                page.truncate(PAGE_KEYS);
                return Ok(page);
            }
            if next == page_token {
                return Err(Cause::unavailable("the server repeats a page of the listing"));
            }
            page_token = next;
        }
    }
}

#[async_trait]
impl Bucket for S3 {
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        Ok(self.get_parts(key, &[range.start, range.end]).await?.pop().unwrap_or_default())
    }

    async fn get_parts(&self, key: &str, bounds: &[u64]) -> Result<Vec<Bytes>, BucketError> {
        self.call("read", key, async {
            bounds.windows(2).try_for_each(|it| key::validate_range(&(it[0]..it[1])))?;
            let [start, .., end] = *bounds else { return Ok(Vec::new()) };
            let range = start.min(OFFSET_MAX - 1)..end.min(OFFSET_MAX);
            match self.start_get(&self.path(key)?, Some(range)).await {
                // The object ends before the range.
                Err(it) if errors::status(&it) == Some(StatusCode::RANGE_NOT_SATISFIABLE) => {
                    Ok(vec![Bytes::new(); bounds.len() - 1])
                }
                response => read_body(response?, bounds).await,
            }
        })
        .await
    }

    async fn get_whole(&self, key: &str, max_bytes: u64) -> Result<Object, BucketError> {
        self.call("read", key, async {
            let response = self.start_get(&self.path(key)?, None).await?;
            if response.meta.size > max_bytes {
                return Err(Cause::too_large(response.meta.size, max_bytes));
            }
            let Some(version) = response.meta.e_tag.clone().map(Version) else {
                return Err(Cause::unavailable("the response has no ETag; check the server"));
            };
            let modified_ms = response.meta.last_modified.timestamp_millis();
            let bytes = read_body(response, &[0, u64::MAX]).await?.pop().unwrap_or_default();
            Ok(Object { bytes, version, modified_ms })
        })
        .await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        self.write(key, bytes, PutMode::Overwrite).await
    }

    async fn put_if(
        &self,
        key: &str,
        bytes: Bytes,
        expected: Option<&Version>,
    ) -> Result<(), BucketError> {
        let mode = expected.map_or(PutMode::Create, |it| {
            PutMode::Update(UpdateVersion { e_tag: Some(it.0.clone()), version: None })
        });
        self.write(key, bytes, mode).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Entry>, BucketError> {
        self.call("list", prefix, self.fill_page(prefix, after)).await
    }

    async fn delete(&self, key: &str) -> Result<(), BucketError> {
        self.call("delete", key, async {
            match self.store.delete(&self.path(key)?).await.map_err(Cause::from) {
                Err(cause) if cause.failure == Failure::NotFound => Ok(()),
                deleted => deleted,
            }
        })
        .await
    }
}

/// Omits the client, which holds the credentials.
impl fmt::Debug for S3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3").field("url", &self.url).finish_non_exhaustive()
    }
}

/// Reads exactly the range that the response announces, which lies within the requested one, and cuts
/// it at `bounds`.
async fn read_body(response: GetResult, bounds: &[u64]) -> Result<Vec<Bytes>, Cause> {
    let Range { start, end } = response.range;
    let wrong_length =
        || Cause::unavailable(format!("the response does not have {} bytes", end - start));
    let (mut chunks, mut chunk, mut parts) = (response.into_stream(), Bytes::new(), Vec::new());
    for pair in bounds.windows(2) {
        let length = pair[1].min(end).saturating_sub(pair[0].max(start));
        let (length, mut part) = (usize::try_from(length).unwrap_or(usize::MAX), Vec::new());
        part.try_reserve_exact(length).map_err(|error| Cause::unavailable(error.to_string()))?;
        while part.len() < length {
            if chunk.is_empty() {
                chunk = chunks.next().await.transpose()?.ok_or_else(wrong_length)?;
            }
            part.extend_from_slice(&chunk.split_to(chunk.len().min(length - part.len())));
        }
        parts.push(part.into());
    }
    while chunk.is_empty() {
        let Some(next) = chunks.next().await.transpose()? else { return Ok(parts) };
        chunk = next;
    }
    Err(wrong_length())
}
