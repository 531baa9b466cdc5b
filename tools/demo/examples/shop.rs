//! Runs the shop demo against any Kafka cluster, without `janus`.
//!
//! `cargo run -p demo --example shop -- localhost:9092 20 [SECOND:COMMAND]...` runs for 20 seconds,
//! and at each SECOND runs the shell COMMAND as a fault, such as `5:docker kill broker-1`. If the
//! second argument is a file, it is replayed to its end instead.

use std::path::Path;

use anyhow::{Context, ensure};
use demo::{Options, ProgressPrinter, ScheduledFault, input, run};
use tokio::process::Command;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, what, faults @ ..] = arguments.as_slice() else {
        anyhow::bail!("usage: shop HOST:PORT SECONDS_OR_FILE [SECOND:COMMAND]...");
    };
    let seconds = what.parse().ok();
    let input = match seconds {
        Some(_) => None,
        None => Some(input::validate_and_detect_formats(
            Path::new(what),
            input::FormatHints::default(),
        )?),
    };
    let faults = faults.iter().map(|fault| fault_action(fault)).collect::<anyhow::Result<_>>()?;
    let options = Options {
        bootstrap: admin_client::Bootstrap::plaintext(bootstrap),
        seconds,
        input,
        seed: 1,
        rate: 1000,
        session_timeout_ms: 3000,
        cancelled: Box::pin(async {
            // If the Ctrl-C handler cannot be installed, wait forever so that the run is not
            // cancelled.
            if tokio::signal::ctrl_c().await.is_err() {
                std::future::pending::<()>().await;
            }
        }),
        on_snapshot: None,
    };
    let mut screen = ProgressPrinter::new(std::io::stderr(), None);
    let report = run(options, faults, |event| screen.show(event)).await?;
    println!("{}", serde_json::to_string_pretty(&report)?);
    eprintln!("\n{report}");
    Ok(())
}

fn fault_action(fault: &str) -> anyhow::Result<ScheduledFault> {
    let (second, command) = fault.split_once(':').context("expected SECOND:COMMAND")?;
    let at_second = second.parse().with_context(|| format!("'{second}' is not a number"))?;
    let command = command.to_owned();
    let name = command.clone();
    let run = Box::new(move || {
        let done = async move {
            let status = Command::new("sh").args(["-c", &command]).status().await?;
            ensure!(status.success(), "the command failed with {status}");
            Ok("done".to_owned())
        };
        Box::pin(done) as demo::FaultFuture
    });
    Ok(ScheduledFault { name, at_second, run })
}
