//! `janus mirror run`: the copier's process.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use admin_client::{Bootstrap, WaitPolicy};
use anyhow::{Context, Result};
use clap::Args;
use indicatif::ProgressBar;
use mirror::{Copier, CopierOptions, Pattern, Selection};
use telemetry::{LogFormat, LoggingConfig, MetricsListener, MetricsLogin, ProcessMetrics};
use tokio::net::TcpListener;

use super::Source;
use crate::arguments::GlobalOptions;
use crate::commands::reassigning::parse_rate;
use crate::commands::up::ShutdownSignals;
use crate::output::Format;

/// Copy the selected topics and groups until stopped, and pick up new ones
///
/// The copier keeps no state, so it can be killed and started on any machine. The topics are
/// read-only until `janus mirror promote` or `janus mirror failover`. It logs to stderr.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  janus mirror run migration --source kafka.properties --topics 'orders|payments'\n  \
    janus mirror run standby --source primary.properties --topics '.*' --metrics 0.0.0.0:9406"
)]
pub(crate) struct Run {
    /// Name of the mirror, which the other subcommands take
    name: String,
    #[command(flatten)]
    source: Source,
    /// Topics to copy; the expression must match the whole name
    #[arg(long, value_name = "REGEX")]
    topics: Pattern,
    /// Topics not to copy, although they match --topics
    #[arg(long, value_name = "REGEX")]
    exclude_topics: Option<Pattern>,
    /// Groups whose offsets and settings are copied [default: all]
    #[arg(long, value_name = "REGEX")]
    groups: Option<Pattern>,
    /// Groups not to copy, although they match --groups
    #[arg(long, value_name = "REGEX")]
    exclude_groups: Option<Pattern>,
    /// Bytes per second to read from the source, such as 50MB or 64MiB [default: no limit]
    #[arg(long, value_name = "BYTES", value_parser = parse_rate)]
    rate: Option<u64>,
    /// Text in front of the names of the topics and groups in this cluster
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// At the start, make existing topics of the same name read-only mirrors, for `janus mirror resume`
    #[arg(long)]
    existing: bool,
    /// Create the topics with tiered storage, except compacted ones
    #[arg(long)]
    tiered: bool,
    /// Serve /metrics and /healthz over HTTP at this address
    #[arg(long, value_name = "IP:PORT")]
    metrics: Option<SocketAddr>,
    /// File with the bearer token that /metrics requires; needed if either cluster is secured
    /// [default: that of --secret-file]
    #[arg(long, value_name = "FILE", requires = "metrics")]
    metrics_token_file: Option<PathBuf>,
}

impl Run {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        let (source, target) = (self.source.read(&output)?, common.bootstrap()?);
        let policy = common.wait_policy(&ProgressBar::hidden());
        let is_secured = source.credentials.is_secure() || target.credentials.is_secure();
        let login = self.metrics_login(common, is_secured)?;
        let format = if output.format == Format::Json { LogFormat::Json } else { LogFormat::Text };
        telemetry::init_logging(&LoggingConfig {
            format,
            directory: None,
            name: String::new(),
            file_bytes_max: 0,
            files: 0,
        })?;
        // On one thread with its sockets, no response has to wake another thread.
        let copying = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                let mut signals = ShutdownSignals::new()?;
                tokio::select! {
                    copied = self.copy(&source, &target, &policy, login) => copied,
                    () = signals.next() => Ok(()),
                }
            })
        });
        copying.await?
    }

    fn metrics_login(&self, common: &GlobalOptions, is_secured: bool) -> Result<MetricsLogin> {
        let is_required =
            self.metrics.is_some() && (is_secured || self.metrics_token_file.is_some());
        let mut tokens = match &self.metrics_token_file {
            Some(path) => vec![util::text::read(path)?.trim().to_owned()],
            None if is_required => {
                common.secret()?.map(|it| it.metrics_tokens()).unwrap_or_default()
            }
            None => Vec::new(),
        };
        tokens.retain(|it| !it.is_empty());
        if is_required && tokens.is_empty() {
            common
                .output()
                .warn("/metrics rejects every request until you pass --metrics-token-file");
        }
        Ok(MetricsLogin { is_required, tokens: Arc::new(move || tokens.clone()) })
    }

    async fn copy(
        self,
        source: &Bootstrap,
        target: &Bootstrap,
        policy: &WaitPolicy,
        login: MetricsLogin,
    ) -> Result<()> {
        let mut listener = None;
        if let Some(address) = self.metrics {
            listener = Some(
                TcpListener::bind(address)
                    .await
                    .with_context(|| format!("cannot listen on --metrics {address}"))?,
            );
        }
        let options = CopierOptions {
            name: self.name.into(),
            topics: Selection::new(Some(self.topics), self.exclude_topics),
            groups: Selection::new(self.groups, self.exclude_groups),
            prefix: self.prefix.unwrap_or_default(),
            takes_over: self.existing,
            is_tiered: self.tiered,
            bytes_per_second: self.rate,
        };
        let copier = Arc::new(Copier::start(options, source, target, policy).await?);
        if let Some(listener) = listener {
            let process = ProcessMetrics::default();
            let extra_metrics = Arc::new(move |page: &mut _| process.write(page));
            tokio::spawn(telemetry::serve(
                MetricsListener { login, listener, tls: None, extra_metrics },
                copier.clone(),
            ));
        }
        match copier.run().await {}
    }
}
