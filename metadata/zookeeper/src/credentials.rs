//! Keeps SCRAM credentials out of world-readable znodes, and removes them from an ensemble that has only
//! a copy of the metadata.

use metadata::{StoreLocation, Uuid};
use zookeeper_client::{Client, Error};

use crate::commit::{WriteError, read_epoch_and_offset};
use crate::config::{OpenError, ZooKeeperConfig};
use crate::session::{SessionError, children, chrooted, read};
use crate::znodes::{CANDIDATES, CONTROLLER_EPOCH, MODE, OFFSET, access, coordination, json};
use crate::{inspection, load};

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "every ZooKeeper client could read the SCRAM credentials; set zookeeper.set.acl=true on the \
     servers, or janus.zookeeper.allow.unprotected.credentials=true on the controllers"
)]
pub struct UnprotectedCredentials;

/// Removes the SCRAM credentials from a ZooKeeper ensemble that was the source of a finished mode switch,
/// or the target of an aborted one.
/// Returns the number of affected users, or `None` if that has to wait. `is_unneeded` must confirm
/// that the cluster uses another store and is not switching. An error can be retried.
///
/// A switch to this ensemble needs a leader in it. There is none while no controller is a candidate,
/// and a later one changes the controller epoch, on which each write here depends.
pub async fn remove_credentials(
    config: &ZooKeeperConfig,
    is_unneeded: &(dyn Fn() -> bool + Sync),
) -> Result<Option<usize>, OpenError> {
    let failed =
        |reason: String| OpenError::Unreachable { connect: config.connect.clone(), reason };
    let (root, ensemble) = match inspection::connect_and_check_cluster(config).await {
        Err(SessionError::Rejected(OpenError::Foreign { .. })) => return Ok(Some(0)),
        connected => connected.map_err(|error| failed(error.to_string()))?,
    };
    remove_from_copy(&chrooted(root, &ensemble)?, is_unneeded)
        .await
        .map_err(|error| failed(error.to_string()))
}

async fn remove_from_copy(
    client: &Client,
    is_unneeded: &(dyn Fn() -> bool + Sync),
) -> Result<Option<usize>, WriteError> {
    let Some(epoch) = client.check_stat(CONTROLLER_EPOCH).await? else { return Ok(Some(0)) };
    if !children(client, CANDIDATES).await?.is_empty() {
        return Ok(None);
    }
    let (_, last, mut version) = read_epoch_and_offset(client).await?;
    let mode = read(client, MODE).await?.map(|data| json::parse_mode(MODE, &data)).transpose()?;
    let is_original = mode.is_some_and(|it| matches!(it.serves, StoreLocation::ZooKeeper { .. }));
    // Below `janus.version` 3, keep any credentials: Kafka wrote them, and they were not copied to
    // the raft quorum.
    if is_original || last.version < json::format_version_for_level(metadata::features::SECURITY) {
        return Ok(Some(0));
    }
    let users =
        access::user_znodes_without_credentials(&load::read_security_metadata(client).await?);
    if !users.is_empty() && !is_unneeded() {
        return Ok(None);
    }
    for (path, data) in &users {
        // Update `/janus/offset` conditionally in the same transaction, so that this write cannot
        // race with a switch back to ZooKeeper. Clear the metadata checksum in that znode, because
        // removing credentials invalidates it.
        let mut writer = client.new_multi_writer();
        writer.add_check_version(CONTROLLER_EPOCH, epoch.version)?;
        writer.add_set_data(
            OFFSET,
            &coordination::encode_offset(last.version, last.offset, Uuid::nil(), None),
            Some(version),
        )?;
        writer.add_set_data(path, data, None)?;
        writer.commit().await.map_err(Error::from)?;
        version = version.wrapping_add(1);
    }
    Ok(Some(users.len()))
}
