//! Cordoned brokers, which get no new replicas (KIP-1066).

use anyhow::Result;

use crate::{Change, Client, Resource};

const KEY: &str = "cordoned.log.dirs";

impl Client {
    pub async fn set_cordoned(&mut self, broker: i32, cordoned: bool) -> Result<()> {
        let change =
            if cordoned { Change::Set(KEY.into(), "*".into()) } else { Change::Unset(KEY.into()) };
        self.metadata(Some(&[])).await?;
        self.alter_configs(&Resource::broker(broker), &[change]).await?;
        let mut wait = self.wait_policy.wait();
        while cordoned && !self.is_cordoned(broker).await? {
            wait.still_waiting(&format!("broker {broker} does not report {KEY}"))?;
            tokio::time::sleep(crate::RETRY_INTERVAL).await;
        }
        Ok(())
    }

    pub async fn is_cordoned(&mut self, broker: i32) -> Result<bool> {
        let configs = self.describe_configs(&Resource::broker(broker)).await?;
        Ok(configs.iter().any(|it| &*it.name == KEY && it.value.as_deref() == Some("*")))
    }
}
