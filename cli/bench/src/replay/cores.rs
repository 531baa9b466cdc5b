//! Sets CPU affinity, so that the servers and the benchmark client run on separate cores.

use anyhow::{Context, Result};
use rustix::io::Errno;
use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_setaffinity};

#[derive(Clone, Copy)]
pub(super) struct Cores {
    all: CpuSet,
    servers: CpuSet,
    client: CpuSet,
}

impl Cores {
    /// Gives half of the cores to the servers and half to the client. A single core is shared.
    pub(super) fn divide() -> Result<Self> {
        let all = sched_getaffinity(None).context("cannot read the CPU affinity")?;
        let cores = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|it| all.is_set(*it)));
        let (half, mut servers, mut client) =
            ((cores.len() / 2).max(1), CpuSet::new(), CpuSet::new());
        cores.iter().take(half).for_each(|it| client.set(*it));
        cores.iter().rev().take(half).for_each(|it| servers.set(*it));
        Ok(Self { all, servers, client })
    }

    pub(super) fn of_servers(&self) -> usize {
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

    /// Runs `work` with the calling thread pinned to the client cores.
    pub(super) fn as_client<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        sched_setaffinity(None, &self.client).context("cannot pin the client")?;
        let result = work();
        sched_setaffinity(None, &self.all).context("cannot unpin the client")?;
        result
    }
}
