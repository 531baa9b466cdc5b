//! Checks the reassignments started by healing, the automatic replacement of an absent broker's
//! replicas. It applies to runs without other reassignments.

use std::collections::BTreeMap;

use metadata::{BrokerId, ClusterImage, Partition};

use crate::history::History;
use crate::judge::now;
use crate::kernel::{MILLISECOND, Time};

pub struct AutoReassignmentChecker {
    delay: Time,
    /// When each broker was last known to be unfenced.
    unfenced_at: BTreeMap<BrokerId, Time>,
}

impl AutoReassignmentChecker {
    pub fn of(history: &History) -> Option<Self> {
        let delay_ms: Time = history.setting("janus.healing.delay.ms")?.parse().ok()?;
        Some(Self { delay: delay_ms * MILLISECOND, unfenced_at: BTreeMap::new() })
    }

    /// Records which brokers are unfenced now. Call it with the image before each metadata commit.
    pub fn record_unfenced_brokers(&mut self, image: &ClusterImage) {
        self.unfenced_at
            .extend(image.brokers.values().filter(|it| !it.fenced).map(|it| (it.id, now())));
    }

    pub fn check_reassignment(&self, before: &Partition, after: &Partition) -> Result<(), String> {
        let id = &after.id;
        if before.removing_replicas.is_empty()
            && let Some(lost) = after.removing_replicas.first()
        {
            let absent = now() - self.unfenced_at.get(lost).copied().unwrap_or(0);
            if absent < self.delay {
                return Err(format!(
                    "healing moves {id} off broker {lost} after only {} ms",
                    absent / MILLISECOND
                ));
            }
        }
        let removed = before.replicas.iter().filter(|it| !after.replicas.contains(it)).count();
        let in_sync = before.adding_replicas.iter().filter(|it| after.isr.contains(it)).count();
        if removed > in_sync {
            return Err(format!(
                "healing removed a replica of {id} before its replacement was in sync"
            ));
        }
        if removed > 0 {
            mutants::mark_reached(mutants::RecoveryPath::Healed);
        }
        Ok(())
    }
}
