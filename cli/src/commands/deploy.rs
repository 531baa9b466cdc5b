//! `janus deploy`: the files for a cluster on several machines.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use cluster::Mode;
use cluster::deploy::{Deployment, Wanted};
use serde_json::json;

use crate::arguments::Common;

/// Prepare a cluster on several machines
#[derive(Debug, Subcommand)]
pub(crate) enum Deploy {
    Init(Init),
}

/// Write the configuration of every host, with a new cluster ID and secret
///
/// Every host gets a broker. The first three also get a controller and, in ZooKeeper mode, a ZooKeeper server. To add
/// brokers, run it again with more hosts at the end of the list. Files that exist are kept.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  janus deploy init --hosts node1,node2,node3 --secure --out my-cluster"
)]
pub(crate) struct Init {
    /// Host names or IP addresses that clients and the other hosts can reach
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', required = true)]
    hosts: Vec<String>,
    /// The rack of each host, in the same order
    #[arg(long, value_name = "RACK,...", value_delimiter = ',')]
    racks: Vec<String>,
    /// Coordination mode [default: raft, or that of the output directory]
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// Enable TLS, SCRAM and ACLs, and create the certificates
    #[arg(long)]
    secure: bool,
    /// Output directory
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

impl Deploy {
    pub(crate) fn run(self, common: &Common) -> Result<()> {
        let Self::Init(Init { hosts, racks, mode, secure, out }) = self;
        let trimmed = |names: Vec<String>| names.iter().map(|it| it.trim().to_owned()).collect();
        let wanted = Wanted { hosts: trimmed(hosts), racks: trimmed(racks), mode, secure };
        let deployment = Deployment::write(&out, wanted)?;
        let out = std::path::absolute(out)?;
        let hosts = deployment.hosts.iter().map(|it| {
            json!({ "host": it.name, "directory": out.join("hosts").join(&it.name).display().to_string() })
        });
        let document = json!({
            "cluster_id": deployment.cluster_id,
            "mode": deployment.mode,
            "bootstrap": deployment.bootstrap(),
            "hosts": hosts.collect::<Vec<_>>(),
        });
        let (output, out) = (common.output(), out.display());
        output.say(&document, || {
            let login = format!(" --command-config {out}/client.properties");
            format!(
                "cluster {} in {} mode\n\
                 On each host: install Janus, copy {out}/hosts/HOST, and run its ./start as root\n\
                 Then:         janus status --wait --bootstrap {} --secret-file {out}/secret{}",
                deployment.cluster_id,
                deployment.mode,
                deployment.bootstrap(),
                if deployment.secure { &login } else { "" }
            )
        })?;
        if deployment.controllers == 1 {
            output.warn("a cluster that starts with fewer than three hosts does not tolerate the loss of one");
        }
        Ok(())
    }
}
