//! Writes one ZooKeeper transaction for the active controller, exactly once despite retries.
//!
//! Every transaction checks the version of `/controller_epoch`, which proves that no other
//! controller was elected since. It also sets `/janus/offset` conditionally on its last known
//! version, which proves that no write of this term is missing or still in flight.
//!
//! A transaction whose response was lost is therefore resent. If the first attempt was applied, the
//! second is rejected, and the token in `/janus/offset` identifies the commit as ours. An abandoned
//! transaction that is still in flight can never be applied after the next one.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use metadata::{ClusterImage, ControllerEpoch, Offset, Uuid};
use mutants::Mutant;
use zookeeper_client::{CheckWriteError, Client, Error, MultiReadResult, MultiWriteResult};

use crate::leadership::LeaderTerm;
use crate::recording::record_transaction;
use crate::session::{ConnectionLoss, retry_on_connection_loss};
use crate::znodes::coordination::{self, LastCommitJson};
use crate::znodes::json::ReadError;
use crate::znodes::plan::{CHANGES_BYTES_MAX, Change, ancestors_not_created, format_after};
use crate::znodes::{CONTROLLER_EPOCH, JANUS, OFFSET};

/// Maximum number of concurrent requests when many znodes are read.
const REQUESTS_IN_FLIGHT: usize = 256;
/// Maximum number of times that a transaction is sent when its responses are lost.
const ATTEMPTS_MAX: usize = 5;
/// How many times a transaction is adjusted and resent because another ZooKeeper client has created
/// or deleted znodes.
const REPAIRS_MAX: usize = 3;

/// The metadata offset of the controller's last commit, and the znode version of `/janus/offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommitCursor {
    pub(crate) offset: Offset,
    pub(crate) version: i32,
    /// The version of Janus's znode format, as stored in `/janus/offset`.
    pub(crate) format: u32,
    /// The hash of the metadata after the last commit; see [`LastCommitJson::digest`].
    pub(crate) digest: Option<u64>,
}

/// Why a transaction failed or has an unknown outcome.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    /// Another controller was elected. The transaction was not applied.
    #[error("epoch {current} has begun")]
    Fenced { current: ControllerEpoch },
    /// The connection broke on every attempt, so the outcome is unknown. A smaller transaction may
    /// succeed.
    #[error("{}", match .last {
        ConnectionLoss::Closed => format!(
            "ZooKeeper closes the connection on a transaction of {bytes} bytes; check that its \
             jute.maxbuffer is at least 1048575"
        ),
        ConnectionLoss::TimedOut => {
            format!("ZooKeeper does not respond in time to a transaction of {bytes} bytes")
        }
    })]
    Disconnects { bytes: usize, last: ConnectionLoss },
    /// It is unknown whether ZooKeeper applied the commit, or ZooKeeper returned an error that an
    /// operator must resolve.
    #[error("{0}")]
    Unknown(String),
    /// A znode is missing or malformed, so another ZooKeeper client must have modified it.
    #[error("{0}")]
    Edited(String),
}

impl From<ReadError> for WriteError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Malformed { .. } => Self::Edited(error.to_string()),
            _ => Self::Unknown(error.to_string()),
        }
    }
}

impl From<Error> for WriteError {
    fn from(error: Error) -> Self {
        Self::Unknown(error.to_string())
    }
}

/// The result of sending a transaction once.
enum AttemptResult {
    Done {
        version: i32,
        results: Vec<MultiWriteResult>,
    },
    /// The response was lost, so the transaction may have been applied.
    Lost(ConnectionLoss),
    /// The transaction was fenced, because `/controller_epoch` has changed since this controller
    /// was elected.
    Deposed,
    /// The version check on `/janus/offset` failed: an earlier attempt or another client wrote that
    /// znode.
    OffsetChanged,
    /// `/janus/offset` does not exist. The transaction was not applied.
    OffsetMissing,
    /// The transaction failed because a znode unexpectedly exists, is missing or has children.
    TreeMismatch,
}

/// Writes the znode changes and increments the metadata offset, in one transaction. `token` must be
/// unique, because it identifies the transaction if the response is lost. `before` is the
/// metadata that the znodes hold, for the flight recorder.
pub(crate) async fn write(
    term: &LeaderTerm,
    cursor: CommitCursor,
    token: Uuid,
    mut changes: Vec<Change>,
    before: Option<&ClusterImage>,
) -> Result<CommitCursor, WriteError> {
    let cursor = CommitCursor { format: format_after(cursor.format, &changes), ..cursor };
    let (cursor, results) =
        write_with_retries_and_repairs(term, cursor, cursor.offset + 1, token, &mut changes)
            .await?;
    let written = (cursor.offset, cursor.version);
    record_transaction(term.epoch.generation, written, changes, &results, before);
    Ok(cursor)
}

/// Fences this controller's in-flight transactions by rewriting `/janus/offset`, so that their
/// version checks fail. Also returns the unique id of the last transaction that was applied.
pub(crate) async fn fence_in_flight_writes(
    term: &LeaderTerm,
) -> Result<(CommitCursor, Uuid), WriteError> {
    let (_, LastCommitJson { offset, commit: last, version: format, digest }, version) =
        read_epoch_and_offset(&term.client).await?;
    let (cursor, token) = (CommitCursor { offset, version, format, digest }, Uuid::new_v4());
    let (cursor, _) =
        write_with_retries_and_repairs(term, cursor, offset, token, &mut Vec::new()).await?;
    record_transaction(term.epoch.generation, (offset, cursor.version), Vec::new(), &[], None);
    Ok((cursor, last))
}

/// Also returns the result of each operation, unless the response was lost.
async fn write_with_retries_and_repairs(
    term: &LeaderTerm,
    mut cursor: CommitCursor,
    offset: Offset,
    token: Uuid,
    changes: &mut Vec<Change>,
) -> Result<(CommitCursor, Vec<MultiWriteResult>), WriteError> {
    let (mut lost, mut repairs) = (0, 0);
    loop {
        match try_write(term, cursor, offset, token, changes).await? {
            AttemptResult::Done { version, results } => {
                return Ok((CommitCursor { offset, version, ..cursor }, results));
            }
            AttemptResult::Lost(_) if lost + 1 < ATTEMPTS_MAX => lost += 1,
            AttemptResult::Lost(last) => {
                let bytes = changes.iter().map(|it| it.encoded_len(term.client.path())).sum();
                return Err(WriteError::Disconnects { bytes, last });
            }
            AttemptResult::Deposed => {
                let cursor = resolve_fenced_write(term, cursor, offset, token, lost > 0).await?;
                return Ok((cursor, Vec::new()));
            }
            AttemptResult::OffsetChanged => {
                let (_, found, version) = read_epoch_and_offset(&term.client).await?;
                if found.commit == token {
                    return Ok((CommitCursor { offset, version, ..cursor }, Vec::new()));
                }
                return Err(WriteError::Unknown(format!(
                    "{OFFSET} was written by another client: it has version {version}"
                )));
            }
            // Recreate `/janus/offset` and retry only if every earlier attempt got a response. An
            // attempt whose response was lost may have been applied, and must not be applied twice.
            AttemptResult::OffsetMissing if repairs < REPAIRS_MAX && lost == 0 => {
                tracing::warn!("{OFFSET} was deleted by another client; recreating it");
                repairs += 1;
                recreate_offset_znode(term, cursor).await?;
                cursor.version = 0;
            }
            AttemptResult::OffsetMissing => {
                return Err(WriteError::Unknown(format!("{OFFSET} was deleted by another client")));
            }
            AttemptResult::TreeMismatch if repairs < REPAIRS_MAX => {
                repairs += 1;
                *changes = adapt_to_existing_znodes(&term.client, std::mem::take(changes)).await?;
            }
            AttemptResult::TreeMismatch => {
                let reason = "another client keeps modifying the znodes";
                return Err(WriteError::Unknown(reason.into()));
            }
        }
    }
}

async fn try_write(
    term: &LeaderTerm,
    cursor: CommitCursor,
    offset: Offset,
    token: Uuid,
    changes: &[Change],
) -> Result<AttemptResult, WriteError> {
    let client = &term.client;
    let epoch_version = (!mutants::active(Mutant::IgnoreOwnEpoch)).then_some(term.epoch_version);
    let mut writer = client.new_check_writer(CONTROLLER_EPOCH, epoch_version)?;
    writer.add_set_data(
        OFFSET,
        &coordination::encode_offset(cursor.format, offset, token, cursor.digest),
        Some(cursor.version),
    )?;
    for change in changes {
        match change {
            Change::Create { path, data } => {
                writer.add_create(path, data, &term.access.persistent())?
            }
            Change::Set { path, data } => writer.add_set_data(path, data, None)?,
            Change::Delete { path } => writer.add_delete(path, None)?,
        }
    }
    match writer.commit().await {
        Ok(results) => match results.first() {
            Some(MultiWriteResult::SetData { stat }) => {
                Ok(AttemptResult::Done { version: stat.version, results })
            }
            other => {
                Err(WriteError::Unknown(format!("unexpected response from ZooKeeper: {other:?}")))
            }
        },
        Err(CheckWriteError::RequestFailed { source }) => {
            ConnectionLoss::of(&source).map(AttemptResult::Lost).ok_or_else(|| source.into())
        }
        Err(CheckWriteError::CheckFailed { source: Error::BadVersion | Error::NoNode }) => {
            Ok(AttemptResult::Deposed)
        }
        Err(CheckWriteError::OperationFailed { index: 0, source: Error::BadVersion }) => {
            Ok(AttemptResult::OffsetChanged)
        }
        Err(CheckWriteError::OperationFailed { index: 0, source: Error::NoNode }) => {
            Ok(AttemptResult::OffsetMissing)
        }
        Err(CheckWriteError::OperationFailed {
            source: Error::NoNode | Error::NodeExists | Error::NotEmpty,
            index: 1..,
        }) => Ok(AttemptResult::TreeMismatch),
        Err(CheckWriteError::OperationFailed { index, source }) => {
            let path =
                index.checked_sub(1).and_then(|it| changes.get(it)).map_or(OFFSET, Change::path);
            Err(WriteError::Unknown(format!("{path}: {source}")))
        }
        Err(error) => Err(WriteError::Unknown(error.to_string())),
    }
}

/// Recreates `/janus/offset` with its previous offset, because brokers reject metadata with a lower
/// offset than they have seen.
async fn recreate_offset_znode(
    term: &LeaderTerm,
    CommitCursor { offset, format, .. }: CommitCursor,
) -> Result<(), Error> {
    for (path, data) in [
        (JANUS, coordination::encode_format(format)),
        (OFFSET, coordination::encode_offset(format, offset, Uuid::nil(), None)),
    ] {
        let options = term.access.persistent();
        match retry_on_connection_loss(|| term.client.create(path, &data, &options)).await {
            Ok(_) | Err(Error::NodeExists) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Handles a transaction that failed the `/controller_epoch` check. An earlier attempt whose
/// response was lost may have succeeded. In that case `/janus/offset` holds the transaction's
/// unique `token`, until the next leader commits.
async fn resolve_fenced_write(
    term: &LeaderTerm,
    cursor: CommitCursor,
    offset: Offset,
    token: Uuid,
    lost: bool,
) -> Result<CommitCursor, WriteError> {
    let (current, found, version) = read_epoch_and_offset(&term.client).await?;
    if found.commit == token {
        return Ok(CommitCursor { offset, version, ..cursor });
    }
    if lost && version != cursor.version {
        let reason = "leadership was lost while the connection was down";
        return Err(WriteError::Unknown(reason.into()));
    }
    let current = ControllerEpoch { term: current, ..term.epoch };
    if current <= term.epoch {
        return Err(WriteError::Unknown(format!(
            "{CONTROLLER_EPOCH} was written by another client: it is {}",
            current.term
        )));
    }
    Err(WriteError::Fenced { current })
}

/// Reads the controller epoch, the last commit, and the znode version of `/janus/offset`.
pub(crate) async fn read_epoch_and_offset(
    client: &Client,
) -> Result<(u64, LastCommitJson, i32), WriteError> {
    let results = retry_on_connection_loss(|| async {
        let synced = client.sync("/");
        let mut reader = client.new_multi_reader();
        reader.add_get_data(CONTROLLER_EPOCH)?;
        reader.add_get_data(OFFSET)?;
        let read = reader.commit();
        synced.await?;
        read.await
    })
    .await?;
    let mut values = results.into_iter().map(|result| match result {
        MultiReadResult::Data { data, stat } => Ok((data, stat.version)),
        MultiReadResult::Error { err } => Err(err),
        _ => Err(Error::RuntimeInconsistent),
    });
    let mut next = |path: &str| match values.next() {
        Some(Ok(value)) => Ok(value),
        Some(Err(Error::NoNode)) => Err(WriteError::Edited(format!("{path} was deleted"))),
        Some(Err(error)) => Err(WriteError::Unknown(format!("{path}: {error}"))),
        None => Err(WriteError::Unknown(format!("{path}: no response"))),
    };
    let ((epoch, _), (offset, version)) = (next(CONTROLLER_EPOCH)?, next(OFFSET)?);
    let epoch = coordination::parse_controller_epoch(CONTROLLER_EPOCH, &epoch)?;
    Ok((epoch, coordination::parse_offset(OFFSET, &offset)?, version))
}

/// Rewrites a failed transaction's `changes` to match the znodes that actually exist, after another
/// ZooKeeper client created or deleted some.
async fn adapt_to_existing_znodes(
    client: &Client,
    changes: Vec<Change>,
) -> Result<Vec<Change>, WriteError> {
    let parents: Vec<String> =
        ancestors_not_created(&changes).into_iter().map(str::to_owned).collect();
    let mut paths = parents.clone();
    paths.extend(changes.iter().map(|change| change.path().to_owned()));
    let exists: BTreeMap<String, bool> = stream::iter(paths)
        .map(|path| check_exists(client.clone(), path))
        .buffered(REQUESTS_IN_FLIGHT)
        .try_collect()
        .await?;
    let is_present = |path: &str| exists.get(path).copied().unwrap_or(false);
    let mut repaired = Vec::new();
    for path in parents.into_iter().filter(|path| !is_present(path)) {
        tracing::warn!("{path} was deleted by another client; recreating it");
        repaired.push(Change::Create { path, data: Vec::new() });
    }
    for change in changes {
        repaired.extend(match change {
            // Do not create an empty parent znode that already exists, for example because Kafka
            // created it.
            Change::Create { path, data } if is_present(&path) && data.is_empty() => Vec::new(),
            Change::Create { path, data } if is_present(&path) => {
                tracing::warn!("{path} was created by another client; overwriting it");
                vec![Change::Set { path, data }]
            }
            Change::Set { path, data } if !is_present(&path) => {
                tracing::warn!("{path} was deleted by another client; recreating it");
                vec![Change::Create { path, data }]
            }
            Change::Delete { path } if !is_present(&path) => Vec::new(),
            Change::Delete { path } => vec![Change::Delete { path }],
            change => vec![change],
        });
    }
    add_deletes_for_foreign_descendants(client, &mut repaired).await?;
    let bytes: usize = repaired.iter().map(|change| change.encoded_len(client.path())).sum();
    if bytes > CHANGES_BYTES_MAX {
        return Err(WriteError::Unknown(format!(
            "repairing the externally modified znodes takes {bytes} bytes, more than one transaction holds"
        )));
    }
    Ok(repaired)
}

async fn check_exists(client: Client, path: String) -> Result<(String, bool), Error> {
    let stat = retry_on_connection_loss(|| client.check_stat(&path)).await?;
    Ok((path, stat.is_some()))
}

/// Adds deletions for the znodes that other clients created below a znode that is being deleted.
async fn add_deletes_for_foreign_descendants(
    client: &Client,
    changes: &mut Vec<Change>,
) -> Result<(), Error> {
    let deleted: Vec<String> = changes
        .iter()
        .filter(|change| matches!(change, Change::Delete { .. }))
        .map(|change| change.path().to_owned())
        .collect();
    let mut foreign = Vec::new();
    for path in &deleted {
        for below in descendants(client, path).await? {
            if !deleted.contains(&below) && !foreign.contains(&below) {
                tracing::warn!("{below} was created by another client; deleting it with {path}");
                foreign.push(below);
            }
        }
    }
    // Delete children before parents, and delete the znodes that other clients created before
    // applying this transaction's own changes.
    foreign.sort_by_key(|path| std::cmp::Reverse(path.matches('/').count()));
    changes.splice(0..0, foreign.into_iter().map(|path| Change::Delete { path }));
    Ok(())
}

/// Returns the paths of all descendants of a znode, parents before their children.
pub(crate) async fn descendants(client: &Client, path: &str) -> Result<Vec<String>, Error> {
    let mut found = Vec::new();
    let mut level = vec![path.to_owned()];
    while !level.is_empty() {
        let listed: Vec<Vec<String>> = stream::iter(level)
            .map(|path| child_paths(client.clone(), path))
            .buffered(REQUESTS_IN_FLIGHT)
            .try_collect()
            .await?;
        level = listed.into_iter().flatten().collect();
        found.extend(level.iter().cloned());
    }
    Ok(found)
}

async fn child_paths(client: Client, path: String) -> Result<Vec<String>, Error> {
    match retry_on_connection_loss(|| client.list_children(&path)).await {
        Ok(names) => Ok(names.iter().map(|name| format!("{path}/{name}")).collect()),
        Err(Error::NoNode) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
