//! Sends raw requests to the coordinators of many groups or transactional ids. A client library
//! would need one client instance for each.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, CALL_TIMEOUT, Connection, Credentials, check_error_code};
use anyhow::{Context, Result};
use kafka::messages::FindCoordinatorRequest;
use kafka::{ErrorCode, Request, Str};
use util::wait_limit;

use crate::probe::first_broker;

/// FindCoordinator's key types.
pub(crate) const GROUP: i8 = 0;
pub(crate) const TRANSACTION: i8 = 1;

/// The number of concurrent clients that send requests to the coordinators.
pub(crate) const CLIENTS: usize = 16;

const RETRY_BACKOFF: Duration = Duration::from_millis(20);
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct CoordinatorClient {
    key_type: i8,
    bootstrap: Connection,
    credentials: Credentials,
    connections: BTreeMap<i32, Connection>,
}

impl CoordinatorClient {
    pub(crate) async fn connect(bootstrap: &Bootstrap, key_type: i8) -> Result<Self> {
        let credentials = bootstrap.credentials.clone();
        let bootstrap =
            Connection::open(first_broker(bootstrap), &credentials, CALL_TIMEOUT).await?;
        Ok(Self { key_type, bootstrap, credentials, connections: BTreeMap::new() })
    }

    /// Sends `request` to the coordinator of `key`, and retries after retriable errors. `code`
    /// extracts the error code from the response.
    pub(crate) async fn call_with_retry<R: Request>(
        &mut self,
        key: &Str,
        request: &R,
        code: fn(&R::Response) -> i16,
    ) -> Result<()> {
        let deadline = Instant::now() + wait_limit(RETRY_TIMEOUT);
        loop {
            let code = match self.connect_to_coordinator(key).await? {
                Ok(coordinator) => code(&coordinator.call(request).await?),
                Err(code) => code,
            };
            if !ErrorCode::from(code).retriable() || Instant::now() > deadline {
                return check_error_code(format_args!("a request for {key} failed"), code, None);
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Returns a connection to the coordinator of `key`, or FindCoordinator's error code.
    async fn connect_to_coordinator(&mut self, key: &Str) -> Result<Result<&mut Connection, i16>> {
        let find = FindCoordinatorRequest {
            key_type: self.key_type,
            coordinator_keys: vec![key.clone()],
            ..Default::default()
        };
        let found = self.bootstrap.call(&find).await?.coordinators.pop();
        let found = found.context("the FindCoordinator response is empty")?;
        if found.error_code != ErrorCode::None.code() {
            return Ok(Err(found.error_code));
        }
        Ok(Ok(match self.connections.entry(found.node_id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(
                Connection::open(
                    &format!("{}:{}", found.host, found.port),
                    &self.credentials,
                    CALL_TIMEOUT,
                )
                .await?,
            ),
        }))
    }
}
