//! One transaction of a term, applied exactly once however often it has to be sent.
//!
//! Every transaction checks the version of `/controller_epoch` (nobody else was elected since) and
//! sets `/janus/offset` on the version that it last had (nothing of this term is missing or still
//! under way). So a transaction whose answer was lost is simply sent again: if the first one was
//! applied the second is refused, and the token in `/janus/offset` tells that it was ours. What was
//! given up and is still under way somewhere can never be applied after the next one.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use metadata::{ControllerEpoch, Offset, Uuid};
use mutants::Mutant;
use zookeeper_client::{CheckWriteError, Client, Error, MultiReadResult, MultiWriteResult};

use crate::leadership::Term;
use crate::session::{is_lost, retried};
use crate::znodes::json::ReadError;
use crate::znodes::plan::{CHANGES_BYTES_MAX, Change, format_after, missing_parents};
use crate::znodes::signs::{self, OffsetJson};
use crate::znodes::{CONTROLLER_EPOCH, JANUS, OFFSET};

/// Requests that are under way at once when many znodes are looked at.
const LOOKS_IN_FLIGHT: usize = 256;
/// How often a transaction is sent before its answers are given up.
const SENT_MAX: usize = 5;
/// How often the tree may turn out to differ from what is known of it, within one transaction.
const REPAIRS_MAX: usize = 3;

/// The last commit, and the version of the znode that counts them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) offset: Offset,
    pub(crate) version: i32,
    /// The format version of the tree.
    pub(crate) format: u32,
    /// See [`OffsetJson::digest`].
    pub(crate) digest: Option<u64>,
}

/// Why a transaction is not known to be applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    /// Somebody else was elected, and this changed nothing.
    #[error("epoch {current} has begun")]
    Fenced { current: ControllerEpoch },
    /// The outcome is unknown. A server closes the connection on a request that is too large for it.
    #[error(
        "ZooKeeper closes the connection on a transaction of {bytes} bytes; check that its \
         jute.maxbuffer is at least 1048575"
    )]
    Disconnects { bytes: usize },
    /// It is not known whether this was applied, or somebody must do something.
    #[error("{0}")]
    Unknown(String),
    /// A znode is missing or malformed.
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

/// How one try ended.
enum Try {
    Done {
        version: i32,
    },
    /// No answer: it may have been applied.
    Lost,
    /// The epoch is not the one of the term.
    Deposed,
    /// `/janus/offset` has another version.
    Overtaken,
    /// `/janus/offset` is gone, and nothing was applied.
    Uncounted,
    /// A znode is there, or is not, against what is known.
    Differs,
}

/// Writes the changes and counts the commit. `token` is this transaction's alone.
pub(crate) async fn write(
    term: &Term,
    cursor: Cursor,
    token: Uuid,
    changes: Vec<Change>,
) -> Result<Cursor, WriteError> {
    let cursor = Cursor { format: format_after(cursor.format, &changes), ..cursor };
    write_at(term, cursor, cursor.offset + 1, token, changes).await
}

/// Makes sure that nothing which was sent earlier in this term is still under way. Returns the token of the
/// transaction that was applied last.
pub(crate) async fn settle(term: &Term) -> Result<(Cursor, Uuid), WriteError> {
    let (_, OffsetJson { offset, commit: last, version: format, digest }, version) =
        read_fences(&term.client).await?;
    let (cursor, token) = (Cursor { offset, version, format, digest }, Uuid::new_v4());
    Ok((write_at(term, cursor, offset, token, Vec::new()).await?, last))
}

async fn write_at(
    term: &Term,
    mut cursor: Cursor,
    offset: Offset,
    token: Uuid,
    mut changes: Vec<Change>,
) -> Result<Cursor, WriteError> {
    let (mut lost, mut repairs) = (0, 0);
    loop {
        match try_write(term, cursor, offset, token, &changes).await? {
            Try::Done { version } => return Ok(Cursor { offset, version, ..cursor }),
            Try::Lost if lost + 1 < SENT_MAX => lost += 1,
            Try::Lost => {
                let bytes = changes.iter().map(|it| it.encoded_len(term.client.path())).sum();
                return Err(WriteError::Disconnects { bytes });
            }
            Try::Deposed => return deposed(term, cursor, offset, token, lost > 0).await,
            Try::Overtaken => {
                let (_, found, version) = read_fences(&term.client).await?;
                if found.commit == token {
                    return Ok(Cursor { offset, version, ..cursor });
                }
                return Err(WriteError::Unknown(format!(
                    "{OFFSET} was written by another client: it has version {version}"
                )));
            }
            // With an answer lost, nobody can tell whether this was applied before.
            Try::Uncounted if repairs < REPAIRS_MAX && lost == 0 => {
                tracing::warn!("{OFFSET} was deleted by another client; recreating it");
                repairs += 1;
                create_offset(term, cursor).await?;
                cursor.version = 0;
            }
            Try::Uncounted => {
                return Err(WriteError::Unknown(format!("{OFFSET} was deleted by another client")));
            }
            Try::Differs if repairs < REPAIRS_MAX => {
                repairs += 1;
                changes = repair(&term.client, changes).await?;
            }
            Try::Differs => {
                let reason = "another client keeps modifying the znodes";
                return Err(WriteError::Unknown(reason.into()));
            }
        }
    }
}

async fn try_write(
    term: &Term,
    cursor: Cursor,
    offset: Offset,
    token: Uuid,
    changes: &[Change],
) -> Result<Try, WriteError> {
    let client = &term.client;
    let epoch_version = (!mutants::active(Mutant::IgnoreOwnEpoch)).then_some(term.epoch_version);
    let mut writer = client.new_check_writer(CONTROLLER_EPOCH, epoch_version)?;
    writer.add_set_data(
        OFFSET,
        &signs::offset(cursor.format, offset, token, cursor.digest),
        Some(cursor.version),
    )?;
    for change in changes {
        match change {
            Change::Create { path, data } => {
                writer.add_create(path, data, &term.access.persistent(path))?
            }
            Change::Set { path, data } => writer.add_set_data(path, data, None)?,
            Change::Delete { path } => writer.add_delete(path, None)?,
        }
    }
    match writer.commit().await {
        Ok(results) => match results.first() {
            Some(MultiWriteResult::SetData { stat }) => Ok(Try::Done { version: stat.version }),
            other => {
                Err(WriteError::Unknown(format!("unexpected response from ZooKeeper: {other:?}")))
            }
        },
        Err(CheckWriteError::RequestFailed { source }) if is_lost(&source) => Ok(Try::Lost),
        Err(CheckWriteError::CheckFailed { source: Error::BadVersion | Error::NoNode }) => {
            Ok(Try::Deposed)
        }
        Err(CheckWriteError::OperationFailed { index: 0, source: Error::BadVersion }) => {
            Ok(Try::Overtaken)
        }
        Err(CheckWriteError::OperationFailed { index: 0, source: Error::NoNode }) => {
            Ok(Try::Uncounted)
        }
        Err(CheckWriteError::OperationFailed {
            source: Error::NoNode | Error::NodeExists | Error::NotEmpty,
            index: 1..,
        }) => Ok(Try::Differs),
        Err(CheckWriteError::OperationFailed { index, source }) => {
            let path =
                index.checked_sub(1).and_then(|it| changes.get(it)).map_or(OFFSET, Change::path);
            Err(WriteError::Unknown(format!("{path}: {source}")))
        }
        Err(error) => Err(WriteError::Unknown(error.to_string())),
    }
}

/// Creates `/janus/offset` again with the offset that it had: brokers take no metadata with a lower one than they know.
async fn create_offset(term: &Term, Cursor { offset, format, .. }: Cursor) -> Result<(), Error> {
    for (path, data) in
        [(JANUS, signs::format(format)), (OFFSET, signs::offset(format, offset, Uuid::nil(), None))]
    {
        let options = term.access.persistent(path);
        match retried(|| term.client.create(path, &data, &options)).await {
            Ok(_) | Err(Error::NodeExists) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// What became of a transaction that met another epoch. Had it been applied earlier, its token would
/// be there until the next leader commits.
async fn deposed(
    term: &Term,
    cursor: Cursor,
    offset: Offset,
    token: Uuid,
    lost: bool,
) -> Result<Cursor, WriteError> {
    let (current, found, version) = read_fences(&term.client).await?;
    if found.commit == token {
        return Ok(Cursor { offset, version, ..cursor });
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

/// The controller epoch; and the last commit, with the version of its znode.
pub(crate) async fn read_fences(client: &Client) -> Result<(u64, OffsetJson, i32), WriteError> {
    let results = retried(|| async {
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
    let epoch = signs::parse_controller_epoch(CONTROLLER_EPOCH, &epoch)?;
    Ok((epoch, signs::parse_offset(OFFSET, &offset)?, version))
}

/// The same changes, made to fit the tree as it is: somebody else created or deleted znodes.
async fn repair(client: &Client, changes: Vec<Change>) -> Result<Vec<Change>, WriteError> {
    let parents: Vec<String> = missing_parents(&changes).into_iter().map(str::to_owned).collect();
    let mut paths = parents.clone();
    paths.extend(changes.iter().map(|change| change.path().to_owned()));
    let exists: BTreeMap<String, bool> = stream::iter(paths)
        .map(|path| look(client.clone(), path))
        .buffered(LOOKS_IN_FLIGHT)
        .try_collect()
        .await?;
    let is_there = |path: &str| exists.get(path).copied().unwrap_or(false);
    let mut repaired = Vec::new();
    for path in parents.into_iter().filter(|path| !is_there(path)) {
        tracing::warn!("{path} was deleted by another client; recreating it");
        repaired.push(Change::Create { path, data: Vec::new() });
    }
    for change in changes {
        repaired.extend(match change {
            // Kafka creates the same parents.
            Change::Create { path, data } if is_there(&path) && data.is_empty() => Vec::new(),
            Change::Create { path, data } if is_there(&path) => {
                tracing::warn!("{path} was created by another client; overwriting it");
                vec![Change::Set { path, data }]
            }
            Change::Set { path, data } if !is_there(&path) => {
                tracing::warn!("{path} was deleted by another client; recreating it");
                vec![Change::Create { path, data }]
            }
            Change::Delete { path } if !is_there(&path) => Vec::new(),
            Change::Delete { path } => vec![Change::Delete { path }],
            change => vec![change],
        });
    }
    delete_strangers(client, &mut repaired).await?;
    let bytes: usize = repaired.iter().map(|change| change.encoded_len(client.path())).sum();
    if bytes > CHANGES_BYTES_MAX {
        return Err(WriteError::Unknown(format!(
            "repairing the externally modified znodes takes {bytes} bytes, more than one transaction holds"
        )));
    }
    Ok(repaired)
}

async fn look(client: Client, path: String) -> Result<(String, bool), Error> {
    let stat = retried(|| client.check_stat(&path)).await?;
    Ok((path, stat.is_some()))
}

/// A znode goes with everything below it, also with what other programs put there.
async fn delete_strangers(client: &Client, changes: &mut Vec<Change>) -> Result<(), Error> {
    let deleted: Vec<String> = changes
        .iter()
        .filter(|change| matches!(change, Change::Delete { .. }))
        .map(|change| change.path().to_owned())
        .collect();
    let mut strangers = Vec::new();
    for path in &deleted {
        for below in descendants(client, path).await? {
            if !deleted.contains(&below) && !strangers.contains(&below) {
                tracing::warn!("{below} was created by another client; deleting it with {path}");
                strangers.push(below);
            }
        }
    }
    // Children before parents, and all of them before what is above them.
    strangers.sort_by_key(|path| std::cmp::Reverse(path.matches('/').count()));
    changes.splice(0..0, strangers.into_iter().map(|path| Change::Delete { path }));
    Ok(())
}

/// Everything below a znode, parents before their children.
pub(crate) async fn descendants(client: &Client, path: &str) -> Result<Vec<String>, Error> {
    let mut found = Vec::new();
    let mut level = vec![path.to_owned()];
    while !level.is_empty() {
        let listed: Vec<Vec<String>> = stream::iter(level)
            .map(|path| list(client.clone(), path))
            .buffered(LOOKS_IN_FLIGHT)
            .try_collect()
            .await?;
        level = listed.into_iter().flatten().collect();
        found.extend(level.iter().cloned());
    }
    Ok(found)
}

/// The paths of a znode's children.
async fn list(client: Client, path: String) -> Result<Vec<String>, Error> {
    match retried(|| client.list_children(&path)).await {
        Ok(names) => Ok(names.iter().map(|name| format!("{path}/{name}")).collect()),
        Err(Error::NoNode) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
