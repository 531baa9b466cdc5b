//! JanusTier, a Janus-specific API. It reports on tiered storage, takes a bucket over, and restores
//! topics from it.

use kafka::ErrorCode;
use metadata::{Command, REMOTE_STORAGE_ENABLE};
use tier_protocol::{TierRequest, TierResponse};

use super::RequestContext;
use super::error::ApiError;
use super::forward::{DEFAULT_TIMEOUT, forward};
use crate::blocking;
use crate::tier::CommandError;

pub(super) async fn tier(context: RequestContext, request: TierRequest) -> TierResponse {
    Box::pin(handle(&context, request)).await.unwrap_or_else(|it| TierResponse::Failed {
        error_code: it.code.code(),
        message: it.message,
    })
}

async fn handle(context: &RequestContext, request: TierRequest) -> Result<TierResponse, ApiError> {
    let broker = context.broker.clone();
    let commands = context.broker.tiers.commands();
    Ok(match request {
        TierRequest::Status => {
            let report = blocking::run(move || broker.tiers.commands().report()).await;
            TierResponse::Status(report.map_err(|_| ErrorCode::UnknownServerError)?)
        }
        TierRequest::Verify { tier, offset } => {
            TierResponse::Verified(commands.verify(tier, offset).await?)
        }
        TierRequest::Survey { after } => TierResponse::Survey(commands.survey(after).await?),
        TierRequest::PreviewClaim { after } => {
            TierResponse::ClaimPreview(commands.preview_claim(after).await?)
        }
        TierRequest::Claim => {
            context.audit(format_args!("requested to claim the bucket"));
            // A client that goes away must not leave the bucket without an owner.
            let claimed = tokio::spawn(async move { broker.tiers.commands().claim().await }).await;
            TierResponse::Claimed(claimed.map_err(|_| ErrorCode::UnknownServerError)??)
        }
        TierRequest::Attach(wanted) => {
            let command = Command::Tier(commands.attachment(wanted).await?);
            forward(context, &[command], DEFAULT_TIMEOUT)
                .await
                .pop()
                .expect("one outcome per command")?;
            TierResponse::Attached
        }
    })
}

impl From<CommandError> for ApiError {
    fn from(error: CommandError) -> Self {
        let code = match error {
            CommandError::Task(_) => ErrorCode::KafkaStorageError,
            _ => ErrorCode::InvalidRequest,
        };
        Self::new(code, error.to_string())
    }
}

/// Fails if a client enables tiering through a broker that has no bucket. The controller cannot tell.
pub(super) fn check_may_enable(context: &RequestContext, is_enabled: bool) -> Result<(), ApiError> {
    if !is_enabled || context.broker.replicas.disks().tier_store().is_some() {
        return Ok(());
    }
    let reason = format!(
        "Tiered storage functionality is disabled in the broker. Topic cannot be configured with \
         remote log storage. Set janus.remote.url on every broker before {REMOTE_STORAGE_ENABLE}."
    );
    Err(ApiError::new(ErrorCode::InvalidConfig, reason))
}
