//! Checks that a mirror stops only for a cause that the history had, and that it does not follow
//! its source again by itself after a metadata recovery.

use metadata::{Mirror, MirrorState, StopReason};

use crate::cluster::MetadataObserver;
use crate::history::{ClientOperation, FaultKind, History};
use crate::judge::{CheckerEvidence, CleanupPolicy};

impl CheckerEvidence {
    pub fn check_mirror_states(&mut self, history: &History, metadata: &MetadataObserver) {
        let (image, generation) = (metadata.image(), metadata.recovered_generation());
        for mirror in image.mirrored_topics() {
            let allowed_in = self.mirror.may_follow_in.entry(mirror.topic_id).or_insert(generation);
            if self.mirror.resumes_running > 0 {
                *allowed_in = generation;
            }
            match mirror.state {
                MirrorState::Following if *allowed_in < generation => {
                    let what = format!(
                        "{} follows its source after a metadata recovery, although nobody resumed it",
                        mirror.topic
                    );
                    self.report_violation("mirror-resumed", &mirror.topic, what);
                }
                MirrorState::Stopped(reason) => {
                    self.reached.add(&format!("mirror-{}", reason.name()));
                    let partitions = image.partitions_of(&mirror.topic).count() as i32;
                    if !self.explains_stop(history, mirror, partitions, reason) {
                        let what = format!("{} is {} without a cause", mirror.topic, mirror.state);
                        self.report_violation("mirror-stopped", &mirror.topic, what);
                    }
                }
                MirrorState::Following | MirrorState::Promoted { .. } => {}
            }
        }
    }

    fn explains_stop(
        &self,
        history: &History,
        mirror: &Mirror,
        partitions: i32,
        reason: StopReason,
    ) -> bool {
        let (name, id) = (&*mirror.source.topic, mirror.source.topic_id);
        match reason {
            StopReason::Diverged => (0..partitions).any(|it| self.may_have_lost_records((id, it))),
            StopReason::Stale => {
                CleanupPolicy::of(history, name).compacts && may_interrupt_copying(history)
            }
            StopReason::Replaced => self.may_be_deleted(id, name) || self.metadata_lost,
            StopReason::Unreadable => history.faults.iter().any(|it| {
                matches!(
                    it.what,
                    FaultKind::Corrupt { .. }
                        | FaultKind::Damage { .. }
                        | FaultKind::DamageFile { .. }
                )
            }),
            StopReason::Unverified => self.metadata_lost,
        }
    }
}

fn may_interrupt_copying(history: &History) -> bool {
    !history.faults.is_empty()
        || history.operations().any(|it| matches!(it, ClientOperation::Move { .. }))
}
