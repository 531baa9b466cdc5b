//! The command line of Janus: clusters on this machine, topics, records, groups, configuration.
//!
//! ```text
//! arguments      subcommands and global flags
//! contexts       clusters that have a name
//! help           the groups of `janus --help`
//! commands/*     one file for each group of commands
//! output         tables, JSON, progress
//! ```
//!
//! The commands are implemented by the other crates in `tools`. The CLI holds no metadata and makes
//! no cluster decisions; it sends requests to brokers and controllers.

// Print only through `output`, which escapes untrusted text.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod arguments;
mod commands;
mod contexts;
mod escapes;
mod help;
mod librdkafka;
mod output;

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, FromArgMatches};
use metadata::features::Build;
use util::UsageError;

use arguments::Arguments;

/// The error for an inconclusive result: no problem was found, but something could not be checked.
/// The exit status is 3.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Inconclusive(pub(crate) String);

/// The error for a failure that the command has already printed. The exit status is 1, and no
/// further message is printed.
#[derive(Debug, thiserror::Error)]
#[error("see above")]
pub(crate) struct AlreadyReported;

/// How long to wait for work that an interrupted command left on other threads.
const SHUTDOWN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);

/// Parses the command line, runs the command and reports its error. `build` is the commit that was
/// compiled.
///
/// Not `async`: a future is compiled in the crate that polls it, so the binary would compile every
/// command again.
pub fn main(build: Option<&str>) -> ExitCode {
    // Initialize OpenSSL without its exit handler, which frees locks that librdkafka's threads use.
    // Those threads may outlive the command, because closing a client can wait for a broker.
    openssl_sys::init();
    let runtime = tokio::runtime::Runtime::new().expect("the system has threads left");
    let status = runtime.block_on(run(Build::new(build)));
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    status
}

/// Says where `--` belongs if a subcommand that takes an application's command got a stray word.
fn suggest_separator(error: &mut clap::Error) {
    let takes_command =
        error.get(ContextKind::Usage).is_some_and(|it| it.to_string().contains("-- <COMMAND>"));
    if let (ErrorKind::UnknownArgument, true, Some(ContextValue::String(word))) =
        (error.kind(), takes_command, error.get(ContextKind::InvalidArg))
        && !word.starts_with('-')
    {
        let tip = format!("put '--' before the command of your application: -- {word} ...");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
}

async fn run(build: Build) -> ExitCode {
    let command = help::with_groups(Arguments::command()).version(&*build.to_string().leak());
    let arguments = match command.try_get_matches().and_then(|it| Arguments::from_arg_matches(&it))
    {
        Ok(arguments) => arguments,
        Err(mut error) => {
            suggest_separator(&mut error);
            // Ignore a failure to print: with the stream closed, there is nowhere to report it.
            let _ = error.print();
            return match error.kind() {
                ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => ExitCode::SUCCESS,
                _ => ExitCode::from(2),
            };
        }
    };
    match arguments.run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<AlreadyReported>() => ExitCode::FAILURE,
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            output::print_stderr(&format!("error: {error:#}"));
            ExitCode::from(match error {
                _ if error.is::<UsageError>() || error.is::<health::NoSuchServer>() => 2,
                _ if error.is::<Inconclusive>() => 3,
                _ => 1,
            })
        }
    }
}

/// Whether the reader closed our stdout, as in `janus topics list | head`.
fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let io = error.downcast_ref::<std::io::Error>();
    io.is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
}
