//! Runs a broker and a controller in one container. If either exits, the other is stopped, so that
//! the container runtime sees the failure.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};

/// How long to wait for the broker's controlled shutdown, which cannot complete without a
/// controller majority. Docker kills a container after ten seconds.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(7);

/// Runs both servers until they exit, and returns the container's exit status. The broker is
/// stopped first, because its controlled shutdown needs a controller.
pub async fn run(mut controller: Command, mut broker: Command) -> Result<u8> {
    let mut terminate =
        signal(SignalKind::terminate()).context("cannot install the SIGTERM handler")?;
    let mut interrupt =
        signal(SignalKind::interrupt()).context("cannot install the SIGINT handler")?;
    // Use separate process groups: Ctrl-C signals a whole group, but the broker must stop first.
    let mut controller =
        controller.process_group(0).spawn().context("cannot start janus-controller")?;
    let mut broker = broker.process_group(0).spawn().context("cannot start janus-broker")?;
    let failed = tokio::select! {
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
        status = controller.wait() => Some(status?),
        status = broker.wait() => Some(status?),
    };
    let broker = match tokio::time::timeout(SHUTDOWN_TIMEOUT, stop(&mut broker)).await {
        Ok(status) => exit_code(status?),
        Err(_) => {
            eprintln!(
                "janus-server: controlled shutdown timed out; killing the broker, which will \
                 recover its logs at the next startup"
            );
            broker.kill().await.context("cannot stop the broker")?;
            0
        }
    };
    let controller = exit_code(stop(&mut controller).await?);
    // If one server failed, return its exit status, because the other server was only stopped as a
    // result.
    Ok(failed.map_or(broker.max(controller), exit_code))
}

async fn stop(child: &mut Child) -> Result<ExitStatus> {
    // Signal the child only if it still runs: after its exit it has no process id.
    if let Some(id) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        kill_process(id, Signal::TERM).context("cannot stop the server process")?;
    }
    child.wait().await.context("cannot wait for the server process")
}

/// The exit code by shell convention: 128 plus the signal number if a signal killed the process.
fn exit_code(status: ExitStatus) -> u8 {
    let signal = status.signal().map(|signal| 128 + signal);
    status.code().or(signal).and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[tokio::test]
    async fn the_first_server_to_exit_determines_the_exit_code() {
        let endless = "trap 'exit 9' TERM; while :; do sleep 0.01; done";
        assert_eq!(run(shell(endless), shell("exit 3")).await.unwrap(), 3);
        assert_eq!(run(shell("kill -KILL $$"), shell(endless)).await.unwrap(), 137);
    }
}
