//! Adds an identity check, typed values and group commit to the raft log's storage.
//!
//! Every write returns before it is durable. A writer that needs durability queues a request for
//! the flusher task, which syncs once for all queued requests. At 4 ms per sync, there are at most
//! 250 syncs per second, however many entries are written.

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::sync::Arc;

use mutants::Mutant;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::config::OpenError;
use crate::storage::{Storage, closed};
use crate::types::{FormatError, NodeKey, decode, encode};

/// The key of the stored `Identity`, which is the first value that a new store syncs.
pub(crate) const IDENTITY: &str = "identity";

/// The maximum number of queued flush requests. Further writers wait.
const FLUSH_QUEUE_MAX: usize = 4096;

/// Called with the outcome of a sync.
pub(crate) type OnFlushed = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Identifies the controller that owns this database. Written once, and verified at every start.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Identity {
    cluster_id: String,
    key: NodeKey,
}

/// A handle to the raft log's database. Clones refer to the same database.
#[derive(Clone)]
pub(crate) struct Database {
    pub storage: Arc<dyn Storage>,
    flusher: mpsc::Sender<OnFlushed>,
}

impl Database {
    /// Opens the database, and verifies that it belongs to this cluster and to the controller
    /// identified by `key`. `directory` is used in error messages.
    pub(crate) async fn open(
        storage: Arc<dyn Storage>,
        directory: &Path,
        cluster_id: &str,
        key: NodeKey,
    ) -> Result<Self, OpenError> {
        let (flusher, queue) = mpsc::channel(FLUSH_QUEUE_MAX);
        let database = Self { storage: storage.clone(), flusher };
        database
            .write_or_verify_identity(
                directory,
                Identity { cluster_id: cluster_id.to_owned(), key },
            )
            .await?;
        tokio::spawn(run_flusher(storage, queue));
        Ok(database)
    }

    async fn write_or_verify_identity(
        &self,
        directory: &Path,
        ours: Identity,
    ) -> Result<(), OpenError> {
        let name = |it: &Identity| format!("controller {} of cluster {}", it.key, it.cluster_id);
        match self.get::<Identity>(IDENTITY) {
            Ok(None) => {
                self.put(IDENTITY, &ours)?;
                Ok(self.storage.sync().await?)
            }
            Ok(Some(found)) if found == ours => Ok(()),
            Ok(Some(found)) => Err(OpenError::Foreign {
                directory: directory.to_owned(),
                found: name(&found),
                expected: name(&ours),
            }),
            Err(error) => Err(read_error_to_open_error(error)),
        }
    }

    /// Reads and decodes a named value, such as the raft vote. `None` if it was never written.
    pub(crate) fn get<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        let value = self.storage.get(name)?;
        let decoded = value.map(|bytes| decode(|| format!("the raft store's {name}"), &bytes));
        Ok(decoded.transpose()?)
    }

    /// Writes a named value, such as the raft vote. It is durable after the next sync.
    pub(crate) fn put(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        self.storage.put(name, encode(value))
    }

    /// Registers `then` to be called once everything written so far is on disk.
    pub(crate) async fn on_flushed(&self, then: OnFlushed) -> io::Result<()> {
        self.flusher.send(then).await.map_err(|_| closed())
    }

    /// Returns once everything written so far is on disk.
    pub(crate) async fn wait_until_flushed(&self) -> io::Result<()> {
        let (done, outcome) = oneshot::channel();
        self.on_flushed(Box::new(move |result| drop(done.send(result)))).await?;
        outcome.await.map_err(|_| closed())?
    }
}

/// Syncs once for each batch of queued requests. Returns when the last handle is dropped.
async fn run_flusher(storage: Arc<dyn Storage>, mut queue: mpsc::Receiver<OnFlushed>) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, FLUSH_QUEUE_MAX).await > 0 {
        let result = if mutants::active(Mutant::SkipRaftSync) {
            Ok(())
        } else {
            storage.sync().await.map_err(|error| error.to_string())
        };
        for then in waiting.drain(..) {
            then(result.clone().map_err(io::Error::other));
        }
    }
}

pub(crate) fn corrupt(what: impl Display, reason: impl Display) -> OpenError {
    OpenError::Corrupt(format!("{what} is corrupt: {reason}"))
}

pub(crate) fn read_error_to_open_error(error: io::Error) -> OpenError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<FormatError>()) {
        Some(FormatError::Newer { what, found, known }) => {
            OpenError::Newer { what: what.clone(), found: *found, known: *known }
        }
        Some(FormatError::Corrupt { what, reason }) => corrupt(what, reason),
        None => OpenError::Io(error),
    }
}
