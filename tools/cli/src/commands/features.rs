//! `janus features`: shows feature levels and builds, and finalizes an upgrade.

use admin_client::{ADMIN_TIMEOUT_MS, check_error_code};
use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use health::{Features, RejectedStore};
use kafka::messages::update_features::FeatureUpdateKey;
use kafka::messages::{ApiVersionsRequest, UpdateFeaturesRequest};
use metadata::control::UpdateFeatures;
use metadata::features::{Build, FLOOR, JANUS_VERSION, LATEST, Level, Levels, TABLE, level_of};
use metadata::{Command, Mode, migration};
use serde_json::json;
use util::UsageError;

use super::voters::{ControllerFlags, Controllers, submit};
use crate::arguments::GlobalOptions;
use crate::output::{Format, Table, can_prompt, confirm};

/// Show feature levels and the build of each server, or finalize an upgrade
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus features\n  janus features finalize --dry-run")]
pub(crate) struct FeaturesCommand {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    controllers: ControllerFlags,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Raise all features to the levels of this release, and migrate older metadata; servers cannot be rolled back afterwards
    #[command(after_help = "Every broker and controller must be running and upgraded.\n\n\
        Example:\n  janus features finalize --dry-run")]
    Finalize {
        /// Only check whether the upgrade can be finalized
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation on a terminal
        #[arg(short, long)]
        yes: bool,
    },
}

/// The `--feature` flag of the commands that create a cluster.
#[derive(Debug, Args)]
pub(crate) struct PinnedFeatures {
    /// Start a new cluster at this feature level, such as janus.version=6; may be repeated [default: the highest
    /// levels that all controllers support]
    #[arg(long, value_name = "NAME=LEVEL", value_parser = parse_feature)]
    feature: Vec<(String, Level)>,
}

impl PinnedFeatures {
    pub(crate) fn levels(&self) -> Result<Levels> {
        let levels: Levels = self.feature.iter().cloned().collect();
        if levels.len() < self.feature.len() {
            return Err(UsageError::new("--feature: a feature is listed more than once").into());
        }
        TABLE
            .check_pinned(&levels)
            .map_err(|error| UsageError::new(format!("--feature: {error}")))?;
        Ok(levels)
    }
}

fn parse_feature(text: &str) -> Result<(String, Level), &'static str> {
    let parsed =
        text.split_once('=').and_then(|(name, level)| Some((name.into(), level.parse().ok()?)));
    parsed.ok_or("expected NAME=LEVEL, such as janus.version=6")
}

impl FeaturesCommand {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        // Connect to the controllers only if the cluster secret is available. Otherwise, read the
        // feature levels through the Kafka protocol.
        let controllers = match self.controllers.are_given()
            || common.selected_local_cluster()?.is_some()
            || common.secret()?.is_some()
        {
            true => Some(self.controllers.find_waiting_for_active(common).await?),
            false => None,
        };
        let features = fetch_features(common, controllers.as_ref()).await?;
        if let Some(Action::Finalize { dry_run, yes }) = self.action {
            check_servers_match_tool_level(&features)?;
            let is_irreversible = !dry_run && level_of(&features.finalized, JANUS_VERSION) < LATEST;
            if let Some(controllers) = controllers.as_ref().filter(|_| features.needs_migration()) {
                warn_of_migration(common, controllers).await?;
            }
            if is_irreversible && !yes && can_prompt() {
                confirm("Finalize the upgrade? Servers cannot be rolled back afterwards.")?;
            }
            finalize(common, &self.controllers, controllers.as_ref(), &features, dry_run).await?;
            if !dry_run && common.selected_local_cluster()?.is_some() {
                apply_default_replication(common).await?;
            }
            return Ok(());
        }
        let output = common.output();
        output.print_json_or_table(&features, || table(&features))?;
        if output.format != Format::Json {
            features.upgrade_advice().into_iter().for_each(|advice| output.note(advice));
            if controllers.is_none() {
                output.note("use --secret-file to include controllers and builds");
            }
        }
        Ok(())
    }
}

/// Lets the replication of a finalized local cluster follow its size, if release 0.5.0 has fixed it.
pub(super) async fn apply_default_replication(common: &GlobalOptions) -> Result<()> {
    let removed = common.local_cluster_handle()?.remove_generated_replication_settings()?;
    if removed.is_empty() {
        return Ok(());
    }
    let output = common.output();
    output.note(format!(
        "removed the generated {} from each server.properties, so that topics gain replicas as \
         brokers join",
        removed.join(", ")
    ));
    let progress = output.start_spinner("restarting");
    let restart = async {
        common.cluster_to_start()?.rolling_restart(&common.wait_policy(&progress), drop).await
    };
    let restarted = restart.await;
    progress.finish_and_clear();
    restarted.context("the new settings are not in effect until you run `janus restart all`")
}

/// Fetches the feature levels from the active controller, or else from each broker.
async fn fetch_features(
    common: &GlobalOptions,
    controllers: Option<&Controllers>,
) -> Result<Features> {
    if let Some(controllers) = controllers {
        return Features::of(controllers.quorum_reply()?).context(super::voters::NONE_ACTIVE);
    }
    let mut features = Features::default();
    if let Some(rejected) = RejectedStore::fetch(&common.bootstrap()?).await {
        let problem = rejected.quorum.store_problem.unwrap_or_default();
        bail!(
            "{problem}\nOnly the controllers can respond now: pass the cluster secret with --secret-file"
        );
    }
    let mut client = common.connect().await?;
    let request = ApiVersionsRequest {
        client_software_name: "janus".into(),
        client_software_version: Build::VERSION.into(),
        ..Default::default()
    };
    for id in client.broker_ids().collect::<Vec<_>>() {
        features.add_broker(id, client.call_broker(id, &request).await.ok());
    }
    Ok(features)
}

async fn warn_of_migration(common: &GlobalOptions, controllers: &Controllers) -> Result<()> {
    let image = super::metadata::fetch(controllers).await?.image;
    let is_raft = controllers.quorum_reply()?.zookeeper_connect.is_empty();
    for effect in
        migration::effects(&image, Some(if is_raft { Mode::Raft } else { Mode::ZooKeeper }))
    {
        common.output().warn(format!("after the migration, {effect}"));
    }
    Ok(())
}

fn table(features: &Features) -> Table {
    let mut table = Table::new(["server", "build", "supported", "finalized"]);
    for it in &features.servers {
        table.add_row([
            format!("{} {}", it.role, it.id),
            it.build.clone().unwrap_or_else(|| "-".into()),
            it.max_level.map_or_else(
                || "-".into(),
                |max| format!("{JANUS_VERSION}={}-{max}", lowest_level(max)),
            ),
            features.format_levels(),
        ]);
    }
    table
}

/// The lowest `janus.version` of the release whose highest is `max`.
fn lowest_level(max: Level) -> Level {
    if max > FLOOR { max - 1 } else { metadata::features::INITIAL }
}

async fn finalize(
    common: &GlobalOptions,
    flags: &ControllerFlags,
    controllers: Option<&Controllers>,
    before: &Features,
    dry_run: bool,
) -> Result<()> {
    let after = Features { finalized: TABLE.highest_levels(LATEST), ..Features::default() };
    let update =
        UpdateFeatures { validate_only: dry_run, ..UpdateFeatures::upgrade_all_to_highest(LATEST) };
    match controllers {
        Some(controllers) => {
            let mut client = controllers.connect_to_active().await?;
            let command = Command::UpdateFeatures(update);
            let by = "janus features finalize";
            let submitted = submit(&mut client, &controllers.cluster_id, by, &command).await;
            if before.needs_migration() && !dry_run {
                // The controller loads the migrated store again, which can cost it the response.
                let now = flags.find_waiting_for_active(common).await?;
                if fetch_features(common, Some(&now)).await?.finalized != after.finalized {
                    submitted?;
                    bail!("the migration is not complete: run the command again");
                }
            } else {
                submitted?;
            }
        }
        None => update_through_broker(common, update).await?,
    }
    let is_new =
        after.finalized.iter().any(|(name, level)| level_of(&before.finalized, name) != *level);
    let (result, sentence) = match (is_new, dry_run) {
        (false, _) => ("unchanged", "already finalized at"),
        (true, true) => ("ready", "dry run: ready to finalize"),
        (true, false) => ("finalized", "finalized"),
    };
    let document = json!({ "result": result, "from": before.finalized, "to": after.finalized });
    Ok(common
        .output()
        .print_json_or_message(&document, || format!("{sentence} {}", after.format_levels()))?)
}

/// Fails unless the servers support the same highest feature level as this tool.
fn check_servers_match_tool_level(features: &Features) -> Result<()> {
    if features.servers.iter().any(|it| it.max_level > Some(LATEST)) {
        bail!("the cluster runs a newer release than this tool; upgrade janus first");
    }
    let outdated =
        features.servers.iter().filter(|it| it.max_level.is_some_and(|max| max < LATEST));
    let outdated: Vec<String> = outdated.map(|it| format!("{} {}", it.role, it.id)).collect();
    if !outdated.is_empty() {
        bail!(
            "cannot finalize {JANUS_VERSION} {LATEST}: upgrade or remove {} first",
            outdated.join(", ")
        );
    }
    Ok(())
}

async fn update_through_broker(common: &GlobalOptions, update: UpdateFeatures) -> Result<()> {
    let updates = update.updates.iter().map(|it| FeatureUpdateKey {
        feature: it.feature.as_str().into(),
        max_version_level: it.level,
        ..Default::default()
    });
    let request = UpdateFeaturesRequest {
        timeout_ms: ADMIN_TIMEOUT_MS,
        feature_updates: updates.collect(),
        validate_only: update.validate_only,
    };
    let response =
        common.connect().await?.call_controller_with_retries(&request, |it| it.error_code).await?;
    check_error_code("update features", response.error_code, response.error_message.as_deref())?;
    let mut results = response.results.iter();
    results.try_for_each(|it| {
        check_error_code("update features", it.error_code, it.error_message.as_deref())
    })
}
