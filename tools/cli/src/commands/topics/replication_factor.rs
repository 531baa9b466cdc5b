//! The parts of `janus topics move --replication-factor` that depend on the topics' configs.

use admin_client::placement::FORMER_REPLICATION_FACTOR;
use admin_client::{Change, Client, ReplicaLayout, Resource};
use anyhow::{Result, bail};
use config::Source;
use metadata::{FULL_REPLICATION_FACTOR, is_internal_topic};

use crate::output::Output;

const MIN_ISR: &str = "min.insync.replicas";

pub(super) struct FactorChange {
    /// The topics whose former replication factor no longer counts after this change.
    settled: Vec<String>,
    /// The internal topics whose minimum ISR is 1 because they were created with one replica.
    capped: Vec<String>,
}

impl FactorChange {
    /// Fails if `factor` is below the `min.insync.replicas` of a topic in `layout`. `is_chosen` says
    /// whether the user has named the topics, and so accepts fewer replicas than they once had.
    pub(super) async fn check(
        output: &Output,
        client: &mut Client,
        layout: &ReplicaLayout,
        factor: usize,
        is_chosen: bool,
    ) -> Result<Self> {
        let (mut settled, mut capped, mut at_minimum) = (Vec::new(), Vec::new(), Vec::new());
        for partitions in layout.partitions.chunk_by(|a, b| a.topic == b.topic) {
            let topic = &partitions[0].topic;
            let configs = client.describe_configs(&Resource::topic(topic)).await?;
            let number = |key: &str| {
                let config = configs.iter().find(|it| &*it.name == key)?;
                // The default minimum falls with the replication factor.
                let is_set = config.config_source != Source::Default.wire_id();
                config.value.as_deref().filter(|_| is_set)?.trim().parse::<usize>().ok()
            };
            let min_isr = number(MIN_ISR).unwrap_or(1);
            if factor < min_isr {
                bail!(
                    "replication factor {factor} is below the min.insync.replicas={min_isr} of topic \
                     '{topic}'; choose a higher one, or first run `janus config set topic {topic} \
                     min.insync.replicas={factor}`"
                );
            }
            at_minimum.extend((factor == min_isr).then_some(topic));
            let has_own_min_isr = configs.iter().any(|it| {
                &*it.name == MIN_ISR && it.config_source == Source::DynamicTopic.wire_id()
            });
            if is_internal_topic(topic)
                && has_own_min_isr
                && min_isr == 1
                && factor >= FULL_REPLICATION_FACTOR
            {
                capped.push(topic.clone());
            }
            if number(FORMER_REPLICATION_FACTOR).is_some_and(|it| is_chosen || it <= factor) {
                settled.push(topic.clone());
            }
        }
        if let Some(topic) = at_minimum.first() {
            output.warn(format!(
                "replication factor {factor} equals the min.insync.replicas of topic '{topic}', so \
                 its writes with acks=all fail while any replica is down"
            ));
        }
        Ok(Self { settled, capped })
    }

    /// Call this once the moves are complete.
    pub(super) async fn finish(self, output: &Output, client: &mut Client) -> Result<()> {
        for topic in self.capped {
            client
                .alter_configs(&Resource::topic(&topic), &[Change::Unset(MIN_ISR.into())])
                .await?;
            output.note(format!("topic {topic} now has the cluster's {MIN_ISR} instead of 1"));
        }
        for topic in self.settled {
            let change = Change::Unset(FORMER_REPLICATION_FACTOR.into());
            client.alter_configs(&Resource::topic(&topic), &[change]).await?;
        }
        Ok(())
    }
}
