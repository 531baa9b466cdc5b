//! Injects faults into the servers of a local cluster, without privileges.
//!
//! `network` has the proxies between servers. `disk` and [`preload`] control `libdisk_faults.so`,
//! which runs inside a server's process.

mod disk;
mod network;
pub mod preload;

pub use disk::{FaultyDisk, find_disk_faults_library};
pub use network::{ConnectRetries, LinkFaults, Network};
pub use preload::ClockSkewControl;
