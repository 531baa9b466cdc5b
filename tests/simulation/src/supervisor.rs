//! Runs one simulation in a child process, and stops it if it exceeds a time or resource limit.

use std::io::{self, PipeReader, Read};
use std::os::fd::AsRawFd;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use crate::scratch::ScratchDirectory;

/// The default CPU time limit of one run. A typical run takes under 1% of it. An unoptimized
/// build is six times slower.
const CPU_SECONDS_MAX: u64 = if cfg!(debug_assertions) { 240 } else { 60 };
const FILE_BYTES_MAX: u64 = 1 << 30;
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// How much output is kept from a run that the supervisor stopped.
const EXCERPT_BYTES: usize = 4 << 10;
const CHECK_INTERVAL_MS: i32 = 200;

#[derive(clap::Args, Clone, Copy)]
pub struct Limits {
    /// Fail a simulation run that takes longer than this.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 2 * CPU_SECONDS_MAX)]
    pub time_limit: u64,
    /// Fail a simulation run that uses more CPU time than this.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = CPU_SECONDS_MAX)]
    pub cpu_limit: u64,
    /// Fail a simulation run whose process and files take more memory than this.
    #[arg(long, global = true, value_name = "MIB", default_value_t = 2048)]
    pub memory_limit: u64,
}

/// The kinds of failure that [`AbortReason`] prints.
pub const STOP_KINDS: [&str; 6] = ["timeout", "memory", "file-size", "output", "killed", "crash"];

/// Why a simulation run ended without a result. Its message starts with the kind of failure.
#[derive(Debug, thiserror::Error)]
enum AbortReason {
    #[error("timeout: stopped after {0} s; see --time-limit")]
    WallClock(u64),
    #[error("timeout: stopped after {0} s of CPU time; see --cpu-limit")]
    Cpu(u64),
    #[error("memory: its process and files took more than {0} MiB; see --memory-limit")]
    Memory(u64),
    #[error("file-size: a file grew beyond {FILE_BYTES_MAX} bytes")]
    FileSize,
    #[error("output: it printed more than {OUTPUT_BYTES_MAX} bytes")]
    Output,
    #[error("killed: another process or the kernel's out-of-memory killer sent SIGKILL")]
    Killed,
    #[error("crash: {0}")]
    Crash(ExitStatus),
}

/// Runs `history` (a test scenario) in a fork of this process, and returns whether it passed and
/// what it printed. If standard input closes, the parent process has finished, so this stops the
/// fork and returns an error.
///
/// # Safety
/// This process must have only one thread.
pub unsafe fn run_in_fork(
    name: &str,
    limits: Limits,
    history: impl FnOnce() -> bool,
) -> io::Result<(bool, String)> {
    let scratch = ScratchDirectory::create()?;
    let (reader, writer) = io::pipe()?;
    // SAFETY: there is no other thread.
    let child = match unsafe { libc::fork() } {
        -1 => return Err(io::Error::last_os_error()),
        0 => {
            set_up_child(writer.as_raw_fd(), limits.cpu_limit);
            scratch.enter().expect("the directory was just created");
            std::process::exit(i32::from(!history()));
        }
        child => child,
    };
    drop(writer);
    let mut output = Vec::new();
    let watched = collect_output_within_limits(child, reader, &scratch, limits, &mut output);
    let mut status = 0;
    // SAFETY: the child has not been reaped, so its pid cannot have been reused.
    unsafe {
        if !matches!(watched, Ok(None)) {
            libc::kill(child, libc::SIGKILL);
        }
        libc::waitpid(child, &mut status, 0);
    }
    let status = ExitStatus::from_raw(status);
    let stop = match (watched?, status.code(), status.signal()) {
        (Some(stop), ..) => stop,
        (_, Some(code @ (0 | 1)), _) => {
            return Ok((code == 0, String::from_utf8_lossy(&output).into_owned()));
        }
        (.., Some(libc::SIGXCPU)) => AbortReason::Cpu(limits.cpu_limit),
        (.., Some(libc::SIGXFSZ)) => AbortReason::FileSize,
        (.., Some(libc::SIGKILL)) => AbortReason::Killed,
        _ => AbortReason::Crash(status),
    };
    let excerpt = String::from_utf8_lossy(&output[output.len().saturating_sub(EXCERPT_BYTES)..]);
    Ok((false, format!("{name}: FAILED {stop}\n{excerpt}").trim_end().to_owned() + "\n"))
}

/// Sets the child's limits, and sends its output to the descriptor `output`.
fn set_up_child(output: i32, cpu_limit: u64) {
    // Exempt stderr from the output limit if `JANUS_LOG` or `JANUS_PACKETS` is set, because those
    // traces can be of any length.
    let is_traced = ["JANUS_LOG", "JANUS_PACKETS"].iter().any(|it| std::env::var_os(it).is_some());
    let limit = |rlim_cur, rlim_max| libc::rlimit { rlim_cur, rlim_max };
    // SAFETY: these calls take only integers, and pointers to `rlimit` values that outlive each
    // call.
    unsafe {
        libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
        libc::dup2(output, libc::STDOUT_FILENO);
        if !is_traced {
            libc::dup2(output, libc::STDERR_FILENO);
        }
        // Set the hard limit above the soft one, so that the signal is SIGXCPU instead of SIGKILL.
        libc::setrlimit(libc::RLIMIT_CPU, &limit(cpu_limit, cpu_limit.saturating_add(1)));
        libc::setrlimit(libc::RLIMIT_FSIZE, &limit(FILE_BYTES_MAX, FILE_BYTES_MAX));
        libc::setrlimit(libc::RLIMIT_CORE, &limit(0, 0));
    }
}

/// Collects the child's output until it exits or exceeds a limit.
fn collect_output_within_limits(
    child: libc::pid_t,
    mut reader: PipeReader,
    scratch: &ScratchDirectory,
    limits: Limits,
    output: &mut Vec<u8>,
) -> io::Result<Option<AbortReason>> {
    let started = Instant::now();
    let mut buffer = [0; 1 << 16];
    loop {
        let mut ready = [(reader.as_raw_fd(), libc::POLLIN), (libc::STDIN_FILENO, 0)]
            .map(|(fd, events)| libc::pollfd { fd, events, revents: 0 });
        // SAFETY: the array has two entries.
        unsafe { libc::poll(ready.as_mut_ptr(), 2, CHECK_INTERVAL_MS) };
        if ready[1].revents != 0 {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if ready[0].revents != 0 {
            match reader.read(&mut buffer)? {
                0 => return Ok(None),
                length => output.extend(&buffer[..length]),
            }
        }
        if output.len() > OUTPUT_BYTES_MAX {
            return Ok(Some(AbortReason::Output));
        }
        if started.elapsed() > Duration::from_secs(limits.time_limit) {
            return Ok(Some(AbortReason::WallClock(limits.time_limit)));
        }
        if (resident_bytes(child).unwrap_or(0) + scratch.size_bytes()) >> 20 > limits.memory_limit {
            return Ok(Some(AbortReason::Memory(limits.memory_limit)));
        }
    }
}

fn resident_bytes(process: libc::pid_t) -> Option<u64> {
    let sizes = std::fs::read_to_string(format!("/proc/{process}/statm")).ok()?;
    Some(sizes.split(' ').nth(1)?.parse::<u64>().ok()? * rustix::param::page_size() as u64)
}
