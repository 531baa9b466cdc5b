//! Tests of both stores. `on_s3` needs the server of `make run NAME=tiered`; the others start what they use.

mod credentials;
mod directory;
mod faulty_servers;
mod mock;
mod on_s3;
mod settings;
mod unfit_stores;

use std::sync::Arc;

use bucket::{Bucket, OpenError};
use config::Settings;

/// Opens a bucket with these lines, each without its `janus.remote.`. The last value applies.
fn try_open(lines: &str) -> Result<Option<Arc<dyn Bucket>>, OpenError> {
    let overrides = Vec::from_iter(lines.lines().map(|it| format!("janus.remote.{}", it.trim())));
    bucket::open(&Settings::from_text("node.id=1", "server.properties", &overrides).unwrap())
}

fn open(lines: &str) -> Arc<dyn Bucket> {
    try_open(lines).unwrap().unwrap()
}

#[track_caller]
fn assert_mentions(error: &impl ToString, parts: &[&str]) {
    let text = error.to_string();
    assert!(parts.iter().all(|it| text.contains(it)), "{text:?} lacks one of {parts:?}");
}
