//! Preloads the fault injection library, which redirects a server's connections and skews its
//! clock.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::disk::FaultyDisk;
use crate::network::{ConnectRetries, Network};
use crate::state::{Role, Server, ServerId, zookeeper_ports};

const ROUTES: &str = "routes";
/// How a fault injection proxy retries connecting to a ZooKeeper quorum port, which the leader
/// opens only after its election. The values match a ZooKeeper follower's own retries. Without
/// retries, the follower would see a closed connection and start another election, while the leader
/// would wait `initLimit` ticks for that follower.
const QUORUM_PORT_RETRIES: ConnectRetries =
    ConnectRetries { count: 4, backoff: Duration::from_millis(100) };

/// The wall clock of a server that runs with the fault injection library.
#[derive(Clone, Debug)]
pub struct WallClock(PathBuf);

impl WallClock {
    pub(crate) fn of(directory: &Path) -> Self {
        Self(directory.join("clock"))
    }

    /// Skews the clock. The offset applies immediately, and survives a restart of the server.
    pub fn set_offset(&self, offset_ms: i64) -> io::Result<()> {
        File::options().write(true).open(&self.0)?.write_all_at(&offset_ms.to_ne_bytes(), 0)
    }

    /// How many times the server has read its clock while the clock was skewed.
    pub fn skewed_readings(&self) -> io::Result<u64> {
        let mut count = [0; 8];
        File::open(&self.0)?.read_exact_at(&mut count, 8)?;
        Ok(u64::from_ne_bytes(count))
    }
}

/// The environment variables that preload the fault injection library into the server in
/// `directory`. Disk faults are enabled separately, because they slow down every write.
pub(crate) fn variables(
    directory: &Path,
    preload: Option<&Path>,
    disk_faults: Option<&Path>,
) -> Vec<(&'static str, OsString)> {
    let mut all = disk_faults.map(|it| FaultyDisk::of(directory).variables(it)).unwrap_or_default();
    if let Some(library) = preload {
        all.extend([
            ("LD_PRELOAD", library.into()),
            ("NETWORK_ROUTES_FILE", directory.join(ROUTES).into()),
            ("CLOCK_SKEW_FILE", WallClock::of(directory).0.into()),
        ]);
    }
    all
}

fn connect_retries(server: &Server, port: u16) -> ConnectRetries {
    match (server.id.role == Role::ZooKeeper).then(|| zookeeper_ports(server.port)) {
        Some([_, quorum_port, _]) if port == quorum_port => QUORUM_PORT_RETRIES,
        _ => ConnectRetries::default(),
    }
}

/// Configures the servers to connect to each other through the fault injection proxies of
/// `network`. Takes effect at each server's next start.
pub(crate) async fn write_routes(
    network: &Network<ServerId>,
    servers: &[&Server],
    data: &Path,
) -> Result<()> {
    for from in servers {
        let mut routes = String::new();
        for to in servers.iter().filter(|to| to.id != from.id) {
            for port in to.ports() {
                let (address, retries) = (([127, 0, 0, 1], port).into(), connect_retries(to, port));
                let proxy =
                    network.start_proxy_with_retries(&from.id, &to.id, address, retries).await;
                let proxy = proxy.with_context(|| format!("cannot start a proxy for {}", to.id))?;
                routes += &format!("{port} {proxy}\n");
            }
        }
        let path = from.id.directory(data).join(ROUTES);
        fs::write(&path, routes).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}
