//! Gives each item of a request its own outcome. An item that a response omits has not succeeded.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use futures::future::join_all;

/// Calls `send` with the partitions of each leader, at most `request_size_max` at a time, and
/// returns the outcomes in the order of `partitions`. Unless `send` returns one outcome for each
/// partition that it is given, they fail with `incomplete`. A failed request ends those to its leader.
pub async fn for_each_leader<'a, P, T, E: Clone, F>(
    partitions: &'a [P],
    leader_of: fn(&P) -> i32,
    request_size_max: usize,
    incomplete: E,
    send: impl Fn(i32, Vec<&'a P>) -> F,
) -> Vec<Result<T, E>>
where
    F: Future<Output = Result<Vec<Result<T, E>>, E>>,
{
    let mut by_leader: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
    for (at, partition) in partitions.iter().enumerate() {
        by_leader.entry(leader_of(partition)).or_default().push(at);
    }
    let (send, incomplete) = (&send, &incomplete);
    let leaders = by_leader.into_iter().map(|(leader, indexes)| async move {
        let mut outcomes = Vec::with_capacity(indexes.len());
        for chunk in indexes.chunks(request_size_max) {
            let error = match send(leader, chunk.iter().map(|at| &partitions[*at]).collect()).await
            {
                Ok(sent) if sent.len() == chunk.len() => {
                    outcomes.extend(sent);
                    continue;
                }
                Ok(_) => incomplete.clone(),
                Err(error) => error,
            };
            outcomes.resize_with(indexes.len(), || Err(error.clone()));
            break;
        }
        indexes.into_iter().zip(outcomes)
    });
    let mut outcomes = Vec::from_iter(join_all(leaders).await.into_iter().flatten());
    outcomes.sort_by_key(|(at, _)| *at);
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}

/// Fails if one of the `requested` items is not `answered`. `what` names the operation on it.
pub(crate) fn require_each<T: Ord>(
    requested: impl IntoIterator<Item = T>,
    answered: impl IntoIterator<Item = T>,
    what: impl FnOnce(T) -> String,
) -> Result<()> {
    let answered = BTreeSet::from_iter(answered);
    match requested.into_iter().find(|it| !answered.contains(it)) {
        Some(missing) => bail!("{}: the response does not include it", what(missing)),
        None => Ok(()),
    }
}

/// Like [`require_each`], for a response whose results are matched by their position.
pub(crate) fn require_count(what: &str, requested: usize, answered: usize) -> Result<()> {
    if answered != requested {
        bail!("{what}: the number of results in the response is {answered}, not {requested}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_short_response_fails_only_the_partitions_of_its_leader() {
        let send = |leader, partitions: Vec<&'static i32>| async move {
            let answered = partitions.into_iter().skip(usize::from(leader == 2));
            Ok(answered.map(|it| Ok(*it)).collect())
        };
        let outcomes = for_each_leader(&[10, 20, 11, 21, 12], |it| it / 10, 2, "short", send).await;
        assert_eq!(outcomes, [Ok(10), Err("short"), Ok(11), Err("short"), Ok(12)]);
    }

    #[test]
    fn an_omitted_item_is_an_error() {
        let what = |name| format!("cannot delete {name}");
        require_each(["a", "b"], ["b", "a"], what).unwrap();
        let error = require_each(["a", "b"], ["a", "a"], what).unwrap_err();
        assert_eq!(error.to_string(), "cannot delete b: the response does not include it");
    }
}
