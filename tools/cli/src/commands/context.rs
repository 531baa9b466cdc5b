//! `janus context`: manages named, saved cluster connections.

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;
use util::UsageError;

use crate::arguments::GlobalOptions;
use crate::contexts::{Context, Contexts};
use crate::output::Table;

/// Manage named cluster connections for use with --context
#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    Add(Add),
    List(List),
    Use(Use),
    Remove(Remove),
}

/// Save --bootstrap and, if given, --command-config and --secret-file as a named context
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  janus context add shop --bootstrap kafka1:9092,kafka2:9092 --ask"
)]
pub(crate) struct Add {
    /// Context name
    name: String,
    /// Require confirmation before deleting anything in this cluster
    #[arg(long)]
    ask: bool,
}

/// List saved contexts
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus context list")]
pub(crate) struct List {}

/// Set the default context, used when no cluster is specified and no local cluster exists
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus context use shop")]
pub(crate) struct Use {
    /// Context name
    name: String,
}

/// Remove a saved cluster connection without affecting the cluster
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus context remove shop")]
pub(crate) struct Remove {
    /// Context name
    name: String,
}

impl ContextCommand {
    pub(crate) fn run(self, common: &GlobalOptions) -> Result<()> {
        let mut contexts = Contexts::read()?;
        let (name, done) = match self {
            Self::List(_) => return list(&contexts, common),
            Self::Add(Add { name, ask }) => {
                let Some(bootstrap) = common.bootstrap_flag_value() else {
                    return Err(UsageError::new(
                        "specify the cluster with --bootstrap HOST:PORT,...",
                    )
                    .into());
                };
                let secret_file = common.absolute_secret_file()?;
                let command_config = common.absolute_command_config()?;
                // Load the credentials now, so that a context with an unusable properties file is
                // not saved.
                common.load_credentials()?;
                let context = Context { bootstrap, secret_file, command_config, ask };
                contexts.contexts.insert(name.clone(), context);
                (name, "saved")
            }
            Self::Use(Use { name }) => {
                contexts.named(&name)?;
                contexts.used = Some(name.clone());
                (name, "in use")
            }
            Self::Remove(Remove { name }) => {
                contexts.named(&name)?;
                contexts.contexts.remove(&name);
                contexts.used = contexts.used.filter(|used| *used != name);
                (name, "removed")
            }
        };
        contexts.write()?;
        let document = json!({ "context": name, "action": done });
        Ok(common.output().print_json_or_message(&document, || format!("{name}: {done}"))?)
    }
}

fn list(contexts: &Contexts, common: &GlobalOptions) -> Result<()> {
    let is_used = |name: &String| contexts.used.as_ref() == Some(name);
    let document = contexts.contexts.iter().map(|(name, context)| {
        json!({
            "name": name,
            "bootstrap": context.bootstrap,
            "secret_file": context.secret_file,
            "command_config": context.command_config,
            "ask": context.ask,
            "used": is_used(name),
        })
    });
    Ok(common.output().print_json_or_table(&document.collect::<Vec<_>>(), || {
        let mut table = Table::new(["context", "bootstrap", "confirm deletes", "current"]);
        let yes = |it: bool| if it { "yes" } else { "no" }.to_owned();
        for (name, context) in &contexts.contexts {
            let bootstrap = context.bootstrap.clone();
            table.add_row([name.clone(), bootstrap, yes(context.ask), yes(is_used(name))]);
        }
        table
    })?)
}
