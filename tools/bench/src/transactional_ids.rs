//! Registers many transactional ids with InitProducerId, to measure the memory that they use.

use admin_client::Bootstrap;
use anyhow::Result;
use kafka::Str;
use kafka::messages::InitProducerIdRequest;
use tokio::task::JoinSet;

use crate::coordinators::{CLIENTS, CoordinatorClient, TRANSACTION};

/// Sends InitProducerId for `count` transactional ids, and returns when all have a producer id.
pub(crate) async fn init_producer_ids(bootstrap: &Bootstrap, count: usize) -> Result<()> {
    let mut clients = JoinSet::new();
    for first in 0..CLIENTS {
        let mut client = CoordinatorClient::connect(bootstrap, TRANSACTION).await?;
        clients.spawn(async move {
            for number in (first..count).step_by(CLIENTS) {
                let id = Str::from(format!("bench-transactional-id-{number:09}"));
                let init = InitProducerIdRequest {
                    transactional_id: Some(id.clone()),
                    transaction_timeout_ms: 60_000,
                    ..Default::default()
                };
                client.call_with_retry(&id, &init, |response| response.error_code).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(registered) = clients.join_next().await {
        registered??;
    }
    Ok(())
}
