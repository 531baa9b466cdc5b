//! One producer of the workload. It sends on schedule and logs the outcome of each record.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::bail;
use util::locks::lock;

use super::evidence::{Acknowledgement, SendOutcome, partition_of};
use super::payload::{encode, pack_producer_and_sequence, unpack_producer_and_sequence};
use super::{LoadOptions, SharedLoadState, settings};
use crate::client;
use crate::publisher::{
    DeliveryOutcome, OutgoingRecord, RecordContext, SendSchedule, StallTrackingProducer,
};

pub(super) struct ProducerTask {
    index: usize,
    run: SharedLoadState,
    publisher: StallTrackingProducer,
    topic: String,
    value_bytes: usize,
    /// Microseconds between two records of this producer.
    interval_us: f64,
    /// This producer's start delay as a fraction of the send interval. It staggers the producers,
    /// so that they do not all send at once.
    phase: f64,
    window: Option<usize>,
    records_max: u64,
    delivery_timeout: Duration,
}

impl ProducerTask {
    pub(super) fn new(
        options: &LoadOptions,
        run: SharedLoadState,
        index: usize,
    ) -> anyhow::Result<Self> {
        let mut config = client::config(&options.bootstrap, &options.client);
        config.set("client.id", format!("janus-load-{index}"));
        client::apply_settings(&mut config, &settings::producer_settings(options));
        let (sends, clock) = (Arc::clone(&run.sends), run.clock);
        let publisher = StallTrackingProducer::from_config(
            &config,
            run.clock,
            Arc::clone(&run.write_gaps),
            move |ticket, fate| {
                let (producer, sequence) = unpack_producer_and_sequence(ticket.tag);
                let mut log = lock(&sends[producer]);
                if let DeliveryOutcome::Unknown(error) | DeliveryOutcome::NotSent(error) = &fate {
                    log.first_error.get_or_insert_with(|| error.to_string());
                }
                log.outcomes[sequence as usize] = match fate {
                    DeliveryOutcome::Acknowledged(offset) => {
                        log.acknowledged += 1;
                        log.acknowledgements.push(Acknowledgement {
                            value: ticket.tag,
                            partition: ticket.slot as i32,
                            due_us: ticket.intended_us,
                            at_us: clock.now_us(),
                        });
                        SendOutcome::acknowledged(offset)
                    }
                    DeliveryOutcome::Unknown(_) => SendOutcome::UNKNOWN,
                    DeliveryOutcome::NotSent(_) => SendOutcome::NOT_SENT,
                };
            },
        )?;
        Ok(ProducerTask {
            index,
            publisher,
            topic: options.topic.clone(),
            value_bytes: options.value_bytes,
            interval_us: 1e6 * options.producers as f64 / f64::from(options.rate),
            phase: (index % options.producers) as f64 / options.producers as f64,
            window: options.window,
            records_max: options.records_max / options.producers as u64,
            delivery_timeout: Duration::from_millis(u64::from(options.delivery_timeout_ms)),
            run,
        })
    }

    /// Sends on schedule until told to stop, then waits for the last deliveries.
    pub(super) async fn run(self) -> anyhow::Result<()> {
        let result = self.send_on_schedule().await;
        let abandoned = self.run.abandoned.load(Ordering::Relaxed);
        self.publisher
            .flush_or_purge(if abandoned { Duration::ZERO } else { self.delivery_timeout })
            .await;
        lock(&self.run.sends[self.index]).connection_errors = self.publisher.connection_errors();
        result
    }

    async fn send_on_schedule(&self) -> anyhow::Result<()> {
        let mut bytes = Vec::with_capacity(self.value_bytes);
        let schedule = SendSchedule {
            clock: self.run.clock,
            first_us: self.run.clock.now_us() as f64 + self.interval_us * self.phase,
            interval_us: self.interval_us,
        };
        for sequence in 0..self.records_max {
            let due_us = schedule.wait_until_due(sequence, &self.run.stop_sending).await;
            let Some(intended_us) = due_us else { break };
            self.send(sequence, intended_us, &mut bytes).await?;
        }
        Ok(())
    }

    async fn send(
        &self,
        sequence: u64,
        intended_us: u64,
        bytes: &mut Vec<u8>,
    ) -> anyhow::Result<()> {
        let partition = partition_of(self.index, sequence, self.run.partitions);
        let in_flight = || lock(&self.run.write_gaps).in_flight(partition as usize);
        if self.window.is_some_and(|window| in_flight() >= window) {
            let mut log = lock(&self.run.sends[self.index]);
            log.outcomes.push(SendOutcome::NOT_SENT);
            log.skipped += 1;
            return Ok(());
        }
        let value = pack_producer_and_sequence(self.index, sequence);
        encode(bytes, self.run.id, value, intended_us, self.value_bytes);
        lock(&self.run.sends[self.index]).outcomes.push(SendOutcome::UNKNOWN);
        self.run
            .consumer_stall_trackers()
            .for_each(|it| lock(it).record_send(partition as usize, intended_us));
        let outgoing = OutgoingRecord { topic: &self.topic, partition, key: None, value: bytes };
        let ticket = RecordContext { tag: value, slot: partition as usize, intended_us };
        if let Err(error) = self.publisher.send(outgoing, ticket).await {
            lock(&self.run.sends[self.index]).outcomes[sequence as usize] = SendOutcome::NOT_SENT;
            self.run
                .consumer_stall_trackers()
                .for_each(|it| lock(it).discard_pending(partition as usize, intended_us));
            let why = self.publisher.fatal_error().unwrap_or_else(|| error.to_string());
            bail!("workload producer {} failed: {why}", self.index);
        }
        Ok(())
    }
}
