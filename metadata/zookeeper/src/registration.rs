//! Starts a controller's session: verifies which ensemble it reached, creates the base znodes and
//! registers the controller as a candidate. Nothing is written before the verification.

use std::time::Duration;

use futures::future::join_all;
use metadata::{ClusterImage, Controller, ControllerId, Uuid};
use net::resolver;
use zookeeper_client::{Client, Error};

use crate::access::AclPolicy;
use crate::config::{EnsembleSettings, OpenError, ZooKeeperConfig};
use crate::inspection::{self, check_format_and_cluster_id, check_usable, reject_if_permanent};
use crate::protection::{protect_builtin_znodes, protect_tree};
use crate::session::{
    SessionError, children, chrooted, claim_ephemeral, connect, read, retry_on_connection_loss,
};
use crate::znodes::{
    BASE, BROKER_IDS, CONTROLLER_EPOCH, CONTROLLERS, FEATURE, JANUS, OFFSET, Znode, candidate_path,
    coordination, json,
};

/// How often a controller that may have reached the wrong ensemble resolves the address again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A controller's two ZooKeeper sessions: one for liveness and one for bulk data.
pub(crate) struct ControllerSessions {
    /// The ZooKeeper session that owns the ephemeral znodes and the watches, and renews the lease.
    pub(crate) client: Client,
    /// A second ZooKeeper session, for the metadata znodes. On a shared connection, lease renewals
    /// would queue behind megabytes of data until the lease expired.
    pub(crate) bulk: Client,
    /// The zxid at which this controller registered. A znode that names this controller and has a
    /// lower zxid was created by an earlier session.
    pub(crate) registered: i64,
}

/// Identifies a znode tree by the zxid and time at which `/janus` was created. It differs between
/// ensembles, and survives backups and the replacement of servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TreeId(i64, i64);

/// Starts a controller's ZooKeeper session. Dropping the client leaves the session open until it
/// expires, as after a process crash. `term` is the highest controller epoch seen so far. `known`
/// identifies the znode tree that the previous session saw, and is updated for the new session.
pub(crate) async fn start_session(
    ensemble: &EnsembleSettings,
    config: &ZooKeeperConfig,
    term: u64,
    known: &mut Option<TreeId>,
) -> Result<ControllerSessions, SessionError> {
    verify_ensemble_and_register(ensemble, config, term, known).await.map_err(|error| {
        if !matches!(error, SessionError::Lost(_)) {
            ensemble.servers.split(',').for_each(resolver::evict_cached_addresses);
        }
        reject_if_permanent(error, config)
    })
}

async fn verify_ensemble_and_register(
    ensemble: &EnsembleSettings,
    config: &ZooKeeperConfig,
    term: u64,
    known: &mut Option<TreeId>,
) -> Result<ControllerSessions, SessionError> {
    let access = AclPolicy::of(&config.security);
    let root = connect(ensemble, &config.security).await?;
    let client = chrooted(root.clone(), ensemble)?;
    check_format_and_cluster_id(&client, config).await?;
    let found = tree_id(&client).await?;
    if term > 0 && found.is_none() && read(&client, CONTROLLER_EPOCH).await?.is_none() {
        return Err(OpenError::Lost { connect: config.connect.clone() }.into());
    }
    let replaced = known.is_some() && *known != found;
    reject_other_clusters_ensemble(&client, config, replaced).await?;
    // Check for unsupported metadata only on the first connection to these znodes. Otherwise a
    // znode that a tool adds later could keep the controller from reconnecting after a session
    // expiry.
    if known.is_none() || replaced {
        check_usable(&root, ensemble, config).await?;
    }
    if !ensemble.chroot.is_empty() && read(&root, &ensemble.chroot).await?.is_none() {
        let options = access.persistent();
        retry_on_connection_loss(|| root.mkdir(&ensemble.chroot, &options)).await?;
    }
    retry_on_connection_loss(|| create_missing_base_znodes(&client, access, term)).await?;
    if access == AclPolicy::Protected && (known.is_none() || replaced) {
        protect_tree(&client, ensemble).await?;
        if config.security.dedicated_connect.as_deref() == Some(&*config.connect) {
            protect_builtin_znodes(&root).await?;
        }
    }
    *known = tree_id(&client).await?;
    let path = candidate_path(config.controller_id);
    let registered =
        claim_ephemeral(&client, access, &path, &coordination::encode_candidate(&config.endpoint))
            .await?;
    let bulk = chrooted(connect(ensemble, &config.security).await?, ensemble)?;
    if tree_id(&bulk).await? != *known {
        return Err(SessionError::WrongEnsemble(
            "two connections reached different ensembles".into(),
        ));
    }
    Ok(ControllerSessions { client, bulk, registered })
}

/// Periodically resolves `zookeeper.connect` again, because a stale DNS record may have connected
/// `client` to the wrong ensemble. Returns when the address leads to an ensemble that is more
/// likely to be this cluster's.
pub(crate) async fn wait_until_wrong_ensemble(
    client: &Client,
    ensemble: &EnsembleSettings,
    config: &ZooKeeperConfig,
) {
    loop {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        let Ok(current) = EnsembleMatchRank::of(client, config).await else { continue };
        if current.lists_controller && current.has_brokers {
            return std::future::pending().await;
        }
        let probe = async {
            ensemble.servers.split(',').for_each(resolver::evict_cached_addresses);
            let other = chrooted(inspection::connect_and_check_cluster(config).await?.0, ensemble)?;
            let is_other = tree_id(&other).await? != tree_id(client).await?;
            Ok::<_, SessionError>(
                is_other && EnsembleMatchRank::of(&other, config).await? > current,
            )
        };
        if probe.await.unwrap_or(false) {
            return;
        }
    }
}

/// Ranks how likely an ensemble's znodes are to belong to this controller's cluster. Fields are
/// compared in order, so the strongest evidence comes first.
#[derive(PartialEq, PartialOrd)]
struct EnsembleMatchRank {
    /// Whether a controller with this directory id is registered in the ensemble. If so, this
    /// controller has previously verified that the ensemble belongs to its cluster.
    lists_controller: bool,
    has_brokers: bool,
}

impl EnsembleMatchRank {
    async fn of(client: &Client, config: &ZooKeeperConfig) -> Result<Self, Error> {
        let registered = read_controller_registration(client, config.controller_id).await?;
        Ok(Self {
            lists_controller: registered.is_some_and(|it| it.directory_id == config.directory_id),
            has_brokers: !children(client, BROKER_IDS).await?.is_empty(),
        })
    }
}

async fn read_controller_registration(
    client: &Client,
    id: ControllerId,
) -> Result<Option<Controller>, Error> {
    let path = Znode::Controller(id).path();
    Ok(read(client, &path).await?.and_then(|data| json::parse_controller(&path, &data, id).ok()))
}

async fn tree_id(client: &Client) -> Result<Option<TreeId>, Error> {
    retry_on_connection_loss(|| client.sync("/")).await?;
    let stat = retry_on_connection_loss(|| client.check_stat(JANUS)).await?;
    Ok(stat.map(|stat| TreeId(stat.czxid, stat.ctime)))
}

/// Rejects znodes that belong to another cluster with the same cluster id, so that this controller
/// does not depose that cluster's active controller. `replaced` is true if the previous session saw
/// a different znode tree.
async fn reject_other_clusters_ensemble(
    client: &Client,
    config: &ZooKeeperConfig,
    replaced: bool,
) -> Result<(), SessionError> {
    let id = config.controller_id;
    let registered = read_controller_registration(client, id).await?;
    if registered.as_ref().is_some_and(|it| it.directory_id == config.directory_id) {
        return Ok(());
    }
    if replaced && !children(client, CONTROLLERS).await?.is_empty() {
        let reason =
            "its znodes are not those of the previous session, and list only other controllers";
        return Err(SessionError::WrongEnsemble(reason.into()));
    }
    if let Some(other) = registered.filter(|it| it.endpoint != config.endpoint)
        && read(client, &candidate_path(id)).await?.is_some()
    {
        return Err(SessionError::WrongEnsemble(format!(
            "a different controller {id}, at {}, has a session there",
            other.endpoint.escape_debug()
        )));
    }
    Ok(())
}

/// Creates the missing base znodes. Checks for them first, because even a rejected create costs a
/// ZooKeeper transaction.
async fn create_missing_base_znodes(
    client: &Client,
    access: AclPolicy,
    term: u64,
) -> Result<(), Error> {
    let base = BASE.into_iter().map(|path| match path {
        JANUS => (path, coordination::encode_format(json::FORMAT_VERSION)),
        OFFSET => (path, coordination::encode_offset(json::FORMAT_VERSION, 0, Uuid::nil(), None)),
        FEATURE => (path, json::encode_features(&ClusterImage::default())),
        _ => (path, Vec::new()),
    });
    let base: Vec<_> = base.chain([(CONTROLLER_EPOCH, term.to_string().into_bytes())]).collect();
    let checks: Vec<_> = base.iter().map(|(path, _)| client.check_stat(path)).collect();
    let mut missing = Vec::new();
    for (found, (path, data)) in join_all(checks).await.into_iter().zip(&base) {
        if found?.is_none() {
            missing.push(client.create(path, data, &access.persistent()));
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
