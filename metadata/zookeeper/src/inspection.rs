//! Examines an ensemble without changing it: at startup, and as the target of a mode switch.

use metadata::target::TargetContents;
use zookeeper_client::{Client, Error};

use crate::access;
use crate::config::{EnsembleSettings, OpenError, ZooKeeperConfig};
use crate::protection::would_weaken_protection;
use crate::session::{SessionError, children, chrooted, read, retry_on_connection_loss};
use crate::znodes::json::{self, ReadError};
use crate::znodes::{BROKER_IDS, CANDIDATES, CLUSTER_ID, JANUS, candidate_path, coordination};
use crate::{capabilities, load, unsupported};

/// Checks that the ensemble has the features, permissions and size limits that Janus needs. Use
/// [`contents`] to find out whether it already holds a cluster's metadata.
pub async fn check_ensemble_requirements(config: &ZooKeeperConfig) -> Result<(), OpenError> {
    let checked = async {
        let (root, ensemble) = connect_and_check_cluster(config).await?;
        check_usable(&root, &ensemble, config).await?;
        capabilities::check_transaction_size(&ensemble, config).await
    };
    checked.await.map_err(|error| open_error(error, config))
}

/// The metadata in this ensemble, and the servers that have a session with it. The image is not
/// consistent if a controller commits meanwhile.
pub async fn contents(config: &ZooKeeperConfig) -> Result<TargetContents, OpenError> {
    read_contents(config).await.map_err(|error| open_error(error, config))
}

async fn read_contents(config: &ZooKeeperConfig) -> Result<TargetContents, SessionError> {
    let (root, ensemble) = connect_and_check_cluster(config).await?;
    let client = chrooted(root, &ensemble)?;
    let tree = load::read_tree(&client).await.map_err(|error| OpenError::Unreadable {
        connect: config.connect.clone(),
        reason: error.to_string(),
    })?;
    let brokers = children(&client, BROKER_IDS).await?;
    let live_brokers = brokers.iter().filter_map(|name| name.parse().ok()).collect();
    let mut contents =
        TargetContents { image: tree.image, live_brokers, ..TargetContents::default() };
    for name in children(&client, CANDIDATES).await? {
        let Ok(id) = name.parse() else { continue };
        let path = candidate_path(id);
        if let Some(data) = read(&client, &path).await? {
            contents
                .live_controllers
                .insert(id, coordination::parse_candidate(&path, &data).unwrap_or_default());
        }
    }
    Ok(contents)
}

/// Opens a session without the chroot, and runs [`check_format_and_cluster_id`]. The session ends when the client is
/// dropped.
pub(crate) async fn connect_and_check_cluster(
    config: &ZooKeeperConfig,
) -> Result<(Client, EnsembleSettings), SessionError> {
    let ensemble = EnsembleSettings::new(
        &config.connect,
        &config.server_address_map,
        config.session_timeout_ms,
    )?;
    let connector = Client::connector().with_session_timeout(ensemble.session_timeout);
    let root = access::connect(&config.security, connector, &ensemble.servers).await?;
    retry_on_connection_loss(|| root.sync("/")).await?;
    check_format_and_cluster_id(&chrooted(root.clone(), &ensemble)?, config).await?;
    Ok((root, ensemble))
}

/// Checks that this release can read the znodes' format version, and that their cluster id matches
/// the configured one.
pub(crate) async fn check_format_and_cluster_id(
    client: &Client,
    config: &ZooKeeperConfig,
) -> Result<(), SessionError> {
    let connect = || config.connect.clone();
    let unreadable =
        |error: ReadError| OpenError::Unreadable { connect: connect(), reason: error.to_string() };
    if let Some(data) = read(client, JANUS).await? {
        coordination::parse_supported_format_version(JANUS, &data).map_err(unreadable)?;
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

/// Checks that Janus can work with the ensemble, and can honor everything in it.
pub(crate) async fn check_usable(
    root: &Client,
    ensemble: &EnsembleSettings,
    config: &ZooKeeperConfig,
) -> Result<(), SessionError> {
    let client = chrooted(root.clone(), ensemble)?;
    unsupported::reject_kafka_or_unsupported_metadata(&client, config).await?;
    if would_weaken_protection(&client, &config.security).await? {
        let reason = "its znodes are protected, but this controller's would be open; set \
                      zookeeper.set.acl=true (docs/security/zookeeper.md)";
        return Err(config.unsupported(reason).into());
    }
    capabilities::check_multi_read_and_write_access(root, ensemble, config).await
}

/// Converts ZooKeeper errors that a retry cannot fix, such as a failed login, into
/// `SessionError::Rejected` with advice for the operator.
pub(crate) fn reject_if_permanent(error: SessionError, config: &ZooKeeperConfig) -> SessionError {
    let reason = match error {
        SessionError::Lost(Error::NoAuth) => {
            "its ZooKeeper ACLs deny access; configure the login or certificate that owns the znodes \
             (docs/security/zookeeper.md)"
        }
        SessionError::Lost(Error::AuthFailed) => {
            "it rejected the login; check janus.zookeeper.sasl.jaas.config or the JAAS file"
        }
        SessionError::Lost(Error::InvalidAcl) => {
            "it has not authenticated this server, which zookeeper.set.acl requires; enable its SASL or \
             X.509 authentication provider"
        }
        SessionError::Lost(Error::Unimplemented) => {
            "it does not support multi-read requests; upgrade to ZooKeeper 3.6 or later"
        }
        other => return other,
    };
    config.unsupported(reason).into()
}

pub(crate) fn open_error(error: SessionError, config: &ZooKeeperConfig) -> OpenError {
    match reject_if_permanent(error, config) {
        SessionError::Rejected(error) => error,
        error => OpenError::Unreachable {
            connect: config.connect.clone(),
            reason: format!("{error}; check that the ensemble is running"),
        },
    }
}
