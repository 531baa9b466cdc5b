//! Compares ZooKeeper with the active controller's image in the background.
//!
//! The active controller serves from memory, so an edit does no harm until the next election
//! rejects the store. The audit lets the operator undo it before then.

use std::time::Duration;

use tokio::time::sleep;

use super::guard::StoreGuard;
use crate::quorum::Quorum;
use crate::watch::Publication;

const INTERVAL: Duration = Duration::from_secs(10);
/// The extra delay per partition between two comparisons of ZooKeeper with the controller's image.
/// Each comparison reads all znodes, so a large cluster must do it less often.
const INTERVAL_PER_PARTITION: Duration = Duration::from_millis(10);

pub(crate) async fn audit(quorum: &dyn Quorum, publication: &Publication, guard: &StoreGuard) -> ! {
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
            && let Ok((position, stored)) = quorum.read().await
            && let Some(served) = publication.current().filter(|it| it.position() == position)
        {
            guard.set_edited(stored.fingerprint != served.image.fingerprint);
        }
    }
}
