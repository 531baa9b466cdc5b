//! The JanusMirror requests to the target.

use std::time::Duration;

use kafka::ErrorCode;
use metadata::Mirror;
use metadata::control::MirrorChange;
use mirror_protocol::{
    Append, Failure, Inspection, LogPosition, MirrorRequest, MirrorResponse, NewTopic, Outcome,
    Probe, Truncation,
};
use tier_protocol::{TierRequest, TierResponse, TierStatus};

use super::{Cluster, Located};
use crate::error::{MirrorError, Result};

/// The maximum number of topics in one JanusMirror request.
const TOPICS_PER_REQUEST: usize = 64;
/// A truncation first copies the records to a stray.
const TRUNCATION_TIMEOUT: Duration = Duration::from_secs(3600);

impl Cluster {
    /// All mirrored topics. With `is_current`, this needs an active controller.
    pub(crate) async fn mirrors(&self, is_current: bool) -> Result<Vec<Mirror>> {
        match self.ask_any(&MirrorRequest::List { is_current }).await? {
            MirrorResponse::Listed(mirrors) => Ok(mirrors),
            other => Err(self.unexpected("list the mirrors", other)),
        }
    }

    /// The tiers of all partitions, as one broker knows them.
    pub(crate) async fn tiers(&self) -> Result<Vec<TierStatus>> {
        match self.ask_any(&TierRequest::Status).await? {
            TierResponse::Status(report) => Ok(report.tiers),
            TierResponse::Failed { error_code, message } => {
                let failure = Failure::new(error_code.into(), message);
                Err(MirrorError::of_failure(self.side, "list the tiers", &failure))
            }
            _ => Err(MirrorError::incomplete_response(self.side)),
        }
    }

    /// The promoted topics of a mirror that were deleted or taken over since.
    pub(crate) async fn former_mirrors(&self, name: &str) -> Result<Vec<Mirror>> {
        match self.ask_any(&MirrorRequest::ListFormer(name.into())).await? {
            MirrorResponse::Listed(mirrors) => Ok(mirrors),
            other => Err(self.unexpected("list the mirrors", other)),
        }
    }

    /// Returns the outcome for each topic.
    pub(crate) async fn create_mirrored(&self, topics: &[NewTopic]) -> Result<Vec<Outcome<()>>> {
        let mut outcomes = Vec::new();
        for chunk in topics.chunks(TOPICS_PER_REQUEST) {
            match self.call_any(&MirrorRequest::Create(chunk.to_vec())).await? {
                MirrorResponse::Changed(it) if it.len() == chunk.len() => outcomes.extend(it),
                other => return Err(self.unexpected("create mirrored topics", other)),
            }
        }
        Ok(outcomes)
    }

    pub(crate) async fn create_replicated(
        &self,
        topic: &NewTopic,
        replication_factor: i16,
    ) -> Result<Outcome<()>> {
        let request = MirrorRequest::CreateReplicated(topic.clone(), replication_factor);
        match self.call_any(&request).await? {
            MirrorResponse::Changed(mut created) if created.len() == 1 => Ok(created.remove(0)),
            other => Err(self.unexpected("create the topic", other)),
        }
    }

    pub(crate) async fn append(&self, partition: &Located, append: Append) -> Result<LogPosition> {
        let action = format!("append to {partition}");
        match self.call(partition.leader.broker, &MirrorRequest::Append(vec![append])).await? {
            MirrorResponse::Appended(mut outcomes) if outcomes.len() == 1 => {
                outcomes.remove(0).map_err(|it| MirrorError::of_failure(self.side, action, &it))
            }
            other => Err(self.unexpected(&action, other)),
        }
    }

    /// Sends a request even without changes, which checks the permission.
    pub(crate) async fn change_mirrors(&self, changes: &[MirrorChange]) -> Result<()> {
        for chunk in changes.chunks(TOPICS_PER_REQUEST).chain(changes.is_empty().then_some(changes))
        {
            let response = self.call_any(&MirrorRequest::Change(chunk.to_vec())).await?;
            self.expect_changed("change the mirror", chunk.len(), response)?;
        }
        Ok(())
    }

    /// Asks each leader for its log, and for the batch at the given offset, if any.
    pub(crate) async fn inspect(
        &self,
        wanted: &[(Located, Option<i64>)],
    ) -> Vec<Result<Inspection>> {
        let send = |leader, wanted| self.inspect_on(leader, wanted);
        self.for_each_leader(wanted, |it| it.0.leader.broker, send).await
    }

    async fn inspect_on(
        &self,
        leader: i32,
        wanted: Vec<&(Located, Option<i64>)>,
    ) -> Result<Vec<Result<Inspection>>> {
        let probes =
            wanted.iter().map(|(it, batch_at)| Probe { partition: it.id, batch_at: *batch_at });
        let request = MirrorRequest::Inspect(probes.collect());
        let inspected = match self.call(leader, &request).await? {
            MirrorResponse::Inspected(inspected) => inspected,
            other => return Err(self.unexpected("inspect the mirror", other)),
        };
        let each = inspected.into_iter().zip(wanted).map(|(outcome, (partition, _))| {
            outcome.map_err(|it| {
                MirrorError::of_failure(self.side, format_args!("inspect {partition}"), &it)
            })
        });
        Ok(each.collect())
    }

    pub(crate) async fn truncate(
        &self,
        partition: &Located,
        leader_epoch: i32,
        offset: i64,
    ) -> Result<()> {
        let request =
            MirrorRequest::Truncate(Truncation { partition: partition.id, leader_epoch, offset });
        let response =
            self.call_within(partition.leader.broker, &request, TRUNCATION_TIMEOUT).await?;
        self.expect_changed(&format!("truncate {partition}"), 1, response)
    }

    fn expect_changed(&self, action: &str, count: usize, response: MirrorResponse) -> Result<()> {
        match response {
            MirrorResponse::Changed(outcomes) if outcomes.len() == count => outcomes
                .into_iter()
                .collect::<Outcome<()>>()
                .map_err(|it| MirrorError::of_failure(self.side, action, &it)),
            other => Err(self.unexpected(action, other)),
        }
    }

    /// The error for a response that is not the one that its request should get.
    pub(crate) fn unexpected(&self, action: &str, response: MirrorResponse) -> MirrorError {
        match response {
            MirrorResponse::Failed(it) if it.code() == ErrorCode::ClusterAuthorizationFailed => {
                MirrorError::Denied(MirrorError::of_failure(self.side, action, &it).to_string())
            }
            MirrorResponse::Failed(failure) => MirrorError::of_failure(self.side, action, &failure),
            _ => MirrorError::incomplete_response(self.side),
        }
    }
}
