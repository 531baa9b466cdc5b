//! A producer that retries almost at once, so that it measures how long a partition is unavailable.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use kafka::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use records::{BatchBuilder, Record};

use super::Client;
use super::wire::{RequestError, SERVER_TIMEOUT_MS, check_error_code, first_entry};
use crate::history::Partition;
use crate::judge::now;
use crate::kernel::Time;

const INTERVAL: Duration = Duration::from_millis(5);

#[derive(Default)]
pub struct AckProbe {
    pub acknowledged: RefCell<Vec<Time>>,
    /// An extra delay before the producer retries its next failed request.
    pub backoff: Cell<Duration>,
}

impl Client {
    /// Creates a topic, and writes to its first partition until the task is dropped.
    pub async fn produce_continuously(&mut self, topic: &str, probe: &AckProbe) {
        self.create_topic(topic).await;
        let partition = Partition { topic: topic.into(), index: 0 };
        loop {
            if self.write_empty_record(&partition).await.is_ok() {
                probe.acknowledged.borrow_mut().push(now());
            } else {
                self.wire.invalidate_metadata(topic);
                tokio::time::sleep(probe.backoff.take()).await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn write_empty_record(&mut self, to: &Partition) -> Result<(), RequestError> {
        let (topic_id, leader) = self.wire.leader(to).await?;
        let mut batch = BatchBuilder::new(0);
        batch.push(&Record {
            offset: 0,
            timestamp: 0,
            key: None,
            value: None,
            headers: Vec::new(),
        });
        let records = Some(batch.build().expect("the batch has a record").into());
        let partition_data = vec![PartitionProduceData { index: to.index, records }];
        let topic_data = vec![TopicProduceData { topic_id, partition_data, ..Default::default() }];
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: SERVER_TIMEOUT_MS,
            topic_data,
            ..Default::default()
        };
        let response = self.wire.call(leader, &request, 13).await?;
        check_error_code(
            first_entry(first_entry(response.responses)?.partition_responses)?.error_code,
        )
    }
}
