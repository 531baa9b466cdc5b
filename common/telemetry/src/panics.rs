//! Ends a server at its first panic, because the task that it ends may be one that the others rely on.
//!
//! The exception is a client's connection, which no other task waits for. Otherwise one request could
//! stop every broker in turn. If that panic interrupts an update of shared state, the next use of the
//! lock ends the server after all.

use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicU64, Ordering};

use util::locks::strict::POISONED;

tokio::task_local! {
    static CONFINED: ();
}

static CONFINED_PANICS: AtomicU64 = AtomicU64::new(0);

pub fn exit_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        // The report goes to stderr, which need not be the log.
        let text = panic.to_string().replace('\n', " ");
        if is_confined(panic) {
            CONFINED_PANICS.fetch_add(1, Ordering::Relaxed);
            tracing::error!("a connection is closed, because its task {text}");
        } else {
            tracing::error!("the server stops, because a task {text}");
            std::process::abort();
        }
    }));
}

fn is_confined(panic: &PanicHookInfo<'_>) -> bool {
    CONFINED.try_get().is_ok() && !panic.payload_as_str().is_some_and(|it| it.starts_with(POISONED))
}

/// Marks the task of a client connection. A panic in it closes that connection, and the broker continues.
pub fn confine_panics<F: Future>(connection: F) -> impl Future<Output = F::Output> {
    CONFINED.scope((), connection)
}

/// The number of panics that this process has survived.
pub fn confined_panics() -> u64 {
    CONFINED_PANICS.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;
    use std::sync::Mutex;

    use util::locks::strict;

    use super::*;

    static STATE: Mutex<()> = Mutex::new(());

    /// Runs again in a process of its own for each last step.
    #[tokio::test]
    async fn only_the_panic_of_a_connection_is_survived() {
        const LAST_STEP: &str = "PANIC_TEST_STEP";
        let Ok(step) = std::env::var(LAST_STEP) else {
            for (step, signal) in [("none", None), ("task", Some(6)), ("lock", Some(6))] {
                let mut again = Command::new(std::env::current_exe().unwrap());
                again.args(["only_the_panic_of_a_connection", "--nocapture"]).env(LAST_STEP, step);
                let directory = tempfile::tempdir().unwrap();
                let ended = again.current_dir(&directory).output().unwrap();
                let printed = String::from_utf8_lossy(&ended.stdout);
                assert!(printed.contains("survived 1"), "{ended:?}");
                assert_eq!(ended.status.signal(), signal, "{ended:?}");
            }
            return;
        };
        exit_on_panic();
        let update = async {
            let _held = strict::lock(&STATE);
            panic!("planted");
        };
        tokio::spawn(confine_panics(update)).await.unwrap_err();
        println!("survived {}", confined_panics());
        match &*step {
            "task" => _ = tokio::spawn(async { panic!("planted") }).await,
            "lock" => _ = tokio::spawn(confine_panics(async { drop(strict::lock(&STATE)) })).await,
            _ => {}
        }
    }
}
