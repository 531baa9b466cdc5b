//! Applies `zookeeper.set.acl` to znodes that were created without it. ZooKeeper's ACLs are not
//! inherited.

use futures::{StreamExt, TryStreamExt, stream};
use zookeeper_client::{Acl, Client, Error};

use crate::access::{PRIVATE, READABLE, Security};
use crate::commit::descendants;
use crate::config::EnsembleSettings;
use crate::session::{children, retry_on_connection_loss};
use crate::znodes::{BASE, CONTROLLER, CONTROLLER_EPOCH, JANUS, PRODUCER_IDS};

const REQUESTS_IN_FLIGHT: usize = 256;
/// The top-level znodes of Kafka and Janus that are not in [`BASE`]. They are listed explicitly
/// because, without a chroot, other top-level znodes may belong to another application.
const OTHER_ROOTS: [&str; 6] = [
    CONTROLLER,
    CONTROLLER_EPOCH,
    PRODUCER_IDS,
    "/delegation_token",
    "/kafka-acl",
    "/kafka-acl-extended",
];

/// Whether a controller would add open znodes to protected ones. Without a login, it could add none.
pub(crate) async fn would_weaken_protection(
    client: &Client,
    security: &Security,
) -> Result<bool, Error> {
    if security.set_acl || (security.login.is_none() && security.tls.is_none()) {
        return Ok(false);
    }
    match retry_on_connection_loss(|| client.get_acl(JANUS)).await {
        Ok((acls, _)) => Ok(acls.iter().all(|it| it.scheme() != "world")),
        Err(Error::NoNode) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Restricts the ACLs of existing znodes. Every controller does this at startup. In a rolling
/// restart, the last controller to restart thus also protects znodes that were created during the
/// restart.
pub(crate) async fn protect_tree(
    client: &Client,
    ensemble: &EnsembleSettings,
) -> Result<(), Error> {
    let has_chroot = !ensemble.chroot.is_empty();
    let mut paths = Vec::from_iter(has_chroot.then(|| "/".to_owned()));
    for name in children(client, "/").await? {
        let root = format!("/{name}");
        if has_chroot || BASE.contains(&root.as_str()) || OTHER_ROOTS.contains(&root.as_str()) {
            paths.extend(descendants(client, &root).await?);
            paths.push(root);
        }
    }
    let changes =
        stream::iter(paths).map(|path| restrict_world_acl(client.clone(), path, &PRIVATE));
    let changes: Vec<bool> = changes.buffered(REQUESTS_IN_FLIGHT).try_collect().await?;
    let changed = changes.iter().filter(|changed| **changed).count();
    tracing::info!("Checked the ACLs of {} znodes and restricted {changed}", changes.len());
    if !has_chroot {
        tracing::warn!(
            "zookeeper.connect has no chroot, so the ACL of / decides who can create and delete top-level znodes"
        );
    }
    Ok(())
}

/// Restricts the ACLs of ZooKeeper's built-in znodes, such as `/`, so that anonymous clients cannot
/// write anywhere. Setting `enforce.auth.enabled` would not work instead: on a reconnect, the
/// client library restores its watches before it has logged in, and would lose its session.
pub(crate) async fn protect_builtin_znodes(root: &Client) -> Result<(), Error> {
    for path in ["/", "/zookeeper", "/zookeeper/quota"] {
        restrict_world_acl(root.clone(), path.into(), &READABLE).await?;
    }
    Ok(())
}

/// Replaces only the `world` entries of a znode's ACL, and keeps those of other identities. Returns
/// whether the ACL changed.
async fn restrict_world_acl(client: Client, path: String, wanted: &[Acl]) -> Result<bool, Error> {
    let changed = retry_on_connection_loss(|| async {
        let (mut acls, _) = client.get_acl(&path).await?;
        if acls.iter().all(|acl| acl.scheme() != "world" || wanted.contains(acl)) {
            return Ok(false);
        }
        acls.retain(|acl| acl.scheme() != "world");
        acls.extend_from_slice(wanted);
        client.set_acl(&path, &acls, None).await.map(|_| true)
    });
    match changed.await {
        Err(Error::NoNode) => Ok(false),
        other => other,
    }
}
