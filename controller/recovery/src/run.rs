//! The steps of a recovery, in order. A recovery can be run again after a failure at any step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use metadata::log_election::{self, ElectionDecision};
use metadata::log_report::{LogReport, LogReports};
use metadata::recovery::{RecoveryCommand, RestoreTopic, first_recovered_epoch};
use metadata::{BrokerId, ControllerId, Mode, Uuid};
use metadata_copy::{ImageCopy, Origin};
use serde::Serialize;
use tokio::time::Instant;

use crate::Error;
use crate::access::OmittedAccessChange;
use crate::cluster::{ControllerConnector, add_voter};
use crate::plan::{CopySummary, Options, Plan, WaitingPartition};
use crate::survey::{SurvivingMetadata, wait_for_stable_quorum};
use crate::topics::{OmittedConfig, OmittedTopic, RestoredTopic};

/// How many store generation numbers a recovery skips, so that its new metadata store gets an
/// unused one. Each mode switch uses one number. The surviving servers may have missed one
/// completed switch, and a second may have begun.
const GENERATIONS_SKIPPED: u32 = 2;
/// How long to wait for running brokers to open and report their logs. The controller still elects
/// leaders after this timeout.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
const PARTITIONS_PER_REQUEST: usize = 500;

/// The person or program that runs a recovery.
pub trait Operator {
    /// Shows each new recovery plan to the operator, even a plan that changes nothing.
    fn show(&mut self, _plan: &Plan) {}

    /// Asks the operator whether to carry out the recovery plan. Called before the first change,
    /// and again if newly received metadata changes the plan.
    fn confirm(&mut self, plan: &Plan) -> bool;

    fn report_progress(&mut self, _step: &str) {}
}

/// An [`Operator`] that confirms every plan without asking.
pub struct Unattended;

impl Operator for Unattended {
    fn confirm(&mut self, _: &Plan) -> bool {
        true
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The recovery's outcome: `recovered`, or `waiting` if nothing was changed and partitions wait
    /// for replicas.
    pub result: &'static str,
    pub mode: Mode,
    pub generation: u32,
    pub store_replaced: bool,
    /// Where the recovered copy of the metadata was found, and its offset.
    pub from: String,
    pub offset: u64,
    pub topics: usize,
    pub partitions: usize,
    pub leaderless_partitions: i64,
    pub voters: Vec<ControllerId>,
    /// Controllers that did not respond, and are not members of the new quorum.
    pub given_up: Vec<ControllerId>,
    pub may_be_missing: &'static str,
    pub copies: Vec<CopySummary>,
    pub silent_brokers: Vec<BrokerId>,
    pub restored_topics: Vec<RestoredTopic>,
    pub omitted_topics: Vec<OmittedTopic>,
    pub omitted_configs: Vec<OmittedConfig>,
    pub omitted_access: Vec<OmittedAccessChange>,
    /// Partitions that are still offline.
    pub waiting: Vec<WaitingPartition>,
}

/// Replaces a metadata store that is lost or conflicts with the brokers' metadata, and brings
/// partitions back online.
pub async fn recover(
    cluster: &ControllerConnector,
    options: &Options,
    operator: &mut impl Operator,
) -> Result<Report, Error> {
    let export = image_copy_from_export(cluster, options)?;
    operator.report_progress("checking the controllers");
    let mut recovery =
        Recovery { cluster, options, operator, survey: SurvivingMetadata::gather(cluster).await? };
    let logs = Some(ImageCopy::empty_for_log_recovery(&cluster.cluster_id))
        .filter(|it| Some(it.name()) == options.copy);
    export.into_iter().chain(logs).for_each(|copy| recovery.survey.add(copy));
    recovery.operator.report_progress("collecting the brokers' metadata and logs");
    let mut plan = recovery.collect_and_plan(&[]).await?;
    recovery.operator.show(&plan);
    if !plan.replaces_store && plan.restored_topics.is_empty() {
        if plan.waiting.is_empty() {
            let is_complete = plan.omitted_topics.is_empty()
                && plan.omitted_configs.is_empty()
                && plan.omitted_access.is_empty();
            return Err(Error::NothingLost { active: plan.source.node, is_complete });
        }
        if !options.accept_data_loss {
            return Ok(Report { result: "waiting", ..recovery.report(plan) });
        }
    }
    if !recovery.operator.confirm(&plan) {
        return Err(Error::Declined);
    }
    // Recompute the recovery plan, because the cluster may have changed while the operator was
    // deciding whether to confirm it.
    plan = recovery.replan_and_reconfirm(&plan).await?;
    if plan.replaces_store {
        plan = recovery.replace_store(plan).await?;
    } else {
        recovery.restore_topics_and_clear_isrs(&plan).await?;
    }
    recovery.operator.report_progress("electing leaders from the replicas' logs");
    let waiting = recovery.elect_leaders(&plan).await?;
    Ok(Report { waiting, ..recovery.report(plan) })
}

fn image_copy_from_export(
    cluster: &ControllerConnector,
    options: &Options,
) -> Result<Option<ImageCopy>, Error> {
    let Some(export) = &options.export else { return Ok(None) };
    let cluster_id = export.image.cluster_id.as_deref().unwrap_or_default();
    if cluster_id != cluster.cluster_id {
        return Err(Error::ForeignExport {
            name: export.name.clone(),
            cluster_id: cluster_id.into(),
        });
    }
    Ok(Some(ImageCopy::new(Origin::Export, -1, export.position, Arc::new(export.image.clone()))))
}

struct Recovery<'a, O> {
    cluster: &'a ControllerConnector,
    options: &'a Options,
    operator: &'a mut O,
    survey: SurvivingMetadata,
}

impl<O: Operator> Recovery<'_, O> {
    async fn collect_and_plan(&mut self, silent: &[BrokerId]) -> Result<Plan, Error> {
        let was_active = self.survey.quorum.active_controller().is_some();
        self.survey.collect_broker_copies(self.cluster, silent).await?;
        if was_active && self.survey.quorum.active_controller().is_none() {
            // Wait for any controller election, so that a failover is not mistaken for a lost
            // store.
            self.survey.quorum = wait_for_stable_quorum(self.cluster).await?;
            self.survey.collect_broker_copies(self.cluster, silent).await?;
        }
        self.survey.read_stores(self.cluster).await?;
        let controllers: Vec<ControllerId> = self.cluster.controllers.keys().copied().collect();
        Plan::new(&self.survey, &controllers, self.options.copy.as_deref())
    }

    /// Collects the copies of the metadata again, and asks the operator again if the plan changes.
    async fn replan_and_reconfirm(&mut self, confirmed: &Plan) -> Result<Plan, Error> {
        let plan = self.collect_and_plan(&confirmed.silent_brokers).await?;
        if !plan.is_covered_by(confirmed) {
            self.operator.show(&plan);
            if !self.operator.confirm(&plan) {
                return Err(Error::Declined);
            }
        }
        Ok(plan)
    }

    async fn replace_store(&mut self, confirmed: Plan) -> Result<Plan, Error> {
        let (cluster, running) = (self.cluster, self.survey.quorum.running_controllers());
        let first = *running.first().ok_or(Error::NoController)?;
        let used = self.survey.quorum.highest_generation();
        // Fence the old metadata store, so that it commits nothing even if it comes back online.
        // The metadata that `replan_and_reconfirm` collects below is then final.
        cluster.abandon_stores(&running, next_generation(&self.survey, used)).await?;
        self.survey.quorum.0.values_mut().for_each(|(_, mode)| mode.active = false);
        let plan = self.replan_and_reconfirm(&confirmed).await?;
        let (generation, running) =
            (next_generation(&self.survey, used), self.survey.quorum.running_controllers());
        cluster.abandon_stores(&running, generation).await?;

        self.operator.report_progress(&format!("bootstrapping a new quorum on controller {first}"));
        let image = Arc::new(plan.image.clone());
        let copy = ImageCopy::new(Origin::Export, -1, plan.source.position, image);
        cluster.bootstrap_quorum(first, generation, &copy).await?;
        for id in running.into_iter().filter(|id| *id != first) {
            self.operator.report_progress(&format!("adding controller {id} to the quorum"));
            add_voter(cluster, id).await?;
        }
        Ok(plan)
    }

    async fn restore_topics_and_clear_isrs(&mut self, plan: &Plan) -> Result<(), Error> {
        let (active, image) = (plan.source.node, &plan.image);
        let now = util::clock::unix_time();
        let epoch = first_recovered_epoch(plan.source.position.epoch.generation, now);
        for topic in &plan.restored_topics {
            let request = RestoreTopic { epoch, ..topic.request.clone() };
            self.cluster.submit_recovery_step(active, RecoveryCommand::Restore(request)).await?;
        }
        if !self.options.accept_data_loss {
            return Ok(());
        }
        let reports = self.survey.log_reports();
        for WaitingPartition { topic, partition, .. } in &plan.waiting {
            // Clear the ISR and ELR to allow an unclean election, but only if a replica is running.
            if let Some(state) = image.partition(topic, *partition)
                && !state.awaits_log_ends()
                && state.replicas.iter().any(|id| reports.contains_key(id))
            {
                let (topic_id, partition_epoch) = (image.topics[topic].id, state.partition_epoch);
                let step =
                    RecoveryCommand::ClearIsr { topic_id, partition: *partition, partition_epoch };
                self.cluster.submit_recovery_step(active, step).await?;
            }
        }
        Ok(())
    }

    /// Waits for the clean leader elections, which the controller performs by itself. Also requests
    /// the unclean elections that the operator has accepted. Returns the partitions that remain
    /// offline.
    async fn elect_leaders(&mut self, plan: &Plan) -> Result<Vec<WaitingPartition>, Error> {
        let (accept, silent) = (self.options.accept_data_loss, &plan.silent_brokers);
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        loop {
            self.cluster.wait_for_active().await?;
            self.survey.collect_broker_copies(self.cluster, silent).await?;
            let is_late = Instant::now() >= deadline;
            let (active, image) = match self.survey.served_image() {
                Some(served) => (served.node, served.image.clone()),
                None if is_late => return Err(Error::NoActiveController),
                None => continue,
            };
            let reports = self.survey.log_reports();
            let (mut waiting, mut electable, mut is_pending) = (Vec::new(), Vec::new(), false);
            for partition in image.leaderless.iter().filter_map(|id| image.partitions.get(id)) {
                let Some(topic) = image.topics.get(&partition.id.topic) else { continue };
                let elect =
                    |unclean| log_election::elect(&image, topic.id, partition, &reports, unclean);
                let mut is_accepted = false;
                let verdict = match partition.needs_log_reports().then(|| elect(false)) {
                    Some(ElectionDecision::Blocked(brokers))
                        if accept
                            && partition.awaits_log_ends()
                            && plan.announced_log_loss(partition, &brokers) =>
                    {
                        is_accepted = true;
                        elect(true)
                    }
                    Some(verdict) => verdict,
                    None => ElectionDecision::Blocked(
                        partition.isr.iter().chain(&partition.elr).copied().collect(),
                    ),
                };
                let brokers = match verdict {
                    ElectionDecision::Change(_) => {
                        is_pending = true;
                        electable.extend(is_accepted.then_some((topic.id, partition.id.partition)));
                        partition.replicas.clone()
                    }
                    ElectionDecision::Pending(brokers) => {
                        // Keep polling if a broker that the election waits for is running. Also
                        // keep polling if the operator accepts data loss, because an unclean
                        // election must wait until unresponsive brokers are fenced.
                        is_pending |= accept || brokers.iter().any(|id| reports.contains_key(id));
                        brokers
                    }
                    ElectionDecision::Blocked(brokers) => brokers,
                };
                waiting.push(WaitingPartition::new(partition, brokers.to_vec()));
            }
            if is_late || !is_pending {
                return Ok(waiting);
            }
            for partitions in electable.chunks(PARTITIONS_PER_REQUEST) {
                self.cluster
                    .submit_recovery_step(active, unclean_election_step(partitions, &reports))
                    .await?;
            }
        }
    }

    fn report(&self, plan: Plan) -> Report {
        let (quorum, source) = (&self.survey.quorum, &plan.source);
        let export = self.options.export.as_ref().filter(|_| source.origin == Origin::Export);
        let hint = quorum.hints().max_by_key(|hint| hint.generation);
        let active = quorum.active_controller();
        Report {
            result: "recovered",
            mode: hint.map_or(Mode::Raft, |hint| hint.home.mode()),
            generation: quorum.highest_generation(),
            store_replaced: plan.replaces_store,
            from: export.map_or_else(|| source.describe_origin(), |it| it.name.clone()),
            offset: source.position.offset,
            topics: plan.image.topics.len(),
            partitions: plan.image.partitions.len(),
            leaderless_partitions: active.map_or(-1, |it| it.leaderless_partitions),
            voters: quorum.voters(),
            given_up: if plan.replaces_store { plan.silent_controllers } else { Vec::new() },
            may_be_missing: match source.origin {
                _ if !plan.replaces_store => "no metadata: the store was kept",
                Origin::Broker => "metadata changes that no responding broker had received",
                Origin::Logs => {
                    "all dynamic configuration, users, ACLs and quotas, and the logs of brokers that were not running"
                }
                Origin::Export => "metadata changes since the export was made",
                _ => "metadata changes that only lost or silent servers had",
            },
            copies: plan.copies,
            silent_brokers: plan.silent_brokers,
            restored_topics: plan.restored_topics,
            omitted_topics: plan.omitted_topics,
            omitted_configs: plan.omitted_configs,
            omitted_access: plan.omitted_access,
            waiting: plan.waiting,
        }
    }
}

/// Returns an unused generation number for the metadata store that the recovery creates. `used` is
/// the highest one that the controllers knew before the recovery.
pub(crate) fn next_generation(survey: &SurvivingMetadata, used: u32) -> u32 {
    let generations = survey.non_empty_copies().flat_map(|copy| {
        [copy.position.epoch.generation, copy.image.mode.as_ref().map_or(0, |it| it.generation)]
    });
    generations.fold(used, u32::max).saturating_add(GENERATIONS_SKIPPED)
}

fn unclean_election_step(partitions: &[(Uuid, i32)], reports: &LogReports) -> RecoveryCommand {
    let excerpt = |report: &LogReport| {
        let logs = partitions.iter().filter_map(|key| Some((*key, report.logs.get(key)?.clone())));
        Arc::new(LogReport { broker_epoch: report.broker_epoch, logs: BTreeMap::from_iter(logs) })
    };
    RecoveryCommand::Elect {
        partitions: BTreeSet::from_iter(partitions.iter().copied()),
        reports: reports.iter().map(|(id, report)| (*id, excerpt(report))).collect(),
        accept_data_loss: true,
    }
}
