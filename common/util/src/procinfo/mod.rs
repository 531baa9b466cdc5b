//! What `/proc` reports about processes and the machine, for metrics, the lab and benchmarks.
//!
//! Every function returns `None` if the value cannot be read, for example because the process has exited.

mod cgroup;

use procfs::process::Process;
use procfs::{CpuInfo, Current, CurrentSI, KernelStats, LoadAverage, Meminfo};

pub use procfs::ticks_per_second;

/// The soft limit on open files of this process; `None` if there is none.
pub fn open_file_limit() -> Option<usize> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current?.try_into().ok()
}

/// The state and resource usage of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessStat {
    /// The process state as in `/proc/PID/stat`, such as `R` (running) or `Z` (zombie).
    pub state: char,
    pub threads: u64,
    /// Clock ticks from boot to the start of the process.
    pub start_ticks: u64,
    /// User and system time of all threads.
    pub cpu_ticks: u64,
    pub virtual_bytes: u64,
    pub ignores_sighup: bool,
}

impl From<procfs::process::Stat> for ProcessStat {
    fn from(stat: procfs::process::Stat) -> Self {
        Self {
            state: stat.state,
            threads: stat.num_threads.unsigned_abs(),
            start_ticks: stat.starttime,
            cpu_ticks: stat.utime + stat.stime,
            virtual_bytes: stat.vsize,
            ignores_sighup: stat.sigignore & 1 == 1,
        }
    }
}

pub fn own_pid() -> i32 {
    std::process::id().cast_signed()
}

pub fn stat(pid: i32) -> Option<ProcessStat> {
    Some(Process::new(pid).ok()?.stat().ok()?.into())
}

/// The bytes that this process has read from and written to storage.
pub fn own_disk_bytes() -> Option<(u64, u64)> {
    let io = Process::myself().ok()?.io().ok()?;
    Some((io.read_bytes, io.write_bytes))
}

pub fn resident_bytes(pid: i32) -> Option<u64> {
    Some(Process::new(pid).ok()?.statm().ok()?.resident * procfs::page_size())
}

/// Resident memory, with each shared page divided among its users (PSS).
pub fn pss_bytes(pid: i32) -> Option<u64> {
    let rollup = Process::new(pid).ok()?.smaps_rollup().ok()?.memory_map_rollup;
    rollup.iter().next()?.extension.map.get("Pss").copied()
}

/// The voluntary context switches of a process's live threads.
pub fn sleeps(pid: i32) -> Option<u64> {
    let threads = Process::new(pid).ok()?.tasks().ok()?;
    Some(threads.filter_map(|it| it.ok()?.status().ok()?.voluntary_ctxt_switches).sum())
}

/// The bytes that a process has written to storage. Only the process's owner can read this value.
pub fn disk_written_bytes(pid: i32) -> Option<u64> {
    Some(Process::new(pid).ok()?.io().ok()?.write_bytes)
}

/// User and system time of the calling thread.
pub fn own_thread_cpu_s() -> Option<f64> {
    let stat =
        <procfs::process::Schedstat as procfs::FromRead>::from_file("/proc/thread-self/schedstat");
    Some(stat.ok()?.sum_exec_runtime as f64 / 1e9)
}

/// Open file descriptors of this process.
pub fn own_open_files() -> Option<usize> {
    // Subtract the descriptor that `Process` itself has open.
    Some(Process::myself().ok()?.fd_count().ok()?.saturating_sub(1))
}

/// The clock ticks for which the machine's cores were busy, including hypervisor steal time.
pub fn machine_busy_ticks() -> Option<u64> {
    Some(busy_ticks(&KernelStats::current().ok()?))
}

fn busy_ticks(stats: &KernelStats) -> u64 {
    let time = &stats.total;
    let optional: u64 = [time.irq, time.softirq, time.steal].into_iter().flatten().sum();
    time.user + time.nice + time.system + optional
}

pub fn cpu_model() -> Option<String> {
    CpuInfo::current().ok()?.model_name(0).map(str::to_owned)
}

pub fn total_memory_kib() -> Option<u64> {
    Some(Meminfo::current().ok()?.mem_total / 1024)
}

/// The memory that this process may use: the machine's, or the lowest limit of its cgroups.
pub fn memory_limit_bytes() -> Option<u64> {
    let machine = total_memory_kib().map(|kib| kib << 10);
    machine.into_iter().chain(cgroup::own_memory_limit()).min()
}

/// The one-minute load average.
pub fn load_average() -> Option<f64> {
    // Round to the kernel's two decimals, because converting from f32 adds spurious digits.
    Some((f64::from(LoadAverage::current().ok()?.one) * 100.0).round() / 100.0)
}

pub fn boot_id() -> Option<String> {
    Some(procfs::sys::kernel::random::boot_id().ok()?.trim().to_owned())
}

/// The kernel version as `uname -r` prints it, including the distribution's suffix.
pub fn kernel_release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use procfs::{FromRead, FromReadSI};

    use super::*;

    #[test]
    fn a_process_name_may_contain_parentheses() {
        let parse = |text: &str| procfs::process::Stat::from_read(text.as_bytes());
        let start = "71 (a) b (c)) T 1 71 71 0 -1 4194304 0 0 0 0 30 4 0 0 20 0 5 0 4242";
        let stat = ProcessStat::from(parse(&format!("{start}{}", " 9".repeat(30))).unwrap());
        assert_eq!(
            (stat.state, stat.threads, stat.start_ticks, stat.cpu_ticks),
            ('T', 5, 4242, 34)
        );
        assert!(parse("71 (broken").is_err());
    }

    #[test]
    fn idle_and_io_wait_are_not_busy_time() {
        let text = "cpu  1 2 4 1000 1000 8 16 32 0 0\nctxt 1\nbtime 1\nprocesses 1\n";
        let stats = KernelStats::from_read(text.as_bytes(), procfs::current_system_info());
        assert_eq!(busy_ticks(&stats.unwrap()), 63);
    }
}
