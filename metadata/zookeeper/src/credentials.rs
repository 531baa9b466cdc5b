//! Keeps SCRAM credentials out of world-readable znodes, and removes them from ZooKeeper after the
//! cluster has switched to raft.

use metadata::{StoreLocation, Uuid};
use zookeeper_client::{Client, Error};

use crate::commit::{WriteError, read_epoch_and_offset};
use crate::config::{OpenError, ZooKeeperConfig};
use crate::session::{chrooted, read};
use crate::znodes::{MODE, OFFSET, access, coordination, json};
use crate::{inspection, load};

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "every ZooKeeper client could read the SCRAM credentials; set zookeeper.set.acl=true on the \
     servers, or janus.zookeeper.allow.unprotected.credentials=true on the controllers"
)]
pub struct UnprotectedCredentials;

/// Removes the SCRAM credentials from ZooKeeper if the cluster has switched to the raft quorum of
/// `config.generation`. Returns the number of affected users. Fails if another controller writes to
/// the znodes concurrently, and can then be retried.
pub async fn remove_credentials(config: &ZooKeeperConfig) -> Result<usize, OpenError> {
    let failed =
        |reason: String| OpenError::Unreachable { connect: config.connect.clone(), reason };
    let (root, ensemble) = inspection::connect_and_check_cluster(config)
        .await
        .map_err(|error| failed(error.to_string()))?;
    remove_if_switched_to_raft(&chrooted(root, &ensemble)?, config.generation)
        .await
        .map_err(|error| failed(error.to_string()))
}

async fn remove_if_switched_to_raft(client: &Client, generation: u32) -> Result<usize, WriteError> {
    let (_, last, mut version) = read_epoch_and_offset(client).await?;
    let mode = read(client, MODE).await?.map(|data| json::parse_mode(MODE, &data)).transpose()?;
    let is_left = mode.is_some_and(|it| {
        it.generation == generation
            && it.next.is_none()
            && matches!(it.serves, StoreLocation::Raft { .. })
    });
    // Below `janus.version` 3, keep any credentials: Kafka wrote them, and they were not copied to
    // the raft quorum.
    if !is_left || last.version < json::format_version_for_level(metadata::features::SECURITY) {
        return Ok(0);
    }
    let users =
        access::user_znodes_without_credentials(&load::read_security_metadata(client).await?);
    for (path, data) in &users {
        // Update `/janus/offset` conditionally in the same transaction, so that this write cannot
        // race with a switch back to ZooKeeper. Clear the metadata checksum in that znode, because
        // removing credentials invalidates it.
        let mut writer = client.new_multi_writer();
        writer.add_set_data(
            OFFSET,
            &coordination::encode_offset(last.version, last.offset, Uuid::nil(), None),
            Some(version),
        )?;
        writer.add_set_data(path, data, None)?;
        writer.commit().await.map_err(Error::from)?;
        version = version.wrapping_add(1);
    }
    Ok(users.len())
}
