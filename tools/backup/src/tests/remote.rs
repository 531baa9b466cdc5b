//! Backups in a bucket: pieces, what a restore downloads, outages and the lease.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bucket::{Bucket, BucketError, Entry, Failure, Version};
use config::Settings;

use super::*;
use crate::lease::Lease;
use crate::objects::REMOTE_PIECE_BYTES;
use crate::prune::delete_unused_objects;
use crate::remote::{Remote, Timing};

const ROOT: &str = "s3://backups/janus";
const PATIENT: Timing = Timing { backoff: Duration::from_millis(1), ..Timing::DEFAULT };
const HASTY: Timing = Timing {
    lease_renewal: Duration::from_millis(100),
    lease_validity: Duration::from_secs(2),
    lease_takeover: Duration::from_secs(3),
    ..PATIENT
};

/// One process's connection to a bucket in a directory.
#[derive(Debug)]
struct Link {
    bucket: Arc<dyn Bucket>,
    /// The operations and keys of the calls so far.
    calls: Mutex<Vec<(&'static str, String)>>,
    /// The calls with these indexes fail.
    outage: Mutex<Range<usize>>,
    /// How many of the next writes take effect, but are reported as failed.
    lost_responses: AtomicUsize,
}

impl Link {
    fn enter(&self, operation: &'static str, key: &str) -> Result<(), BucketError> {
        let mut calls = self.calls.lock().unwrap();
        calls.push((operation, key.into()));
        let is_down = self.outage.lock().unwrap().contains(&(calls.len() - 1));
        if is_down { Err(outage(operation, key)) } else { Ok(()) }
    }

    fn respond(&self, key: &str) -> Result<(), BucketError> {
        let lost = self.lost_responses.try_update(SeqCst, SeqCst, |it| it.checked_sub(1));
        if lost.is_ok() { Err(outage("write", key)) } else { Ok(()) }
    }

    fn fail_from_now(&self, calls: usize) {
        let now = self.calls.lock().unwrap().len();
        *self.outage.lock().unwrap() = now..now.saturating_add(calls);
    }
}

fn outage(operation: &'static str, key: &str) -> BucketError {
    let (location, reason) = (key.into(), "the link is down".into());
    BucketError { failure: Failure::Unavailable, operation, location, reason }
}

#[async_trait]
impl Bucket for Link {
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        self.enter("read", key)?;
        self.bucket.get(key, range).await
    }

    async fn get_whole(&self, key: &str, max_bytes: u64) -> Result<bucket::Object, BucketError> {
        self.enter("read", key)?;
        self.bucket.get_whole(key, max_bytes).await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        self.enter("write", key)?;
        self.bucket.put(key, bytes).await.and_then(|()| self.respond(key))
    }

    async fn put_if(
        &self,
        key: &str,
        bytes: Bytes,
        expected: Option<&Version>,
    ) -> Result<(), BucketError> {
        self.enter("write", key)?;
        self.bucket.put_if(key, bytes, expected).await.and_then(|()| self.respond(key))
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Entry>, BucketError> {
        self.enter("list", prefix)?;
        self.bucket.list(prefix, after).await
    }

    async fn delete(&self, key: &str) -> Result<(), BucketError> {
        self.enter("delete", key)?;
        self.bucket.delete(key).await
    }
}

impl Fixture {
    fn bucket_directory(&self) -> PathBuf {
        self.root.path().join("backup")
    }

    /// Continues as a new process that has the directory of the backup as its bucket.
    fn connect(&mut self, timing: Timing) -> Arc<Link> {
        fs::create_dir_all(self.bucket_directory()).unwrap();
        let text =
            format!("node.id=1\njanus.remote.url=file://{}", self.bucket_directory().display());
        let link = Arc::new(Link {
            bucket: bucket::open(&Settings::from_text(&text, "", &[]).unwrap()).unwrap().unwrap(),
            calls: Mutex::default(),
            outage: Mutex::default(),
            lost_responses: AtomicUsize::new(0),
        });
        let remote = Remote::new(link.clone(), ROOT.into(), timing).unwrap();
        self.location = Location { path: ROOT.into(), remote: Some(Arc::new(remote)) };
        link
    }

    fn lease(&self, broker: i32) -> Result<Lease, Error> {
        self.part(broker).lease(self.location.remote.as_ref().unwrap())
    }

    /// A whole run in a new process.
    fn upload(&mut self, broker: i32, topics: &[Uuid], keep: usize) -> u64 {
        self.connect(PATIENT);
        let _lease = self.lease(broker).unwrap();
        let copied = self.back_up(broker, topics);
        self.prune(broker, keep);
        copied
    }

    /// The keys of a log's pieces in the last run of a part.
    fn keys_of(&self, broker: i32, topic: Uuid) -> Vec<String> {
        let (part, remote) = (self.part(broker), self.location.remote.as_ref().unwrap());
        let (_, logs) = part.read_run(part.newest_run(None).unwrap().unwrap()).unwrap();
        let log = logs.iter().find(|it| it.topic_id == topic).unwrap();
        log.objects().map(|it| remote.key(&part.objects.path(it))).collect()
    }

    fn assert_orders_are_restored(&self, broker: i32) {
        let data = self.restore(broker).unwrap();
        assert!(batches_in(&data.join("orders-0")) == batches_in(self.orders.directory()));
        fs::remove_dir_all(data).unwrap();
    }
}

#[test]
fn a_large_segment_is_cut_into_pieces_that_later_runs_reuse() {
    let mut cluster = Fixture::new();
    let (path, shared) = (cluster.root.path().join("large"), SharedLogResources::new(0, 16));
    cluster.orders = Log::open(&path, LogConfig::KAFKA, shared, Default::default(), 0).unwrap();
    (0..35).for_each(|it| append(&mut cluster.orders, 1, None, None, &vec![it; 1 << 20]));
    let size = cluster.orders.size_bytes();
    assert_eq!(cluster.upload(1, &[ORDERS, OFFSETS], 1), size);
    fill(&mut cluster.orders, 1, 1);
    assert_eq!(cluster.upload(1, &[ORDERS, OFFSETS], 1), cluster.orders.size_bytes() - size);

    let size_of = |key: &String| cluster.bucket_directory().join(key).metadata().unwrap().len();
    let sizes = Vec::from_iter(cluster.keys_of(1, ORDERS).iter().map(size_of));
    assert_eq!(sizes[..2], [size / 35 * 31, size / 35 * 4]);
    assert!(sizes.len() == 3 && sizes[0] <= REMOTE_PIECE_BYTES, "{sizes:?}");
    cluster.connect(PATIENT);
    cluster.assert_orders_are_restored(1);
}

#[test]
fn a_bucket_and_a_directory_have_one_layout_and_old_runs_are_pruned() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 15);
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    cluster.connect(PATIENT);
    cluster.assert_orders_are_restored(1);

    cluster.orders.truncate_to(12, RemovalReason::FailedAppend).unwrap();
    cluster.upload(1, &[ORDERS, OFFSETS], 1);
    cluster.location = cluster.bucket_directory().into();
    assert_eq!(cluster.files(1).len(), 5, "two segments, metadata, a list of logs and a manifest");
    cluster.verify().unwrap();
    cluster.assert_orders_are_restored(1);
}

#[test]
fn a_restore_downloads_one_copy_of_its_own_partitions_and_another_only_if_that_is_corrupt() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 15);
    commit_offset(&mut cluster.offsets, None, "billing", 3);
    let [first, second] = [1, 2].map(|broker| {
        cluster.upload(broker, &[ORDERS, OFFSETS], 1);
        cluster.keys_of(broker, ORDERS)
    });
    let downloads = |link: &Link, keys: &[String]| {
        link.calls.lock().unwrap().iter().filter(|it| keys.contains(&it.1)).count()
    };

    let link = cluster.connect(PATIENT);
    cluster.assert_orders_are_restored(1);
    // Once to verify it before anything is changed, and once to write it.
    assert_eq!([downloads(&link, &first), downloads(&link, &second)], [0, 2 * second.len()]);

    let (link, config) = (cluster.connect(PATIENT), cluster.root.path().join("101.properties"));
    let data = cluster.root.path().join("data-101");
    fs::write(&config, format!("node.id=101\nlog.dirs={}\n", data.display())).unwrap();
    let (set, servers) =
        (cluster.open().unwrap(), Servers::new(None, Some(config.into())).unwrap());
    RestorePlan::new(&set, &servers, &|_, _| ()).unwrap().execute(true, &|_, _| ()).unwrap();
    assert_eq!([downloads(&link, &first), downloads(&link, &second)], [0, 0]);

    let path = cluster.bucket_directory().join(&second[0]);
    let intact = fs::read(&path).unwrap();
    for changed in [Some(vec![0; intact.len()]), Some([&intact[..], b"x"].concat()), None] {
        changed.map_or_else(|| fs::remove_file(&path), |it| fs::write(&path, it)).unwrap();
        let link = cluster.connect(PATIENT);
        cluster.assert_orders_are_restored(1);
        assert_eq!([downloads(&link, &first[..1]), downloads(&link, &first[1..])], [2, 0]);
        let error = cluster.verify().unwrap_err().to_string();
        assert!(error.starts_with(&format!("{ROOT}/{} is corrupt", second[0])), "{error}");
    }
}

#[test]
fn an_outage_at_any_call_fails_a_restore_and_never_counts_as_lost_data() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 15);
    // Without timestamps in its pieces, the restore also reads ranges.
    cluster.back_up(2, &[ORDERS, OFFSETS]);
    cluster.upload(1, &[ORDERS, OFFSETS], 1);
    let link = cluster.connect(PATIENT);
    cluster.assert_orders_are_restored(1);
    let calls = link.calls.lock().unwrap().len();
    for first in 0..calls {
        // The bucket returns as soon as one call has given up.
        *cluster.connect(PATIENT).outage.lock().unwrap() = first..first + 5;
        let restored = cluster.restore_accepting(1, true);
        assert!(matches!(restored, Err(Error::Bucket(_))), "call {first}: {restored:?}");
        let data = cluster.root.path().join("data-1");
        assert!(!data.exists() || data.join(RESTORE_MARKER).exists(), "call {first}");

        *cluster.connect(PATIENT).outage.lock().unwrap() = first..first + 4;
        cluster.assert_orders_are_restored(1);
    }
}

#[test]
fn a_manifest_whose_response_was_lost_keeps_its_objects() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 3);
    let link = cluster.connect(PATIENT);
    link.lost_responses.store(1, SeqCst);
    let (lease, part) = (cluster.lease(1).unwrap(), cluster.part(1));
    let object = cluster.copier(1).objects.add_bytes(b"settings").unwrap();
    let file = crate::manifest::SavedFile { path: "/file".into(), mode: 0, object };
    link.lost_responses.store(usize::MAX, SeqCst);
    part.write_manifest(&Manifest { files: vec![file], ..cluster.manifest() }).unwrap_err();
    link.lost_responses.store(0, SeqCst);
    delete_unused_objects(&part).unwrap_err();
    drop(lease);

    cluster.connect(PATIENT);
    let out = cluster.root.path().join("saved");
    crate::extract_files(&cluster.location, "broker-1", None, &out).unwrap();
    assert_eq!(out.join("file").metadata().unwrap().len(), 8);
}

#[test]
fn a_lease_excludes_other_runs_of_its_part_until_it_is_released() {
    let mut cluster = Fixture::new();
    cluster.connect(HASTY);
    let (lease, first) = (cluster.lease(1).unwrap(), cluster.part(1));
    sleep(HASTY.lease_validity);
    first.write_manifest(&cluster.manifest()).unwrap();

    cluster.connect(HASTY);
    assert!(matches!(cluster.lease(1), Err(Error::Busy { .. })));
    assert!(!cluster.lease(2).unwrap().was_abandoned);
    drop(lease);
    assert!(!cluster.lease(1).unwrap().was_abandoned);
    assert!(first.delete_manifest(cluster.manifest().started()).is_err());
}

#[test]
fn of_runs_that_start_together_one_gets_the_lease() {
    let mut cluster = Fixture::new();
    let racers = [(); 4].map(|()| {
        cluster.connect(HASTY);
        let (part, remote) = (cluster.part(1), cluster.location.remote.clone().unwrap());
        std::thread::spawn(move || part.lease(&remote))
    });
    let leases = racers.map(|it| it.join().unwrap());
    assert_eq!(leases.iter().filter(|it| it.is_ok()).count(), 1, "{leases:?}");
    assert_eq!(leases.iter().filter(|it| matches!(it, Err(Error::Busy { .. }))).count(), 3);
}

#[test]
fn a_run_that_has_lost_its_lease_deletes_no_object_of_the_next() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 3);
    let link = cluster.connect(HASTY);
    let (stalled_lease, stalled) = (cluster.lease(1).unwrap(), cluster.part(1));
    // It knows this object as one that no manifest names.
    cluster.copier(1).copy((ORDERS, 0), &cut(&cluster.orders)).unwrap();
    link.fail_from_now(usize::MAX);
    sleep(HASTY.lease_renewal * 3);

    cluster.connect(HASTY);
    let (start, lease) = (Instant::now(), cluster.lease(1).unwrap());
    assert!(lease.was_abandoned && start.elapsed() >= HASTY.lease_takeover);
    cluster.back_up(1, &[ORDERS, OFFSETS]);

    link.fail_from_now(0);
    sleep(HASTY.lease_renewal * 3);
    let error = delete_unused_objects(&stalled).unwrap_err().to_string();
    assert!(error.contains("could not renew its lease"), "{error}");
    drop(stalled_lease);
    cluster.prune(1, 1);
    cluster.assert_orders_are_restored(1);
}

#[test]
fn a_wrong_location_is_rejected_with_its_remedy() {
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("s3.properties");
    let keys = "janus.remote.endpoint=http://127.0.0.1:9\njanus.remote.credentials=keys\n\
                janus.remote.access.key.id=ID\n";
    let complete = format!("{keys}janus.remote.secret.access.key=hunter2\n");
    for (name, text, expected) in [
        ("s3://backups", None, "needs --s3-config"),
        ("gs://backups", None, "cannot be at gs://"),
        ("backups", Some(&*complete), "needs a backup at s3://"),
        ("s3://ID:hunter2@backups", Some(&complete), "the s3:// URL: it has a user"),
        ("s3://backups", Some(keys), "s3.properties: janus.remote.secret.access.key"),
        ("s3://backups", Some("janus.remote.regoin=x"), "janus.remote.region"),
        ("s3://backups", Some("janus.remote.url=s3://tiers"), "their own bucket"),
    ] {
        fs::write(&config, text.unwrap_or_default()).unwrap();
        let located = Location::new(name.as_ref(), text.map(|_| &*config));
        let Err(Error::Usage(message)) = located else { panic!("{name}: {located:?}") };
        assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
    }

    fs::write(&config, complete).unwrap();
    let location = Location::new("s3://backups/janus/".as_ref(), Some(&config)).unwrap();
    for (tiers, is_shared) in [("s3://backups/tiers", true), ("s3://backups2", false), ("", false)]
    {
        let broker = Settings::from_text(&format!("node.id=1\njanus.remote.url={tiers}"), "", &[]);
        assert_eq!(location.shares_bucket_with(&broker.unwrap()), is_shared, "{tiers}");
    }
}
