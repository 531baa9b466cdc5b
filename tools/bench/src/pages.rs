//! Pre-faulted memory that the benchmark frees during a load, for the brokers' page cache to reuse.
//!
//! With free page reporting, a hypervisor reclaims a guest's free pages within seconds. A log
//! append to such a page causes a page fault on the host, which costs several times as much as the
//! write itself and would dominate the results.

use std::fs::File;
use std::io::{self, Read};

/// The memory to pre-fault per produced byte: three replicas, plus client and socket buffers.
pub(crate) const BYTES_PER_SENT_BYTE: u64 = 4;
const BYTES_MAX: u64 = 4 << 30;
const STEP_BYTES: u64 = 8 << 20;

/// Pre-faulted memory, held as the cached pages of a sparse file. The pages take no disk space, and
/// the kernel can evict them when memory is short.
#[derive(Debug)]
pub(crate) struct PrefaultedPages {
    file: File,
    total_bytes: u64,
    held_bytes: u64,
}

impl PrefaultedPages {
    /// Pre-faults page cache for a load that produces `sent_bytes`.
    pub(crate) fn new(sent_bytes: u64) -> io::Result<Self> {
        let total_bytes = sent_bytes.saturating_mul(BYTES_PER_SENT_BYTE).min(BYTES_MAX);
        let mut file = tempfile::tempfile()?;
        file.set_len(total_bytes)?;
        let mut buffer = vec![0; 1 << 20];
        while file.read(&mut buffer)? > 0 {}
        Ok(Self { file, total_bytes, held_bytes: total_bytes })
    }

    /// Frees as much pre-faulted memory as the brokers need to cache `sent_bytes`, the total
    /// produced so far.
    pub(crate) fn release_for_sent_bytes(&mut self, sent_bytes: u64) -> io::Result<()> {
        let needed = sent_bytes.saturating_mul(BYTES_PER_SENT_BYTE).div_ceil(STEP_BYTES);
        let held_bytes = self.total_bytes.saturating_sub(needed.saturating_mul(STEP_BYTES));
        if held_bytes < self.held_bytes {
            self.file.set_len(held_bytes)?;
            self.held_bytes = held_bytes;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_freed_in_steps_ahead_of_the_load() {
        let mut pages = PrefaultedPages::new(5 << 20).unwrap();
        let held_mib = [0, 1, 2, 3, 9].map(|sent_mib: u64| {
            pages.release_for_sent_bytes(sent_mib << 20).unwrap();
            pages.file.metadata().unwrap().len() >> 20
        });
        assert_eq!(held_mib, [20, 12, 12, 4, 0]);
    }
}
