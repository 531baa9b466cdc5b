//! Restarts the broker without its failed log directories.
//!
//! If a running broker cannot take a directory offline, for example during log recovery, it
//! re-executes itself. The new process starts as if after a crash, with that directory missing.

use std::env;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use partition_log::reserve;
use rustix::io::Errno;

/// The environment variable that passes the failed directories to the restarted process. They are
/// comma-separated, as in `log.dirs`.
const VARIABLE: &str = "JANUS_OFFLINE_LOG_DIRS";

/// Returns the log directories to start without: those that failed before the broker re-executed
/// itself, and those that fail a test write now. Returns none if all have failed, so that opening
/// them reports the cause.
pub fn find_failed_log_dirs(log_dirs: &[PathBuf]) -> Vec<PathBuf> {
    let inherited = env::var(VARIABLE).unwrap_or_default();
    let has_failed = |directory: &&PathBuf| {
        inherited.split(',').any(|it| directory.as_path() == Path::new(it))
            || reserve::check_directory_is_usable(directory).is_err_and(|error| {
                let errno = Errno::from_io_error(&error.source);
                let is_unusable = matches!(errno, Some(Errno::IO | Errno::ROFS | Errno::UCLEAN));
                if is_unusable {
                    let advice = config::directory::access_advice(&error.source);
                    let advice = advice.unwrap_or("repair or replace its disk");
                    tracing::warn!(
                        "cannot write to {}: {}; {advice}",
                        directory.display(),
                        error.source
                    );
                }
                is_unusable
            })
    };
    let failed = log_dirs.iter().filter(|_| log_dirs.len() > 1).filter(has_failed);
    let failed: Vec<PathBuf> = failed.cloned().collect();
    if failed.len() < log_dirs.len() { failed } else { Vec::new() }
}

/// Re-executes the broker with the same arguments and process id, but without the `offline` log
/// directories. Returns only if the exec fails.
pub fn restart_without(offline: &[PathBuf]) -> io::Error {
    let offline = Vec::from_iter(offline.iter().map(|it| it.to_string_lossy())).join(",");
    let execute = |program: PathBuf| {
        let mut arguments = env::args_os();
        let mut command = Command::new(program);
        command.arg0(arguments.next().unwrap_or_default()).args(arguments);
        command.env(VARIABLE, &offline).exec()
    };
    // Try the executable's path first, which preserves the process name. That fails if an upgrade
    // has replaced the file.
    env::current_exe().map(execute).ok();
    execute("/proc/self/exe".into())
}
