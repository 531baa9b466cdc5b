//! The ZooKeeper servers of a local cluster, one JVM each.

use std::fmt::Write;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use deployment::java::{InstallationFinder, LOGGING, ZooKeeperInstallation};
use deployment::secure::ZOOKEEPER_JAAS;
use health::{EnsembleRole, Role, ServerId, ensemble_role};

use super::state::{ClusterState, Server, zookeeper_ports};
use crate::paths::ServerPaths;

/// The JVM flags of a local ZooKeeper server. Serial GC, a small initial heap and C1-only
/// compilation let it start in a second or two. The maximum heap is the one that ZooKeeper's own
/// scripts use, because the metadata of 100,000 partitions does not fit into 256 MB.
const JVM: [&str; 7] = [
    "-Xms64m",
    "-Xmx1000m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    // Caps the backoff between election notifications, so that a leader is elected quickly after an
    // outage.
    "-Dzookeeper.fastleader.maxNotificationInterval=400",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=[yyyy-MM-dd HH:mm:ss,SSS]",
];
/// The name of the file that records which ZooKeeper installation a server first started with.
const INSTALLATION: &str = "installation";
/// ZooKeeper's `tickTime`. The minimum session timeout is two ticks, so failures can be detected
/// after a second.
const TICK_MS: u32 = 500;

/// Whether this machine has Java and ZooKeeper.
pub fn can_start_zookeeper() -> bool {
    let search = InstallationFinder::of_this_process();
    search.zookeeper().is_ok() && search.java().is_ok()
}

/// Builds a ZooKeeper server's command line. Also records which installation it uses, and writes a
/// logging configuration if needed.
pub(super) fn prepare_command_line(id: ServerId, data: &Path) -> Result<(PathBuf, Vec<String>)> {
    let search = InstallationFinder::of_this_process();
    let record = id.directory(data).join(INSTALLATION);
    let found = search.recorded_zookeeper(&record).and_then(|it| Ok((it, search.java()?)));
    let (zookeeper, java) = found.map_err(|error| {
        anyhow!("{error}. To use a running ensemble instead, specify --zookeeper HOST:PORT,...")
    })?;
    if !record.exists() {
        let home = std::path::absolute(zookeeper.home())?;
        fs::write(&record, format!("{}\n", home.display()))
            .with_context(|| format!("cannot write {}", record.display()))?;
    }
    let mut class_path = zookeeper.class_path();
    if let ZooKeeperInstallation::Release(_) = zookeeper {
        let logging = id.directory(data).join("logging");
        write_logging(&logging).with_context(|| format!("cannot write {}", logging.display()))?;
        class_path = format!("{}:{class_path}", logging.display());
    }
    let mut arguments: Vec<String> = JVM.iter().map(ToString::to_string).collect();
    let jaas = id.directory(data).join(ZOOKEEPER_JAAS);
    if jaas.exists() {
        arguments.push(format!("-Djava.security.auth.login.config={}", jaas.display()));
    }
    arguments.push("-cp".into());
    arguments.push(class_path);
    arguments.push("org.apache.zookeeper.server.quorum.QuorumPeerMain".into());
    arguments.push(id.properties_path(data).display().to_string());
    Ok((java, arguments))
}

fn write_logging(directory: &Path) -> std::io::Result<()> {
    fs::create_dir_all(directory)?;
    let mut missing = LOGGING.iter().filter(|(name, _)| !directory.join(name).exists());
    missing.try_for_each(|(name, text)| fs::write(directory.join(name), text))
}

/// Writes the server's `zoo.cfg` and `myid`.
pub(super) fn write_files(
    server: &Server,
    cluster: &ClusterState,
    data: &Path,
    sync_limit: Option<u32>,
) -> Result<()> {
    let directory = server.id.directory(data).join("data");
    fs::create_dir_all(&directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    let mut text = configuration(server, cluster, &directory, sync_limit);
    if let Some(files) = &cluster.security {
        text += &files.zookeeper_settings()?;
        // Restrict the data directory to its owner, because ZooKeeper's logs and snapshots contain
        // the SCRAM credentials.
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o700))
            .with_context(|| format!("cannot restrict access to {}", directory.display()))?;
        files.copy_file_to(ZOOKEEPER_JAAS, &server.id.directory(data))?;
    }
    let myid = directory.join("myid");
    fs::write(&myid, server.id.id.to_string())
        .with_context(|| format!("cannot write {}", myid.display()))?;
    let path = server.id.properties_path(data);
    fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
}

fn configuration(
    server: &Server,
    cluster: &ClusterState,
    directory: &Path,
    sync_limit: Option<u32>,
) -> String {
    let mut text =
        format!("# {}, written by `janus up`. Restart the server to apply changes.\n", server.id);
    let mut set = |key: &str, value: &dyn std::fmt::Display| {
        writeln!(text, "{key}={value}").expect("a String takes everything");
    };
    set("tickTime", &TICK_MS);
    set("initLimit", &20);
    set("syncLimit", &sync_limit.unwrap_or(4));
    set("dataDir", &directory.display());
    set("clientPort", &server.port);
    set("clientPortAddress", &"127.0.0.1");
    // Raise the limit, because the default of 20 ticks is below Kafka's 18 s session timeout.
    set("maxSessionTimeout", &60_000);
    set("maxClientCnxns", &0);
    set("admin.enableServer", &false);
    set("4lw.commands.whitelist", &"srvr,ruok,mntr,stat");
    set("autopurge.purgeInterval", &1);
    for other in cluster.of_role(Role::ZooKeeper) {
        let [_, peers, election] = zookeeper_ports(other.port);
        let addresses = format!("127.0.0.1:{peers}:{election}");
        set(&format!("server.{}", other.id.id), &addresses);
    }
    text
}

/// Which server leads the cluster's own ensemble.
pub(super) async fn leader(state: &ClusterState) -> Result<ServerId> {
    if state.of_role(Role::ZooKeeper).next().is_none() {
        bail!("this cluster has no local ZooKeeper servers (mode {})", state.mode);
    }
    let running = state.of_role(Role::ZooKeeper).filter(|server| server.is_alive());
    let parts =
        running.map(|server| async move { (server.id, ensemble_role(&server.endpoint()).await) });
    let parts = futures::future::join_all(parts).await;
    let leader = parts.into_iter().find(|(_, part)| *part == Some(EnsembleRole::Leader));
    let leader =
        leader.context("the ZooKeeper ensemble has no leader; run `janus status` for details")?;
    Ok(leader.0)
}

#[cfg(test)]
mod tests {
    use health::Mode;

    use super::*;

    #[test]
    fn the_servers_of_an_ensemble_know_each_other() {
        let server = |id, port| Server {
            id: ServerId::zookeeper(id),
            port,
            replication_port: None,
            metrics_port: None,
            process: None,
        };
        let servers = vec![server(1, 9392), server(2, 9393)];
        let state = ClusterState::new("id".into(), Mode::ZooKeeper, servers);
        let text = configuration(&state.servers[1], &state, Path::new("/data"), None);
        assert!(text.contains("clientPort=9393\n"), "{text}");
        let peers = "server.1=127.0.0.1:9402:9412\nserver.2=127.0.0.1:9403:9413\n";
        assert!(text.ends_with(peers), "{text}");
        assert_eq!(state.zookeeper_connect().unwrap(), "127.0.0.1:9392,127.0.0.1:9393");
    }
}
