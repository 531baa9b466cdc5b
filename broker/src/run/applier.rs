//! Applies each metadata update to the replicas, then publishes its image to the request handlers.

use std::cmp::Ordering;
use std::sync::Arc;

use metadata::deletion_defaults::broker_settings;
use metadata::{ClusterImage, Record};
use recorder::{Event, MetadataPosition};
use tokio::sync::mpsc;

use super::config_warnings::ConfigWarnings;
use super::usage::FencingObserver;
use crate::broker::Broker;
use crate::clock::monotonic_ms;
use crate::control::{MetadataCheckpoint, MetadataUpdate};
use crate::replica::{RetiredLogCleaner, monitor_halted_followers};
use crate::sizing;

pub(super) struct MetadataApplier {
    pub(super) broker: Arc<Broker>,
    pub(super) fencing: Arc<FencingObserver>,
    pub(super) checkpoint: MetadataCheckpoint,
}

impl MetadataApplier {
    pub(super) async fn run(self, mut updates: mpsc::Receiver<MetadataUpdate>) {
        let (mut first, mut warnings) = (true, ConfigWarnings::default());
        let mut logged_sizes = String::new();
        loop {
            let update = tokio::select! {
                update = updates.recv() => update,
                () = self.broker.replicas.wait_for_offline_retry() => {
                    let image = self.broker.image();
                    let states = self.broker.replicas.apply_metadata_update(&image, &[]).await;
                    self.broker.replicas.on_image_published(states);
                    continue;
                }
            };
            let Some(update) = update else { return };
            let changes_configs = first
                || !update.incremental
                || update.records.iter().any(|it| matches!(it, Record::Config(_)));
            if changes_configs && let Err(error) = self.broker.access.adopt(&update.published.image)
            {
                return tracing::error!("{error}");
            }
            // Remove the clean shutdown markers only now that the controller has accepted this
            // broker. Otherwise a rejected startup would look like a crash to the next one.
            let directories = self.broker.replicas.logs().directories();
            if first
                && let Err(error) =
                    directories.iter().try_for_each(|it| it.remove_clean_shutdown_marker())
            {
                return tracing::error!("cannot remove the clean shutdown marker: {error}");
            }
            let (settings, image) = (&self.broker.settings, &update.published.image);
            for warning in warnings.collect_new_warnings(settings, image, &update.records) {
                tracing::warn!("{warning}");
            }
            if first || update.records.iter().any(|it| matches!(it, Record::Config(_))) {
                let dynamic = broker_settings(settings, image, settings.node_id());
                self.broker.tiers.configure(&dynamic);
                let sizes = sizing::format_threads_and_budgets(&dynamic);
                if sizes != logged_sizes {
                    tracing::info!("threads and memory budgets: {sizes}");
                    logged_sizes = sizes;
                }
            }
            while first && mutants::is_log_recovery_stalled() {
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
            self.apply(update).await;
            if std::mem::take(&mut first) {
                self.complete_recovery();
            }
        }
    }

    async fn apply(
        &self,
        MetadataUpdate { published, records, incremental, encoded }: MetadataUpdate,
    ) {
        let broker = &self.broker;
        let known = broker.image();
        self.fencing.observe(&known, &published.image, incremental);
        broker.replicas.logs().disposer().record_evidence(&published.image, &records, incremental);
        let position = MetadataPosition { epoch: published.epoch.into(), offset: published.offset };
        let applied =
            super::changes::record_leader_and_isr_changes(broker, &known, &records, position);
        let states = broker.replicas.apply_metadata_update(&published.image, &records).await;
        self.count_isr_changes(&known, &records);
        if broker.access.configured_authorizer().is_none()
            && known.acls.is_empty()
            && !published.image.acls.is_empty()
        {
            tracing::warn!(
                "the cluster has ACLs, but this broker does not enforce them; set authorizer.class.name"
            );
        }
        for record in records.iter() {
            if let Record::TopicRemoved(name) = record {
                broker.deleted_topics.insert(name.clone(), monotonic_ms());
            }
        }
        encoded.into_iter().for_each(|delta| self.checkpoint.offer(delta));
        broker.membership.images.publish(published);
        broker.scram_sessions.on_metadata_update(&records, incremental);
        applied.into_iter().for_each(recorder::record);
        broker.replicas.on_image_published(states);
        if records.iter().any(|record| matches!(record, Record::TopicRemoved(_))) {
            broker.groups.topics_deleted();
            broker.share.coordinator().topics_deleted();
        } else if records.iter().any(|record| {
            matches!(
                record,
                Record::Topic(_) | Record::Config(_) | Record::FeatureLevels(_) | Record::Acls(_)
            )
        }) {
            broker.groups.metadata_changed();
        }
    }

    /// Counts the ISR shrinks and expansions of partitions that this broker led before and still
    /// leads.
    fn count_isr_changes(&self, before: &ClusterImage, records: &[Record]) {
        let (me, metrics) = (self.broker.options.id, &self.broker.metrics);
        for record in records {
            let Record::Partition(after) = record else { continue };
            if after.leader != Some(me) {
                continue;
            }
            let before = before.partitions.get(&after.id);
            let Some(before) = before.filter(|it| it.leader == Some(me)) else { continue };
            match after.isr.len().cmp(&before.isr.len()) {
                Ordering::Less => metrics.isr_shrinks.increment(),
                Ordering::Greater => metrics.isr_expands.increment(),
                Ordering::Equal => {}
            }
        }
    }

    /// Completes log recovery. From now on the broker may serve, as long as its disks are writable.
    fn complete_recovery(&self) {
        let (image, replicas) = (self.broker.image(), &self.broker.replicas);
        replicas.complete_recovery(&image);
        let (count, topics) = (replicas.all_open().len(), image.topics.len());
        tracing::info!("recovered: {count} replicas of {topics} topics");
        recorder::record(Event::LogsRecovered { replicas: count });
        tokio::spawn(monitor_halted_followers(replicas.clone(), self.broker.membership.clone()));
        let (images, peer) = (self.broker.membership.images.clone(), replicas.peer_options());
        tokio::spawn(RetiredLogCleaner { replicas: replicas.clone(), images, peer }.run());
        tokio::spawn(super::disks::monitor_log_dirs(
            replicas.clone(),
            self.broker.membership.clone(),
        ));
    }
}
