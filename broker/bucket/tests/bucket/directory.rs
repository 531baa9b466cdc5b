//! The bucket in a directory.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bucket::{Bucket, Failure, PAGE_KEYS};
use futures::future::join_all;
use tempfile::tempdir;

use crate::{assert_mentions, open};

fn open_at(root: &Path) -> Arc<dyn Bucket> {
    open(&format!("url=file://{}", root.display()))
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names = Vec::from_iter(entries.map(|it| it.unwrap().file_name().display().to_string()));
    names.sort();
    names
}

async fn keys(bucket: &dyn Bucket, after: Option<&str>) -> Vec<String> {
    bucket.list("", after).await.unwrap().into_iter().map(|it| it.key).collect()
}

#[tokio::test]
async fn a_directory_keeps_the_contract_and_leaves_nothing_behind() {
    let root = tempdir().unwrap();
    bucket::contract::run(&*open_at(root.path())).await;
    assert_eq!(names(root.path()), [".janus"]);
    assert_eq!(names(&root.path().join(".janus/pending")), [""; 0]);
}

#[tokio::test]
async fn a_missing_root_fails_every_call_and_is_not_created() {
    let parent = tempdir().unwrap();
    let bucket = open_at(&parent.path().join("share"));
    for error in [
        bucket.get("a/b", 0..1).await.unwrap_err(),
        bucket.get_whole("a/b", 1).await.unwrap_err(),
        bucket.put("a/b", "x".into()).await.unwrap_err(),
        bucket.put_if("a/b", "x".into(), None).await.unwrap_err(),
        bucket.list("a/", None).await.unwrap_err(),
        bucket.delete("a/b").await.unwrap_err(),
    ] {
        assert_eq!(error.failure, Failure::Unavailable);
        assert_mentions(&error, &["share does not exist", "mount", "janus.remote.url"]);
    }
    assert_eq!(names(parent.path()), [""; 0]);

    fs::create_dir(parent.path().join("share")).unwrap();
    assert_eq!(bucket.get("a/b", 0..1).await.unwrap_err().failure, Failure::NotFound);
}

#[tokio::test]
async fn no_key_leaves_the_root() {
    let parent = tempdir().unwrap();
    let (root, outside) = (parent.path().join("root"), parent.path().join("outside"));
    fs::create_dir(&root).and_then(|()| fs::write(&outside, "kept")).unwrap();
    let bucket = open_at(&root);
    let (absolute, long) = (outside.display().to_string(), "x".repeat(256));
    for key in ["../outside", "a/../../outside", &absolute, "", "a//b", ".janus/locks/0", &long] {
        assert_mentions(&bucket.put(key, "x".into()).await.unwrap_err(), &["key is invalid"]);
        assert_mentions(&bucket.get(key, 0..1).await.unwrap_err(), &["key is invalid"]);
        assert_mentions(&bucket.get_whole(key, 9).await.unwrap_err(), &["key is invalid"]);
        assert_mentions(&bucket.delete(key).await.unwrap_err(), &["key is invalid"]);
        assert_mentions(&bucket.list(&format!("{key}/"), None).await.unwrap_err(), &["invalid"]);
    }
    assert_eq!(fs::read(outside).unwrap(), b"kept");
    assert_eq!(names(&root), [""; 0]);
}

#[tokio::test]
async fn abandoned_writes_are_never_listed_and_are_removed_once_they_are_old() {
    let root = tempdir().unwrap();
    let pending = root.path().join(".janus/pending");
    fs::create_dir_all(&pending).unwrap();
    File::create(pending.join("recent")).unwrap();
    let two_hours_ago = SystemTime::now() - Duration::from_secs(7200);
    File::create(pending.join("old")).unwrap().set_modified(two_hours_ago).unwrap();

    let bucket = open_at(root.path());
    assert_eq!(keys(&*bucket, None).await, [""; 0]);
    bucket.put("key", "x".into()).await.unwrap();
    assert_eq!(names(&pending), ["recent"]);
}

#[tokio::test]
async fn a_listing_is_in_the_order_of_keys_and_passes_any_number_of_empty_directories() {
    let root = tempdir().unwrap();
    for index in 0..=PAGE_KEYS {
        fs::create_dir(root.path().join(format!("0{index}"))).unwrap();
    }
    let bucket = open_at(root.path());
    let all = ["a-b", "a.b/c", "a/b", "a0"];
    for key in all {
        bucket.put(key, "x".into()).await.unwrap();
    }
    assert_eq!(keys(&*bucket, None).await, all);
    assert_eq!(keys(&*bucket, Some("a.b/c")).await, all[2..]);
}

#[tokio::test]
async fn removing_empty_directories_fails_no_concurrent_call() {
    let root = tempdir().unwrap();
    join_all((0..4).map(async |writer| {
        let (bucket, key) = (open_at(root.path()), format!("a/b/c/{writer}"));
        for _ in 0..100 {
            bucket.put(&key, "x".into()).await.unwrap();
            assert!(keys(&*bucket, None).await.contains(&key));
            bucket.delete(&key).await.unwrap();
        }
    }))
    .await;
    assert_eq!(names(root.path()), [".janus"]);
}

/// Runs itself in several processes, each of which increments a counter with conditional puts.
#[tokio::test]
async fn conditional_puts_of_several_processes_lose_no_update() {
    const ROOT: &str = "JANUS_TEST_COUNTER_DIRECTORY";
    const PROCESSES: usize = 4;
    const INCREMENTS: usize = 50;
    let read = async |bucket: &dyn Bucket| {
        let object = bucket.get_whole("counter", 10).await.unwrap();
        (str::from_utf8(&object.bytes).unwrap().parse::<usize>().unwrap(), object.version)
    };
    if let Some(root) = std::env::var_os(ROOT) {
        let (bucket, mut done) = (open_at(root.as_ref()), 0);
        while done < INCREMENTS {
            let (count, version) = read(&*bucket).await;
            match bucket.put_if("counter", (count + 1).to_string().into(), Some(&version)).await {
                Ok(()) => done += 1,
                Err(error) => assert_eq!(error.failure, Failure::Conflict, "{error}"),
            }
        }
        return;
    }
    let root = tempdir().unwrap();
    let bucket = open_at(root.path());
    bucket.put("counter", "0".into()).await.unwrap();
    let children = [(); PROCESSES].map(|()| {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.arg("conditional_puts_of_several_processes").env(ROOT, root.path());
        command.stdout(std::process::Stdio::null()).spawn().unwrap()
    });
    assert_eq!(children.map(|mut it| it.wait().unwrap().success()), [true; PROCESSES]);
    assert_eq!(read(&*bucket).await.0, PROCESSES * INCREMENTS);
}

#[tokio::test]
async fn a_writer_that_hangs_with_its_lock_blocks_no_read_and_no_call_for_ever() {
    let root = tempdir().unwrap();
    open_at(root.path()).put("key", "x".into()).await.unwrap();
    let locks = root.path().join(".janus/locks");
    let lock = File::open(locks.join(&names(&locks)[0])).unwrap();
    lock.lock().unwrap();

    let hasty = open(&format!("url=file://{}\nrequest.timeout.ms=200", root.path().display()));
    let error = hasty.delete("key").await.unwrap_err();
    assert_mentions(&error, &["within 200 ms", "janus.remote.request.timeout.ms"]);
    assert_eq!(open_at(root.path()).get("key", 0..1).await.unwrap(), "x");
}
