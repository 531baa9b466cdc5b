//! Sessions with the ensemble, and requests that survive a lost connection.

use zookeeper_client::{Client, Error};

use crate::access::{self, AclPolicy, Security};
use crate::config::{EnsembleSettings, OpenError};

/// Why a session cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    /// The connection or the session failed. The caller may retry.
    #[error(transparent)]
    Lost(#[from] Error),
    /// The ensemble cannot be used, and retrying alone does not help.
    #[error(transparent)]
    Rejected(#[from] OpenError),
    /// The address may have resolved to another cluster's ensemble. The caller must close the
    /// connection and resolve the address again.
    #[error("{0}")]
    WrongEnsemble(String),
}

pub(crate) async fn wait_until_ended(client: &Client) -> Error {
    let mut states = client.state_watcher();
    let mut state = states.peek_state();
    while !state.is_terminated() {
        state = states.changed().await;
    }
    Error::SessionExpired
}

/// Runs `work`, and keeps the session alive meanwhile. The client library sends no ping while one is
/// unanswered, so a response that takes long to arrive would otherwise let the session expire.
pub(crate) async fn keeping_alive<T>(client: &Client, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        match tokio::time::timeout(client.session_timeout() / 3, &mut work).await {
            Ok(done) => return done,
            // The request is sent although nobody waits for its response.
            Err(_) => drop(client.check_stat("/")),
        }
    }
}

/// Opens a session without the chroot. The session is not closed when the client is dropped.
pub(crate) async fn connect(
    ensemble: &EnsembleSettings,
    security: &Security,
) -> Result<Client, Error> {
    let EnsembleSettings { servers, session_timeout, .. } = ensemble;
    let connector = Client::connector().with_session_timeout(*session_timeout);
    let client = access::connect(security, connector.with_detached(), servers).await?;
    tracing::info!(
        "Established session {} with ZooKeeper {servers}: negotiated timeout {} ms, requested {} ms",
        client.session_id(),
        client.session_timeout().as_millis(),
        session_timeout.as_millis()
    );
    Ok(client)
}

/// Applies the chroot to a client. The chroot need not exist.
pub(crate) fn chrooted(root: Client, ensemble: &EnsembleSettings) -> Result<Client, OpenError> {
    let chroot = ensemble.chroot.as_str();
    if chroot.is_empty() {
        return Ok(root);
    }
    root.chroot(chroot)
        .map_err(|_| OpenError::Config(format!("zookeeper.connect: invalid chroot {chroot}")))
}

/// Creates an ephemeral znode for this session, replacing one left by an earlier session. Returns
/// the zxid of its creation.
pub(crate) async fn claim_ephemeral(
    client: &Client,
    access: AclPolicy,
    path: &str,
    data: &[u8],
) -> Result<i64, Error> {
    retry_on_connection_loss(|| try_claim_ephemeral(client, access, path, data)).await
}

async fn try_claim_ephemeral(
    client: &Client,
    access: AclPolicy,
    path: &str,
    data: &[u8],
) -> Result<i64, Error> {
    loop {
        let found = client.check_stat(path).await?;
        let mut writer = client.new_multi_writer();
        if let Some(stat) = found {
            if stat.ephemeral_owner == client.session_id().0 {
                return Ok(stat.czxid);
            }
            writer.add_delete(path, Some(stat.version))?;
        }
        writer.add_create(path, data, &access.ephemeral())?;
        match writer.commit().await.map_err(Error::from) {
            // Loop and read the znode again, because this or another session has just created or
            // modified it.
            Ok(_) | Err(Error::NodeExists | Error::BadVersion) => {}
            Err(Error::NoNode) if found.is_some() => {}
            Err(error) => return Err(error),
        }
    }
}

/// How a connection broke before a response arrived. The client library then reconnects, and the
/// next request waits for that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionLoss {
    /// The server closed or reset the connection, as it does for an oversized request.
    Closed,
    /// The client library closed it, after two fifths of the session timeout without a response.
    TimedOut,
}

impl ConnectionLoss {
    pub(crate) fn of(error: &Error) -> Option<Self> {
        match error {
            // The client library has no error type for its timeout.
            Error::Custom(it) if it.to_string().starts_with("no response") => Some(Self::TimedOut),
            Error::ConnectionLoss | Error::Custom(_) => Some(Self::Closed),
            _ => None,
        }
    }
}

pub(crate) fn is_connection_loss(error: &Error) -> bool {
    ConnectionLoss::of(error).is_some()
}

/// Retries an operation after each connection loss, until the session ends.
pub(crate) async fn retry_on_connection_loss<T, F>(operation: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    loop {
        match operation().await {
            Err(error) if is_connection_loss(&error) => {}
            other => return other,
        }
    }
}

/// The value of a znode, if it exists.
pub(crate) async fn read(client: &Client, path: &str) -> Result<Option<Vec<u8>>, Error> {
    match retry_on_connection_loss(|| client.get_data(path)).await {
        Ok((data, _)) => Ok(Some(data)),
        Err(Error::NoNode) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The sorted names of a znode's children. Empty if the znode does not exist.
pub(crate) async fn children(client: &Client, path: &str) -> Result<Vec<String>, Error> {
    let mut names = match retry_on_connection_loss(|| client.list_children(path)).await {
        Err(Error::NoNode) => Vec::new(),
        other => other?,
    };
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use zookeeper_client::{Acls, CreateMode};

    use super::*;

    #[tokio::test]
    async fn a_session_outlives_a_response_that_takes_longer_than_its_timeout() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(in_memory_zookeeper::Server::new(500).with_bandwidth(4).serve(listener));
        let survives = async |path: &str, is_kept_alive: bool| {
            let connector = Client::connector().with_session_timeout(Duration::from_secs(3));
            let client = connector.connect(&address).await.unwrap();
            let options = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
            client.create(path, &[7; 24_000], &options).await.unwrap();
            let read = client.get_data(path);
            drop(if is_kept_alive { keeping_alive(&client, read).await } else { read.await });
            matches!(client.check_stat(path).await, Ok(Some(_)))
        };
        assert_eq!(tokio::join!(survives("/kept", true), survives("/left", false)), (true, false));
    }
}
