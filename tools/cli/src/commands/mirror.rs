//! `janus mirror`: copies topics from another cluster, and makes the copies writable.

mod acls;
mod report;
mod run;

use std::path::PathBuf;

use admin_client::{Bootstrap, Credentials};
use anyhow::Result;
use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use mirror::commands::{MirrorAdmin, Resumption, wait_for_statuses};
use mirror::{MirrorError, Pattern, Selection};
use serde_json::json;
use util::UsageError;
use util::words::list;

use crate::arguments::GlobalOptions;
use crate::output::{Output, confirm};

/// Copy topics and groups from Kafka or Janus, with the same offsets
///
/// Every subcommand addresses the target cluster. Use a mirror to migrate from a running cluster,
/// or to keep a standby for the loss of a site.
#[derive(Debug, Subcommand)]
pub(crate) enum MirrorCommand {
    Run(run::Run),
    /// Show the state and the lag of a mirror's topics, also while the source or the copier is down
    #[command(
        after_help = "Examples:\n  janus mirror status\n  janus mirror status standby -o json"
    )]
    Status {
        /// Name of the mirror [default: all mirrors]
        name: Option<String>,
    },
    /// Make the topics writable, once nothing would be lost or repeated
    ///
    /// Stop the source's producers and consumers first, and keep the copier running. If a copier
    /// would still have work after --timeout, the command says which, and the exit status is 1.
    #[command(
        after_help = "Example:\n  janus mirror promote migration --source kafka.properties --yes"
    )]
    Promote {
        #[command(flatten)]
        part: Part,
        #[command(flatten)]
        source: Source,
        /// Groups whose offsets must be equal [default: all]
        #[arg(long, value_name = "REGEX")]
        groups: Option<Pattern>,
        /// Groups that may differ, beside those that the copier excludes
        #[arg(long, value_name = "REGEX")]
        exclude_groups: Option<Pattern>,
    },
    /// Make the topics writable without the source; records that were not copied are missing
    #[command(after_help = "Example:\n  janus mirror failover standby --yes")]
    Failover {
        #[command(flatten)]
        part: Part,
    },
    /// Continue stopped topics; records that do not match the source become strays
    #[command(
        after_help = "Example:\n  janus mirror resume standby --source primary.properties --yes"
    )]
    Resume {
        #[command(flatten)]
        part: Part,
        #[command(flatten)]
        source: Source,
    },
    /// Add the source's denials, and its allowances for the mirrored topics and groups; nothing is removed
    #[command(
        after_help = "Example:\n  janus mirror acls migration --source kafka.properties --yes"
    )]
    Acls {
        #[command(flatten)]
        part: Part,
        #[command(flatten)]
        source: Source,
        /// Groups whose allowances are added [default: all]
        #[arg(long, value_name = "REGEX")]
        groups: Option<Pattern>,
        /// Groups whose allowances are not added
        #[arg(long, value_name = "REGEX")]
        exclude_groups: Option<Pattern>,
    },
}

/// The topics that a command changes.
#[derive(Debug, Args)]
pub(crate) struct Part {
    /// Name of the mirror
    name: String,
    /// Only the topics whose whole name in the source matches [default: all of the mirror]
    #[arg(long, value_name = "REGEX")]
    topics: Option<Pattern>,
    /// Leave out the topics whose whole name in the source matches
    #[arg(long, value_name = "REGEX")]
    exclude_topics: Option<Pattern>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Source {
    /// Java client properties of the source: bootstrap.servers, and its TLS and SASL settings
    #[arg(long = "source", value_name = "FILE")]
    file: PathBuf,
}

impl MirrorCommand {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let done = match self {
            Self::Run(it) => it.run(common).await,
            Self::Status { name } => status(common, name).await,
            Self::Promote { part, source, groups, exclude_groups } => {
                promote(common, &part, &source, &Selection::new(groups, exclude_groups)).await
            }
            Self::Failover { part } => failover(common, &part).await,
            Self::Resume { part, source } => resume(common, &part, &source).await,
            Self::Acls { part, source, groups, exclude_groups } => {
                acls::copy(common, &part, &source, &Selection::new(groups, exclude_groups)).await
            }
        };
        done.map_err(|error| match error.downcast_ref() {
            Some(MirrorError::Usage(reason)) => UsageError::new(reason).into(),
            _ => error,
        })
    }
}

impl Part {
    fn admin(&self, common: &GlobalOptions) -> Result<MirrorAdmin> {
        admin(common, &self.name, Selection::new(self.topics.clone(), self.exclude_topics.clone()))
    }

    fn confirm(&self, question: &str) -> Result<()> {
        if self.yes { Ok(()) } else { confirm(question) }
    }
}

impl Source {
    /// Only this file has the source's credentials. Those of the target are never used for it.
    fn read(&self, output: &Output) -> Result<Bootstrap> {
        let path = self.file.display();
        config::client_properties::quote_and_comment_warnings(&self.file)
            .iter()
            .for_each(|it| output.warn(it));
        let (credentials, servers) = Credentials::read_with_servers(&self.file)
            .map_err(|it| UsageError::new(it.to_string()))?;
        let servers = config::address::bootstrap_servers(&servers.unwrap_or_default());
        if servers.is_empty()
            || servers.iter().any(|it| config::address::parse_host_port(it).is_none())
        {
            return Err(UsageError::new(format!(
                "{path}: set bootstrap.servers to the source's HOST:PORT,..."
            ))
            .into());
        }
        let ignored =
            Vec::from_iter(credentials.ignored_keys.iter().filter(|it| *it != "bootstrap.servers"));
        if !ignored.is_empty() {
            output.note(format!(
                "{path}: only the address and security settings apply; ignoring {}",
                list(ignored)
            ));
        }
        Ok(Bootstrap::new(servers.join(","), &credentials))
    }
}

fn admin(common: &GlobalOptions, name: &str, topics: Selection) -> Result<MirrorAdmin> {
    Ok(MirrorAdmin::new(
        name,
        topics,
        &common.bootstrap()?,
        common.wait_policy(&ProgressBar::hidden()),
    ))
}

async fn status(common: &GlobalOptions, name: Option<String>) -> Result<()> {
    let output = common.output();
    let mirrors = match name {
        Some(name) => vec![admin(common, &name, Selection::default())?.status().await?],
        None => {
            wait_for_statuses(&common.bootstrap()?, &common.wait_policy(&ProgressBar::hidden()))
                .await?
        }
    };
    output
        .print_json_or_table(&json!({ "mirrors": mirrors }), || report::status_table(&mirrors))?;
    mirrors.iter().flat_map(report::warnings).for_each(|it| output.warn(it));
    Ok(())
}

async fn promote(
    common: &GlobalOptions,
    part: &Part,
    source: &Source,
    groups: &Selection,
) -> Result<()> {
    let (output, admin) = (common.output(), part.admin(common)?);
    let source = source.read(&output)?;
    let topics = report::topic_names(&admin.status().await?);
    part.confirm(&format!("Stop mirroring {topics}, and let clients write?"))?;
    let promotion = admin.promote(&source, groups).await?;
    promotion.warnings.iter().for_each(|it| output.warn(it));
    Ok(output.print_json_or_message(&promotion, || {
        format!(
            "promoted {}; start the clients with the address of this cluster",
            report::some_of(&promotion.topics)
        )
    })?)
}

async fn failover(common: &GlobalOptions, part: &Part) -> Result<()> {
    let (output, admin) = (common.output(), part.admin(common)?);
    let before = admin.status().await?;
    report::warnings(&before).iter().for_each(|it| output.warn(it));
    let (topics, lag) = (report::topic_names(&before), report::last_known_lag(&before));
    part.confirm(&format!(
        "Stop mirroring {topics}, and let clients write? {}.",
        util::words::capitalize(&lag)
    ))?;
    let promotion = admin.failover().await?;
    report::warn_of_kept_offsets(&output, &promotion.reset_offsets);
    promotion.warnings.iter().for_each(|it| output.warn(it));
    let mut document = json!(promotion);
    document["before"] = json!(before);
    Ok(output.print_json_or_message(&document, || report::failover(&promotion, &lag, &before))?)
}

async fn resume(common: &GlobalOptions, part: &Part, source: &Source) -> Result<()> {
    let (output, admin) = (common.output(), part.admin(common)?);
    let plan = admin.plan_resume(&source.read(&output)?).await?;
    let mut done = Resumption::default();
    if !plan.topics.is_empty() {
        report::warn_of_local_groups(&output, &plan);
        part.confirm(&report::resume_question(&plan))?;
        done = admin.resume(&plan).await?;
        report::warn_of_kept_offsets(&output, &done.reset_offsets);
        report::warn_of_kept_offsets(&output, &done.rewound_offsets);
        done.warnings.iter().for_each(|it| output.warn(it));
    }
    let mut document = json!(plan);
    document["reset_offsets"] = json!(done.reset_offsets);
    document["rewound_offsets"] = json!(done.rewound_offsets);
    document["warnings"] = json!(done.warnings);
    if plan.replaced.is_empty() || !plan.topics.is_empty() {
        output.print_json_or_message(&document, || report::resumed(&plan, &done))?;
    }
    anyhow::ensure!(
        plan.replaced.is_empty(),
        "cannot resume {}: the source no longer has that topic; keep the copy with `janus mirror failover --topics`, or delete it",
        report::some_of(&plan.replaced)
    );
    Ok(())
}
