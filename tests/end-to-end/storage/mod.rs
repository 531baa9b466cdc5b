//! Logs and log directories, with and without disk faults.

pub(crate) mod disks;
mod flushing;
mod log_dirs;
mod power_losses;
mod restarts;
mod segments;
mod strays;
