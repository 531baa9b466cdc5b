//! What a restore says will expire.

use super::*;
use crate::Expiring;

#[test]
fn the_expired_segments_and_the_offsets_of_idle_groups_are_named() {
    const DAY_MS: i64 = 24 * 3_600_000;
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 15);
    let mut recent = BatchBuilder::new(15);
    recent.partition_leader_epoch = 1;
    recent.push_next(3 * DAY_MS, None, Some(b"recent"));
    cluster.orders.append_as_follower(recent.build().unwrap(), 0).unwrap();
    commit_offset(&mut cluster.offsets, None, "nightly", 3);
    cluster.back_up(1, &[ORDERS, OFFSETS]);

    let set = cluster.open().unwrap();
    let selection = Selection::verify(&set, &|_, _| ()).unwrap().0;
    let at = |days: i64, settings: &str| {
        let settings = cluster.machine(1, settings).0.broker.unwrap().load().unwrap();
        let found = Expiring::of_cluster(&selection, Some(&settings), days * DAY_MS).unwrap();
        (found.records.get("orders").map(|it| it[&0]), Vec::from_iter(found.offsets.into_keys()))
    };
    assert_eq!(at(6, ""), (None, vec![]));
    assert_eq!(at(8, ""), (Some((0, 10)), vec!["nightly".into()]));
    assert_eq!(at(11, ""), (Some((0, 16)), vec!["nightly".into()]));
    assert_eq!(at(2, "log.retention.hours=24"), (Some((0, 10)), vec![]));
    assert_eq!(at(2, "offsets.retention.minutes=60"), (None, vec!["nightly".into()]));
}
