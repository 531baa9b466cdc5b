//! A dedicated thread for raft.
//!
//! When a broker with 100,000 partitions fails, the active controller is busy for half a second
//! electing partition leaders and notifying the other brokers. Raft's heartbeats must continue
//! meanwhile. Otherwise the other controllers elect a new leader, which has the same work to do and
//! loses its leadership in the same way.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use util::locks;

/// How long the shutdown waits for work that cannot be cancelled. A DNS lookup of a peer may take
/// longer, but its result is no longer needed.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// A runtime that is safe to drop in any context. Dropping it stops its tasks.
pub(crate) struct RaftThread(Mutex<Option<Runtime>>);

impl RaftThread {
    pub(crate) fn start() -> io::Result<Self> {
        let mut runtime = Builder::new_multi_thread();
        runtime.worker_threads(1).thread_name("raft").enable_all();
        Ok(Self(Mutex::new(Some(runtime.build()?))))
    }

    /// Runs a task on the thread. The tasks that it spawns also run there.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime().as_ref().expect("nothing is started after the end").spawn(task)
    }

    /// Stops all tasks of this thread, and returns once none is running. A concurrent caller waits
    /// too.
    pub(crate) async fn shut_down(self: Arc<Self>) {
        let ended = tokio::task::spawn_blocking(move || {
            let mut running = self.runtime();
            if let Some(runtime) = running.take() {
                runtime.shutdown_timeout(END_TIMEOUT);
            }
        });
        ended.await.expect("ending tasks does not panic");
    }

    fn runtime(&self) -> MutexGuard<'_, Option<Runtime>> {
        locks::strict::lock(&self.0)
    }
}

impl Drop for RaftThread {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime().take() {
            runtime.shutdown_background();
        }
    }
}
