//! The replication throttles that Janus sets for its moves, as changes to dynamic configs.
//!
//! They use Kafka's keys, which an operator may also set. So each change records what Janus has
//! added, in the same config resource. The tools and the controller remove exactly that when the
//! move ends.

use std::collections::{BTreeMap, BTreeSet};

/// The topic keys that list the throttled replicas, on the leader and on the follower.
pub const LISTS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// The broker keys of the rates, in the order of [`LISTS`].
pub const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// The topic key that records the entries that Janus added, as `SIDE/PARTITION:BROKER`.
pub const ADDED_ENTRIES: &str = "janus.added.throttled.replicas";
/// The broker key that records the rates that Janus replaced, in the order of [`RATES`], and then the
/// rate that it set. A rate that differs from that one has since been changed by someone else.
pub const REPLACED_RATES: &str = "janus.replaced.throttled.rates";

const SIDES: [&str; 2] = ["leader/", "follower/"];
const NO_RATE: &str = "none";

/// The dynamic configs of one topic or broker.
pub type Values = BTreeMap<String, String>;
/// The keys to change, each with its new value, or `None` to remove it.
pub type Changes = Vec<(&'static str, Option<String>)>;

/// A replica, as a partition number and a broker id.
pub type Entry = (i32, i32);

/// Whether the cluster can record which throttles Janus has set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ownership {
    Recorded,
    /// Apache Kafka. The entries of a partition that a command moves count as its own, and so do
    /// the brokers' own rates.
    Assumed,
}

fn elements<'a>(values: &'a Values, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let list = values.get(key).map_or("", String::as_str);
    list.split(',').map(str::trim).filter(|it| !it.is_empty())
}

fn parse_entry(entry: &str) -> Option<Entry> {
    let (partition, broker) = entry.rsplit('/').next()?.split_once(':')?;
    Some((partition.parse().ok()?, broker.parse().ok()?))
}

/// The entries of one of [`LISTS`] or of [`ADDED_ENTRIES`]. A `*` has none.
pub fn entries<'a>(values: &'a Values, key: &str) -> impl Iterator<Item = Entry> + use<'a> {
    elements(values, key).filter_map(parse_entry)
}

/// A topic's [`LISTS`] and [`ADDED_ENTRIES`], while they are being edited.
struct Lists {
    sides: [BTreeSet<String>; 2],
    added: BTreeSet<String>,
}

impl Lists {
    fn of(values: &Values) -> Self {
        let read = |key| elements(values, key).map(str::to_owned).collect();
        Self { sides: LISTS.map(read), added: read(ADDED_ENTRIES) }
    }

    fn changes_since(self, before: &Values) -> Changes {
        let ([leaders, followers], before) = (self.sides, Self::of(before));
        let lists = [
            (LISTS[0], leaders, &before.sides[0]),
            (LISTS[1], followers, &before.sides[1]),
            (ADDED_ENTRIES, self.added, &before.added),
        ];
        let changed = lists.into_iter().filter(|(_, after, before)| after != *before);
        let join = |list: BTreeSet<String>| Vec::from_iter(list).join(",");
        changed.map(|(key, list, _)| (key, (!list.is_empty()).then(|| join(list)))).collect()
    }
}

/// Adds entries to a topic's lists, in the order of [`LISTS`]. A list that is `*` stays.
pub fn add_entries(topic: &Values, new: &[BTreeSet<Entry>; 2], ownership: Ownership) -> Changes {
    let mut lists = Lists::of(topic);
    for (side, list) in lists.sides.iter_mut().enumerate().filter(|it| !it.1.contains("*")) {
        for (partition, broker) in &new[side] {
            if list.insert(format!("{partition}:{broker}")) && ownership == Ownership::Recorded {
                lists.added.insert(format!("{}{partition}:{broker}", SIDES[side]));
            }
        }
    }
    lists.changes_since(topic)
}

/// Removes Janus's entries for the partitions whose move `has_ended`.
pub fn remove_entries(
    topic: &Values,
    has_ended: impl Fn(i32) -> bool,
    ownership: Ownership,
) -> Changes {
    let mut lists = Lists::of(topic);
    let is_over = |entry: &String| parse_entry(entry).is_some_and(|it| has_ended(it.0));
    let ended = BTreeSet::from_iter(lists.added.extract_if(.., is_over));
    for (list, side) in lists.sides.iter_mut().zip(SIDES) {
        list.retain(|entry| match ownership {
            Ownership::Recorded => !ended.contains(&format!("{side}{entry}")),
            Ownership::Assumed => !is_over(entry),
        });
    }
    lists.changes_since(topic)
}

/// The rates that a broker would have without Janus's, in the order of [`RATES`].
fn rates_of_others(broker: &Values) -> [Option<&str>; 2] {
    let record = Vec::from_iter(elements(broker, REPLACED_RATES));
    [0, 1].map(|side| {
        let current = broker.get(RATES[side]).map(String::as_str);
        let is_own = !record.is_empty() && record.get(2).is_none_or(|it| Some(*it) == current);
        if is_own {
            record.get(side).copied().filter(|it| it.parse::<u64>().is_ok())
        } else {
            current
        }
    })
}

/// Sets both rates of a broker.
pub fn set_rates(broker: &Values, bytes_per_s: u64, ownership: Ownership) -> Changes {
    let mut changes = Vec::from(RATES.map(|key| (key, Some(bytes_per_s.to_string()))));
    if ownership == Ownership::Recorded {
        let replaced = rates_of_others(broker).map(|it| it.unwrap_or(NO_RATE));
        changes.push((REPLACED_RATES, Some(format!("{},{bytes_per_s}", replaced.join(",")))));
    }
    changes.retain(|(key, value)| broker.get(*key) != value.as_ref());
    changes
}

/// Gives a broker the rates back that it had before [`set_rates`].
pub fn restore_rates(broker: &Values, ownership: Ownership) -> Changes {
    if ownership == Ownership::Recorded && !broker.contains_key(REPLACED_RATES) {
        return Vec::new();
    }
    let rates = if ownership == Ownership::Recorded { rates_of_others(broker) } else { [None; 2] };
    let mut changes = Vec::from_iter(RATES.into_iter().zip(rates.map(|it| it.map(Into::into))));
    changes.push((REPLACED_RATES, None));
    changes.retain(|(key, value)| broker.get(*key) != value.as_ref());
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
    }

    fn applied(before: &Values, changes: Changes) -> Values {
        let mut after = before.clone();
        for (key, value) in changes {
            match value {
                Some(value) => after.insert(key.into(), value),
                None => after.remove(key),
            };
        }
        after
    }

    #[test]
    fn an_operators_entries_outlast_a_move_of_the_same_partition() {
        let new = [BTreeSet::from([(0, 1), (0, 2), (1, 1)]), BTreeSet::from([(0, 2)])];
        for own in [values(&[]), values(&[(LISTS[0], "0:1,7:3"), (LISTS[1], "*")])] {
            let moving = applied(&own, add_entries(&own, &new, Ownership::Recorded));
            assert!(new[0].iter().all(|it| entries(&moving, LISTS[0]).any(|entry| entry == *it)));
            let half = applied(&moving, remove_entries(&moving, |it| it != 1, Ownership::Recorded));
            assert_eq!(Vec::from_iter(entries(&half, ADDED_ENTRIES)), [(1, 1)]);
            assert_eq!(applied(&half, remove_entries(&half, |_| true, Ownership::Recorded)), own);
        }
    }

    #[test]
    fn without_a_record_the_entries_of_a_moved_partition_are_removed() {
        let own = values(&[(LISTS[0], "7:3")]);
        let new = [BTreeSet::from([(0, 1)]), BTreeSet::from([(0, 2)])];
        let moving = applied(&own, add_entries(&own, &new, Ownership::Assumed));
        assert_eq!(moving, values(&[(LISTS[0], "0:1,7:3"), (LISTS[1], "0:2")]));
        assert_eq!(
            applied(&moving, remove_entries(&moving, |it| it == 0, Ownership::Assumed)),
            own
        );
    }

    #[test]
    fn an_operators_rate_returns_after_several_commands() {
        for own in [values(&[]), values(&[(RATES[1], "5000")])] {
            assert_eq!(restore_rates(&own, Ownership::Recorded), []);
            let first = applied(&own, set_rates(&own, 1000, Ownership::Recorded));
            let second = applied(&first, set_rates(&first, 2000, Ownership::Recorded));
            assert_eq!(RATES.map(|key| &second[key]), ["2000"; 2]);
            assert_eq!(applied(&second, restore_rates(&second, Ownership::Recorded)), own);
        }
    }

    #[test]
    fn a_rate_that_someone_else_has_changed_or_removed_meanwhile_stays_so() {
        let own = values(&[(RATES[0], "7"), (RATES[1], "7")]);
        let moving = applied(&own, set_rates(&own, 1000, Ownership::Recorded));
        let changed = applied(&moving, vec![(RATES[0], Some("50".into())), (RATES[1], None)]);
        let again = applied(&changed, set_rates(&changed, 2000, Ownership::Recorded));
        for it in [changed, again] {
            assert_eq!(
                applied(&it, restore_rates(&it, Ownership::Recorded)),
                values(&[(RATES[0], "50")])
            );
        }
    }
}
