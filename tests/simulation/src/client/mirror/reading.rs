//! Reads whole partitions and the groups' offsets, on either side of a mirror.

use std::time::Duration;

use kafka::ErrorCode;
use kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use kafka::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use tokio::time::sleep;

use crate::client::Client;
use crate::client::polling::visible_records;
use crate::client::wire::{RequestError, check_error_code, first_entry};
use crate::history::{FaultKind, MirrorSpec, Partition};
use crate::judge::{LogView, decode_entries};

const FETCH_BYTES: i32 = 1 << 20;
const WATCH_INTERVAL: Duration = Duration::from_millis(150);

impl Client {
    /// Checks the copied offsets of the groups again and again, until `is_over`. With a limited source,
    /// it also checks the ages in the status.
    pub async fn watch_copied_offsets(&mut self, is_over: impl Fn() -> bool) {
        let history = self.history.clone();
        let watched = history.mirrored_offsets();
        let is_limited =
            history.faults.iter().any(|it| matches!(it.what, FaultKind::LimitSource(_)));
        while (is_limited || !watched.is_empty()) && !is_over() {
            sleep(WATCH_INTERVAL).await;
            if is_limited {
                self.check_ages().await;
            }
            for &(group, of) in &watched {
                let (name, copy) = (MirrorSpec::copy_of(group), of.in_target());
                if let Ok(Some(offset)) = self.group_offset(&name, &copy).await {
                    let (image, mut evidence) = (self.metadata.image(), self.evidence.borrow_mut());
                    if offset > 0 {
                        evidence.reached.add("offsets-copied");
                    }
                    evidence.check_copied_offset(&history, &image, (group, of), offset);
                }
            }
        }
    }

    pub(in crate::client) async fn group_offset(
        &mut self,
        group: &str,
        of: &Partition,
    ) -> Result<Option<i64>, RequestError> {
        let (name, partition_indexes) = (of.topic.as_str().into(), vec![of.index]);
        let request = OffsetFetchRequest {
            group_id: group.into(),
            topics: Some(vec![OffsetFetchRequestTopic { name, partition_indexes }]),
            ..Default::default()
        };
        let response = self.wire.call_coordinator(group, &request, 7, |it| it.error_code).await?;
        let fetched = first_entry(response.topics.into_iter().flat_map(|it| it.partitions))?;
        check_error_code(fetched.error_code)?;
        Ok(Some(fetched.committed_offset).filter(|it| *it >= 0))
    }

    pub(super) async fn read_view_with_retries(&mut self, of: &Partition) -> Option<LogView> {
        let read = async |it: &mut Self| it.read_view(of).await;
        self.with_retries(&format!("read {of}"), &of.topic, read).await
    }

    /// Reads with `read_committed` up to the last stable offset, and the rest without.
    pub(super) async fn read_view(&mut self, of: &Partition) -> Result<LogView, RequestError> {
        self.wire.invalidate_metadata(&of.topic);
        let (topic_id, leader) = self.wire.leader(of).await?;
        // Unlike Fetch, ListOffsets fails while a new leader's high watermark is stale.
        let mut end = self.latest_offset(of).await?;
        let (mut view, mut offset, mut read_committed) = (LogView::default(), 0, true);
        loop {
            let partition = FetchPartition {
                partition: of.index,
                current_leader_epoch: -1,
                fetch_offset: offset,
                partition_max_bytes: FETCH_BYTES,
                ..Default::default()
            };
            let partitions = vec![partition];
            let request = FetchRequest {
                max_bytes: FETCH_BYTES,
                isolation_level: read_committed.into(),
                session_epoch: -1,
                topics: vec![FetchTopic { topic_id, partitions, ..Default::default() }],
                ..Default::default()
            };
            let response = self.wire.call(leader, &request, 13).await?;
            check_error_code(response.error_code)?;
            let data = first_entry(response.responses.into_iter().flat_map(|it| it.partitions))?;
            if data.error_code == ErrorCode::OffsetOutOfRange.code()
                && offset < data.log_start_offset
            {
                (offset, read_committed) = (data.log_start_offset, true);
                view = LogView { start: offset, ..LogView::default() };
                continue;
            }
            check_error_code(data.error_code)?;
            let invalid = |error: records::BatchError| RequestError::Silence(error.to_string());
            let (offsets, visible) = visible_records(&data, offset).map_err(invalid)?;
            let bytes = data.records.as_ref().map(|it| it.to_bytes()).unwrap_or_default();
            view.entries.append(&mut decode_entries(&bytes).map_err(invalid)?.split_off(&offset));
            if read_committed {
                view.visible.extend(visible.into_keys());
                view.stable = offsets.end;
                // The transaction marker that advanced the last stable offset may have been appended
                // after the ListOffsets response, so read up to this high watermark.
                end = end.max(data.high_watermark);
            }
            if offsets.end >= end {
                return Ok(LogView { end: offsets.end, ..view });
            }
            if offsets.is_empty() && !std::mem::take(&mut read_committed) {
                return Err(RequestError::Silence(format!("nothing at offset {offset} of {end}")));
            }
            offset = offsets.end;
        }
    }
}
