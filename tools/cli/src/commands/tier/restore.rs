//! `janus tier restore`: creates a topic from tiers in the bucket that no partition uses.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use config::directory::format_uuid;
use metadata::Uuid;
use serde_json::json;
use tier_protocol::{Attachment, StoredTier, TierRequest, TierResponse};
use util::words::list;

use super::brokers::{Brokers, Reports, unexpected, wait_for};
use super::format_offsets;
use super::status::{name, unavailability, use_of};
use crate::arguments::{GlobalOptions, parse_key_value};
use crate::commands::strays::{parse_topic_id, parse_topic_name};

/// Create a topic from its tiers in the bucket, at their original offsets and with unlimited retention
#[derive(Debug, Args)]
#[command(after_help = "`janus tier status --bucket` lists the tiers.\n\n\
    Examples:\n  janus tier restore orders\n  janus tier restore orders --as orders-old")]
pub(crate) struct Restore {
    /// The name that the topic had
    topic: String,
    /// Name of the restored topic [default: its former name]
    #[arg(long = "as", value_name = "TOPIC", value_parser = parse_topic_name)]
    rename: Option<String>,
    /// Choose among several topics that had this name
    #[arg(long, value_name = "ID", value_parser = parse_topic_id, allow_hyphen_values = true)]
    topic_id: Option<Uuid>,
    /// Choose among several tiers of one partition (repeatable)
    #[arg(long, value_name = "ID")]
    tier: Vec<Uuid>,
    /// Number of replicas per partition [default: the cluster's default.replication.factor]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Topic configuration override (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    config: Vec<(String, String)>,
    /// Continue even if a partition has no tier; it starts empty
    #[arg(long)]
    allow_missing: bool,
}

impl Restore {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (output, brokers) = (common.output(), Brokers::find(common).await?);
        let broker = brokers.reports().await.broker_with_bucket()?.0;
        let stored = brokers.survey(broker).await?;
        stored.iter().filter_map(|it| it.problem.as_ref()).for_each(|it| output.warn(it));
        let attachment = self.plan(&stored)?;
        let (topic, tiers) = (attachment.topic.clone(), attachment.tiers.clone());
        if brokers.ask(broker, &TierRequest::Attach(attachment)).await? != TierResponse::Attached {
            return Err(unexpected(broker));
        }
        let pending = |reports: &Reports| {
            let reasons = tiers.iter().filter_map(|(partition, id)| {
                let reason =
                    match reports.tier(*id).filter(|it| it.topic.as_ref() == Some(&topic)) {
                        Some(it) if it.state == "active" => unavailability(it)?,
                        Some(it) => unavailability(it)
                            .unwrap_or_else(|| format!("its tier is {}", it.state)),
                        None => "no broker has reported on it".into(),
                    };
                Some(format!("{topic}-{partition}: {reason}"))
            });
            reasons.collect()
        };
        let reports =
            wait_for(common, "waiting until the tiers are verified", pending).await.with_context(
                || format!("topic {topic} was created; see `janus tier status {topic}`"),
            )?;
        let restored = Vec::from_iter(tiers.iter().filter_map(|it| reports.tier(it.1)));
        let partitions = restored.iter().map(|it| {
            json!({
                "partition": it.partition,
                "tier": it.id,
                "start_offset": it.offsets.start,
                "end_offset": it.offsets.end,
            })
        });
        let document = json!({ "topic": topic, "restored": Vec::from_iter(partitions) });
        output.print_json_or_message(&document, || {
            let lines = restored.iter().map(|it| match it.offsets.start < it.offsets.end {
                true => {
                    format!("restored {} with offsets {}", name(it), format_offsets(it.offsets))
                }
                false => format!(
                    "restored {}, which is empty and continues at offset {}",
                    name(it),
                    it.offsets.end
                ),
            });
            Vec::from_iter(lines).join("\n")
        })?;
        output.note("the topic has unlimited retention; set its configuration again");
        Ok(())
    }

    /// Never guesses among topics or tiers.
    fn plan(&self, stored: &[StoredTier]) -> Result<Attachment> {
        let topic = &self.topic;
        let is_fixed = |key: &&String| Attachment::FIXED_CONFIGS.iter().any(|it| it.0 == *key);
        if let Some(key) = self.config.iter().map(|it| &it.0).find(is_fixed) {
            bail!(
                "--config: {key} cannot be set in a restore; set it afterwards with `janus config set`"
            );
        }
        let named = stored.iter().filter(|it| {
            it.problem.is_none()
                && it.topic == *topic
                && self.topic_id.is_none_or(|id| id == it.topic_id)
        });
        let free = Vec::from_iter(named.filter(|it| matches!(use_of(it), "unattached" | "stray")));
        let Some(partitions) =
            free.iter().map(|it| it.partitions.max(it.partition.saturating_add(1))).max()
        else {
            bail!(
                "the bucket has no unattached tier of topic {topic}; see `janus tier status --bucket`"
            );
        };
        let topic_ids = BTreeSet::from_iter(free.iter().map(|it| format_uuid(&it.topic_id)));
        ensure!(
            topic_ids.len() == 1,
            "several topics were named {topic}; choose among {} with --topic-id",
            list(topic_ids)
        );
        if let Some(id) = self.tier.iter().find(|id| free.iter().all(|it| it.id != **id)) {
            bail!("--tier: {id} is no unattached tier of topic {topic}");
        }
        let mut candidates = BTreeMap::<i32, Vec<Uuid>>::new();
        free.iter().for_each(|it| candidates.entry(it.partition).or_default().push(it.id));
        let mut tiers = Vec::new();
        for (partition, mut ids) in candidates {
            if ids.iter().any(|id| self.tier.contains(id)) {
                ids.retain(|id| self.tier.contains(id));
            }
            let [id] = ids[..] else {
                bail!(
                    "{topic}-{partition} has several tiers; choose among {} with --tier",
                    list(ids)
                );
            };
            tiers.push((partition, id));
        }
        ensure!(
            self.allow_missing || tiers.len() == partitions as usize,
            "only {} of the {partitions} partitions of {topic} have an unattached tier; see `janus \
             tier status --bucket`, or add --allow-missing to start the others empty",
            tiers.len()
        );
        Ok(Attachment {
            topic: parse_topic_name(self.rename.as_ref().unwrap_or(topic))
                .context("choose another name with --as")?,
            partitions,
            replication_factor: self.replication_factor.unwrap_or(-1),
            configs: self.config.iter().cloned().collect(),
            tiers,
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use tier_protocol::TierStatus;

    use super::*;

    fn plan(words: &str, stored: &[StoredTier]) -> Result<Vec<(i32, u128)>, String> {
        #[derive(Parser)]
        struct Line {
            #[command(flatten)]
            restore: Restore,
        }
        let restore = Line::parse_from(format!("restore {words}").split(' ')).restore;
        let tiers = restore.plan(stored).map_err(|it| it.to_string())?.tiers;
        Ok(tiers.into_iter().map(|it| (it.0, it.1.as_u128())).collect())
    }

    #[test]
    fn a_setting_that_the_restore_would_replace_is_rejected() {
        let error = plan("orders --config retention.ms=5", &[]).unwrap_err();
        assert!(error.contains("retention.ms cannot be set"), "{error}");
    }

    fn tier(id: u128, topic_id: u128, partition: i32) -> StoredTier {
        let (id, topic_id) = (Uuid::from_u128(id), Uuid::from_u128(topic_id));
        StoredTier {
            id,
            topic: "orders".into(),
            topic_id,
            partition,
            partitions: 2,
            ..Default::default()
        }
    }

    #[test]
    fn an_ambiguous_name_or_partition_needs_a_choice() {
        let stored = [tier(1, 7, 0), tier(2, 7, 1), tier(3, 7, 1), tier(4, 8, 0)];
        assert!(plan("orders", &stored).unwrap_err().contains("--topic-id"));
        let chosen = format!("orders --topic-id {}", format_uuid(&Uuid::from_u128(7)));
        assert!(plan(&chosen, &stored).unwrap_err().contains("orders-1 has several tiers"));
        let with_tier = |id| plan(&format!("{chosen} --tier {}", Uuid::from_u128(id)), &stored);
        assert_eq!(with_tier(3), Ok(vec![(0, 1), (1, 3)]));
        assert!(with_tier(4).unwrap_err().contains("no unattached tier"));
    }

    #[test]
    fn a_tier_in_use_is_missing() {
        let recorded = TierStatus {
            topic: Some("orders".into()),
            state: "active".into(),
            ..Default::default()
        };
        let stored = [tier(1, 7, 0), StoredTier { recorded: Some(recorded), ..tier(2, 7, 1) }];
        assert!(plan("orders", &stored).unwrap_err().contains("only 1 of the 2 partitions"));
        assert_eq!(plan("orders --allow-missing", &stored), Ok(vec![(0, 1)]));
    }
}
