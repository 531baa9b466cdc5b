//! The operator's last checks of what brokers keep but do not serve.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use kafka::ErrorCode;
use metadata::Uuid;
use strays::{
    BrokerStorageReport, ExistingTopic, RestoreOptions, Stray, StrayFilter, StrayReason,
    StraysRequest,
};
use tokio::time::sleep;

use super::Client;
use super::reading::decode_batches;
use super::wire::check_error_code;
use crate::history::{FaultKind, FileDamage, FileKind, Machine, Partition};

/// How many seconds a restored stray may take to become readable.
const READ_SECONDS_MAX: u32 = 10;
/// How many seconds a broker may take to delete a retired log: two of its longest pauses, and the
/// timeout of a scan whose broker has lost power.
const DELETION_SECONDS_MAX: u32 = 430;

type StepError = Box<dyn std::error::Error>;

impl Client {
    /// Restores every stray with intact records into a topic of its own, and reads it to its end.
    pub async fn read_all_strays(&mut self) {
        let reports = self.storage_reports().await;
        let all = reports.iter().flat_map(|(id, it)| it.strays.iter().map(move |it| (*id, it)));
        for ((broker, stray), number) in all.zip(1..) {
            if stray.reason == StrayReason::Corrupt
                || stray.start_offset >= stray.end_offset
                || self.evidence.borrow().damaged.contains(&broker)
            {
                continue;
            }
            if let Err(error) = self.restore_and_read(&reports, broker, stray, number).await {
                let what = format!("broker {broker} cannot serve stray {}: {error}", stray.name);
                return self.evidence.borrow_mut().report_violation("stray", "", what);
            }
            self.evidence.borrow_mut().reached.add("stray-read");
        }
    }

    async fn restore_and_read(
        &mut self,
        reports: &BTreeMap<i32, BrokerStorageReport>,
        broker: i32,
        stray: &Stray,
        number: u64,
    ) -> Result<(), StepError> {
        // An id in use makes the restore choose a new one, even for the second stray of a lost topic.
        let original =
            stray.topic_id.map(|id| ExistingTopic { name: stray.topic.clone(), id, partitions: 1 });
        let selection = StrayFilter {
            name: Some(stray.name.clone()),
            broker: Some(broker),
            ..StrayFilter::default()
        };
        let options = RestoreOptions {
            rename: Some(format!("stray-{number}")),
            new_topic_id: Uuid::new_v4(),
            ..RestoreOptions::default()
        };
        let plan = strays::plan_restore(reports, &selection, original.as_slice(), &options)?;
        for (broker, request) in plan.requests() {
            // As `janus strays restore` does, this waits for a commit, which a slow ensemble delays.
            let usual = self.wire.timeout.replace(admin_client::CALL_TIMEOUT);
            let response = self.wire.call(*broker, request, 0).await;
            self.wire.timeout = usual;
            match response?.error {
                // The broker may have deleted it since it was listed.
                Some(error) if error.starts_with("no such stray") => return Ok(()),
                Some(error) => return Err(error.into()),
                None => {}
            }
        }
        let of = Partition { topic: plan.topic, index: stray.partition };
        let was_corrupted = self.history.faults.iter().any(|it| match &it.what {
            FaultKind::Corrupt { of, on }
            | FaultKind::DamageFile {
                damage: FileDamage::Byte | FileDamage::BadSector,
                kind: None | Some(FileKind::SEGMENT),
                of,
                on,
            } => {
                (&*of.topic, of.index, *on)
                    == (&*stray.topic, stray.partition, Machine::Broker(broker as usize))
            }
            _ => false,
        });
        let is_corruption = |it: &StepError| it.to_string() == ErrorCode::CorruptMessage.name();
        let (mut offset, mut seconds) = (stray.start_offset, 0);
        while offset < stray.end_offset {
            match self.read_once(&of, offset).await {
                Ok(next) => offset = next,
                // A truncation has moved the corrupt batch out of the replica, so nothing repairs it.
                Err(error) if was_corrupted && is_corruption(&error) => break,
                Err(_) if self.keeps_rest(broker, &of, offset..stray.end_offset).await => break,
                Err(error) if seconds == READ_SECONDS_MAX => {
                    return Err(format!("at offset {offset}: {error}").into());
                }
                Err(_) => {
                    self.wire.invalidate_metadata(&of.topic);
                    sleep(Duration::from_secs(1)).await;
                    seconds += 1;
                }
            }
        }
        Ok(())
    }

    /// Whether recovery has cut these offsets from a restored log, and keeps them. A stray's end counts
    /// a torn batch, because that may as well be a corrupt one whose records it must not delete.
    async fn keeps_rest(&mut self, broker: i32, of: &Partition, rest: Range<i64>) -> bool {
        let reports = self.storage_reports().await;
        reports.get(&broker).into_iter().flat_map(|it| &it.retired).any(|it| {
            (&*it.topic, it.partition) == (&*of.topic, of.index)
                && (it.start_offset..it.end_offset) == rest
        })
    }

    async fn read_once(&mut self, of: &Partition, offset: i64) -> Result<i64, StepError> {
        let (topic, leader) = self.wire.leader(of).await?;
        let data = self.fetch_partition(topic, leader, of.index, offset).await?;
        check_error_code(data.error_code)?;
        let (_, next) = decode_batches(&data.records.unwrap_or_default().to_bytes())?;
        Ok(next.ok_or("there is no batch")?)
    }

    /// Waits until no partition with intact replicas has a retired log.
    pub async fn await_deletion_of_retired_logs(&mut self) {
        let mut left = None;
        for _ in 0..DELETION_SECONDS_MAX {
            let (reports, image) = (self.storage_reports().await, self.metadata.image());
            let is_intact = |stray: &&Stray| {
                let topic = stray.topic_id.and_then(|id| image.topic_names.get(&id));
                let partition = topic.and_then(|it| image.partition(it, stray.partition));
                let evidence = self.evidence.borrow();
                partition.is_some_and(|it| {
                    !evidence.beyond_the_model.contains(&*it.id.topic)
                        && !it.replicas.iter().any(|id| evidence.damaged.contains(id))
                })
            };
            left = reports.iter().find_map(|(id, report)| {
                let retired = report.retired.iter().find(is_intact)?;
                Some(format!("broker {id} still keeps the retired log {}", retired.name))
            });
            if left.is_none() {
                break;
            }
            sleep(Duration::from_secs(1)).await;
        }
        if let Some(what) = left {
            self.evidence.borrow_mut().report_violation("retired", "", what);
        }
    }

    async fn storage_reports(&mut self) -> BTreeMap<i32, BrokerStorageReport> {
        let mut reports = BTreeMap::new();
        for broker in 1..=self.history.brokers as i32 {
            match self.wire.call(broker, &StraysRequest::List, 0).await {
                Ok(response) => drop(reports.insert(broker, response.report)),
                Err(error) => {
                    let what = format!("broker {broker} does not list its strays: {error}");
                    self.evidence.borrow_mut().report_violation("stray", "", what);
                }
            }
        }
        reports
    }
}
