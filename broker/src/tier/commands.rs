//! Answers `janus tier`, which has no credentials for the bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::setting;
use futures::{StreamExt, TryStreamExt, stream};
use metadata::control::{CreateTopic, TierCommand};
use metadata::{ClusterImage, Tier, TierState, Uuid};
use tier_protocol::{
    Attachment, BucketStatus, ClaimEffect, ClaimPreview, LeaderStatus, Loss, Offsets, Report,
    StoredTier, Survey, TierStatus, Verified,
};
use tier_state::{Manifest, Standing};
use tier_store::{TierError, TierStore};

use super::jobs::Jobs;
use super::leader::Leader;
use super::ownership::Ownership;
use super::services::{Services, TaskError};
use super::{updating, verifying};
use crate::clock::now_ms;
use crate::replica::{Partition, uploading_topics};

/// The most tiers, and the most bytes, that one request reads from the bucket.
const TIERS_PER_REQUEST: usize = 64;
const BYTES_PER_REQUEST: u64 = 256 << 20;
const READS_AT_ONCE: usize = 16;
/// The state of a partition that has yet to get its tier.
const PENDING: &str = "pending";

#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error(transparent)]
    Task(#[from] TaskError),
    #[error("the cluster has no verified tier {0}")]
    UnknownTier(Uuid),
    #[error("the bucket has no manifest of tier {0}")]
    NotInBucket(Uuid),
    #[error("the bucket is not this cluster's; run `janus tier claim` first")]
    NotOwned,
}

pub struct TierCommands<'a> {
    pub(super) services: &'a Services,
    pub(super) ownership: &'a Ownership,
    pub(super) jobs: &'a Jobs,
}

impl TierCommands<'_> {
    fn store(&self) -> Result<&Arc<TierStore>, TaskError> {
        Ok(self.services.store()?)
    }

    /// The partitions that this broker leads, the records of all other tiers, and the other partitions
    /// that are to get a tier. Blocks.
    pub fn report(&self) -> Report {
        let (services, image) = (self.services, self.services.image());
        let bucket = self.store().ok().map(|store| BucketStatus {
            url: services.settings.get(setting!("janus.remote.url")).unwrap_or_default().into(),
            is_owned: store.lease.check().is_ok(),
            problem: self.ownership.problem(),
        });
        let mut tiers =
            Vec::from_iter(services.replicas.tiered().iter().filter_map(|it| self.led_status(it)));
        let led = BTreeSet::from_iter(tiers.iter().filter_map(|it| it.id));
        let led_partitions =
            BTreeSet::from_iter(tiers.iter().map(|it| (it.topic_id, it.partition)));
        for topic in uploading_topics(&services.settings, &image, services.me) {
            let is_unreported = |partition: &i32| {
                image.tier_of(topic.id, *partition).is_none()
                    && !led_partitions.contains(&(topic.id, *partition))
            };
            tiers.extend((0..topic.partitions).filter(is_unreported).map(|partition| TierStatus {
                topic: Some(topic.name.to_string()),
                topic_id: topic.id,
                partition,
                state: PENDING.into(),
                ..TierStatus::default()
            }));
        }
        tiers.extend(
            image.tiers.values().filter(|it| !led.contains(&it.id)).map(|it| status(&image, it)),
        );
        Report { broker_id: services.me, bucket, tiers }
    }

    fn led_status(&self, partition: &Arc<Partition>) -> Option<TierStatus> {
        let (leader, progress) =
            (Leader::of(self.services, partition)?, self.jobs.get(partition.key()));
        let (image, record) = (self.services.image(), partition.tier());
        let mut status = record.map_or_else(TierStatus::default, |it| status(&image, &it));
        (status.topic_id, status.partition) = partition.key();
        status.topic = Some(partition.id.topic.to_string());
        let is_withheld = partition.is_withheld_for_tier();
        if is_withheld {
            status.state = TierState::Unverified { unclean_epoch: -1 }.name().into();
        } else if status.id.is_none() {
            status.state = PENDING.into();
        }
        let mut failed_reads = self.store().into_iter().flat_map(|it| it.failed_reads());
        let failed_read =
            failed_reads.find(|it| Some(it.0) == status.id && it.1 >= status.offsets.start);
        let (led, error) =
            leader.map_or_else(|it| (None, Some(it.to_string())), |it| (Some(it.led), None));
        status.leader = Some(LeaderStatus {
            broker_id: self.services.me,
            local: led
                .as_ref()
                .map(|it| Offsets { start: it.log.start_offset, end: it.log_end_offset }),
            local_bytes: partition.read_log(|log, _| log.size_bytes()).unwrap_or(0),
            untiered_bytes: led.as_ref().map_or(0, |it| it.log.untiered_bytes),
            uploads: led.is_some_and(|it| it.uploads),
            is_overdue: progress.is_overdue(self.services.task_interval),
            problem: error.or(progress.problem).or(failed_read.map(|it| it.2.to_string())),
        });
        Some(status)
    }

    /// Reads the next objects of a tier.
    pub async fn verify(&self, id: Uuid, offset: i64) -> Result<Verified, CommandError> {
        loop {
            let record =
                || self.services.image().tiers.get(&id).filter(|it| it.manifest.is_some()).cloned();
            let tier = record().ok_or(CommandError::UnknownTier(id))?;
            let checked = self.store()?.check_from(&tier, offset, BYTES_PER_REQUEST).await;
            // A commit deletes the previous manifest, and the objects below the new start.
            let now = record().ok_or(CommandError::UnknownTier(id))?;
            let (next_offset, losses) = match checked {
                Err(error) if error.is_not_found() && now.manifest != tier.manifest => continue,
                Err(error) if error.is_loss() => {
                    let offsets = Offsets { start: tier.start_offset, end: tier.end_offset };
                    return Ok(Verified {
                        next_offset: None,
                        losses: vec![Loss { offsets, cause: error.to_string() }],
                    });
                }
                checked => checked.map_err(TaskError::from)?,
            };
            let losses = losses.into_iter().filter(|(span, _)| span.end_offset > now.start_offset);
            let losses = losses.map(|(span, error)| Loss {
                offsets: Offsets {
                    start: span.start_offset.max(now.start_offset),
                    end: span.end_offset,
                },
                cause: error.to_string(),
            });
            let next_offset = Some(next_offset).filter(|it| *it < tier.end_offset);
            return Ok(Verified { next_offset, losses: losses.collect() });
        }
    }

    /// Lists the next tiers in the bucket, whichever cluster has written them.
    pub async fn survey(&self, mut after: Option<Uuid>) -> Result<Survey, CommandError> {
        let (store, image, mut tiers) = (self.store()?, self.services.image(), Vec::new());
        while tiers.len() < TIERS_PER_REQUEST {
            after = store.next_tier(after).await.map_err(TaskError::from)?;
            let Some(id) = after else { break };
            let record = image.tiers.get(&id);
            let mut stored = StoredTier {
                id,
                recorded: record.map(|it| status(&image, it)),
                ..Default::default()
            };
            match newest_manifest(store, &image, id).await {
                Ok(Some(it)) => {
                    stored.offsets = Offsets { start: it.start_offset, end: it.end_offset };
                    (stored.size_bytes, stored.uploaded_ms) = (it.size_bytes(), it.uploaded_ms);
                    (stored.topic, stored.topic_id) = (it.topic, it.topic_id);
                    (stored.partition, stored.partitions) = (it.partition, it.partitions);
                }
                Ok(None) => stored.problem = Some(CommandError::NotInBucket(id).to_string()),
                Err(error @ TierError::Format { .. }) => stored.problem = Some(error.to_string()),
                Err(error) => return Err(TaskError::from(error).into()),
            }
            tiers.push(stored);
        }
        Ok(Survey { tiers, next: after })
    }

    /// What a claim would do to the next tiers that this broker leads. It changes nothing.
    pub async fn preview_claim(&self, after: Option<Uuid>) -> Result<ClaimPreview, CommandError> {
        let store = self.store()?;
        let seen = self.ownership.look(store).await?;
        let led = self
            .services
            .replicas
            .tiered()
            .into_iter()
            .filter(|it| it.check_leader_epoch(-1).is_ok());
        let led =
            BTreeMap::from_iter(led.filter_map(|it| it.tier().map(|tier| (tier.id, (it, tier)))));
        let page = Vec::from_iter(
            led.into_values().filter(|it| Some(it.1.id) > after).take(TIERS_PER_REQUEST),
        );
        let next = page.last().filter(|_| page.len() == TIERS_PER_REQUEST).map(|it| it.1.id);
        let effects = stream::iter(page)
            .map(|(partition, tier)| self.effect_of_claim(store, partition, tier));
        Ok(ClaimPreview {
            is_owned: seen.standing != Standing::Foreign,
            owner: seen.owner.map(|it| it.cluster_id),
            effects: effects.buffered(READS_AT_ONCE).try_collect().await?,
            next,
        })
    }

    async fn effect_of_claim(
        &self,
        store: &TierStore,
        partition: Arc<Partition>,
        tier: Arc<Tier>,
    ) -> Result<ClaimEffect, TaskError> {
        let leader = Leader::inspect(self.services, &partition, now_ms()).await?;
        let mut effect = ClaimEffect {
            id: tier.id,
            topic: partition.id.topic.to_string(),
            partition: partition.id.partition,
            local: Offsets { start: leader.led.log.start_offset, end: leader.led.log_end_offset },
            ..Default::default()
        };
        if let Some(mut it) =
            verifying::plan(&leader, store, &tier.in_doubt(&self.services.image())).await?
        {
            effect.stored =
                Some(Offsets { start: it.manifest.start_offset, end: it.stored_end_offset });
            effect.lost = Offsets { start: it.stored_end_offset, end: it.manifest.end_offset };
            updating::apply_retention(&leader, store, &mut it.manifest).await?;
            (effect.displaces_log, effect.retained_from) =
                (it.displaces_log, it.manifest.start_offset);
        }
        Ok(effect)
    }

    /// Returns false if the bucket was this cluster's.
    pub async fn claim(&self) -> Result<bool, CommandError> {
        Ok(self.ownership.claim(self.store()?).await?)
    }

    /// The command that creates a topic from tiers in the bucket. Nothing in it expires.
    pub async fn attachment(&self, wanted: Attachment) -> Result<TierCommand, CommandError> {
        let (store, image) = (self.store()?, self.services.image());
        store.lease.check().map_err(|_| CommandError::NotOwned)?;
        let exists = |(_, id)| {
            let image = &image;
            async move {
                let manifest = newest_manifest(store, image, id).await.map_err(TaskError::from)?;
                manifest.map(drop).ok_or(CommandError::NotInBucket(id))
            }
        };
        stream::iter(wanted.tiers.clone())
            .map(exists)
            .buffered(READS_AT_ONCE)
            .try_collect::<()>()
            .await?;
        let mut configs = wanted.configs;
        configs.extend(Attachment::FIXED_CONFIGS.map(|(key, value)| (key.into(), value.into())));
        let topic = CreateTopic {
            name: wanted.topic.into(),
            id: Uuid::new_v4(),
            partitions: wanted.partitions,
            replication_factor: wanted.replication_factor,
            assignments: Vec::new(),
            configs,
            validate_only: false,
        };
        Ok(TierCommand::Attach { topic, tiers: wanted.tiers })
    }
}

async fn newest_manifest(
    store: &TierStore,
    image: &ClusterImage,
    id: Uuid,
) -> Result<Option<Manifest>, TierError> {
    let unknown = || Tier::unverified((Uuid::nil(), 0), id);
    store.newest_manifest(&image.tiers.get(&id).map_or_else(unknown, |it| Tier::clone(it))).await
}

fn status(image: &ClusterImage, tier: &Tier) -> TierStatus {
    TierStatus {
        id: Some(tier.id),
        topic: image.topic_names.get(&tier.topic_id).map(|it| it.to_string()),
        topic_id: tier.topic_id,
        partition: tier.partition,
        state: tier.state.name().into(),
        offsets: Offsets { start: tier.start_offset, end: tier.end_offset },
        size_bytes: tier.manifest.map_or(0, |it| it.size_bytes),
        leader: None,
    }
}
