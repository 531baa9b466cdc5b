//! Reports to the flight recorder how many partitions cannot be written to.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use imbl::ordmap::DiffItem;
use metadata::{ClusterImage, Partition, effective_min_isr};
use recorder::{Event, MetadataPosition};
use util::locks;

use crate::watch::CommittedImage;

/// Follows the images of one term. Counting may be slow, so other tasks do it, in any order.
pub(crate) struct AvailabilityRecorder {
    default_min_isr: Option<i32>,
    last: Mutex<Option<Counted>>,
}

struct Counted {
    committed: CommittedImage,
    leaderless: usize,
    under_min_isr: usize,
}

impl AvailabilityRecorder {
    /// Starts with the image that the controller has loaded.
    pub(crate) fn begin(default_min_isr: Option<i32>, loaded: CommittedImage) -> Arc<Self> {
        let recorder = Arc::new(Self { default_min_isr, last: Mutex::default() });
        let counting = recorder.clone();
        tokio::spawn(async move { counting.update(loaded) });
        recorder
    }

    pub(crate) fn update(&self, committed: CommittedImage) {
        let mut last = locks::lock(&self.last);
        if last.as_ref().is_some_and(|it| committed.offset <= it.committed.offset) {
            return;
        }
        let leaderless = committed.image.leaderless.len();
        let under_min_isr = self.count_under_min_isr(last.as_ref(), &committed.image);
        let counts = |it: &Counted| (it.leaderless, it.under_min_isr);
        if last.as_ref().map(counts) != Some((leaderless, under_min_isr)) {
            let position =
                MetadataPosition { epoch: committed.epoch.into(), offset: committed.offset };
            recorder::record(Event::PartitionsUnavailable { position, leaderless, under_min_isr });
        }
        *last = Some(Counted { committed, leaderless, under_min_isr });
    }

    fn count_under_min_isr(&self, last: Option<&Counted>, image: &ClusterImage) -> usize {
        if image.under_replicated == 0 {
            return 0;
        }
        let count = |image: &ClusterImage, it: &Partition| {
            let is_short = it.leader.is_some() && it.isr.len() < it.replicas.len();
            usize::from(
                is_short && it.isr.len() < effective_min_isr(image, it, self.default_min_isr),
            )
        };
        let Some(last) = last.filter(|it| !changes_min_isr(&it.committed.image, image)) else {
            return image.partitions.values().map(|it| count(image, it)).sum();
        };
        let before = &*last.committed.image;
        before.partitions.diff(&image.partitions).fold(last.under_min_isr, |sum, it| match it {
            DiffItem::Add(_, new) => sum + count(image, new),
            DiffItem::Remove(_, old) => sum.saturating_sub(count(before, old)),
            DiffItem::Update { old, new } => {
                (sum + count(image, new.1)).saturating_sub(count(before, old.1))
            }
        })
    }
}

fn changes_min_isr(before: &ClusterImage, after: &ClusterImage) -> bool {
    let value = |it: &BTreeMap<String, String>| it.get("min.insync.replicas").cloned();
    before.configs.diff(&after.configs).any(|it| match it {
        DiffItem::Add(_, values) | DiffItem::Remove(_, values) => value(values).is_some(),
        DiffItem::Update { old, new } => value(old.1) != value(new.1),
    })
}
