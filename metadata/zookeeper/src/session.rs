//! A session with the ensemble, and the tree that must be there before anything else.

use futures::future::join_all;
use zookeeper_client::{Acls, Client, CreateMode, CreateOptions, Error};

use crate::config::{Ensemble, OpenError, ZooKeeperConfig};
use crate::znodes::json::{self, ReadError};
use crate::znodes::signs;
use crate::znodes::{BASE, CLUSTER_ID, CONTROLLER_EPOCH, FEATURE, JANUS, OFFSET, candidate_path};
use metadata::{ClusterImage, Uuid};

pub(crate) const PERSISTENT: CreateOptions<'static> =
    CreateMode::Persistent.with_acls(Acls::anyone_all());
pub(crate) const EPHEMERAL: CreateOptions<'static> =
    CreateMode::Ephemeral.with_acls(Acls::anyone_all());

/// A controller's session with the ensemble, and a second one.
pub(crate) struct Session {
    /// Holds what is ephemeral, watches, and proves by answers that it is alive.
    pub(crate) client: Client,
    /// Reads and writes the tree. Over one connection the question whether the session is alive would wait
    /// behind megabytes, until the answer comes too late.
    pub(crate) bulk: Client,
    /// The transaction by which this controller registered. What was written under its id before is
    /// from an earlier session.
    pub(crate) registered: i64,
}

/// Why a session cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    /// Try again.
    #[error(transparent)]
    Lost(#[from] Error),
    /// This will not change by itself.
    #[error(transparent)]
    Refused(#[from] OpenError),
}

/// Begins a session, prepares the tree and registers this controller. The session stays when its
/// client is dropped, as it would if the process died; a controller that stops in order deletes its ephemeral
/// znodes. `term` is the newest one that was ever seen here.
pub(crate) async fn begin(
    ensemble: &Ensemble,
    config: &ZooKeeperConfig,
    term: u64,
) -> Result<Session, SessionError> {
    let client = connect(ensemble).await?;
    prepare(&client, config, term).await?;
    let path = candidate_path(config.controller_id);
    let registered = claim(&client, &path, &signs::candidate(&config.endpoint)).await?;
    Ok(Session { bulk: connect(ensemble).await?, client, registered })
}

/// Returns when a session is over.
pub(crate) async fn ended(client: &Client) -> Error {
    let mut states = client.state_watcher();
    let mut state = states.peek_state();
    while !state.is_terminated() {
        state = states.changed().await;
    }
    Error::SessionExpired
}

/// A session below the chroot, which is created where it is missing.
pub(crate) async fn connect(ensemble: &Ensemble) -> Result<Client, SessionError> {
    let Ensemble { servers, chroot, session_timeout } = ensemble;
    let connector = Client::connector().with_session_timeout(*session_timeout);
    let client = connector.with_detached().connect(servers).await?;
    tracing::info!(
        "Established session {} with ZooKeeper {servers}: negotiated timeout {} ms, requested {} ms",
        client.session_id(),
        client.session_timeout().as_millis(),
        session_timeout.as_millis()
    );
    if chroot.is_empty() {
        return Ok(client);
    }
    retried(|| client.mkdir(chroot, &PERSISTENT)).await?;
    let unusable = |_| OpenError::Config(format!("zookeeper.connect: unusable chroot {chroot}"));
    Ok(client.chroot(chroot.as_str()).map_err(unusable)?)
}

/// Creates an ephemeral znode of this session, instead of what an earlier one left, and says by
/// which transaction.
pub(crate) async fn claim(client: &Client, path: &str, data: &[u8]) -> Result<i64, Error> {
    retried(|| try_claim(client, path, data)).await
}

async fn try_claim(client: &Client, path: &str, data: &[u8]) -> Result<i64, Error> {
    loop {
        let found = client.check_stat(path).await?;
        let mut writer = client.new_multi_writer();
        if let Some(stat) = found {
            if stat.ephemeral_owner == client.session_id().0 {
                return Ok(stat.czxid);
            }
            writer.add_delete(path, Some(stat.version))?;
        }
        writer.add_create(path, data, &EPHEMERAL)?;
        match writer.commit().await.map_err(Error::from) {
            // It has just come, or gone: look again.
            Ok(_) | Err(Error::NodeExists | Error::BadVersion) => {}
            Err(Error::NoNode) if found.is_some() => {}
            Err(error) => return Err(error),
        }
    }
}

/// Whether a connection broke before the answer came. The library is connecting again then, and the
/// next request waits for that. (It reports a connection that went silent by an error of its own.)
pub(crate) fn is_lost(error: &Error) -> bool {
    matches!(error, Error::ConnectionLoss | Error::Custom(_))
}

/// Repeats what a lost connection interrupted, until the session is over.
pub(crate) async fn retried<T, F>(operation: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    loop {
        match operation().await {
            Err(error) if is_lost(&error) => {}
            other => return other,
        }
    }
}

/// The value of a znode, if it exists.
pub(crate) async fn read(client: &Client, path: &str) -> Result<Option<Vec<u8>>, Error> {
    match retried(|| client.get_data(path)).await {
        Ok((data, _)) => Ok(Some(data)),
        Err(Error::NoNode) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Sees to it that the tree is there, that it is ours, and that this program can read it.
async fn prepare(client: &Client, config: &ZooKeeperConfig, term: u64) -> Result<(), SessionError> {
    check_tree(client, config).await?;
    let is_there = async |path| Ok::<_, Error>(read(client, path).await?.is_some());
    if term > 0 && !is_there(CONTROLLER_EPOCH).await? && !is_there(JANUS).await? {
        return Err(OpenError::Lost { connect: config.connect.clone() }.into());
    }
    Ok(retried(|| create_missing(client, term)).await?)
}

/// Whether a cluster could keep its metadata there. Changes nothing.
pub(crate) async fn inspect(
    ensemble: &Ensemble,
    config: &ZooKeeperConfig,
) -> Result<(), SessionError> {
    let connector = Client::connector().with_session_timeout(ensemble.session_timeout);
    let client = connector.connect(&ensemble.servers).await?;
    if ensemble.chroot.is_empty() {
        return check_tree(&client, config).await;
    }
    match client.check_stat(&ensemble.chroot).await? {
        None => Ok(()),
        Some(_) => {
            let client = client.chroot(ensemble.chroot.as_str());
            let unusable = |_| OpenError::Config("zookeeper.connect: unusable chroot".into());
            check_tree(&client.map_err(unusable)?, config).await
        }
    }
}

async fn check_tree(client: &Client, config: &ZooKeeperConfig) -> Result<(), SessionError> {
    let connect = || config.connect.clone();
    let unreadable =
        |error: ReadError| OpenError::Unreadable { connect: connect(), reason: error.to_string() };
    if let Some(data) = read(client, JANUS).await? {
        signs::check_format(JANUS, &data).map_err(unreadable)?;
    }
    if let Some(data) = read(client, CLUSTER_ID).await? {
        let found = json::parse_cluster_id(CLUSTER_ID, &data).map_err(unreadable)?;
        if found != config.cluster_id {
            let expected = config.cluster_id.clone();
            return Err(OpenError::Foreign { connect: connect(), found, expected }.into());
        }
    }
    Ok(())
}

/// Looks first: a refused creation would be a transaction too.
async fn create_missing(client: &Client, term: u64) -> Result<(), Error> {
    let base = BASE.into_iter().map(|path| match path {
        JANUS => (path, signs::format(json::FORMAT_VERSION)),
        OFFSET => (path, signs::offset(json::FORMAT_VERSION, 0, Uuid::nil())),
        FEATURE => (path, json::features(&ClusterImage::default())),
        _ => (path, Vec::new()),
    });
    let base: Vec<_> = base.chain([(CONTROLLER_EPOCH, term.to_string().into_bytes())]).collect();
    let looks: Vec<_> = base.iter().map(|(path, _)| client.check_stat(path)).collect();
    let mut missing = Vec::new();
    for (found, (path, data)) in join_all(looks).await.into_iter().zip(&base) {
        if found?.is_none() {
            missing.push(client.create(path, data, &PERSISTENT));
        }
    }
    for created in join_all(missing).await {
        match created {
            Ok(_) | Err(Error::NodeExists) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
