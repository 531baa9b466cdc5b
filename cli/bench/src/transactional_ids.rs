//! Registers many transactional ids, with plain requests: a client library needs one producer for each.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use client::{CALL_TIMEOUT, Connection, check};
use kafka::messages::{FindCoordinatorRequest, InitProducerIdRequest};
use kafka::{ErrorCode, Str};
use tokio::task::JoinSet;

const CLIENTS: usize = 16;
/// FindCoordinator's key type.
const TRANSACTION: i8 = 1;
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns when each of `count` ids has a producer id.
pub(crate) async fn register(bootstrap: &str, count: usize) -> Result<()> {
    let address = bootstrap.split(',').next().unwrap_or(bootstrap);
    let mut clients = JoinSet::new();
    for first in 0..CLIENTS {
        let bootstrap = Connection::open(address, CALL_TIMEOUT).await?;
        let mut client = Registrar { bootstrap, coordinators: BTreeMap::new() };
        clients.spawn(async move {
            for number in (first..count).step_by(CLIENTS) {
                client.register(format!("bench-transactional-id-{number:09}").into()).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(registered) = clients.join_next().await {
        registered??;
    }
    Ok(())
}

struct Registrar {
    bootstrap: Connection,
    coordinators: BTreeMap<i32, Connection>,
}

impl Registrar {
    async fn register(&mut self, id: Str) -> Result<()> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let code = self.attempt(&id).await?;
            if !ErrorCode::from(code).retriable() || Instant::now() > deadline {
                return check(format_args!("register transactional id {id}"), code, None);
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Returns the error code.
    async fn attempt(&mut self, id: &Str) -> Result<i16> {
        let find = FindCoordinatorRequest {
            key_type: TRANSACTION,
            coordinator_keys: vec![id.clone()],
            ..Default::default()
        };
        let found = self.bootstrap.call(&find).await?.coordinators.pop();
        let found = found.context("the FindCoordinator response is empty")?;
        if found.error_code != ErrorCode::None.code() {
            return Ok(found.error_code);
        }
        let coordinator = match self.coordinators.entry(found.node_id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(
                Connection::open(&format!("{}:{}", found.host, found.port), CALL_TIMEOUT).await?,
            ),
        };
        let init = InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        Ok(coordinator.call(&init).await?.error_code)
    }
}
