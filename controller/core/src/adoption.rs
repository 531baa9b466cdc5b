//! Imports the metadata of a KRaft cluster that `janus adopt` migrated into the empty metadata
//! store.
//!
//! Each Janus controller has a copy of the metadata of the Kafka voter that it replaces, and that
//! voter may have lagged. So only a controller with the newest copy runs the import.
//!
//! The cluster id is committed last, so an interrupted import is run again. A controller that has
//! used a Janus store ignores its copy from then on, so that the loss of that store does not bring
//! back Kafka's outdated metadata.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use anyhow::Context;
use metadata::adopted::{AdoptedMetadata, FILE, LogEnd};
use metadata::identity::frame;
use metadata::{CommitError, ControllerEpoch, Record, codec};
use tokio::time::sleep;
use tracing::info;

use crate::peers::Peers;

const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// Reads the KRaft metadata that `janus adopt prepare` left in `directory`, if there is any.
pub(crate) fn read(directory: &Path, cluster_id: &str) -> anyhow::Result<Option<AdoptedMetadata>> {
    let path = directory.join(FILE);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.with_context(|| format!("read {}", path.display()))?,
    };
    let reason = match frame::decode::<AdoptedMetadata>(&bytes) {
        Ok((adopted, _)) => match adopted.records.last() {
            Some(Record::Cluster(it)) if it.id == cluster_id => return Ok(Some(adopted)),
            _ => "it belongs to another cluster".to_owned(),
        },
        Err(error) => error.to_string(),
    };
    anyhow::bail!(
        "{}: {reason}; empty the directory, and run `janus adopt prepare` again",
        path.display()
    )
}

/// Commits the adopted KRaft metadata to the store. Any controller can repeat an interrupted
/// import.
pub(crate) async fn import(
    adopted: &AdoptedMetadata,
    peers: &Peers,
    epoch: ControllerEpoch,
) -> Result<(), CommitError> {
    if let Err(reason) = transfer_if_peer_is_newer(adopted.end, peers).await {
        sleep(RETRY_BACKOFF).await;
        return Err(CommitError::Unavailable(format!("cannot adopt Kafka's metadata: {reason}")));
    }
    let store = peers.quorum.store();
    for batch in codec::split_into_batches(&adopted.records) {
        store.commit(epoch, batch).await?;
    }
    info!("Adopted Kafka's metadata up to offset {}", adopted.end.offset);
    Ok(())
}

/// Checks that no other controller has newer KRaft metadata. If one has, transfers leadership to it
/// and returns an error.
async fn transfer_if_peer_is_newer(own: LogEnd, peers: &Peers) -> Result<(), String> {
    let mut newest = (own, peers.me);
    for (id, endpoint) in peers.other_member_endpoints() {
        let reply = peers.describe_quorum_of(id, &endpoint).await;
        let reply = reply.ok_or_else(|| format!("controller {id} does not respond; start it"))?;
        let grpc::KraftLogEnd { epoch, offset } = reply
            .adopted
            .ok_or_else(|| format!("controller {id} was not set up with `janus adopt prepare`"))?;
        newest = newest.max((LogEnd { epoch, offset }, id));
    }
    let (end, id) = newest;
    if end == own {
        return Ok(());
    }
    info!("Transferring leadership to controller {id}, whose copy of Kafka's metadata is newer");
    Err(match peers.quorum.transfer_leadership(Some(id)).await {
        Ok(()) => format!("controller {id} has a newer copy, and takes over"),
        Err(error) => format!("controller {id} has a newer copy, but cannot take over: {error}"),
    })
}
