//! Sends JanusTier requests to the brokers that serve clients, and merges their reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use admin_client::{Connection, Credentials};
use anyhow::{Context, Result, anyhow, bail, ensure};
use health::BrokerState;
use metadata::Uuid;
use tier_protocol::{BucketStatus, StoredTier, TierRequest, TierResponse, TierStatus};
use util::wait_limit;

use crate::Inconclusive;
use crate::arguments::GlobalOptions;
use crate::commands::status;

/// For requests that wait for the bucket. A claim takes up to a minute by itself.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Brokers {
    addresses: BTreeMap<i32, String>,
    credentials: Credentials,
    timeout: Duration,
}

/// What the brokers have reported.
#[derive(Default)]
pub(super) struct Reports {
    /// `None` for a broker without `janus.remote.url`.
    pub(super) buckets: BTreeMap<i32, Option<BucketStatus>>,
    /// One entry per tier, sorted by topic and partition. It is the partition leader's report, if
    /// that broker has responded.
    pub(super) tiers: Vec<TierStatus>,
    pub(super) failures: BTreeMap<i32, String>,
}

impl Brokers {
    pub(super) async fn find(common: &GlobalOptions) -> Result<Self> {
        let brokers = status::fetch(common).await?.brokers.into_iter();
        let serving =
            brokers.filter(|it| matches!(it.state, BrokerState::Running | BrokerState::Stopping));
        let addresses =
            BTreeMap::from_iter(serving.map(|it| (it.id, format!("{}:{}", it.host, it.port))));
        ensure!(!addresses.is_empty(), "no broker is running; see `janus status`");
        let timeout = common.timeout().min(admin_client::CALL_TIMEOUT);
        Ok(Self { addresses, credentials: common.credentials(), timeout })
    }

    pub(super) async fn ask(&self, broker: i32, request: &TierRequest) -> Result<TierResponse> {
        let timeout =
            if *request == TierRequest::Status { self.timeout } else { wait_limit(BUCKET_TIMEOUT) };
        let asking = async {
            let address = self.addresses.get(&broker).context("it is not running")?;
            let connection = Connection::open(address, &self.credentials, self.timeout).await?;
            match connection.with_timeout(timeout).call(request).await? {
                TierResponse::Failed { message, .. } => bail!("{message}"),
                response => Ok(response),
            }
        };
        asking.await.map_err(|error| anyhow!("broker {broker}: {error:#}"))
    }

    pub(super) async fn reports(&self) -> Reports {
        let requests = self.addresses.keys().map(|id| self.ask(*id, &TierRequest::Status));
        let responses = futures::future::join_all(requests).await;
        let (mut reports, mut tiers) = (Reports::default(), Vec::new());
        for (id, response) in self.addresses.keys().copied().zip(responses) {
            let failure = match response {
                Ok(TierResponse::Status(report)) if report.broker_id == id => {
                    reports.buckets.insert(id, report.bucket);
                    tiers.extend(report.tiers);
                    continue;
                }
                Ok(TierResponse::Status(report)) => {
                    format!("broker {id}: its address leads to broker {}", report.broker_id)
                }
                Ok(_) => unexpected(id).to_string(),
                Err(error) => error.to_string(),
            };
            reports.failures.insert(id, failure);
        }
        reports.tiers = merge(tiers);
        reports
    }

    /// Lists the tiers in the bucket, whichever cluster has written them.
    pub(super) async fn survey(&self, broker: i32) -> Result<Vec<StoredTier>> {
        let (mut tiers, mut after) = (Vec::new(), None);
        loop {
            let TierResponse::Survey(page) =
                self.ask(broker, &TierRequest::Survey { after }).await?
            else {
                return Err(unexpected(broker));
            };
            tiers.extend(page.tiers);
            if page.next <= after {
                tiers.sort_by_cached_key(|it| (it.topic.clone(), it.topic_id, it.partition));
                return Ok(tiers);
            }
            after = page.next;
        }
    }
}

impl Reports {
    pub(super) fn check_complete(&self) -> Result<()> {
        if self.failures.is_empty() {
            return Ok(());
        }
        let failures = Vec::from_iter(self.failures.values().map(String::as_str)).join("; ");
        Err(Inconclusive(format!(
            "not all brokers have responded (see `janus status`): {failures}"
        ))
        .into())
    }

    /// A broker that can read the bucket, and if possible one that may write to it.
    pub(super) fn broker_with_bucket(&self) -> Result<(i32, &BucketStatus)> {
        let buckets = self.buckets.iter().filter_map(|(id, it)| Some((*id, it.as_ref()?)));
        match buckets.min_by_key(|it| !it.1.is_owned) {
            Some(found) => Ok(found),
            None => {
                self.check_complete()?;
                bail!("no broker has a bucket; set janus.remote.url on every broker")
            }
        }
    }

    pub(super) fn tier(&self, id: Uuid) -> Option<&TierStatus> {
        self.tiers.iter().find(|it| it.id == Some(id))
    }
}

/// Polls the brokers until `pending` lists nothing. Fails if that list stops shrinking.
pub(super) async fn wait_for(
    common: &GlobalOptions,
    what: &str,
    pending: impl Fn(&Reports) -> Vec<String>,
) -> Result<Reports> {
    let progress = common.output().start_spinner(what);
    let (mut wait, mut fewest) = (common.wait_policy(&progress).start(), usize::MAX);
    loop {
        let reports = Brokers::find(common).await?.reports().await;
        let reasons = Vec::from_iter(reports.failures.values().cloned().chain(pending(&reports)));
        let Some(first) = reasons.first() else {
            progress.finish_and_clear();
            return Ok(reports);
        };
        if reasons.len() < fewest {
            fewest = reasons.len();
            wait.record_progress();
        }
        wait.report_stall_or_time_out(first)?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn unexpected(broker: i32) -> anyhow::Error {
    anyhow!("broker {broker}: the response does not match the request")
}

fn merge(mut tiers: Vec<TierStatus>) -> Vec<TierStatus> {
    // Another broker may not know yet that the leader has created the tier.
    let partition = |it: &TierStatus| (it.topic_id, it.partition);
    let led = BTreeSet::from_iter(tiers.iter().filter(|it| it.leader.is_some()).map(partition));
    tiers.retain(|it| it.id.is_some() || it.leader.is_some() || !led.contains(&partition(it)));
    tiers.sort_by_cached_key(|it| {
        (
            it.topic.is_none(),
            it.topic.clone(),
            it.topic_id,
            it.partition,
            it.id,
            it.leader.is_none(),
        )
    });
    tiers.dedup_by_key(|it| (it.topic_id, it.partition, it.id));
    tiers
}
