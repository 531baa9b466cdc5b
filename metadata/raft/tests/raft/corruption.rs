//! Tests that a raft store with corrupted files either opens with every acknowledged commit, or
//! fails to open.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use metadata::{ClusterImage, MetadataStore};
use metadata_raft::{OpenError, RaftConfig, RaftStore};

use crate::crash::{config, wait_for_leader_epoch};
use crate::support::retention_config_record;

type Files = BTreeMap<PathBuf, Vec<u8>>;

const CHECKPOINT: &str = "metadata.checkpoint";

/// Opens a store, commits to it and closes it `runs` times. Returns its files and its final image.
/// Each reopening makes RocksDB move the write-ahead log into table files.
async fn write_store_files(runs: usize, snapshot_after_entries: u64) -> (Files, ClusterImage) {
    let root = tempfile::tempdir().unwrap();
    let mut image = ClusterImage::default();
    for run in 0..runs {
        let store = RaftStore::open(RaftConfig { snapshot_after_entries, ..config(root.path()) })
            .await
            .unwrap();
        let epoch = wait_for_leader_epoch(&store).await;
        for number in 0..10 {
            store
                .commit(epoch, &[retention_config_record(&format!("{run}-{number}"), number)])
                .await
                .unwrap();
        }
        image = store.applied_image().1;
        store.close().await;
    }
    (read_files(root.path(), Path::new("")), image)
}

/// All files that hold state.
fn read_files(root: &Path, below: &Path) -> Files {
    let mut files = Files::new();
    for entry in fs::read_dir(root.join(below)).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let path = below.join(&name);
        if root.join(&path).is_dir() {
            files.extend(read_files(root, &path));
        } else if !["LOG", "LOCK", "log.lock", "OPTIONS", "IDENTITY"]
            .iter()
            .any(|it| name.starts_with(it))
            && !name.ends_with(".tmp")
        {
            files.insert(path.clone(), fs::read(root.join(path)).unwrap());
        }
    }
    files
}

/// Opens a store on these files. Returns its image, and the files after it was closed.
async fn open_store_on_files(files: &Files) -> (Result<ClusterImage, OpenError>, Files) {
    let root = tempfile::tempdir().unwrap();
    for (path, bytes) in files {
        fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
        fs::write(root.path().join(path), bytes).unwrap();
    }
    let image = async {
        let store =
            RaftStore::open(RaftConfig { snapshot_after_entries: 1000, ..config(root.path()) })
                .await?;
        let read = store.read_including_uncommitted();
        store.close().await;
        Ok(read?.1)
    };
    (image.await, read_files(root.path(), Path::new("")))
}

fn newest_wal_bytes(files: &mut Files) -> &mut Vec<u8> {
    files.iter_mut().rfind(|(path, _)| path.extension().is_some_and(|it| it == "log")).unwrap().1
}

/// Corrupts each of the store's files in turn, and reopens the store after each fault. A file is
/// deleted, or gets a bit flip, a truncation or a zeroed tail at up to `places` evenly spaced
/// offsets.
async fn assert_no_corruption_loses_commits(places: usize) {
    for snapshot_after_entries in [1000, 7] {
        let (files, image) = write_store_files(2, snapshot_after_entries).await;
        assert_eq!(open_store_on_files(&files).await.0.unwrap(), image);
        for (path, bytes) in &files {
            let mut cases = vec![("removed", 0, None)];
            for at in (0..bytes.len()).step_by(bytes.len().div_ceil(places).max(1)) {
                let (mut flipped, mut zeroed) = (bytes.clone(), bytes.clone());
                flipped[at] ^= 1 << (at % 8);
                zeroed[at..].fill(0);
                cases.push(("flipped", at, Some(flipped)));
                cases.push(("zeroed", at, Some(zeroed)));
                cases.push(("truncated", at, Some(bytes[..at].to_vec())));
            }
            for (fault, at, changed) in cases {
                let mut corrupt = files.clone();
                corrupt.remove(path);
                corrupt.extend(changed.map(|bytes| (path.clone(), bytes)));
                match open_store_on_files(&corrupt).await.0 {
                    Ok(found) => {
                        assert!(found == image, "{path:?} {fault} at {at}: commits are lost")
                    }
                    Err(OpenError::Corrupt(_) | OpenError::Newer { .. }) => {}
                    Err(error) => panic!("{path:?} {fault} at {at}: {error}"),
                }
            }
        }
    }
}

#[tokio::test]
async fn no_corrupt_file_silently_undoes_a_commit() {
    assert_no_corruption_loses_commits(4).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn soak_no_corrupt_file_silently_undoes_a_commit() {
    assert_no_corruption_loses_commits(100).await;
}

#[tokio::test]
async fn a_corrupt_log_is_rejected_and_left_unchanged_even_without_a_checkpoint() {
    let (mut files, _) = write_store_files(2, 1000).await;
    files.remove(Path::new(CHECKPOINT));
    for at in (0..100).chain([newest_wal_bytes(&mut files).len() / 2]) {
        let mut corrupt = files.clone();
        newest_wal_bytes(&mut corrupt)[at] ^= 0x40;
        let (opened, after) = open_store_on_files(&corrupt).await;
        assert!(matches!(opened, Err(OpenError::Corrupt(_))), "flipped at {at}");
        assert!(after == corrupt);
    }
}

#[tokio::test]
async fn a_missing_log_directory_is_reported_as_corruption() {
    let (mut files, _) = write_store_files(2, 1000).await;
    files.retain(|path, _| !path.starts_with("metadata"));
    let (first, files) = open_store_on_files(&files).await;
    assert!(matches!(first, Err(OpenError::Corrupt(_))));
    assert!(matches!(open_store_on_files(&files).await.0, Err(OpenError::Corrupt(_))));
}

#[tokio::test]
async fn a_torn_write_after_the_last_sync_is_dropped() {
    let (mut files, image) = write_store_files(2, 1000).await;
    let record = newest_wal_bytes(&mut files)[..12].to_vec();
    let half_written = [&record[..], &[0; 4096]].concat();
    for tail in [&record[..3], &record, &half_written, &[0; 4096], &[0xa5; 500]] {
        let mut torn = files.clone();
        newest_wal_bytes(&mut torn).extend(tail);
        let (opened, after) = open_store_on_files(&torn).await;
        assert_eq!(opened.unwrap(), image);
        assert_eq!(open_store_on_files(&after).await.0.unwrap(), image);
        torn.remove(Path::new(CHECKPOINT));
        assert_eq!(open_store_on_files(&torn).await.0.unwrap(), image);
    }
}

/// The checkpoint file records the raft log's last sync. An outdated checkpoint is valid, and
/// occurs after a power failure or after running an older release. A raft log that is behind its
/// checkpoint has lost data, and must be rejected.
#[tokio::test]
async fn a_stale_checkpoint_is_accepted_and_a_stale_log_is_not() {
    let (older, _) = write_store_files(1, 1000).await;
    let (newer, image) = write_store_files(2, 1000).await;
    let with_checkpoint = |mut files: Files, of: &Files| {
        files.extend(of.get(Path::new(CHECKPOINT)).map(|it| (CHECKPOINT.into(), it.clone())));
        files
    };
    assert_eq!(
        open_store_on_files(&with_checkpoint(newer.clone(), &older)).await.0.unwrap(),
        image
    );
    assert!(matches!(
        open_store_on_files(&with_checkpoint(older, &newer)).await.0,
        Err(OpenError::Corrupt(_))
    ));
}
