//! The final checks of a run with a mirror. The operator resumes what has stopped. Then each copy
//! must catch up with its source, or be writable and have no open transaction.

use metadata::{Mirror, MirrorState, StopReason};
use tokio::time::sleep;

use super::{COMMAND_TIMEOUT, CommandError};
use crate::client::{Client, PAUSE};
use crate::history::{MirrorSpec, Partition};
use crate::judge::now;

/// How often the operator resumes one topic. A copier may still stop it for what it saw before.
const RESUMES_MAX: u32 = 2;

impl Client {
    pub async fn settle_mirror(&mut self) {
        let history = self.history.clone();
        for topic in history.mirror.iter().flat_map(|it| &it.topics) {
            let mut resumes = 0;
            self.settle(async |it| it.settle_topic(topic, &mut resumes).await).await;
        }
        for (group, of) in history.mirrored_offsets() {
            self.settle(async |it| it.compare_offsets(group, of).await).await;
        }
        for mirror in self.mirrors() {
            // This makes the final consumer read the copy, and the checker compare its replicas.
            for copy in self.partitions_of(&mirror.topic) {
                self.evidence.borrow_mut().partition_entry(mirror.topic_id, &copy);
            }
        }
    }

    async fn settle(
        &mut self,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<(), CommandError>,
    ) {
        let (since, mut pause) = (now(), PAUSE);
        while let Err(problem) = attempt(self).await {
            if self.report_if_mirror_overdue(since, &problem.to_string()) {
                return;
            }
            pause = (pause * 2).min(20 * PAUSE);
            sleep(pause).await;
        }
    }

    async fn settle_topic(&mut self, topic: &str, resumes: &mut u32) -> Result<(), CommandError> {
        self.evidence.borrow_mut().check_mirror_states(&self.history, &self.metadata);
        let name = MirrorSpec::copy_of(topic);
        let Some(mirror) = self.metadata.with_image(|it| it.mirror_of(&name).cloned()) else {
            return match self.awaits_copier(topic) {
                true => Err(format!("{name} is not created").into()),
                false => Ok(()),
            };
        };
        let has_failed_over = self.evidence.borrow().mirror.has_failed_over;
        match mirror.state {
            MirrorState::Following => return self.compare_with_source(&mirror).await,
            MirrorState::Promoted { .. } | MirrorState::Stopped(StopReason::Replaced) => {
                return self.check_idle_copy(&mirror).await;
            }
            // A metadata recovery has undone the promotion.
            MirrorState::Stopped(_) if has_failed_over => self.fail_over(topic).await?,
            MirrorState::Stopped(_) if *resumes < RESUMES_MAX => {
                self.resume(topic, COMMAND_TIMEOUT).await?;
                *resumes += 1;
            }
            MirrorState::Stopped(_) => {}
        }
        Err(format!("{name} is {}", mirror.state).into())
    }

    async fn check_idle_copy(&mut self, mirror: &Mirror) -> Result<(), CommandError> {
        for copy in self.partitions_of(&mirror.topic) {
            let view = self.read_view(&copy).await?;
            let mut evidence = self.evidence.borrow_mut();
            evidence.check_copy(&self.history, mirror, copy.index, &view);
            // Only the transactions that began after the promotion depend on a coordinator.
            let written = evidence.transactions.written_partitions();
            let may_hang = written.contains(&(mirror.topic_id, copy.index))
                && evidence.exposure.voids_transactions;
            if mirror.state.is_promoted() && view.stable < view.end && !may_hang {
                return Err(format!("{copy} has an open transaction at {}", view.stable).into());
            }
        }
        Ok(())
    }

    async fn compare_with_source(&mut self, mirror: &Mirror) -> Result<(), CommandError> {
        let topic = &*mirror.source.topic;
        if self.topic_id(topic) != Some(mirror.source.topic_id) {
            return Err(format!("{} follows a topic that is gone", mirror.topic).into());
        }
        for of in self.partitions_of(topic) {
            let copy = of.in_target();
            let (source, view) = (self.read_view(&of).await?, self.read_view(&copy).await?);
            let mut evidence = self.evidence.borrow_mut();
            evidence.check_copy(&self.history, mirror, of.index, &view);
            if view.end != source.end || view.start < source.start || view.stable < source.stable {
                let [own, theirs] = [&view, &source].map(|it| (it.start, it.stable, it.end));
                let what = "start, last stable and end offset";
                return Err(format!("the {what} of {copy} are {own:?}, not {theirs:?}").into());
            }
            let views = (&view, &source);
            if let Some(it) =
                evidence.find_difference_to_source(&self.history, mirror, of.index, views)
            {
                return Err(format!("{copy} differs from its source: {it}").into());
            }
        }
        let status = self.mirror_admin(topic).status().await?;
        if let Some(it) = status.topics.iter().find(|it| it.lag_records != Some(0)) {
            return Err(
                format!("the status of {} has the lag {:?}", it.topic, it.lag_records).into()
            );
        }
        self.evidence.borrow_mut().reached.add("caught-up");
        Ok(())
    }

    async fn compare_offsets(&mut self, group: &str, of: &Partition) -> Result<(), CommandError> {
        let copy = of.in_target();
        let state = self.metadata.with_image(|it| it.mirror_of(&copy.topic).map(|it| it.state));
        // A transaction that hangs in the source holds the offsets back.
        let may_hang = {
            let evidence = self.evidence.borrow();
            !evidence.transactions.all.is_empty()
                && (evidence.exposure.voids_transactions || evidence.metadata_lost)
        };
        if state != Some(MirrorState::Following) || may_hang {
            return Ok(());
        }
        let Some(offset) = self.group_offset(group, of).await? else { return Ok(()) };
        self.wire.invalidate_metadata(&of.topic);
        let wanted = offset.min(self.latest_offset(of).await?);
        let group = MirrorSpec::copy_of(group);
        match self.group_offset(&group, &copy).await? {
            Some(copied) if copied == wanted => Ok(()),
            copied => Err(format!("group {group} has {copied:?} in {copy}, not {wanted}").into()),
        }
    }
}
