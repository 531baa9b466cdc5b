//! Checks that the copied offsets of a group never lead the copied records, and neither do the
//! deletions of its inputs.

use metadata::ClusterImage;

use crate::history::{History, MirrorSpec, Partition};
use crate::judge::{CheckerEvidence, CleanupPolicy, LogId, TransactionalWrite};

impl CheckerEvidence {
    /// Checks an offset that the copy of `group` has in the copy of the partition `of`.
    pub fn check_copied_offset(
        &mut self,
        history: &History,
        image: &ClusterImage,
        (group, of): (&str, &Partition),
        offset: i64,
    ) {
        // A topic that was missing from the metadata is created again, and copied from its start.
        if self.metadata_lost {
            return;
        }
        let Some(mirror) = image.mirror_of(&of.in_target().topic) else { return };
        let input = (mirror.source.topic_id, of.index);
        // A failover raises the offset to the log start offset. It cannot be blamed for inputs that the
        // source deleted before they were copied.
        let held = self.deleted_from_source(input)
            ..self.mirror.observed.copied_end((mirror.topic_id, of.index));
        self.mirror.held_inputs.extend(held.map(|it| (input, it)));
        let start =
            image.partition(&mirror.topic, of.index).map_or(0, |it| it.states.log.deleted_below);
        let is_passed =
            |at: i64| at < offset || at < start && self.mirror.held_inputs.contains(&(input, at));
        let problem = match self.reached_end(history, image, input) {
            Some(end) if end < offset => Some(format!("the copy ends at {end}")),
            _ => self.outputs_of(group, input, &is_passed).find_map(|write| {
                let end = self.reached_end(history, image, write.log)?;
                let at = write.offset.filter(|it| *it >= self.deleted_from_source(write.log))?;
                self.marker_after(write.log, at).is_none_or(|it| end <= it).then(|| {
                    format!("the transaction of its output, record {}, is not copied", write.number)
                })
            }),
        };
        if let Some(problem) = problem {
            let (group, copy) = (MirrorSpec::copy_of(group), of.in_target());
            let what = format!(
                "group {group} has offset {offset} in {copy}, which starts at {start}, but {problem}"
            );
            self.report_violation("mirror-offsets", copy, what);
        }
    }

    /// Checks a copied offset against the end of a copy that `resume` has just truncated. Inputs that the
    /// source has deleted cannot be read again.
    pub fn check_outputs_after_resume(
        &mut self,
        image: &ClusterImage,
        (group, of): (&str, &Partition),
        offset: i64,
        (output, end): (&Partition, i64),
    ) {
        let source_of = |copy: &Partition| {
            let mirror = image.mirror_of(&copy.topic).filter(|it| !it.state.is_promoted())?;
            Some((mirror.source.topic_id, copy.index))
        };
        let Some((input, log)) = source_of(&of.in_target()).zip(source_of(output)) else { return };
        let is_passed = |at| (self.deleted_from_source(input)..offset).contains(&at);
        let missing = self
            .outputs_of(group, input, &is_passed)
            .find(|it| it.log == log && it.offset >= Some(end.max(self.deleted_from_source(log))));
        if let Some(number) = missing
            .map(|it| it.number)
            .filter(|_| !self.metadata_lost && !self.may_have_lost_records(log))
        {
            let what = format!(
                "resume has removed record {number} from {output}, and group {} still has offset {offset}",
                MirrorSpec::copy_of(group)
            );
            self.report_violation("mirror-offsets", output, what);
        }
    }

    /// The offset up to which a source partition has been copied or deleted. `None` if the offsets
    /// need not wait for it, or if retention makes that offset unknown.
    pub(super) fn reached_end(
        &self,
        history: &History,
        image: &ClusterImage,
        source: LogId,
    ) -> Option<i64> {
        let name = image.topic_names.get(&source.0).filter(|it| history.is_mirrored(it))?;
        if history.deletes_topic(name) || CleanupPolicy::of(history, name).expires {
            return None;
        }
        let copied = match image.mirror_of(&MirrorSpec::copy_of(name)) {
            Some(it) if it.state.is_promoted() && self.mirror.is_partly_promoted => return None,
            Some(it) => self.mirror.observed.copied_end((it.topic_id, source.1)),
            None => 0,
        };
        Some(copied.max(self.deleted_from_source(source)))
    }

    /// The writes of the committed transactions that consumed the inputs at the selected offsets.
    fn outputs_of<'a>(
        &'a self,
        group: &'a str,
        input: LogId,
        is_selected: &'a dyn Fn(i64) -> bool,
    ) -> impl Iterator<Item = &'a TransactionalWrite> {
        let transactions = &self.transactions;
        let consuming = transactions.all.iter().filter(move |it| {
            it.committed
                && !it.may_tear
                && !self.exposure.voids_transactions
                && transactions.instances[it.instance].0 == group
                && it.input.is_some_and(|(log, at, _)| log == input && is_selected(at))
        });
        consuming.flat_map(|it| &it.writes)
    }

    /// The offset of the marker that ends the transaction of the source's record at `offset`.
    fn marker_after(&self, source: LogId, offset: i64) -> Option<i64> {
        let log = self.mirror.observed.logs_of(source).next()?;
        let producer_id = log.get(&offset)?.producer_id;
        let mut later = log.range(offset..);
        later.find(|(_, it)| it.is_marker && it.producer_id == producer_id).map(|it| *it.0)
    }
}
