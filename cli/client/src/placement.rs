//! Which brokers are to hold which replicas: plans of moves, made from what is there.
//!
//! Plans move as little as they can and keep replicas in different racks where there are racks.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};

/// The replicas of one partition. The first one is the preferred leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// Its topic.
    pub topic: String,
    /// Its number.
    pub partition: i32,
    /// Ids of brokers.
    pub replicas: Vec<i32>,
}

/// The brokers that may get replicas, each with its rack.
pub type Racks = BTreeMap<i32, Option<String>>;

/// Puts partitions onto exactly these brokers. They take turns as preferred leaders.
pub fn place(partitions: &[Placement], to: &[i32]) -> Vec<Placement> {
    let placed = partitions.iter().enumerate().map(|(turn, placement)| {
        let mut replicas = to.to_vec();
        replicas.rotate_left(turn % to.len().max(1));
        Placement { replicas, ..placement.clone() }
    });
    changed(partitions, placed.collect())
}

/// Takes every replica away from a broker. `racks` may still name it.
pub fn drain(partitions: &[Placement], racks: &Racks, leaving: i32) -> Result<Vec<Placement>> {
    let mut racks = racks.clone();
    racks.remove(&leaving);
    let mut load = Load::of(partitions, &racks);
    let mut after = partitions.to_vec();
    for placement in &mut after {
        let Some(at) = placement.replicas.iter().position(|id| *id == leaving) else { continue };
        let Some(heir) = load.best(placement, at) else {
            bail!(
                "{}-{} has replication factor {}, and no other broker is available to replace \
                 broker {leaving}; add a broker first",
                placement.topic,
                placement.partition,
                placement.replicas.len()
            );
        };
        load.replace(placement, at, heir);
    }
    Ok(changed(partitions, after))
}

/// Gives every broker its share of replicas, then of preferred leaders.
pub fn balance(partitions: &[Placement], racks: &Racks) -> Vec<Placement> {
    let mut load = Load::of(partitions, racks);
    let mut after = partitions.to_vec();
    // Each step makes the counts of two brokers more alike, so this ends.
    let mut moved = true;
    while std::mem::take(&mut moved) {
        for placement in &mut after {
            for at in 0..placement.replicas.len() {
                let holder = placement.replicas[at];
                let Some(heir) = load.best(placement, at) else { continue };
                if load.replicas(holder) > load.replicas(heir) + 1 {
                    load.replace(placement, at, heir);
                    moved = true;
                }
            }
        }
    }
    let mut moved = true;
    while std::mem::take(&mut moved) {
        for placement in &mut after {
            let others = 1..placement.replicas.len();
            let Some(at) = others.min_by_key(|at| load.leaders(placement.replicas[*at])) else {
                continue;
            };
            if load.leaders(placement.replicas[0]) > load.leaders(placement.replicas[at]) + 1 {
                load.swap_leader(placement, at);
                moved = true;
            }
        }
    }
    changed(partitions, after)
}

fn changed(before: &[Placement], after: Vec<Placement>) -> Vec<Placement> {
    let pairs = before.iter().zip(after);
    pairs.filter(|(before, after)| *before != after).map(|(_, after)| after).collect()
}

/// How many replicas and preferred leaders each broker has.
struct Load<'a> {
    racks: &'a Racks,
    counts: BTreeMap<i32, (usize, usize)>,
}

impl<'a> Load<'a> {
    fn of(partitions: &[Placement], racks: &'a Racks) -> Self {
        let mut counts: BTreeMap<i32, (usize, usize)> =
            racks.keys().map(|id| (*id, (0, 0))).collect();
        for placement in partitions {
            for (at, id) in placement.replicas.iter().enumerate() {
                let (replicas, leaders) = counts.entry(*id).or_default();
                *replicas += 1;
                *leaders += usize::from(at == 0);
            }
        }
        Self { racks, counts }
    }

    fn replicas(&self, id: i32) -> usize {
        self.counts.get(&id).map_or(0, |it| it.0)
    }

    fn leaders(&self, id: i32) -> usize {
        self.counts.get(&id).map_or(0, |it| it.1)
    }

    /// The broker that should have this replica if somebody else than its holder is to have it: in a rack of
    /// its own, with few replicas, and with few leaders if it is to lead.
    fn best(&self, placement: &Placement, at: usize) -> Option<i32> {
        let rack = |id: &i32| self.racks.get(id).and_then(Option::as_ref);
        let others =
            || placement.replicas.iter().enumerate().filter(|it| it.0 != at).map(|it| it.1);
        let used: BTreeSet<&String> = others().filter_map(rack).collect();
        let shares_rack = |id: &i32| rack(id).is_some_and(|rack| used.contains(rack));
        let free = self.racks.keys().filter(|id| !placement.replicas.contains(id));
        // A rack is not shared for the sake of balance, only for want of another broker.
        let may_share = placement
            .replicas
            .get(at)
            .is_some_and(|it| !self.racks.contains_key(it) || shares_rack(it));
        let free = free.filter(|id| may_share || !shares_rack(id));
        let leaders = |id: i32| if at == 0 { self.leaders(id) } else { 0 };
        free.min_by_key(|id| (shares_rack(id), self.replicas(**id), leaders(**id))).copied()
    }

    fn replace(&mut self, placement: &mut Placement, at: usize, heir: i32) {
        let leads = usize::from(at == 0);
        let holder = std::mem::replace(&mut placement.replicas[at], heir);
        if let Some(count) = self.counts.get_mut(&holder) {
            *count = (count.0 - 1, count.1 - leads);
        }
        let count = self.counts.entry(heir).or_default();
        *count = (count.0 + 1, count.1 + leads);
    }

    fn swap_leader(&mut self, placement: &mut Placement, at: usize) {
        placement.replicas.swap(0, at);
        self.counts.entry(placement.replicas[0]).or_default().1 += 1;
        self.counts.entry(placement.replicas[at]).or_default().1 -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partitions(replicas: &[&[i32]]) -> Vec<Placement> {
        let placement = |(partition, replicas): (usize, &&[i32])| Placement {
            topic: "orders".into(),
            partition: partition as i32,
            replicas: replicas.to_vec(),
        };
        replicas.iter().enumerate().map(placement).collect()
    }

    fn racks(racks: &[(i32, &str)]) -> Racks {
        let rack = |name: &str| Some(name.to_owned()).filter(|name| !name.is_empty());
        racks.iter().map(|(id, name)| (*id, rack(name))).collect()
    }

    /// Replicas and preferred leaders of each broker after a plan.
    fn counts(before: &[Placement], plan: &[Placement], racks: &Racks) -> Vec<(usize, usize)> {
        let mut after = before.to_vec();
        for placement in plan {
            after[placement.partition as usize] = placement.clone();
        }
        for placement in &after {
            let brokers: BTreeSet<&i32> = placement.replicas.iter().collect();
            assert_eq!(brokers.len(), placement.replicas.len(), "{placement:?}");
        }
        Load::of(&after, racks).counts.into_values().collect()
    }

    #[test]
    fn a_topic_is_placed_on_the_brokers_that_are_named() {
        let before = partitions(&[&[1, 2], &[2, 3], &[4, 1]]);
        let plan = place(&before, &[1, 2]);
        let replicas: Vec<&[i32]> = plan.iter().map(|it| &it.replicas[..]).collect();
        // The first one is there already.
        assert_eq!(replicas, [[2, 1], [1, 2]]);
    }

    #[test]
    fn a_drained_broker_has_nothing_and_nobody_else_loses_anything() {
        let racks = racks(&[(1, ""), (2, ""), (3, ""), (4, "")]);
        let before = partitions(&[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[1, 3, 2], &[4, 2, 3]]);
        let plan = drain(&before, &racks, 1).unwrap();
        assert_eq!(plan.len(), 4);
        assert_eq!(plan[0].replicas, [4, 2, 3]);
        assert_eq!(counts(&before, &plan, &racks)[0], (0, 0));
        let three = racks.into_iter().take(3).collect();
        let error = drain(&before[..4], &three, 1).unwrap_err().to_string();
        assert!(error.contains("orders-0 has replication factor 3"), "{error}");
    }

    #[test]
    fn an_empty_broker_gets_its_share_of_replicas_and_leaders() {
        let racks = racks(&[(1, ""), (2, ""), (3, ""), (4, "")]);
        let before = partitions(&[&[1, 2, 3] as &[i32]; 8]);
        let plan = balance(&before, &racks);
        assert_eq!(counts(&before, &plan, &racks), [(6, 2); 4]);
        // Two of its six came from each of the others: nothing else moved.
        let newcomers = plan.iter().filter(|it| it.replicas.contains(&4)).count();
        assert_eq!(newcomers, 6);
    }

    #[test]
    fn replicas_stay_in_different_racks() {
        let racks = racks(&[(1, "a"), (2, "b"), (3, "a"), (4, "b")]);
        let before = partitions(&[&[1, 2] as &[i32]; 6]);
        for placement in balance(&before, &racks) {
            let rack = |at: usize| &racks[&placement.replicas[at]];
            assert_ne!(rack(0), rack(1), "{placement:?}");
        }
        assert_eq!(drain(&before[..1], &racks, 1).unwrap()[0].replicas, [3, 2]);
    }
}
