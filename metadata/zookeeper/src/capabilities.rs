//! Tests what an ensemble permits, with transactions that are designed to be rolled back.

use std::time::Duration;

use futures::future::join_all;
use metadata::Uuid;
use zookeeper_client::{Client, Error, MultiWriteError};

use crate::access::{self, AclPolicy};
use crate::config::{EnsembleSettings, OpenError, ZooKeeperConfig};
use crate::session::{ConnectionLoss, SessionError, retry_on_connection_loss};
use crate::znodes::plan::CHANGES_BYTES_MAX;
use crate::znodes::{BASE, JANUS};

/// How many times to send a maximum-size transaction before concluding that the server rejects that
/// size. A server closes the connection on an oversized request, but a single disconnect may be a
/// coincidence.
const SIZE_ATTEMPTS: usize = 3;

/// The minimum timeout of the session that sends the maximum-size transaction. A controller's own
/// session timeout may be too short for it on a busy ensemble.
const SIZE_SESSION_TIMEOUT_MIN: Duration = Duration::from_secs(30);

/// Checks for multi-read support and for write permission on the base znodes.
pub(crate) async fn check_multi_read_and_write_access(
    root: &Client,
    ensemble: &EnsembleSettings,
    config: &ZooKeeperConfig,
) -> Result<(), SessionError> {
    retry_on_connection_loss(|| async {
        let mut reader = root.new_multi_reader();
        reader.add_get_data(JANUS)?;
        reader.commit().await
    })
    .await?;
    let parents = retry_on_connection_loss(|| existing_parents(root, ensemble)).await?;
    let denial = retry_on_connection_loss(|| {
        probe_write_denial(root, AclPolicy::of(&config.security), &parents, &[])
    })
    .await?;
    denial.map_or(Ok(()), |reason| Err(config.unsupported(reason).into()))
}

/// Checks that the server accepts the largest transaction that a controller sends.
pub(crate) async fn check_transaction_size(
    ensemble: &EnsembleSettings,
    config: &ZooKeeperConfig,
) -> Result<(), SessionError> {
    let timeout = ensemble.session_timeout.max(SIZE_SESSION_TIMEOUT_MIN);
    let connector = Client::connector().with_session_timeout(timeout);
    let root = &access::connect(&config.security, connector, &ensemble.servers).await?;
    let data = vec![0; CHANGES_BYTES_MAX.saturating_sub(2 * ensemble.chroot.len())];
    for _ in 0..SIZE_ATTEMPTS {
        // Run these small reads before every attempt, to show that the connection works. A
        // disconnect during the large transaction below is then probably caused by its size.
        let parents = retry_on_connection_loss(|| existing_parents(root, ensemble)).await?;
        match probe_write_denial(root, AclPolicy::of(&config.security), &parents[..1], &data).await
        {
            Ok(None) => return Ok(()),
            Ok(Some(reason)) => return Err(config.unsupported(reason).into()),
            Err(error) => match ConnectionLoss::of(&error) {
                Some(ConnectionLoss::Closed) => {}
                Some(ConnectionLoss::TimedOut) => {
                    let reason = format!(
                        "it did not respond in time to a transaction of 1 MiB ({error}); check \
                         its load, its disks and the network"
                    );
                    let connect = config.connect.clone();
                    return Err(OpenError::Unreachable { connect, reason }.into());
                }
                None => return Err(error.into()),
            },
        }
    }
    let reason = "it closes the connection on a transaction of 1 MiB; set jute.maxbuffer to at \
                  least 1048575, the default, on every ZooKeeper server";
    Err(config.unsupported(reason).into())
}

/// Returns the paths under which to test write permission: first the chroot or its nearest existing
/// ancestor, then each znode of [`BASE`] that exists.
async fn existing_parents(
    root: &Client,
    ensemble: &EnsembleSettings,
) -> Result<Vec<String>, Error> {
    let mut top = ensemble.chroot.as_str();
    while !top.is_empty() && root.check_stat(top).await?.is_none() {
        top = top.rsplit_once('/').map_or("", |(parent, _)| parent);
    }
    let paths = BASE.map(|path| format!("{}{path}", ensemble.chroot));
    let requests: Vec<_> = paths.iter().map(|path| root.check_stat(path)).collect();
    let mut parents = vec![top.to_owned()];
    for (stat, path) in join_all(requests).await.into_iter().zip(&paths) {
        parents.extend(stat?.map(|_| path.clone()));
    }
    Ok(parents)
}

/// Tests write permission without changing anything: one transaction creates and deletes a child of
/// each parent, then fails on purpose. Returns the reason if ZooKeeper rejected a create or delete.
async fn probe_write_denial(
    root: &Client,
    access: AclPolicy,
    parents: &[String],
    data: &[u8],
) -> Result<Option<String>, Error> {
    let name = format!("/janus-probe-{}", Uuid::new_v4());
    let mut writer = root.new_multi_writer();
    for parent in parents {
        let path = format!("{parent}{name}");
        writer.add_create(&path, data, &access.persistent())?;
        writer.add_delete(&path, None)?;
    }
    writer.add_check_version(&name, 0)?;
    match writer.commit().await {
        Ok(_) => Ok(None),
        Err(MultiWriteError::RequestFailed { source }) => Err(source),
        Err(MultiWriteError::OperationFailed { index, source }) => {
            match (parents.get(index / 2), source) {
                (None, _) => Ok(None),
                (Some(parent), Error::NoAuth) => Ok(Some(format!(
                    "its ZooKeeper ACLs deny writes under {parent}/; configure the login or \
                     certificate that owns it, or use another chroot"
                ))),
                (Some(parent), Error::QuotaExceeded) => Ok(Some(format!(
                    "a write under {parent}/ exceeds its ZooKeeper quota; raise the quota"
                ))),
                (Some(_), other) => Err(other),
            }
        }
    }
}
