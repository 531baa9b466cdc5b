//! Produces the shop's events on schedule and records them in the ledger.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use admin_client::Bootstrap;
use anyhow::Context;
use lab::client;
use lab::publisher::{
    DeliveryOutcome, OutgoingRecord, RecordContext, SendSchedule, SharedStallTracker,
    StallTrackingProducer,
};
use util::locks::lock;

use crate::event::{PublishedEvent, Topic};
use crate::input::PurchaseReader;
use crate::ledger::{DeliveryLedger, EVENTS_MAX};
use crate::readback::LiveDeliveryCheck;
use crate::shoppers::{FraudPattern, LabelledEvent, ShopperGenerator};

/// How long a record may take to be acknowledged before its outcome counts as unknown.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The source of the shop's events: generated shoppers or an input file.
pub(crate) enum EventSource {
    Shoppers(Box<ShopperGenerator>),
    File(Box<PurchaseReader>),
}

impl EventSource {
    fn next(&mut self) -> Option<anyhow::Result<LabelledEvent>> {
        match self {
            EventSource::Shoppers(shoppers) => shoppers.next().map(Ok),
            EventSource::File(replay) => replay.next().map(|event| {
                let event = event.context("the input file changed after it was validated")?;
                Ok(LabelledEvent { event, label: None })
            }),
        }
    }
}

/// The partition counts of the shop's three topics. The write stall tracker identifies a partition
/// by a single index that runs across all three topics.
#[derive(Debug, Clone)]
pub(crate) struct PartitionCounts(pub [i32; 3]);

impl PartitionCounts {
    pub(crate) fn count(&self) -> usize {
        self.0.iter().sum::<i32>() as usize
    }

    fn flat_index(&self, topic: Topic, partition: i32) -> usize {
        (self.0[..topic.index()].iter().sum::<i32>() + partition) as usize
    }

    /// Converts `slot`, an index over the partitions of all three topics, to `TOPIC-PARTITION`.
    pub(crate) fn partition_name_at(&self, slot: usize) -> String {
        let mut rest = slot as i32;
        for topic in Topic::ALL {
            let count = self.0[topic.index()];
            if rest < count {
                return format!("{}-{rest}", topic.name());
            }
            rest -= count;
        }
        format!("partition {slot}")
    }
}

/// The settings and shared state of the task that produces the shop's events.
pub(crate) struct PublishTask {
    pub bootstrap: Bootstrap,
    pub settings: client::Settings,
    pub run: String,
    pub partitions: PartitionCounts,
    pub schedule: SendSchedule,
    /// The time at which to stop producing, in microseconds on the run's clock. [`u64::MAX`] until
    /// that time is known.
    pub until_us: Arc<AtomicU64>,
    pub ledger: Arc<Mutex<DeliveryLedger>>,
    pub readback: Arc<Mutex<LiveDeliveryCheck>>,
    /// The fraud pattern of each fraudulent event, by sequence number. These labels are never
    /// written to records, so the fraud detector cannot see them.
    pub labels: Arc<Mutex<HashMap<u64, FraudPattern>>>,
    pub gaps: SharedStallTracker,
    pub stop: Arc<AtomicBool>,
}

/// The producer configuration: the common client `settings` plus the producer-specific ones.
pub(crate) fn producer_settings(settings: &client::Settings) -> BTreeMap<String, String> {
    let mut all: BTreeMap<String, String> = settings.iter().cloned().collect();
    all.insert("message.timeout.ms".to_owned(), DELIVERY_TIMEOUT.as_millis().to_string());
    all.insert("linger.ms".to_owned(), "5".to_owned());
    all
}

impl PublishTask {
    /// Produces until the source is exhausted, the time limit is reached, or the run is cancelled.
    pub(crate) async fn run(self, mut source: EventSource) -> anyhow::Result<()> {
        // One producer per topic, as if each topic belonged to a separate service.
        let publishers =
            [self.create_publisher()?, self.create_publisher()?, self.create_publisher()?];
        let result = self.publish_all(&publishers, &mut source).await;
        for publisher in &publishers {
            publisher.flush_or_purge(DELIVERY_TIMEOUT).await;
        }
        result
    }

    fn create_publisher(&self) -> anyhow::Result<StallTrackingProducer> {
        let mut config = client::config(&self.bootstrap, &self.settings);
        for (key, value) in producer_settings(&self.settings) {
            config.set(key, value);
        }
        let (ledger, readback) = (Arc::clone(&self.ledger), Arc::clone(&self.readback));
        let on_delivery = move |ticket: RecordContext, delivery_state| {
            let mut ledger = lock(&ledger);
            match delivery_state {
                DeliveryOutcome::Acknowledged(offset) => {
                    let place = ledger.acknowledge(ticket.tag, offset);
                    place.into_iter().for_each(|place| lock(&readback).record_ack(place));
                }
                DeliveryOutcome::Unknown(_) => ledger.mark_outcome_unknown(ticket.tag),
                DeliveryOutcome::NotSent(_) => ledger.mark_not_sent(ticket.tag),
            }
        };
        StallTrackingProducer::new_idempotent(
            config,
            self.schedule.clock,
            Arc::clone(&self.gaps),
            on_delivery,
        )
    }

    async fn publish_all(
        &self,
        publishers: &[StallTrackingProducer; 3],
        source: &mut EventSource,
    ) -> anyhow::Result<()> {
        for number in 0..EVENTS_MAX {
            if self.schedule.due_us(number) >= self.until_us.load(Ordering::Relaxed) {
                return Ok(());
            }
            let Some(due_us) = self.schedule.wait_until_due(number, &self.stop).await else {
                return Ok(());
            };
            let Some(planned) = source.next() else { return Ok(()) };
            self.publish(publishers, planned?, due_us).await?;
        }
        Ok(())
    }

    async fn publish(
        &self,
        publishers: &[StallTrackingProducer; 3],
        planned: LabelledEvent,
        intended_us: u64,
    ) -> anyhow::Result<()> {
        let topic = planned.event.topic();
        let customer = planned.event.customer.clone();
        let count = self.partitions.0[topic.index()];
        let partition = client::partition_of_key(customer.as_bytes(), count);
        let sequence = lock(&self.ledger).register_event(topic, partition);
        if let Some(pattern) = planned.label {
            lock(&self.labels).insert(sequence, pattern);
        }
        let published = PublishedEvent { run: self.run.clone(), sequence, event: planned.event };
        let value = serde_json::to_vec(&published).context("cannot serialize an event")?;
        let outgoing = OutgoingRecord {
            topic: topic.name(),
            partition,
            key: Some(customer.as_bytes()),
            value: &value,
        };
        let slot = self.partitions.flat_index(topic, partition);
        let ticket = RecordContext { tag: sequence, slot, intended_us };
        if let Err(error) = publishers[topic.index()].send(outgoing, ticket).await {
            lock(&self.ledger).mark_not_sent(sequence);
            return Err(error).with_context(|| format!("the producer for {} failed", topic.name()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_of_all_topics_share_one_index_that_maps_back_to_names() {
        let partitions = PartitionCounts([6, 3, 2]);
        assert_eq!(partitions.count(), 11);
        let slot = partitions.flat_index(Topic::Transactions, 1);
        assert_eq!(slot, 10);
        assert_eq!(partitions.partition_name_at(slot), "transacoes_concluidas-1");
        assert_eq!(
            partitions.partition_name_at(partitions.flat_index(Topic::Clicks, 0)),
            "cliques_do_site-0"
        );
    }
}
