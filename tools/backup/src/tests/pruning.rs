//! Which copies survive the deletion of old runs.

use super::*;

#[test]
fn the_last_copy_of_a_partition_stays_until_another_part_has_a_later_one() {
    let mut cluster = Fixture::with_scratch();
    fill(cluster.scratch.as_mut().unwrap(), 1, 3);
    fill(&mut cluster.orders, 1, 3);
    cluster.back_up(2, &[SCRATCH]);
    cluster.back_up(1, &[ORDERS, OFFSETS, SCRATCH]);
    for _ in 0..4 {
        cluster.back_up(1, &[ORDERS, OFFSETS]);
        assert_eq!(
            cluster.prune(1, 2).len(),
            usize::from(cluster.part(1).runs().unwrap().len() > 2)
        );
    }
    assert_eq!(cluster.prune(1, 2), ["scratch-0"]);
    let listed = crate::list_runs(&cluster.location).unwrap();
    let shapes = listed.iter().map(|it| (it.replicas, it.is_reduced));
    assert_eq!(Vec::from_iter(shapes), [(1, true), (2, false), (2, false), (1, false)]);
    fs::remove_dir_all(cluster.part(2).path).unwrap();
    assert_eq!(batches_in(&cluster.restore(1).unwrap().join("scratch-0")).len(), 3);

    cluster.back_up(2, &[SCRATCH]);
    assert!(cluster.prune(1, 2).is_empty());
    assert_eq!(cluster.part(1).runs().unwrap().len(), 2);
}

#[test]
fn the_copies_of_a_deleted_topic_go_with_their_runs() {
    let mut cluster = Fixture::with_scratch();
    fill(cluster.scratch.as_mut().unwrap(), 1, 3);
    cluster.back_up(1, &[ORDERS, OFFSETS, SCRATCH]);
    cluster.scratch = None;
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    let open = || BackupSet::open(&cluster.location, None, Some("scratch"));
    assert_eq!(open().unwrap().runs.len(), 1);
    assert!(cluster.prune(1, 1).is_empty());
    assert!(matches!(open(), Err(Error::NoTopic { .. })));
    assert_eq!(cluster.files(1).len(), 3, "the metadata, the list of logs and the manifest");
}

#[test]
fn the_records_that_an_unclean_election_gave_up_stay_and_are_named() {
    let mut cluster = Fixture::with_scratch();
    fill(cluster.scratch.as_mut().unwrap(), 1, 3);
    fill(&mut cluster.orders, 1, 3);
    cluster.back_up(1, &[ORDERS, OFFSETS, SCRATCH]);
    cluster.scratch = Some(open_log(&cluster.root.path().join("emptied")));
    cluster.unclean_epoch = Some(2);
    for _ in 0..3 {
        fill(cluster.scratch.as_mut().unwrap(), 2, 2);
        cluster.back_up(1, &[ORDERS, OFFSETS, SCRATCH]);
        assert_eq!(cluster.prune(1, 1), ["scratch-0"]);
    }
    let warnings = cluster.verify().unwrap().warnings;
    assert!(matches!(&warnings[..], [it] if it.contains("records of scratch-0")), "{warnings:?}");
}

#[test]
fn a_run_that_cannot_be_read_now_is_not_deleted() {
    let mut cluster = Fixture::new();
    (0..2).for_each(|_| _ = cluster.back_up(1, &[ORDERS, OFFSETS]));
    let (image, mut copier) = (ClusterImage::from_records(&cluster.records()), cluster.copier(1));
    let manifest = cluster.files(1).into_iter().find(|it| it.extension().is_some()).unwrap();
    fs::remove_file(&manifest).unwrap();
    std::os::unix::fs::symlink(&manifest, &manifest).unwrap();
    let pruned = crate::prune::prune(&cluster.part(1), 1, &image, &mut copier.objects);
    assert!(matches!(pruned, Err(Error::Io { .. })) && manifest.is_symlink(), "{pruned:?}");
}
