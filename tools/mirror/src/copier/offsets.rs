//! Copies the groups' offsets, but only after the records that the source had when they were read.
//!
//! An application may have committed an input's offset together with its output. Copied at once, that
//! offset would make it skip the input after a failover, although the output never arrived.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metadata::{Mirror, MirrorState};
use mutants::Mutant;
use tokio::time::{Instant, sleep};

use super::state::State;
use super::{Copier, now, topics};
use crate::cluster::{Committed, Groups, Layout, ListedGroup, Located, PartitionName};
use crate::commands::offsets_in_target;
use crate::error::{MirrorError, Result, quoted};

const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// After this wait, the progress names the partition that the offsets wait for.
const REPORT_AFTER: Duration = Duration::from_secs(2);

pub(super) async fn copy(copier: &Copier) -> Result<()> {
    let outcome = copy_once(copier).await;
    if outcome.is_ok() {
        copier.state().holds_offsets = None;
    }
    outcome
}

async fn copy_once(copier: &Copier) -> Result<()> {
    let (began_ms, mirrors) = (now().unix_ms, copier.state().mirrors.clone());
    if !mirrors.iter().any(|it| it.state.has_source()) || copier.state().source.is_none() {
        return Ok(());
    }
    let SeenGroups { listed, own, failure } = read_and_register_groups(copier, &mirrors).await?;
    let following = Vec::from_iter(mirrors.iter().filter(|it| it.state == MirrorState::Following));
    if following.is_empty() {
        return failure;
    }
    if !differences(offsets_in_target(&listed, &following, |_| Some(i64::MAX)), &own).is_empty() {
        let Some(marks) = wait_for_records(copier, &mirrors).await? else { return failure };
        let changed =
            differences(offsets_in_target(&listed, &following, |it| marks.get(it).copied()), &own);
        if !commit_if_unchanged(copier, &mirrors, &changed).await? {
            return failure;
        }
    }
    failure.inspect(|()| copier.state().offsets_copied_ms = began_ms)
}

struct SeenGroups {
    /// The source's groups.
    listed: BTreeMap<String, ListedGroup>,
    /// Their offsets in the target, before they were registered.
    own: Groups,
    /// An error that affects only some groups, and must not hold up the others.
    failure: Result<()>,
}

/// Commits offset 0 wherever a group has an offset only in the source. That needs no records, and
/// keeps `auto.offset.reset` from skipping any if the target takes over before the real offset arrives.
async fn read_and_register_groups(copier: &Copier, mirrors: &Arc<[Mirror]>) -> Result<SeenGroups> {
    let (mut listed, mut failure) = (BTreeMap::new(), Ok(()));
    for of_broker in copier.source.list_groups(&|it| copier.selects_group(it)).await {
        failure = of_broker.map(|it| listed.extend(it)).and(failure);
    }
    let mirrored = Vec::from_iter(mirrors.iter().filter(|it| it.state.has_source()));
    let used = listed.iter().map(|(name, group)| {
        let partitions = group.offsets.keys().chain(&group.unstable);
        let offsets = partitions.map(|it| (it.clone(), Committed::default())).collect();
        (name.clone(), ListedGroup { offsets, ..ListedGroup::default() })
    });
    let mut missing = offsets_in_target(&used.collect(), &mirrored, |_| Some(0));
    let own = copier.target.offsets_of(&Vec::from_iter(missing.keys().cloned())).await?;
    missing.retain(|group, offsets| {
        offsets.retain(|partition, _| own.get(group).is_none_or(|it| !it.contains_key(partition)));
        !offsets.is_empty()
    });
    if !missing.is_empty() {
        failure = commit_if_unchanged(copier, mirrors, &missing).await.and(failure);
    }
    Ok(SeenGroups { listed, own, failure })
}

/// Commits nothing, and returns false, if a topic has changed its state.
async fn commit_if_unchanged(
    copier: &Copier,
    mirrors: &Arc<[Mirror]>,
    groups: &Groups,
) -> Result<bool> {
    topics::refresh_mirrors(copier).await?;
    if copier.state().mirrors != *mirrors {
        return Ok(false);
    }
    let busy = copier.target.commit(groups).await?;
    let problem = busy.first().map(|it| {
        format!("group {} has members in the target, and keeps its offsets there", quoted(it))
    });
    copier.state().problems.note("groups with members", problem);
    Ok(true)
}

fn differences(mut wanted: Groups, own: &Groups) -> Groups {
    for (group, offsets) in &mut wanted {
        offsets
            .retain(|partition, it| own.get(group).and_then(|own| own.get(partition)) != Some(it));
    }
    wanted.retain(|_, offsets| !offsets.is_empty());
    wanted
}

/// Reads the source's high watermarks, and waits until the target's last stable offsets have reached
/// them. Returns them, or `None` if the round must begin again.
async fn wait_for_records(
    copier: &Copier,
    mirrors: &Arc<[Mirror]>,
) -> Result<Option<BTreeMap<PartitionName, i64>>> {
    let layout = copier.source.layout().await?;
    let Some(partitions) = marked_partitions(copier, &layout, mirrors) else { return Ok(None) };
    let in_target = |it: &Located| {
        PartitionName::new(format!("{}{}", copier.options.prefix, it.topic), it.id.index)
    };
    let mut pending = Vec::with_capacity(partitions.len());
    for (partition, end) in partitions.iter().zip(copier.source.end_offsets(&partitions).await) {
        let end = end.inspect_err(|_: &MirrorError| {
            copier.state().holds_offsets = Some(in_target(partition))
        })?;
        pending.push((partition, end));
    }
    let marks = pending.iter().map(|(it, end)| (it.name(), *end)).collect();
    let (began, mut registered) = (Instant::now(), Instant::now());
    // An empty partition has nothing to wait for, also before the target has it.
    pending.retain(|(_, end)| *end > 0 && !mutants::active(Mutant::OffsetsBeforeRecords));
    loop {
        {
            let mut state = copier.state();
            while pending.pop_if(|(partition, end)| has_reached(&state, partition, *end)).is_some()
            {
            }
            let Some((partition, _)) = pending.last() else { return Ok(Some(marks)) };
            // A new leader of the source may never reach the mark of its predecessor.
            let copy = state.pipeline.get(partition.id);
            if copy.is_some_and(|it| it.source.leader != partition.leader)
                || state.mirrors != *mirrors
            {
                return Ok(None);
            }
            if began.elapsed() >= REPORT_AFTER {
                state.holds_offsets = Some(in_target(partition));
            }
        }
        if registered.elapsed() >= copier.state().round_interval() {
            // This wait has no limit, and new groups appear meanwhile. The next round reports an error.
            read_and_register_groups(copier, mirrors).await.ok();
            registered = Instant::now();
        }
        sleep(CHECK_INTERVAL.max(began.elapsed() / 10).min(REPORT_AFTER / 2)).await;
    }
}

/// Every partition that the target is meant to have. `None` while some topic is yet to be created or
/// stopped.
fn marked_partitions(copier: &Copier, layout: &Layout, mirrors: &[Mirror]) -> Option<Vec<Located>> {
    let is_known = |name: &Arc<str>| {
        mirrors.binary_search_by(|it| it.source.topic.cmp(name)).is_ok()
            || copier.state().rejected.contains_key(name)
    };
    let mut selected =
        layout.topics.iter().filter(|(name, it)| !it.is_internal && copier.selects_topic(name));
    selected.all(|(name, _)| is_known(name)).then_some(())?;
    let each = mirrors
        .iter()
        .filter(|it| it.state.has_source())
        .map(|it| layout.partitions_of(&it.source.topic, it.source.topic_id));
    Some(each.collect::<Option<Vec<_>>>()?.concat())
}

fn has_reached(state: &State, partition: &Located, mark: i64) -> bool {
    state
        .pipeline
        .get(partition.id)
        .is_some_and(|it| it.source.leader.epoch == partition.leader.epoch && it.is_stable_at(mark))
}
