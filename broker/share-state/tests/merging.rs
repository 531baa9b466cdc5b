//! Compares the merge of stored states with a model that has one entry for each offset.

use std::collections::BTreeMap;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use share_state::{Delivery, RecordState, StoredState};

type Model = (i64, BTreeMap<i64, Delivery>);

fn model() -> impl Strategy<Value = Model> {
    use RecordState::{Acknowledged, Archived, Archiving, Available};
    let state = proptest::sample::select(vec![Available, Acknowledged, Archiving, Archived]);
    let delivery = (1..3_i16, state).prop_map(|(count, state)| Delivery { count, state });
    (-1..10_i64, btree_map(0..20_i64, delivery, 0..15))
}

fn stored((start_offset, offsets): &Model) -> StoredState {
    let ranges = offsets.range(start_offset..).map(|(offset, it)| (*offset..offset + 1, *it));
    StoredState { start_offset: *start_offset, ranges: ranges.collect() }
}

proptest! {
    #[test]
    fn the_order_and_the_repetition_of_writes_do_not_matter(
        writes in vec(model(), 1..5),
        repeated in any::<prop::sample::Index>(),
    ) {
        let mut expected: Model = (-1, BTreeMap::new());
        for (start_offset, offsets) in &writes {
            expected.0 = expected.0.max(*start_offset);
            for (offset, delivery) in offsets {
                let known = expected.1.entry(*offset).or_insert(*delivery);
                *known = *delivery.max(known);
            }
        }
        let mut merged = StoredState::default();
        writes.iter().rev().chain([repeated.get(&writes)]).for_each(|it| merged.merge(&stored(it)));
        prop_assert_eq!(merged, stored(&expected));
    }
}
