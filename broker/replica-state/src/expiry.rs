//! The rule by which the replicas of a partition agree on what has expired.
//!
//! The leader proposes, and every in-sync follower must agree. A leader without one needs the
//! agreement of any other replica, because its clock may be wrong. A size does not depend on a
//! clock, so it needs no agreement from a replica that cannot be reached.

/// What one other replica would delete. A higher value deletes more.
#[derive(Clone, Copy, Debug)]
pub struct Opinion {
    pub value: i64,
    pub is_in_sync: bool,
    pub is_reachable: bool,
}

/// How much of `proposed` the replicas agree on. `by_size` is the part that no clock has decided.
pub fn agree(proposed: i64, by_size: i64, others: &[Opinion]) -> i64 {
    let value = |it: &Opinion| if it.is_reachable { it.value } else { it.value.max(by_size) };
    let in_sync = others.iter().filter(|it| it.is_in_sync).map(value).min();
    let any = others.iter().map(|it| it.value.max(by_size)).max();
    in_sync.or(any).map_or(proposed, |agreed| agreed.min(proposed))
}

#[cfg(test)]
mod tests {
    use super::*;

    const IN_SYNC: Opinion = Opinion { value: 0, is_in_sync: true, is_reachable: true };
    const SILENT: Opinion = Opinion { is_reachable: false, ..IN_SYNC };
    const DOWN: Opinion = Opinion { is_in_sync: false, ..SILENT };

    fn at(value: i64, opinion: Opinion) -> Opinion {
        Opinion { value, ..opinion }
    }

    #[test]
    fn no_clock_decides_alone_in_a_replicated_partition() {
        assert_eq!(agree(100, 0, &[]), 100);
        assert_eq!(agree(100, 0, &[at(900, IN_SYNC), at(40, IN_SYNC)]), 40);
        assert_eq!(agree(100, 0, &[at(900, IN_SYNC), DOWN]), 100);
        assert_eq!(agree(100, 0, &[at(900, IN_SYNC), SILENT]), 0);
        assert_eq!(agree(100, 0, &[DOWN, DOWN]), 0);
        assert_eq!(agree(100, 0, &[at(70, DOWN), DOWN]), 70);
    }

    #[test]
    fn a_size_needs_only_the_in_sync_replicas_that_can_be_reached() {
        assert_eq!(agree(100, 60, &[DOWN, DOWN]), 60);
        assert_eq!(agree(100, 60, &[SILENT, at(80, IN_SYNC)]), 60);
        assert_eq!(agree(100, 60, &[SILENT, at(10, IN_SYNC)]), 10);
    }
}
