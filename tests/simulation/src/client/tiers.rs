//! The operator's steps for tiered storage, through the API of `janus tier`.

use std::time::Duration;

use tier_protocol::{TierRequest, TierResponse};

use super::Client;
use crate::system_calls::try_with_kernel;

/// A claim waits for the lease of the previous owner.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(70);

impl Client {
    /// Fails unless every broker may write to the bucket, and every led tier is verified. With
    /// `may_claim`, it runs `janus tier claim` if the bucket has another token.
    pub(super) async fn repair_tiers(
        &mut self,
        may_claim: bool,
    ) -> Result<(), Box<dyn std::error::Error>> {
        for broker in 1..=self.history.brokers as i32 {
            let TierResponse::Status(report) =
                self.wire.call(broker, &TierRequest::Status, 0).await?
            else {
                return Err(format!("broker {broker} does not report its tiers").into());
            };
            if let Some(bucket) = report.bucket.filter(|it| !it.is_owned) {
                let problem = bucket.problem.unwrap_or_default();
                if may_claim && problem.starts_with("the bucket belongs to") {
                    try_with_kernel(|it| it.bucket.foreign_from = None);
                    let mut wire = self.wire.without_connections();
                    wire.timeout = Some(CLAIM_TIMEOUT);
                    let response = wire.call(broker, &TierRequest::Claim, 0).await?;
                    self.evidence.borrow_mut().reached.add("bucket-claimed");
                    return Err(format!("janus tier claim: {response:?}").into());
                }
                return Err(format!("broker {broker} does not own the bucket: {problem}").into());
            }
            let mut unverified = report.tiers.into_iter().filter(|it| it.state == "unverified");
            if let Some(leader) = unverified.find_map(|it| it.leader) {
                let problem = leader.problem.unwrap_or_default();
                return Err(format!("broker {broker} has an unverified tier: {problem}").into());
            }
        }
        Ok(())
    }
}
