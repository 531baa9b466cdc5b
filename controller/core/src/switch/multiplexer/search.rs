//! Asks the other controllers which store holds the metadata.

use std::collections::BTreeSet;

use metadata::switch::StoreHint;
use metadata::{ControllerId, StoreLocation};
use tokio::task::JoinSet;

use crate::peers::Peers;
use crate::switch::copy::fetch_store_hint;

/// Asks the other controllers (the `configured` endpoints and the known raft voters) which store
/// holds the metadata. Returns the first response that names a newer store than `known` does, or
/// that marks more stores as abandoned by a recovery.
pub(super) async fn find_newer_hint(
    me: ControllerId,
    peers: &Peers,
    configured: Vec<String>,
    known: StoreHint,
) -> Option<StoreHint> {
    let mut endpoints = BTreeSet::from_iter(configured);
    for store in [Some(&known.home), known.target.as_ref()].into_iter().flatten() {
        if let StoreLocation::Raft { voters, .. } = store {
            let others = voters.iter().filter(|it| it.id != me);
            endpoints.extend(others.map(|it| peers.mapped_address(it.id, &it.endpoint)));
        }
    }
    let mut queries = JoinSet::new();
    for endpoint in endpoints {
        let peers = peers.clone();
        queries.spawn(async move { fetch_store_hint(&peers, &endpoint).await });
    }
    while let Some(response) = queries.join_next().await {
        if let Ok(Some((_, hint))) = response
            && (hint.generation > known.generation || hint.lost_before > known.lost_before)
        {
            return Some(hint);
        }
    }
    None
}
