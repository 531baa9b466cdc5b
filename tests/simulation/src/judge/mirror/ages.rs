//! Checks the age that `janus mirror status` reports: a topic has every record that its source had
//! acknowledged that long ago.

use metadata::ClusterImage;

use crate::history::{FaultKind, History};
use crate::judge::{CheckerEvidence, now};
use crate::kernel::Time;

/// The end of a source partition's acknowledged records at one time.
pub(super) struct SourceEnd {
    at: Time,
    offset: i64,
    leader_epoch: i32,
}

impl CheckerEvidence {
    pub fn sample_source_ends(&mut self, history: &History, image: &ClusterImage) {
        for topic in history.topics.iter().filter_map(|it| image.topics.get(&*it.name)) {
            for partition in image.partitions_of(&topic.name) {
                let log = (topic.id, partition.id.partition);
                let last = self.logs.get(&log).and_then(|it| it.acknowledged.keys().next_back());
                let (offset, leader_epoch) = (last.map_or(0, |it| it + 1), partition.leader_epoch);
                let samples = self.mirror.source_ends.entry(log).or_default();
                samples.push(SourceEnd { at: now(), offset, leader_epoch });
            }
        }
    }

    /// Covers the partitions that have always had the same leader, because one that has been replaced
    /// reports an old high watermark.
    pub fn check_is_complete_at(
        &mut self,
        history: &History,
        image: &ClusterImage,
        copy: &str,
        at: Time,
    ) {
        let Some(mirror) = image.mirror_of(copy) else { return };
        if self.metadata_lost
            || history.faults.iter().any(|it| matches!(it.what, FaultKind::Clock { .. }))
        {
            return;
        }
        for index in 0..history.topic(&mirror.source.topic).map_or(0, |it| it.partitions) {
            let log = (mirror.source.topic_id, index);
            let sample =
                self.mirror.source_ends.get(&log).and_then(|it| it.iter().rfind(|it| it.at <= at));
            let Some(wanted) = sample.filter(|it| it.leader_epoch == 0).map(|it| it.offset) else {
                continue;
            };
            self.reached.add("age-checked");
            if let Some(end) = self.reached_end(history, image, log).filter(|it| *it < wanted) {
                let what = format!(
                    "the age of {copy} promises the offsets below {wanted} of partition {index}, which \
                     ends at {end}"
                );
                self.report_violation("mirror-age", copy, what);
            }
        }
    }
}
