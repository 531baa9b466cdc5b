//! Waits until the target has every record that the source has now.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metadata::{Mirror, TopicPartition};
use mirror_protocol::PartitionId;
use mutants::Mutant;
use tokio::time::{Instant, sleep};

use super::Copier;
use super::state::State;
use crate::cluster::{Layout, Located};
use crate::error::{MirrorError, Result};

const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// After this wait, the progress names the partition that is waited for.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// The high watermarks of the source at one time.
pub(super) struct Marks {
    /// By the partitions' names in the target.
    pub(super) ends: BTreeMap<TopicPartition, i64>,
    pending: Vec<(Located, i64)>,
    read_at: Instant,
}

pub(super) enum Wait {
    /// The last stable offsets of the target have reached all marks.
    Reached,
    /// Only these partitions have not. The source has deleted their next records.
    Overrun(Vec<PartitionId>),
    /// The marks may never be reached.
    Void,
    TimedOut,
}

impl Marks {
    /// `None` while some topic is yet to be created or stopped.
    pub(super) async fn read(copier: &Copier, mirrors: &[Mirror]) -> Result<Option<Self>> {
        let layout = copier.source.layout().await?;
        let Some(partitions) = marked_partitions(copier, &layout, mirrors) else { return Ok(None) };
        let (ends, mut pending) = (copier.source.end_offsets(&partitions).await, Vec::new());
        for (partition, end) in partitions.into_iter().zip(ends) {
            let end = end.inspect_err(|_: &MirrorError| {
                copier.state().holds_offsets = Some(in_target(copier, &partition));
            })?;
            pending.push((partition, end));
        }
        let ends = pending.iter().map(|(it, end)| (in_target(copier, it), *end)).collect();
        // An empty partition has nothing to wait for, also before the target has it.
        pending.retain(|(_, end)| *end > 0 && !mutants::active(Mutant::OffsetsBeforeRecords));
        Ok(Some(Self { ends, pending, read_at: Instant::now() }))
    }

    pub(super) async fn wait(
        &mut self,
        copier: &Copier,
        mirrors: &Arc<[Mirror]>,
        limit: Duration,
    ) -> Wait {
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            if let Some(outcome) = self.check(copier, mirrors) {
                return outcome;
            }
            sleep(CHECK_INTERVAL.max(self.read_at.elapsed() / 10).min(REPORT_AFTER / 2)).await;
        }
        Wait::TimedOut
    }

    fn check(&mut self, copier: &Copier, mirrors: &Arc<[Mirror]>) -> Option<Wait> {
        let mut state = copier.state();
        if state.mirrors != *mirrors {
            return Some(Wait::Void);
        }
        self.pending.retain(|(partition, end)| !has_reached(&state, partition, *end));
        let copy_of = |it: &Located| state.pipeline.get(it.id);
        let mut pending = self.pending.iter().map(|it| &it.0);
        // A new leader of the source may never reach the mark of its predecessor.
        if pending.clone().any(|it| copy_of(it).is_some_and(|copy| copy.source.leader != it.leader))
        {
            return Some(Wait::Void);
        }
        let Some(awaited) = pending.rfind(|it| copy_of(it).is_none_or(|it| !it.awaits_restart()))
        else {
            let overrun = Vec::from_iter(self.pending.iter().map(|it| it.0.id));
            return Some(if overrun.is_empty() { Wait::Reached } else { Wait::Overrun(overrun) });
        };
        if self.read_at.elapsed() >= REPORT_AFTER {
            state.holds_offsets = Some(in_target(copier, awaited));
        }
        None
    }
}

fn in_target(copier: &Copier, partition: &Located) -> TopicPartition {
    TopicPartition::new(copier.in_target(&partition.topic), partition.id.index)
}

/// Every partition that the target is meant to have.
fn marked_partitions(copier: &Copier, layout: &Layout, mirrors: &[Mirror]) -> Option<Vec<Located>> {
    let is_known = |name: &Arc<str>| {
        let state = copier.state();
        mirrors.binary_search_by(|it| it.source.topic.cmp(name)).is_ok()
            || state.rejected.contains_key(name)
            || state.finished.contains(name)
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
