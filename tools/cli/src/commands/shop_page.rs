//! The web page of `janus demo --page`, which shows the demo's online shop and its cluster. Servers
//! that are killed from the page restart automatically.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Credentials};
use anyhow::Result;
use console::{ClusterMonitor, ConsoleListener};
use demo::ShopSnapshot;
use health::ServerId;
use local_cluster::LocalCluster;
use tokio::task::JoinSet;

use crate::commands::console::bind_default_or_free_port;
use crate::output::Output;

/// How long a killed server stays down, so that visitors can see the effect.
const DEAD_FOR: Duration = Duration::from_secs(8);
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The demo's web page, which is served until this value is dropped.
pub(crate) struct Page {
    pub url: String,
    observer: Arc<ClusterMonitor>,
    _tasks: JoinSet<()>,
}

pub(crate) async fn bind_and_print_url(
    credentials: &Credentials,
    output: &Output,
) -> Result<ConsoleListener> {
    let address = bind_default_or_free_port(credentials).await?;
    output.note(format!("Demo console: {}#shop", address.url));
    Ok(address)
}

impl Page {
    /// Serves the demo page. Visitors can modify the cluster only if the demo created it (`local`).
    pub(crate) fn spawn(
        address: ConsoleListener,
        bootstrap: &Bootstrap,
        local: Option<&LocalCluster>,
    ) -> Self {
        let url = format!("{}#shop", address.url);
        let observer = ClusterMonitor::new(bootstrap.clone(), local.cloned());
        let mut tasks = JoinSet::new();
        let watcher = observer.clone();
        tasks.spawn(async move { watcher.run().await });
        tasks.spawn(console::serve(address, observer.clone(), local.is_some()));
        Self { url, observer, _tasks: tasks }
    }

    /// A callback that publishes snapshots of the shop to the page.
    pub(crate) fn snapshot_callback(&self) -> Box<dyn Fn(ShopSnapshot) + Send> {
        let observer = self.observer.clone();
        Box::new(move |picture| {
            observer.publish_demo_snapshot(
                serde_json::to_value(picture).expect("a picture is plain data"),
            );
        })
    }
}

/// Restarts killed servers and heals network partitions after a delay. Never returns.
pub(crate) async fn heal_faults_forever(cluster: &LocalCluster) {
    let mut dead: BTreeMap<ServerId, Instant> = BTreeMap::new();
    let mut cut_since: Option<Instant> = None;
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        // If the state cannot be read, retry at the next poll.
        let Ok(state) = cluster.state() else { continue };
        if let Some(network) = cluster.network() {
            let is_cut = state.servers.iter().any(|it| network.is_isolated(&it.id));
            cut_since = cut_since.or_else(|| Some(Instant::now())).filter(|_| is_cut);
            if cut_since.is_some_and(|since| since.elapsed() >= DEAD_FOR) {
                network.heal();
            }
        }
        let down: Vec<ServerId> =
            state.servers.iter().filter(|it| !it.is_alive()).map(|it| it.id).collect();
        dead.retain(|id, _| down.contains(id));
        for id in down {
            if dead.entry(id).or_insert_with(Instant::now).elapsed() >= DEAD_FOR {
                // Ignore a failure to start the server, because it is retried after another
                // `DEAD_FOR`.
                let _ = cluster.start(id).await;
                dead.remove(&id);
            }
        }
    }
}
