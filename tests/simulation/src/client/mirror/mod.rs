//! The operator of a mirror, who runs its commands and checks what each of them promises.

mod reading;
mod settle;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use admin_client::{Bootstrap, WaitPolicy};
use metadata::{ClusterImage, Mirror};
use mirror::commands::{MirrorAdmin, ResumePlan};
use mirror::{MirrorError, Selection};
use tokio::time::{sleep, timeout};

use super::{Client, PAUSE};
use crate::history::{MirrorOperation, MirrorSpec, Partition};
use crate::judge::{LogId, is_compacted, now};
use crate::kernel::{MILLISECOND, SECOND, Time};

/// The `--timeout` of the commands.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// The copier and the commands wait this long for a response, as Kafka's clients do by default. So
/// a broker that has lost its power can hold them up for longer than the fault lasts.
const REQUEST_TIMEOUT: Time = 30 * SECOND;

type CommandError = Box<dyn std::error::Error>;

impl Client {
    pub(super) async fn operate_mirror(&mut self, operation: MirrorOperation) {
        let Some(topics) = self.history.mirror.as_ref().map(MirrorSpec::pattern) else { return };
        let outcome = match operation {
            MirrorOperation::Promote { within_ms } => {
                self.promote(&topics, Duration::from_millis(within_ms)).await
            }
            MirrorOperation::Failover => return self.fail_over_all(&topics).await,
            MirrorOperation::Resume { within_ms } => {
                self.resume(&topics, Duration::from_millis(within_ms)).await
            }
            MirrorOperation::AwaitPromotion => {
                while self.history.has_failover() && !self.evidence.borrow().mirror.has_failed_over
                {
                    sleep(PAUSE).await;
                }
                return;
            }
        };
        if let Err(error) = outcome {
            self.log_command(format_args!("{operation}: {error}"));
        }
    }

    /// Runs `janus mirror promote`, and checks that each mirrored partition has every offset that
    /// its source partition had acknowledged before the command started.
    async fn promote(&mut self, topics: &str, within: Duration) -> Result<(), CommandError> {
        let mut promised = Vec::new();
        for mirror in self.mirrors().into_iter().filter(|it| !it.state.is_promoted()) {
            for copy in self.partitions_of(&mirror.topic) {
                let logs = &self.evidence.borrow().logs;
                let source = logs.get(&(mirror.source.topic_id, copy.index));
                let last = source.and_then(|it| it.acknowledged.keys().next_back());
                promised.push((mirror.clone(), copy, last.map_or(0, |it| it + 1)));
            }
        }
        self.evidence.borrow_mut().mirror.may_be_promoted = true;
        let (admin, source) = (self.mirror_admin(topics), self.bootstrap());
        let promoted = timeout(within, admin.promote(&source, &Selection::default())).await;
        self.note_if_partly_promoted();
        promoted??;
        self.evidence.borrow_mut().reached.add("promote");
        self.log_command("promote: done");
        for (mirror, copy, acknowledged_end) in promised {
            let Some(view) = self.read_view_with_retries(&copy).await else { continue };
            let mut evidence = self.evidence.borrow_mut();
            let mut logs = [mirror.topic_id, mirror.source.topic_id].into_iter();
            if !logs.any(|it| evidence.may_have_lost_records((it, copy.index)))
                && !self.history.deletes_topic(&mirror.source.topic)
                && view.start < acknowledged_end
                // A replaced leader that has missed the promotion serves the log without a barrier.
                && view.end < acknowledged_end
            {
                let what = format!(
                    "{copy} was promoted with the end offset {}, although its source had \
                     acknowledged the offsets below {acknowledged_end}",
                    view.end
                );
                evidence.report_violation("mirror-promotion", &copy, what);
            }
        }
        Ok(())
    }

    /// Repeats the failover until the copier has created every topic, and all are promoted.
    async fn fail_over_all(&mut self, topics: &str) {
        let since = now();
        loop {
            let problem = match self.fail_over(topics).await {
                Err(_) if self.mirrors().is_empty() && !self.note_if_partly_promoted() => break,
                Ok(()) if !self.note_if_partly_promoted() => break,
                Ok(()) => "some topics are not mirrored yet".to_owned(),
                Err(error) => error.to_string(),
            };
            self.log_command(format_args!("failover: {problem}"));
            if self.report_if_mirror_overdue(since, &format!("failover: {problem}")) {
                break;
            }
            sleep(5 * PAUSE).await;
        }
        self.evidence.borrow_mut().mirror.has_failed_over = true;
    }

    async fn fail_over(&mut self, topics: &str) -> Result<(), MirrorError> {
        self.evidence.borrow_mut().mirror.may_be_promoted = true;
        let mut read_only = self.mirrors();
        read_only.retain(|it| !it.state.is_promoted());
        let before = self.metadata.image();
        let promotion = self.mirror_admin(topics).failover().await;
        self.note_if_partly_promoted();
        let aborted = promotion?.aborted_transactions.len();
        self.evidence.borrow_mut().reached.add("failover");
        self.log_command(format_args!("failover: done, with {aborted} aborted transactions"));
        for (group, of) in self.history.clone().mirrored_offsets() {
            if let Some(mirror) = read_only.iter().find(|it| *it.source.topic == *of.topic) {
                self.check_offset_after_failover(&before, mirror, group, of).await;
            }
        }
        Ok(())
    }

    /// The group must not skip the first local records, even if the copy had lost some of its own.
    async fn check_offset_after_failover(
        &mut self,
        before: &ClusterImage,
        mirror: &Mirror,
        group: &str,
        of: &Partition,
    ) {
        let (group, copy) = (MirrorSpec::copy_of(group), of.in_target());
        let Ok(Some(offset)) = self.group_offset(&group, &copy).await else { return };
        let Ok(view) = self.read_view(&copy).await else { return };
        // The command cannot know of records that are lost while it runs, or later.
        let unclean_epoch =
            |image: &ClusterImage| image.partition(&mirror.topic, of.index)?.unclean_epoch();
        let mut evidence = self.evidence.borrow_mut();
        if unclean_epoch(before) == self.metadata.with_image(unclean_epoch)
            && !evidence.metadata_lost
            && !evidence.had_unverified_disk
            // The barrier is the last entry, unless a client has not waited for the failover.
            && offset > (view.end - 1).max(view.start)
        {
            let what = format!(
                "after the failover, group {group} has offset {offset} in {copy}, which ends at {}",
                view.end
            );
            evidence.report_violation("mirror-offsets", &copy, what);
        }
    }

    /// Returns whether some topic has yet to be promoted.
    fn note_if_partly_promoted(&self) -> bool {
        let image = self.metadata.image();
        let topics = self.history.mirror.iter().flat_map(|it| &it.topics);
        let promoted = Vec::from_iter(topics.filter_map(|name| {
            match image.mirror_of(&MirrorSpec::copy_of(name)) {
                Some(mirror) => Some(mirror.state.is_promoted()),
                None => self.awaits_copier(name).then_some(false),
            }
        }));
        self.evidence.borrow_mut().mirror.is_partly_promoted |=
            promoted.contains(&true) && promoted.contains(&false);
        promoted.contains(&false)
    }

    /// Whether the copier has yet to create the copy of a topic that has none. It leaves alone one
    /// that was restored from strays.
    fn awaits_copier(&self, topic: &str) -> bool {
        let is_restored = self.evidence.borrow().metadata_lost
            && self.topic_id(&MirrorSpec::copy_of(topic)).is_some();
        self.topic_id(topic).is_some() && !is_restored
    }

    /// Returns whether to give up, because `problem` has lasted too long or the run has failed.
    fn report_if_mirror_overdue(&self, since: Time, problem: &str) -> bool {
        let mut evidence = self.evidence.borrow_mut();
        if evidence.is_overdue_with_grace(since, REQUEST_TIMEOUT) {
            let what = format!("long after the last fault: {problem}");
            evidence.report_violation("mirror-behind", MirrorSpec::PREFIX, what);
        }
        evidence.violation.is_some()
    }

    async fn resume(&mut self, topics: &str, within: Duration) -> Result<(), CommandError> {
        let admin = self.mirror_admin(topics);
        let plan = admin.plan_resume(&self.bootstrap()).await?;
        if plan.topics.is_empty() {
            return Ok(());
        }
        let losses = self.count_losses(&plan);
        let removed = self.read_planned_truncations(&plan).await;
        let is_undisturbed = losses == self.count_losses(&plan);
        self.evidence.borrow_mut().check_mirror_states(&self.history, &self.metadata);
        self.evidence.borrow_mut().mirror.resumes_running += 1;
        self.expect_truncations(&plan);
        let resumed = timeout(within, admin.resume(&plan)).await;
        self.expect_truncations(&plan);
        self.evidence.borrow_mut().check_mirror_states(&self.history, &self.metadata);
        self.evidence.borrow_mut().mirror.resumes_running -= 1;
        resumed??;
        self.check_offsets_after_resume(&plan).await;
        let evidence = &mut *self.evidence.borrow_mut();
        evidence.reached.add("resume");
        evidence.log_event("operator", format!("janus mirror resume: {:?}", plan.truncations));
        if is_undisturbed {
            evidence.mirror.removed.extend(removed);
        }
        Ok(())
    }

    /// A failover right now must find the outputs of the offsets, although some were just removed.
    async fn check_offsets_after_resume(&mut self, plan: &ResumePlan) {
        for (group, of) in self.history.clone().mirrored_offsets() {
            let (name, input) = (MirrorSpec::copy_of(group), of.in_target());
            let Ok(Some(offset)) = self.group_offset(&name, &input).await else { continue };
            for it in plan.truncations.iter().filter(|it| *it.topic != *input.topic) {
                let output = Partition { topic: it.topic.to_string(), index: it.partition };
                let Ok(view) = self.read_view(&output).await else { continue };
                let (image, mut evidence) = (self.metadata.image(), self.evidence.borrow_mut());
                evidence.check_outputs_after_resume(
                    &image,
                    (group, of),
                    offset,
                    (&output, view.end),
                );
            }
        }
    }

    /// Checks that each topic has the records that `janus mirror status` says it has.
    async fn check_ages(&mut self) {
        let Some(topics) = self.history.mirror.as_ref().map(MirrorSpec::pattern) else { return };
        self.evidence.borrow_mut().sample_source_ends(&self.history, &self.metadata.image());
        let asked = now();
        let Ok(Ok(status)) = timeout(5 * PAUSE, self.mirror_admin(&topics).status()).await else {
            return;
        };
        let (image, mut evidence) = (self.metadata.image(), self.evidence.borrow_mut());
        for it in status.topics {
            // The times in the status are rounded to milliseconds.
            let age = it.lag_ms.map(|it| (it.unsigned_abs() + 2) * MILLISECOND);
            if let Some(at) = age.and_then(|it| asked.checked_sub(it)) {
                evidence.check_is_complete_at(&self.history, &image, &it.topic, at);
            }
        }
    }

    /// Changes whenever a partition in `plan` loses records beyond the failure model.
    fn count_losses(&self, plan: &ResumePlan) -> u32 {
        let exposure = &self.evidence.borrow().exposure;
        self.truncated_logs(plan).iter().map(|it| exposure.exemption_change_count(it.0)).sum()
    }

    /// The offset and the unique number of each record that `plan` is going to remove.
    async fn read_planned_truncations(
        &mut self,
        plan: &ResumePlan,
    ) -> Vec<(Partition, BTreeSet<(i64, u64)>)> {
        let mut removed = Vec::new();
        for it in &plan.truncations {
            let copy = Partition { topic: it.topic.to_string(), index: it.partition };
            let Some(view) = self.read_view_with_retries(&copy).await else { continue };
            let mut records = view.lasting_records(is_compacted(&self.history, &copy.topic));
            records.retain(|(offset, _)| (it.from_offset..it.to_offset).contains(offset));
            removed.push((copy, records));
        }
        removed
    }

    /// Suspends the durability check for the partitions that `plan` truncates, because `resume` removes
    /// committed records on purpose.
    fn expect_truncations(&self, plan: &ResumePlan) {
        for (log, topic) in self.truncated_logs(plan) {
            self.evidence.borrow_mut().suspend_durability_check(&self.history, log, &topic);
        }
    }

    fn truncated_logs(&self, plan: &ResumePlan) -> Vec<(LogId, Arc<str>)> {
        let each = plan.truncations.iter();
        each.filter_map(|it| Some(((self.topic_id(&it.topic)?, it.partition), it.topic.clone())))
            .collect()
    }

    fn mirror_admin(&self, topics: &str) -> MirrorAdmin {
        let topics =
            topics.parse::<mirror::Pattern>().expect("topic names are a valid expression").into();
        let policy = WaitPolicy::new(COMMAND_TIMEOUT, |_| {});
        MirrorAdmin::new(MirrorSpec::NAME, topics, &self.bootstrap(), policy)
    }

    fn bootstrap(&self) -> Bootstrap {
        Bootstrap::plaintext(self.wire.addresses().join(","))
    }

    fn mirrors(&self) -> Vec<Arc<Mirror>> {
        self.metadata.with_image(|image| image.mirrored_topics().cloned().collect())
    }

    fn partitions_of(&self, topic: &str) -> Vec<Partition> {
        let count = self.metadata.with_image(|it| it.topics.get(topic).map(|it| it.partitions));
        (0..count.unwrap_or(0)).map(|index| Partition { topic: topic.to_owned(), index }).collect()
    }

    fn log_command(&self, what: impl std::fmt::Display) {
        self.evidence.borrow_mut().log_event("operator", format!("janus mirror {what}"));
    }
}
