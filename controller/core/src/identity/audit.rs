//! Periodically compares the znodes with the active controller's in-memory metadata, to detect
//! edits by other ZooKeeper clients.
//!
//! Such an edit has no immediate effect, because the active controller serves from memory. But the
//! next elected controller would reject the edited store, so this check warns the operator in time
//! to undo the edit.

use std::time::Duration;

use tokio::time::sleep;

use super::guard::StoreConsistencyGuard;
use crate::quorum::CoordinationBackend;
use crate::watch::MetadataPublisher;

const INTERVAL: Duration = Duration::from_secs(10);
/// The extra delay per partition between two comparisons of ZooKeeper with the controller's image.
/// Each comparison reads all znodes, so a large cluster must do it less often.
const INTERVAL_PER_PARTITION: Duration = Duration::from_millis(10);

pub(crate) async fn watch_for_external_edits(
    quorum: &dyn CoordinationBackend,
    publication: &MetadataPublisher,
    guard: &StoreConsistencyGuard,
) -> ! {
    let mut waited = Duration::ZERO;
    loop {
        sleep(INTERVAL).await;
        let Some(partitions) = publication.current().map(|it| it.image.partitions.len()) else {
            continue;
        };
        if waited + INTERVAL < INTERVAL_PER_PARTITION.mul_f64(partitions as f64) {
            waited += INTERVAL;
            continue;
        }
        waited = Duration::ZERO;
        if !quorum.state().zookeeper_connect.is_empty()
            && let Ok((position, stored)) = quorum.read_metadata().await
            && let Some(served) = publication.current().filter(|it| it.position() == position)
        {
            guard.set_externally_edited(stored.fingerprint != served.image.fingerprint);
        }
    }
}
