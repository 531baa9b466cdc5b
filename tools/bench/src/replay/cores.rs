//! Sets CPU affinity, so that the servers and the benchmark client run on separate cores.

use anyhow::{Context, Result};
use rustix::io::Errno;
use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_setaffinity};

#[derive(Clone, Copy)]
pub(super) struct CoreAllocation {
    all: CpuSet,
    servers: CpuSet,
    client: CpuSet,
}

impl CoreAllocation {
    /// Gives half of the cores to the servers and half to the client. A single core is shared.
    pub(super) fn split_available_cores() -> Result<Self> {
        let all = sched_getaffinity(None).context("cannot read the CPU affinity")?;
        Ok(Self::split_by_physical_core(all, physical_core))
    }

    /// Orders the CPUs by their physical core before it divides them. Linux often numbers the
    /// hardware threads of a core far apart, and the client would then slow the servers down.
    fn split_by_physical_core(all: CpuSet, physical_core: impl Fn(usize) -> usize) -> Self {
        let mut cores = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|it| all.is_set(*it)));
        cores.sort_by_cached_key(|it| physical_core(*it));
        let (half, mut servers, mut client) =
            ((cores.len() / 2).max(1), CpuSet::new(), CpuSet::new());
        cores.iter().take(half).for_each(|it| client.set(*it));
        cores.iter().rev().take(half).for_each(|it| servers.set(*it));
        Self { all, servers, client }
    }

    pub(super) fn server_core_count(&self) -> usize {
        self.servers.count() as usize
    }

    /// Pins all threads of process `pid` to the server cores. Threads that it starts later inherit
    /// the affinity.
    pub(super) fn pin_server(&self, pid: i32) -> Result<()> {
        let failed = || format!("cannot pin server process {pid}");
        for entry in std::fs::read_dir(format!("/proc/{pid}/task")).with_context(failed)? {
            let thread = entry?.file_name().to_string_lossy().parse().with_context(failed)?;
            match sched_setaffinity(Pid::from_raw(thread), &self.servers) {
                // Ignore a thread that has exited since it was listed.
                Err(Errno::SRCH) => {}
                pinned => pinned.with_context(failed)?,
            }
        }
        Ok(())
    }

    pub(super) fn pin_thread_as_server(&self) -> Result<()> {
        sched_setaffinity(None, &self.servers).context("cannot pin a thread")
    }

    pub(super) fn run_on_client_cores<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        sched_setaffinity(None, &self.client).context("cannot pin the client")?;
        let result = work();
        sched_setaffinity(None, &self.all).context("cannot unpin the client")?;
        result
    }
}

/// Identifies the physical core of `cpu` by its lowest-numbered hardware thread. Without topology
/// information, every CPU counts as a core.
fn physical_core(cpu: usize) -> usize {
    let path = format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
    let siblings = std::fs::read_to_string(path).unwrap_or_default();
    siblings.trim().split([',', '-']).next().and_then(|it| it.parse().ok()).unwrap_or(cpu)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_and_servers_do_not_share_a_physical_core() {
        let mut all = CpuSet::new();
        (0..8).for_each(|it| all.set(it));
        let cores = CoreAllocation::split_by_physical_core(all, |cpu| cpu % 4);
        let listed = |set: CpuSet| Vec::from_iter((0..8).filter(|it| set.is_set(*it)));
        assert_eq!(listed(cores.client), [0, 1, 4, 5]);
        assert_eq!(listed(cores.servers), [2, 3, 6, 7]);
    }
}
