//! The pause of healing and balancing that a rolling restart takes.

use std::convert::Infallible;
use std::time::Duration;

use admin_client::{Change, Resource};
use anyhow::{Context, Result};
use health::Status;
use metadata::healing::{MAINTENANCE, PAUSE};

use crate::arguments::GlobalOptions;

/// How long the pause outlasts a command that is interrupted.
const PAUSE_MS: u64 = 60_000;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HealingPause {
    /// Healing is off, or an operator has paused it.
    NotNeeded,
    /// It expires unless the command renews it.
    Expiring,
}

impl HealingPause {
    pub(super) async fn begin(common: &GlobalOptions, status: &Status) -> Result<Self> {
        if status.healing.is_none() {
            return Ok(Self::NotNeeded);
        }
        let mut client = common.connect().await?;
        let configs = client.describe_configs(&Resource::broker_default()).await?;
        let value =
            configs.iter().find(|it| it.name == MAINTENANCE).and_then(|it| it.value.as_deref());
        if value.is_some_and(|it| it.eq_ignore_ascii_case("true")) {
            common.output().warn(format!(
                "healing was paused before this roll, and stays so until {MAINTENANCE} is unset"
            ));
            return Ok(Self::NotNeeded);
        }
        configure(common, renewal(0)).await.context("cannot pause healing")?;
        Ok(Self::Expiring)
    }

    pub(super) async fn keep_renewing(self, common: &GlobalOptions) -> Infallible {
        let mut count = 0;
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            count += 1;
            if self == Self::Expiring {
                // A renewal may reach the server that is restarting. The pause outlasts three.
                let renewed = configure(common, renewal(count));
                tokio::time::timeout(RENEWAL_INTERVAL, renewed).await.ok();
            }
        }
    }

    pub(super) async fn end(self, common: &GlobalOptions) -> Result<()> {
        if self == Self::NotNeeded {
            return Ok(());
        }
        configure(common, Change::Unset(PAUSE.into())).await.context("cannot resume healing")
    }
}

/// The controller counts from the last change of the value, so each renewal has its own.
fn renewal(count: u64) -> Change {
    Change::Set(PAUSE.into(), (PAUSE_MS + count % 1000).to_string())
}

async fn configure(common: &GlobalOptions, change: Change) -> Result<()> {
    common.connect().await?.alter_configs(&Resource::broker_default(), &[change]).await
}
