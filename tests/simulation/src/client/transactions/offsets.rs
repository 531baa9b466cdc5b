//! Reads the input of a consume-transform-produce loop. Every transaction starts from the group's
//! committed offset.

use kafka::ErrorCode;
use kafka::messages::offset_fetch::OffsetFetchRequestTopic;
use kafka::messages::txn_offset_commit::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka::messages::{OffsetFetchRequest, TxnOffsetCommitRequest};

use super::{OFFSETS_TOPIC, Producer, RetryPolicy};
use crate::client::Client;
use crate::client::polling::FetchCursor;
use crate::client::wire::{RequestError, check_error_code, first_entry};
use crate::history::Partition;

impl Producer<'_> {
    /// Reads the next input record, if there is one. Returns the offset to commit.
    pub(super) async fn consume_next_input(&mut self) -> Result<Option<i64>, RequestError> {
        let config = self.config;
        let Some(from) = &config.input else { return Ok(None) };
        let fetch_offset =
            async |it: &mut Self| it.client.fetch_and_check_stable_offset(&config.id, from).await;
        let offset =
            self.retry("fetch its offset", RetryPolicy::Unlimited, fetch_offset).await?.max(0);
        let fetch = async |it: &mut Self| {
            let (topic, leader) = it.client.wire.leader(from).await?;
            let mut cursor =
                FetchCursor { offset, ..FetchCursor::new((topic, from.index), leader) };
            let records = it.client.fetch_and_record(from, &mut cursor).await;
            let record = records
                .inspect_err(|_| it.client.wire.invalidate_metadata(&from.topic))?
                .pop_first();
            Ok(record.map(|(offset, number)| (cursor.log, offset, number)))
        };
        let input = self.retry("read its input", RetryPolicy::Unlimited, fetch).await?;
        self.update_transaction(|it| it.input = input);
        self.log_event(format!("consumes {from} at offset {offset}"));
        Ok(input.map(|(_, offset, _)| offset + 1))
    }

    pub(super) async fn commit_offset(
        &mut self,
        offset: i64,
        retries: RetryPolicy,
    ) -> Result<(), RequestError> {
        let config = self.config;
        let Some(of) = &config.input else { return Ok(()) };
        if self.is_classic() {
            self.retry("add its offsets", retries, async |it: &mut Self| it.add_offsets().await)
                .await?;
        }
        let partition = TxnOffsetCommitRequestPartition {
            partition_index: of.index,
            committed_offset: offset,
            committed_leader_epoch: -1,
            committed_metadata: Some(self.transaction.to_string().into()),
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: config.id.as_str().into(),
            group_id: config.id.as_str().into(),
            producer_id: self.session.id,
            producer_epoch: self.session.epoch,
            generation_id_or_member_epoch: -1,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: of.topic.as_str().into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let version = if self.is_classic() { 3 } else { 5 };
        let commit = async |it: &mut Self| {
            let response =
                it.client.wire.call_coordinator(&config.id, &request, version, |response| {
                    response
                        .topics
                        .iter()
                        .flat_map(|it| &it.partitions)
                        .next()
                        .map_or(-1, |it| it.error_code)
                });
            response.await.map(drop)
        };
        self.retry("commit its offset", retries, commit).await
    }
}

impl Client {
    /// Fetches a group's offset with `require_stable`, and checks it against the transactions that
    /// wrote offsets.
    pub(super) async fn fetch_and_check_stable_offset(
        &mut self,
        group: &str,
        of: &Partition,
    ) -> Result<i64, RequestError> {
        let topic = OffsetFetchRequestTopic {
            name: of.topic.as_str().into(),
            partition_indexes: vec![of.index],
        };
        let request = OffsetFetchRequest {
            group_id: group.into(),
            topics: Some(vec![topic]),
            require_stable: true,
            ..Default::default()
        };
        let least = self.evidence.borrow().transactions.committed_offset(group);
        let response = self.wire.call_coordinator(group, &request, 7, |it| it.error_code).await?;
        let fetched = first_entry(response.topics.into_iter().flat_map(|it| it.partitions))?;
        check_error_code(fetched.error_code)?;
        self.record_internal_topic_id(OFFSETS_TOPIC);
        let (offset, mut evidence) = (fetched.committed_offset, self.evidence.borrow_mut());
        if evidence.unverified_disk {
            // Discard the offset and retry: the coordinator may be running on a stale disk, and the
            // recovery runbook requires applications to pause in that case.
            return Err(RequestError::Refused(ErrorCode::UnstableOffsetCommit));
        }
        let writer = fetched.metadata.and_then(|it| it.parse::<usize>().ok());
        if let Some(writer) =
            writer.and_then(|it| evidence.transactions.all.get_mut(it)).filter(|it| !it.may_tear)
        {
            writer.committed = writer.commit_requested.is_some();
            if !writer.committed {
                let what = format!(
                    "group {group} has offset {offset} from a transaction that did not commit"
                );
                evidence.report_violation("aborted_offset", "transaction", what);
            }
        }
        if let Some(least) = least.filter(|it| offset < *it && !evidence.transactions.state_lost) {
            let what =
                format!("group {group} has offset {offset} after a transaction committed {least}");
            evidence.report_violation("stale_offset", "transaction", what);
        }
        Ok(offset)
    }
}
