//! Two programs in one container. They live and end together, so that whatever watches over the container
//! sees it end when one of them does.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};

/// How long a broker may wait for the leave to stop, which nobody gives when most controllers are gone. Docker
/// kills a container after ten seconds.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(7);

/// Runs both until they have ended, and returns the status to exit with. A broker leaves its cluster
/// in order only while there are controllers, so it is stopped first.
pub async fn run(mut controller: Command, mut broker: Command) -> Result<u8> {
    let mut terminate =
        signal(SignalKind::terminate()).context("cannot install the SIGTERM handler")?;
    let mut interrupt =
        signal(SignalKind::interrupt()).context("cannot install the SIGINT handler")?;
    // A terminal sends Ctrl-C to its whole process group, and the broker has to be stopped first.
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
        Ok(status) => code(status?),
        Err(_) => {
            eprintln!(
                "janus-server: controlled shutdown timed out; killing the broker, which will \
                 recover its logs at the next startup"
            );
            broker.kill().await.context("cannot stop the broker")?;
            0
        }
    };
    let controller = code(stop(&mut controller).await?);
    // Where one failed the other only followed.
    Ok(failed.map_or(broker.max(controller), code))
}

async fn stop(child: &mut Child) -> Result<ExitStatus> {
    // One that has ended has no id any more.
    if let Some(id) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        kill_process(id, Signal::TERM).context("cannot stop the server process")?;
    }
    child.wait().await.context("cannot wait for the server process")
}

/// As shells say it: 128 and the signal that ended a program.
fn code(status: ExitStatus) -> u8 {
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
    async fn the_one_that_ends_by_itself_says_how() {
        let endless = "trap 'exit 9' TERM; while :; do sleep 0.01; done";
        assert_eq!(run(shell(endless), shell("exit 3")).await.unwrap(), 3);
        assert_eq!(run(shell("kill -KILL $$"), shell(endless)).await.unwrap(), 137);
    }
}
