//! A producer that keeps writing through all faults, and the requests that move its replicas.

use std::time::Duration;

use kafka::ErrorCode;
use kafka::messages::alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka::messages::elect_leaders::TopicPartitions;
use kafka::messages::{AlterReplicaLogDirsRequest, ElectLeadersRequest};
use lab_history::OperationOutcome;
use tokio::time::sleep;

use super::wire::{RequestError, SERVER_TIMEOUT_MS, check_error_code, first_entry};
use super::{Client, had_no_side_effects};
use crate::cluster::log_dir_of;
use crate::history::{ContinuousProducer, Partition, ProducerKind};
use crate::judge::{ClientRecord, now};
use crate::kernel::{MILLISECOND, Random, Time};

/// How long a streaming producer keeps writing after the last fault.
const AFTER_FAULTS: Time = 700 * MILLISECOND;
/// After this many batches the producer slows down, so that long simulation runs stay cheap.
const QUICK_BATCHES: u64 = 100;
/// How long a new leader requires unknown producers to start at sequence 0.
const FAILOVER_PROTECTION: Time = 10_000 * MILLISECOND;
const UNCLEAN: i8 = 1;

impl Client {
    pub(super) async fn produce_stream(&mut self, stream: &ContinuousProducer) {
        let mut random = Random::new(self.history.seed ^ u64::from(self.number) << 32);
        for count in 0.. {
            let (ended, has_failed) = {
                let evidence = self.evidence.borrow();
                (evidence.faults_ended, evidence.violation.is_some())
            };
            if has_failed || ended.is_some_and(|at| now() > at + AFTER_FAULTS) {
                return;
            }
            let pause = Duration::from_millis(stream.pause_ms * (1 + count / QUICK_BATCHES));
            let key = (stream.keys > 0).then(|| random.below(stream.keys.into()) as u32);
            match key {
                _ if stream.in_flight > 1 => {
                    self.produce_pipelined(stream, pause, random.below(2) == 0).await
                }
                Some(key) if random.below(4) == 0 => self.produce_tombstone(&stream.to, key).await,
                _ => {
                    let (records, bytes) = (random.between((1, 3)), random.between((10, 100)));
                    self.produce(&stream.to, records as u32, bytes as u32, key).await;
                }
            }
            sleep(pause).await;
        }
    }

    /// Tests a new idempotent producer with several requests in flight: sends batches on one
    /// connection without acting on the responses, and checks that no batch is stored after a
    /// rejected one.
    ///
    /// After a failover, the remaining batches go to the new leader. With `loses_first`, the
    /// connection to the first leader hangs, so that only a new leader receives anything.
    async fn produce_pipelined(
        &mut self,
        stream: &ContinuousProducer,
        pause: Duration,
        loses_first: bool,
    ) {
        let to = &stream.to;
        (self.producer, self.session) = (ProducerKind::Idempotent, None);
        self.wire.invalidate_metadata(&to.topic);
        let Ok((topic, mut leader)) = self.wire.leader(to).await else { return };
        if self.get_or_init_session().await.is_err() || self.evidence.borrow().unverified_disk {
            return;
        }
        let place = (topic, to.index);
        let (mut rejected, mut has_moved) = (None, false);
        // Remember the current leader: any other leader seen later was elected after `started`.
        let (started, first_leader) = (now(), self.actual_leader(to));
        for sequence in 0..stream.in_flight as i32 {
            let successor = self
                .actual_leader(to)
                .filter(|it| ![first_leader, Some(leader)].contains(&Some(*it)));
            if let Some(successor) = successor.filter(|_| rejected.is_some()) {
                self.evidence.borrow_mut().reached.add("pipelined-failover");
                (leader, has_moved) = (successor, true);
            }
            if sequence == 0 && loses_first {
                rejected = Some(0);
                sleep(pause).await;
                continue;
            }
            if loses_first && !has_moved {
                return;
            }
            let number = self.evidence.borrow_mut().next_record_number();
            let records = [ClientRecord { number, key: None, tombstone: false }];
            let sent = self.send_batch(topic, leader, to, &records, 50, Some(sequence)).await;
            let outcome = if sent.is_ok() { OperationOutcome::Ok } else { OperationOutcome::Info };
            let offset = sent.as_ref().ok().copied();
            self.evidence.borrow_mut().record_produce(
                self.number,
                (topic, to),
                &records,
                outcome,
                offset,
            );
            match (sent, rejected) {
                _ if has_moved && now() > started + FAILOVER_PROTECTION => return,
                (Ok(offset), Some(earlier))
                    if !self.evidence.borrow().exposure.was_exempt(place) =>
                {
                    let what = format!(
                        "broker {leader} appended sequence {sequence} of a new producer at {offset} of \
                         {to}, although sequence {earlier} was not stored"
                    );
                    self.evidence.borrow_mut().report_violation("overtaken", to, what);
                }
                (Err(RequestError::Silence(_)), _) => return,
                (Err(failure), None) if had_no_side_effects(&failure) => rejected = Some(sequence),
                _ => {}
            }
            sleep(pause).await;
        }
    }

    fn actual_leader(&self, of: &Partition) -> Option<i32> {
        self.metadata
            .with_image(|image| image.partition(&of.topic.as_str().into(), of.index)?.leader)
    }

    pub(super) async fn move_to_log_dir(&mut self, of: &Partition, broker: i32, directory: usize) {
        let topic =
            AlterReplicaLogDirTopic { name: of.topic.as_str().into(), partitions: vec![of.index] };
        let path = log_dir_of(broker, directory).into();
        let request = AlterReplicaLogDirsRequest {
            dirs: vec![AlterReplicaLogDir { path, topics: vec![topic] }],
        };
        let response = self.wire.call(broker, &request, 2).await;
        let result = response.and_then(|it| {
            check_error_code(first_entry(first_entry(it.results)?.partitions)?.error_code)
        });
        self.record_request_result(
            "relocate",
            format!("move {of} on broker {broker} to directory {directory}"),
            result,
        );
    }

    pub(super) async fn elect_unclean(&mut self, of: &Partition) {
        let topic = TopicPartitions { topic: of.topic.as_str().into(), partitions: vec![of.index] };
        let request = ElectLeadersRequest {
            election_type: UNCLEAN,
            topic_partitions: Some(vec![topic]),
            timeout_ms: SERVER_TIMEOUT_MS,
        };
        let result = self.wire.call_any_broker(&request, 2).await.and_then(|response| {
            check_error_code(
                first_entry(first_entry(response.replica_election_results)?.partition_result)?
                    .error_code,
            )
        });
        if !matches!(result, Err(RequestError::Refused(ErrorCode::ElectionNotNeeded))) {
            self.record_request_result(
                "elect-unclean",
                format!("elect a leader of {of} uncleanly"),
                result,
            );
        }
    }

    fn record_request_result(&self, kind: &str, request: String, result: Result<(), RequestError>) {
        match result {
            Ok(()) => {
                self.evidence.borrow_mut().reached.add(kind);
                self.log_event(format!("accepted: {request}"));
            }
            Err(failure) => self.log_event(format!("cannot {request}: {failure}")),
        }
    }
}
