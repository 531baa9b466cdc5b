//! Property tests of the assignors.

use proptest::collection::vec;
use proptest::prelude::*;
use uuid::Uuid;

use super::*;

/// Builds an assignor's input. Each subscription is a bit set of topics, and `owners` gives each
/// partition's previous owner.
fn spec(partitions: &[i32], subscriptions: &[u8], owners: &[usize]) -> GroupSpec {
    let topics: Vec<Topic> = (0..)
        .zip(partitions)
        .map(|(n, &partitions)| Topic {
            name: format!("t{n}").into(),
            id: Uuid::from_u128(n),
            partitions,
        })
        .collect();
    let members = subscriptions.iter().enumerate().map(|(index, bits)| {
        let subscribed = topics.iter().filter(|topic| bits & (1 << topic.id.as_u128()) != 0);
        let owned = all_partitions(&topics).zip(owners).filter(|(_, owner)| **owner == index);
        MemberSpec {
            id: format!("m{index}").into(),
            named_topics: Arc::new(subscribed.map(|topic| topic.name.clone()).collect()),
            target: Arc::new(owned.map(|(partition, _)| partition).collect()),
            ..MemberSpec::default()
        }
    });
    GroupSpec { members: members.collect(), topics }
}

fn all_partitions(topics: &[Topic]) -> impl Iterator<Item = (Uuid, i32)> {
    topics.iter().flat_map(|topic| (0..topic.partitions).map(|index| (topic.id, index)))
}

proptest! {
    #[test]
    fn every_partition_goes_to_one_subscriber(
        partitions in vec(1..12, 1..5),
        subscriptions in vec(0..16_u8, 1..7),
        owners in vec(0..8_usize, 0..40),
    ) {
        let spec = spec(&partitions, &subscriptions, &owners);
        for assignor in [Assignor::Uniform, Assignor::Range] {
            let targets = assignor.assign(&spec);
            for partition in all_partitions(&spec.topics) {
                let subscribes = |member: &usize| subscriptions[*member] & (1 << partition.0.as_u128()) != 0;
                let members = 0..targets.len();
                let lowest = members.clone().filter(subscribes).map(|it| targets[it].1.len()).min();
                let owners: Vec<usize> = members.filter(|it| targets[*it].1.contains(&partition)).collect();
                prop_assert_eq!(owners.len(), usize::from(lowest.is_some()));
                prop_assert!(owners.iter().all(subscribes));
                if let (Assignor::Uniform, Some(lowest)) = (assignor, lowest) {
                    prop_assert!(targets[owners[0]].1.len() <= lowest + 1, "a move would improve the balance");
                }
            }
        }
    }

    #[test]
    fn simple_gives_every_partition_a_member_and_every_member_a_partition(
        partitions in vec(1..6, 1..4),
        subscriptions in vec(0..8_u8, 1..20),
        owners in vec(0..20_usize, 0..20),
    ) {
        let mut spec = spec(&partitions, &subscriptions, &owners);
        let targets = Assignor::Simple.assign(&spec);
        let subscribes = |member: usize, topic: Uuid| subscriptions[member] & (1 << topic.as_u128()) != 0;
        for partition in all_partitions(&spec.topics) {
            let is_wanted = (0..targets.len()).any(|it| subscribes(it, partition.0));
            prop_assert_eq!(targets.iter().any(|it| it.1.contains(&partition)), is_wanted);
        }
        for (member, (_, target)) in targets.iter().enumerate() {
            prop_assert!(target.iter().all(|it| subscribes(member, it.0)));
            prop_assert_eq!(target.is_empty(), !spec.topics.iter().any(|it| subscribes(member, it.id)));
            spec.members[member].target = Arc::new(target.clone());
        }
        prop_assert_eq!(Assignor::Simple.assign(&spec), targets, "an assignment is stable");
    }

    #[test]
    fn uniform_moves_the_fewest_partitions(
        partitions in vec(1..12, 1..5),
        members in 1..7_usize,
        owners in vec(0..4_usize, 0..40),
    ) {
        let spec = spec(&partitions, &vec![15; members], &owners);
        let total = all_partitions(&spec.topics).count();
        let (quota, extra) = (total / members, total % members);
        let before = spec.members.iter().map(|member| member.target.len());
        let above_quota = before.clone().filter(|count| *count > quota).count();
        let best = before.map(|count| count.min(quota)).sum::<usize>() + above_quota.min(extra);
        let after = Assignor::Uniform.assign(&spec);
        let kept = after.iter().zip(&spec.members).map(|((_, new), old)| new.intersection(&old.target).count());
        prop_assert_eq!(kept.sum::<usize>(), best);
    }
}

#[test]
fn range_co_partitions_topics_and_puts_static_members_first() {
    let mut spec = spec(&[5, 5], &[3, 3, 3], &[]);
    spec.members[2].instance_id = Some("static".into());
    let indexes = |(_, target): (Name, Partitions)| target.iter().map(|it| it.1).collect();
    let found: Vec<Vec<i32>> = Assignor::Range.assign(&spec).into_iter().map(indexes).collect();
    assert_eq!(found, [vec![2, 3, 2, 3], vec![4, 4], vec![0, 1, 0, 1]]);
}
