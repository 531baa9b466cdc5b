//! The pause of healing and balancing that a rolling restart takes.

use std::convert::Infallible;
use std::time::Duration;

use admin_client::{Change, Resource};
use anyhow::{Context, Result};
use health::Status;
use metadata::features::RELEASE_0_4;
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
    /// Below `janus.version` 5, where a controller may not know the setting that expires.
    Maintenance,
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
        let (pause, change) = match client.janus_version().await? >= Some(RELEASE_0_4) {
            true => (Self::Expiring, renewal(0)),
            false => (Self::Maintenance, Change::Set(MAINTENANCE.into(), "true".into())),
        };
        configure(common, change).await.context("cannot pause healing")?;
        Ok(pause)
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
        let key = match self {
            Self::NotNeeded => return Ok(()),
            Self::Expiring => PAUSE,
            Self::Maintenance => MAINTENANCE,
        };
        configure(common, Change::Unset(key.into())).await.context("cannot resume healing")
    }
}

/// The controller counts from the last change of the value, so each renewal has its own.
fn renewal(count: u64) -> Change {
    Change::Set(PAUSE.into(), (PAUSE_MS + count % 1000).to_string())
}

async fn configure(common: &GlobalOptions, change: Change) -> Result<()> {
    common.connect().await?.alter_configs(&Resource::broker_default(), &[change]).await
}
