//! Automatic leader rebalancing: moves leadership back to the preferred replicas.

use super::election::{ElectionRules, edit_partition_and_elect};
use super::state::CommandContext;
use crate::Record;

/// Runs preferred leader elections for each broker whose leader imbalance exceeds
/// `imbalance_percentage`. A broker's imbalance is the percentage of partitions that it does not
/// lead, among those for which it is the preferred leader. At most `limit` partitions change their
/// leader.
pub(super) fn balance_leaders(
    state: CommandContext<'_>,
    imbalance_percentage: i32,
    limit: usize,
) -> Vec<Record> {
    let mut records = Vec::new();
    for broker in state.image.by_broker.keys().filter(|id| state.image.is_active(**id)) {
        let preferring =
            || state.image.partitions_on(*broker).filter(|it| it.replicas.first() == Some(broker));
        let misplaced = || preferring().filter(|it| it.leader != Some(*broker));
        let (total, imbalanced) = (preferring().count() as i64, misplaced().count() as i64);
        if imbalanced * 100 <= total * i64::from(imbalance_percentage) {
            continue;
        }
        // Skip partitions that are being reassigned: their replica order is not final.
        let settled = misplaced().filter(|it| !it.is_reassigning());
        let elected = settled.filter_map(|it| {
            let after =
                edit_partition_and_elect(it, ElectionRules::new(state).preferred(), |_| {})?;
            (after.leader == Some(*broker)).then_some(Record::from(after))
        });
        records.extend(elected.take(limit - records.len()));
    }
    records
}
