//! `janus brokers`: lists, adds, cordons, drains and removes brokers.

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use health::{BrokerState, ServerId};
use indicatif::HumanBytes;
use metadata::FULL_REPLICATION_FACTOR;
use metadata::features::{JANUS_VERSION, RELEASE_0_6, level_of};
use serde_json::json;
use util::words::{self, plain_count_with_noun};

use super::reassigning::{
    ThrottleArgs, add_disks_or_warn, format_placement, plan_json, show_progress,
    warn_of_fewer_racks,
};
use super::status;
use crate::arguments::GlobalOptions;
use crate::output::Table;

/// List, add, cordon, drain and remove brokers
#[derive(Debug, Subcommand)]
pub(crate) enum Brokers {
    List(List),
    Add(Add),
    Cordon(Cordon),
    Uncordon(Uncordon),
    Drain(Drain),
    Remove(Remove),
}

/// List registered brokers with their replica counts and disk usage
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus brokers list")]
pub(crate) struct List {}

/// Add a broker to the local cluster, using the configuration of the existing brokers
#[derive(Debug, Args)]
#[command(
    after_help = "Topics with the default replication gain a replica on it, up to three. To give it \
    more, run `janus topics move \
                  --balance`.\n\nExample:\n  janus brokers add"
)]
pub(crate) struct Add {}

/// Keep new replicas away from a broker; its current ones stay
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus brokers cordon 1 && janus brokers drain 1")]
pub(crate) struct Cordon {
    /// Node ID of the broker
    id: i32,
}

/// Allow new replicas on a cordoned broker again
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus brokers uncordon 1")]
pub(crate) struct Uncordon {
    /// Node ID of the broker
    id: i32,
}

/// Reassign all replicas of a broker to other brokers and wait for completion
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus brokers drain 1")]
pub(crate) struct Drain {
    /// Node ID of the broker
    id: i32,
    #[command(flatten)]
    throttle: ThrottleArgs,
    /// Show the reassignment plan without executing it
    #[arg(long)]
    dry_run: bool,
}

/// Unregister a drained broker; in a local cluster, also stop it and delete its directory
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus brokers drain 1 && janus brokers remove 1")]
pub(crate) struct Remove {
    /// Node ID of the broker
    id: i32,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

impl Brokers {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::List(it) => it.run(common).await,
            Self::Add(it) => it.run(common).await,
            Self::Cordon(it) => set_cordoned(common, it.id, true).await,
            Self::Uncordon(it) => set_cordoned(common, it.id, false).await,
            Self::Drain(it) => it.run(common).await,
            Self::Remove(it) => it.run(common).await,
        }
    }
}

impl List {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let brokers = status::fetch(common).await?.brokers;
        Ok(common.output().print_json_or_table(&brokers, || {
            let mut table = Table::new([
                "broker", "state", "address", "rack", "leaders", "replicas", "size", "free",
            ]);
            let bytes =
                |it: Option<u64>| it.map_or("-".to_owned(), |it| HumanBytes(it).to_string());
            for it in &brokers {
                table.add_row([
                    it.id.to_string(),
                    status::json_name(&it.state),
                    format!("{}:{}", it.host, it.port),
                    it.rack.clone().unwrap_or_else(|| "-".to_owned()),
                    it.leaders.to_string(),
                    it.replicas.to_string(),
                    bytes(it.size_bytes),
                    bytes(it.free_bytes),
                ]);
            }
            table
        })?)
    }
}

impl Add {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        let cluster = common.cluster_to_start()?;
        let status = cluster.status().await?;
        // Kafka's tools can finalize a cluster too.
        if status.features.is_some_and(|it| level_of(&it.finalized, JANUS_VERSION) >= RELEASE_0_6) {
            super::features::apply_default_replication(common).await?;
        }
        let registered: Vec<i32> = status.brokers.iter().map(|it| it.id).collect();
        let progress = output.start_spinner("starting the broker");
        let broker = cluster.add_broker(&registered).await?;
        progress.finish_and_clear();
        let document = json!({ "id": broker.id.id, "host": "127.0.0.1", "port": broker.port });
        output.print_json_or_message(&document, || {
            format!("{} listening on {}", broker.id, broker.endpoint())
        })?;
        output.note(match registered.len() < FULL_REPLICATION_FACTOR {
            true => "topics that were created without a replication factor gain a replica on it",
            false => {
                "the broker has no replicas yet; run `janus topics move --balance` to \
                 rebalance the cluster"
            }
        });
        Ok(())
    }
}

async fn set_cordoned(common: &GlobalOptions, id: i32, cordoned: bool) -> Result<()> {
    common.connect().await?.set_cordoned(id, cordoned).await?;
    let verb = if cordoned { "cordoned" } else { "uncordoned" };
    Ok(common.output().print_json_or_message(&json!({ "id": id, "cordoned": cordoned }), || {
        format!("{verb} broker {id}")
    })?)
}

impl Drain {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        let mut client = common.connect().await?;
        let mut layout = client.fetch_replica_layout(None).await?;
        add_disks_or_warn(&output, &mut client, &mut layout).await;
        let plan = admin_client::placement::drain(&layout, self.id)?;
        // Fail if the broker does not exist. Otherwise a mistyped ID would give an empty plan and
        // look like a successful drain.
        if plan.is_empty() && status::fetch(common).await?.brokers.iter().all(|it| it.id != self.id)
        {
            bail!("broker {} does not exist; run `janus brokers list` to list brokers", self.id);
        }
        warn_of_fewer_racks(&output, &layout, &plan);
        if self.dry_run {
            let bytes: u64 = plan.iter().map(|it| layout.bytes_to_copy(it)).sum();
            let document = json!({
                "id": self.id, "moved": plan.len(), "plan": plan_json(&plan), "bytes": bytes, "done": false,
            });
            output.print_json_or_message(&document, || {
                let lines: String = plan.iter().map(format_placement).collect();
                format!("would move {}{lines}", plain_count_with_noun(plan.len(), "partition"))
            })?;
            if bytes > 0 {
                output.note(format!("the brokers would copy {}", words::bytes(bytes)));
            }
            return Ok(());
        }
        let progress = output.start_spinner(format!("draining broker {}", self.id));
        client.wait_policy = common.wait_policy(&progress);
        let show = |it| show_progress(&progress, it);
        let moved = client.drain_broker(self.id, self.throttle.throttle, show).await?;
        progress.finish_and_clear();
        let id = self.id;
        if layout.brokers.is_available(id) {
            match client.is_cordoned(id).await {
                Ok(false) => output.note(format!(
                    "new topics can still use broker {id}; `janus brokers cordon {id}` prevents that"
                )),
                Ok(true) => output.note(format!(
                    "broker {id} is cordoned, so that balancing keeps it empty; `janus brokers \
                     uncordon {id}` gives it its share again"
                )),
                Err(_) => {}
            }
        }
        let document = json!({ "id": self.id, "moved": moved, "done": true });
        Ok(output.print_json_or_message(&document, || {
            format!(
                "drained broker {}; moved {}",
                self.id,
                plain_count_with_noun(moved, "partition")
            )
        })?)
    }
}

impl Remove {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let id = self.id;
        let status = status::fetch(common).await?;
        let Some(broker) = status.brokers.iter().find(|broker| broker.id == id) else {
            bail!("broker {id} does not exist; run `janus brokers list` to list brokers");
        };
        if broker.replicas > 0 {
            let replicas = broker.replicas;
            bail!(
                "broker {id} still hosts {}; run `janus brokers drain {id}` first",
                plain_count_with_noun(replicas, "replica")
            );
        }
        common.confirm_deletion_if_required(&format!("broker {id}"), self.yes)?;
        let cluster = common.local_cluster_handle()?;
        let server = ServerId::broker(id);
        let is_ours = status.is_local && cluster.state()?.server(server).is_ok();
        match broker.state {
            BrokerState::Down | BrokerState::Fenced => {}
            _ if is_ours => drop(cluster.stop(server).await?),
            _ => bail!("broker {id} is running and would register again; stop it first"),
        }
        // Connect through the remaining brokers, because the broker being removed is stopped.
        let others =
            status.brokers.iter().filter(|it| it.id != id && it.state == BrokerState::Running);
        let others: Vec<String> = others.map(|it| format!("{}:{}", it.host, it.port)).collect();
        common
            .connect_to(&admin_client::Bootstrap::new(others.join(","), &common.credentials()))
            .await?
            .unregister_broker(id)
            .await?;
        if is_ours {
            cluster.delete_server(server).await?;
        }
        let document = json!({ "removed": id });
        Ok(common.output().print_json_or_message(&document, || format!("removed broker {id}"))?)
    }
}
