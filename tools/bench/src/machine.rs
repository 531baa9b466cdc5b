//! Reads the CPU time and memory of processes, and a description of the machine, from the kernel.

use std::fmt;
use std::time::Instant;

use anyhow::{Context, Result};
use health::Role;
use local_cluster::cpu_ticks;
use serde::Serialize;
use util::procinfo;

use crate::cluster::ServerProcess;

/// The machine that a report was made on.
#[derive(Clone, Debug, Serialize)]
pub struct Machine {
    /// The CPU model name.
    pub cpu: String,
    /// Logical processors.
    pub cores: usize,
    /// The size of main memory.
    pub memory_gb: f64,
    /// Release of the kernel.
    pub kernel: String,
}

impl Machine {
    pub(crate) fn current() -> Self {
        Self {
            cpu: procinfo::cpu_model().unwrap_or_else(|| "unknown".into()),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            memory_gb: procinfo::total_memory_kib().unwrap_or(0) as f64 / 1e6,
            kernel: procinfo::kernel_release(),
        }
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cpu, cores, memory_gb, kernel } = self;
        write!(f, "{cpu}, {cores} cores, {memory_gb:.0} GB, Linux {kernel}")
    }
}

/// The CPU time and wall time of an interval, in seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CpuUsage {
    pub wall_s: f64,
    /// The CPU time of brokers and controllers.
    pub servers_s: f64,
    pub zookeeper_s: f64,
    /// The CPU time of this process, which generates the load.
    pub client_s: f64,
    /// The CPU time of all unrelated processes. It should be close to zero.
    pub others_s: f64,
}

impl std::ops::AddAssign for CpuUsage {
    fn add_assign(&mut self, other: Self) {
        self.wall_s += other.wall_s;
        self.servers_s += other.servers_s;
        self.zookeeper_s += other.zookeeper_s;
        self.client_s += other.client_s;
        self.others_s += other.others_s;
    }
}

/// Measures CPU usage from its creation onwards.
#[derive(Debug)]
pub(crate) struct CpuMeter {
    servers: Vec<ServerProcess>,
    begin: Instant,
    first: CpuReading,
}

#[derive(Clone, Copy, Debug)]
struct CpuReading {
    servers: u64,
    zookeeper: u64,
    client: u64,
    machine: u64,
}

impl CpuMeter {
    pub(crate) fn start(servers: Vec<ServerProcess>) -> Result<Self> {
        let first = CpuReading::now(&servers)?;
        Ok(Self { servers, begin: Instant::now(), first })
    }

    /// The usage since the meter started.
    pub(crate) fn read(&self) -> Result<CpuUsage> {
        let wall_s = self.begin.elapsed().as_secs_f64();
        let (first, now) = (self.first, CpuReading::now(&self.servers)?);
        let seconds = |from: u64, to: u64| to.saturating_sub(from) as f64 / ticks_per_second();
        let servers_s = seconds(first.servers, now.servers);
        let zookeeper_s = seconds(first.zookeeper, now.zookeeper);
        let client_s = seconds(first.client, now.client);
        let machine_s = seconds(first.machine, now.machine);
        let others_s = (machine_s - servers_s - zookeeper_s - client_s).max(0.0);
        Ok(CpuUsage { wall_s, servers_s, zookeeper_s, client_s, others_s })
    }
}

/// CPU seconds that brokers and controllers have used since each of them was started.
pub(crate) fn cpu_since_start_s(servers: &[ServerProcess]) -> Result<f64> {
    Ok(CpuReading::now(servers)?.servers as f64 / ticks_per_second())
}

impl CpuReading {
    fn now(servers: &[ServerProcess]) -> Result<Self> {
        let sum = |zookeeper: bool| -> Result<u64> {
            let those = servers.iter().filter(|it| (it.role == Role::ZooKeeper) == zookeeper);
            those.map(|server| process_ticks(server.pid)).sum()
        };
        Ok(Self {
            servers: sum(false)?,
            zookeeper: sum(true)?,
            client: process_ticks(std::process::id() as i32)?,
            machine: procinfo::machine_busy_ticks().context("cannot read /proc/stat")?,
        })
    }
}

/// The proportional set size (PSS) in MB (10^6 bytes): of brokers and controllers, and of
/// ZooKeeper.
pub(crate) fn servers_and_zookeeper_memory_mb(servers: &[ServerProcess]) -> Result<(f64, f64)> {
    let (mut ours, mut zookeeper) = (0.0, 0.0);
    for server in servers {
        let pid = server.pid;
        let pss = procinfo::pss_bytes(pid);
        let megabytes =
            pss.with_context(|| format!("cannot read the memory of process {pid}"))? as f64 / 1e6;
        match server.role {
            Role::ZooKeeper => zookeeper += megabytes,
            Role::Broker | Role::Controller => ours += megabytes,
        }
    }
    Ok((ours, zookeeper))
}

/// How often the threads of brokers and controllers have gone to sleep.
pub(crate) fn wake_ups(servers: &[ServerProcess]) -> Result<u64> {
    let ours = servers.iter().filter(|it| it.role != Role::ZooKeeper);
    ours.map(|it| {
        procinfo::sleeps(it.pid)
            .with_context(|| format!("cannot read the threads of process {}", it.pid))
    })
    .sum()
}

/// The resolution of CPU time measurements.
pub(crate) fn tick_s() -> f64 {
    1.0 / ticks_per_second()
}

fn ticks_per_second() -> f64 {
    procinfo::ticks_per_second() as f64
}

fn process_ticks(pid: i32) -> Result<u64> {
    cpu_ticks(pid).with_context(|| format!("server process {pid} exited unexpectedly"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_uses_cpu_and_memory() {
        let server = ServerProcess { role: Role::Broker, pid: std::process::id() as i32 };
        let meter = CpuMeter::start(vec![server]).unwrap();
        let mut noise = 0u64;
        while meter.read().unwrap().servers_s == 0.0 {
            noise = std::hint::black_box(noise + 1);
        }
        let (ours, zookeeper) = servers_and_zookeeper_memory_mb(&[server]).unwrap();
        assert!(ours > 0.1 && zookeeper == 0.0, "{ours} {zookeeper}");
    }

    #[test]
    fn a_process_that_ended_is_an_error() {
        let gone = ServerProcess { role: Role::Broker, pid: i32::MAX };
        assert!(CpuMeter::start(vec![gone]).is_err());
        assert!(servers_and_zookeeper_memory_mb(&[gone]).is_err());
    }
}
