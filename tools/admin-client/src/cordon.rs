//! Cordoned brokers, which get no new replicas (KIP-1066).

use anyhow::Result;
use kafka::messages::describe_configs::DescribeConfigsResourceResult;

use crate::{Change, Client, Resource};

const KEY: &str = "cordoned.log.dirs";

impl Client {
    pub async fn set_cordoned(&mut self, broker: i32, cordoned: bool) -> Result<()> {
        let change =
            if cordoned { Change::Set(KEY.into(), "*".into()) } else { Change::Unset(KEY.into()) };
        self.metadata(Some(&[])).await?;
        let fenced = self.fenced_brokers().await;
        if fenced.iter().any(|it| it.broker_id == broker) {
            let resource = Resource::broker(broker).through_any_broker();
            return self.alter_configs(&resource, &[change]).await;
        }
        self.alter_configs(&Resource::broker(broker), &[change]).await?;
        let mut wait = self.wait_policy.start();
        while cordoned && !self.is_cordoned(broker).await? {
            wait.report_stall_or_time_out(&format!("broker {broker} does not report {KEY}"))?;
            tokio::time::sleep(crate::routing::RETRY_INTERVAL).await;
        }
        Ok(())
    }

    pub async fn is_cordoned(&mut self, broker: i32) -> Result<bool> {
        let configs = self.describe_configs(&Resource::broker(broker)).await?;
        Ok(has_cordon(&configs))
    }

    /// Whether continuous balancing is on, according to the first broker that says.
    pub async fn is_balancing(&mut self) -> bool {
        for id in Vec::from_iter(self.broker_ids()) {
            if let Ok(configs) = self.describe_configs(&Resource::broker(id)).await {
                let config = configs.iter().find(|it| &*it.name == "janus.balancing.enable");
                let value = config.and_then(|it| it.value.as_deref());
                return value.is_some_and(|it| it.eq_ignore_ascii_case("true"));
            }
        }
        false
    }

    /// Returns those of `brokers` that are cordoned. Queries them concurrently, and omits those
    /// that do not respond.
    pub async fn cordoned_among(&self, brokers: &[i32]) -> Vec<i32> {
        let requests: Vec<_> = brokers
            .iter()
            .map(|id| self.call_on_new_connection(*id, Resource::broker(*id).describe_request()))
            .collect();
        let responses = futures::future::join_all(requests).await.into_iter().flatten();
        responses
            .filter(|(_, response)| response.results.iter().any(|it| has_cordon(&it.configs)))
            .map(|(id, _)| id)
            .collect()
    }
}

fn has_cordon(configs: &[DescribeConfigsResourceResult]) -> bool {
    configs.iter().any(|it| &*it.name == KEY && it.value.as_deref() == Some("*"))
}
