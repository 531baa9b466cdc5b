//! `janus security`: creates the certificates, admin user and settings of a secured cluster.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use deployment::NewCa;
use deployment::secure::{
    CLIENT_PROPERTIES, CertificateOptions, LIBRDKAFKA_PROPERTIES, SecurityFiles,
};
use serde_json::json;
use util::UsageError;

use crate::arguments::GlobalOptions;

/// Set up TLS, SASL and ACLs
#[derive(Debug, Subcommand)]
pub(crate) enum Security {
    Init(Init),
    /// Print the bearer token that the metrics listeners of a secured cluster require
    ///
    /// It follows from the cluster secret, and grants nothing else.
    #[command(
        after_help = "Example:\n  janus security metrics-token --secret-file my-cluster/secret"
    )]
    MetricsToken,
}

/// Create a CA, certificates, an administrator, and server settings that deny by default
///
/// Files that exist are kept, so a second run adds hosts.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus security init --hosts node1,node2,node3\n  \
    janus security init --renew")]
pub(crate) struct Init {
    /// Output directory
    #[arg(long, value_name = "DIR", default_value = "janus-security")]
    out: PathBuf,
    /// Host names or IP addresses that the servers advertise [default: those in the output directory, or localhost]
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Directory to which you will copy each host's files [default: they stay in the output directory]
    #[arg(long, value_name = "DIR")]
    install_dir: Option<PathBuf>,
    /// Validity period of the certificates, in days
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    /// Replace the certificates of these hosts and of the administrator
    #[arg(long)]
    renew: bool,
    /// Add a new CA to a deployment; `janus deploy apply` then replaces the old one and all certificates
    #[arg(long, conflicts_with_all = ["renew", "hosts", "install_dir"])]
    new_ca: bool,
}

impl Security {
    pub(crate) fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::Init(init) => init.run(common),
            Self::MetricsToken => {
                let secret = match (common.secret()?, common.selected_local_cluster()?) {
                    (Some(secret), _) => secret,
                    (None, Some(cluster)) => cluster.secret()?,
                    (None, None) => {
                        return Err(
                            UsageError::new("name the cluster secret with --secret-file").into()
                        );
                    }
                };
                let token = secret.metrics_token();
                Ok(common
                    .output()
                    .print_json_or_message(&json!({ "token": token }), || token.clone())?)
            }
        }
    }
}

impl Init {
    fn run(self, common: &GlobalOptions) -> Result<()> {
        let Self { out, hosts, install_dir, days, renew, new_ca } = self;
        let _lock = deployment::lock_directory(&out)?;
        if new_ca {
            NewCa::begin(&out, days)?;
            let (ca, out) = (out.join("ca.pem").display().to_string(), super::deploy::quoted(&out));
            return Ok(common.output().print_json_or_message(&json!({ "ca": ca }), || {
                format!(
                    "{ca} now has the old and the new CA\n\
                     First give that file to all clients. Then: janus deploy apply --out {out}"
                )
            })?);
        }
        let hosts = match hosts.is_empty() {
            true => SecurityFiles::default_hosts(&out)?,
            false => hosts.iter().map(|host| host.trim().to_owned()).collect(),
        };
        if renew && !out.join("ca.pem").exists() {
            let reason = format!(
                "--renew: {} contains no ca.pem; pass the existing directory with --out",
                out.display()
            );
            return Err(UsageError::new(reason).into());
        }
        let install_directory = install_dir.as_deref();
        let wanted = CertificateOptions { hosts: &hosts, install_directory, days, renew };
        let files = SecurityFiles::create_or_update(&out, &wanted)?;
        let path = |name| files.path(name).display().to_string();
        let (java, librdkafka) = (path(CLIENT_PROPERTIES), path(LIBRDKAFKA_PROPERTIES));
        let directory = |host: &str| files.host_directory(host).display().to_string();
        let per_host = hosts.iter().map(|it| json!({ "host": it, "directory": directory(it) }));
        let document = json!({
            "ca": path("ca.pem"),
            "client_properties": java,
            "librdkafka_properties": librdkafka,
            "hosts": per_host.collect::<Vec<_>>(),
        });
        Ok(common.output().print_json_or_message(&document, || {
            if renew {
                return format!(
                    "renewed the certificates of the administrator and of {}\n\
                     run `janus deploy apply`, or copy {}/server.pem to each host; servers reload it without a restart",
                    hosts.join(", "), directory("HOST"));
            }
            format!(
                "Servers:     append {}/security.properties to server.properties;\n             \
                 name the listeners CLIENT, REPLICATION and CONTROLLER\n\
                 Controllers: janus format ... --add-scram 'SCRAM-SHA-512=[name=admin,passwordfile={}]'\n\
                 janus, Java: --command-config {java}\n\
                 librdkafka:  {librdkafka}",
                directory("HOST"),
                path("admin.password"),
            )
        })?)
    }
}
