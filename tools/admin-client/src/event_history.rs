//! Reads the recorded cluster events of every broker and controller.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::future::{join_all, select_ok};
use kafka::ErrorCode;
use kafka::event_history::{EventHistoryRequest, EventHistoryResponse};
use recorder::{ClusterHistory, Server, ServerHistory};
use util::clock::unix_time;

use crate::{ACL_ADVICE, Bootstrap, Client, Connection, Credentials};

const TIMEOUT: Duration = Duration::from_secs(2);
/// How many brokers are asked at once to relay a controller's events, since some may not reach it.
const RELAYS: usize = 3;

/// Returns the events of the last `since`. Fails only if no server returns any.
pub async fn read_event_histories(
    bootstrap: &Bootstrap,
    since: Duration,
) -> Result<ClusterHistory> {
    let Client { pool, any, .. } = Client::connect(bootstrap).await?;
    let (brokers, credentials) = (pool.brokers(), pool.credentials);
    if !any.is_janus() {
        bail!("the brokers at {bootstrap} are not Janus, and record no events");
    }
    let reader =
        Reader { credentials, age_max_us: since.as_micros().try_into().unwrap_or(i64::MAX) };
    let own = join_all(brokers.iter().map(|(id, it)| reader.read(it, Server::Broker(*id)))).await;
    let (mut history, mut relays) = (ClusterHistory::default(), Vec::new());
    let (mut registered, mut controllers) = (BTreeSet::new(), BTreeSet::new());
    for ((id, address), read) in brokers.iter().zip(own) {
        match read {
            Ok((server, response)) => {
                history.servers.push(server);
                relays.push(address);
                registered.extend(response.brokers);
                controllers.extend(response.controllers);
            }
            Err(error) => history.unread.push((Server::Broker(*id), error.to_string())),
        }
    }
    if relays.is_empty() {
        let why = history.unread.first().map_or("no broker is running", |it| &it.1);
        bail!("cannot read the events of any broker: {why}");
    }
    let fenced = registered.into_iter().filter(|id| !brokers.contains_key(id));
    history.unread.extend(fenced.map(|id| (Server::Broker(id), "it is fenced".into())));
    let controllers = Vec::from_iter(controllers.into_iter().map(Server::Controller));
    let relayed = controllers.iter().map(|server| {
        select_ok(relays.iter().take(RELAYS).map(|it| Box::pin(reader.read(it, *server))))
    });
    for (server, read) in controllers.iter().zip(join_all(relayed).await) {
        match read {
            Ok(((read, _), _)) => history.servers.push(read),
            Err(error) => history.unread.push((*server, error.to_string())),
        }
    }
    Ok(history)
}

struct Reader {
    credentials: Credentials,
    age_max_us: i64,
}

impl Reader {
    /// Asks the broker at `address` for the events of `server`, which is itself or a controller.
    async fn read(
        &self,
        address: &str,
        server: Server,
    ) -> Result<(ServerHistory, EventHistoryResponse)> {
        let controller_id = match server {
            Server::Controller(id) => id,
            _ => EventHistoryRequest::THIS_BROKER,
        };
        let request = EventHistoryRequest { controller_id, age_max_us: self.age_max_us };
        let connection = Connection::open(address, &self.credentials, TIMEOUT).await;
        let connection = connection.context("it does not respond")?;
        let sent_us = unix_time().as_micros() as u64;
        let response = connection.with_timeout(TIMEOUT).call(&request).await;
        let response = response.context("it does not respond")?;
        match ErrorCode::from(response.error_code) {
            ErrorCode::None => {}
            ErrorCode::ClusterAuthorizationFailed => {
                bail!("this needs Describe on the cluster; {ACL_ADVICE}")
            }
            _ => bail!("it does not respond"),
        }
        let history = ServerHistory {
            server,
            read_unix_us: sent_us.saturating_add_signed(response.delay_us),
            processes: serde_json::from_slice(&response.processes).context("invalid events")?,
        };
        Ok((history, response))
    }
}
