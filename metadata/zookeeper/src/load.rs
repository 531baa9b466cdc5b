//! Reads all metadata znodes in a few rounds of pipelined requests, regardless of the cluster's
//! size.

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use metadata::ClusterImage;
use metadata::features::SECURITY;
use zookeeper_client::{Client, Error, MultiReadResult, Stat};

use crate::commit::{CommitCursor, WriteError, read_epoch_and_offset};
use crate::session::{children, keeping_alive, retry_on_connection_loss};
use crate::znodes::assembly::{BuiltImage, ImageBuilder};
use crate::znodes::json::{ReadError, format_version_for_level};
use crate::znodes::{DIRECTORIES, OFFSET, SINGLE, Znode, access};

/// Znodes per multi-read request. Topic znodes can be large; partition states are small.
const TOPICS_AT_ONCE: usize = 32;
const STATES_AT_ONCE: usize = 512;
/// Maximum number of concurrent requests.
const READS_IN_FLIGHT: usize = 8;
const LISTS_IN_FLIGHT: usize = 256;
/// Maximum number of attempts to get a consistent read of the znodes while another controller is
/// writing to them.
const TRIES_MAX: usize = 5;

/// The metadata read from the znodes, as of one controller commit.
pub(crate) struct LoadedMetadata {
    pub(crate) cursor: CommitCursor,
    pub(crate) tree: BuiltImage,
}

/// Reads all metadata znodes, and retries if a commit or a controller election happened during the
/// read. Neither happens while the caller is the leader.
pub(crate) async fn load(client: &Client) -> Result<LoadedMetadata, WriteError> {
    for _ in 0..TRIES_MAX {
        let before = read_epoch_and_offset(client).await?;
        let tree = read_tree(client).await?;
        let (term, offset, version) = read_epoch_and_offset(client).await?;
        if (before.0, before.2) == (term, version) {
            tracing::debug!("loaded the tree at offset {}", offset.offset);
            let format = offset.version.max(format_version_for_level(tree.image.janus_version()));
            let cursor =
                CommitCursor { offset: offset.offset, version, format, digest: offset.digest };
            return Ok(LoadedMetadata { cursor, tree });
        }
    }
    Err(WriteError::Unknown("the znodes were modified during every attempt to read them".into()))
}

pub(crate) async fn read_tree(client: &Client) -> Result<BuiltImage, WriteError> {
    keeping_alive(client, read_and_assemble_tree(client)).await
}

async fn read_and_assemble_tree(client: &Client) -> Result<BuiltImage, WriteError> {
    let mut assembly = ImageBuilder::default();
    let offset = retry_on_connection_loss(|| client.check_stat(OFFSET)).await?;
    let committed = offset.map_or(i64::MAX, |stat| stat.mzxid);
    let mut foreign = Vec::new();
    let mut add = |assembly: &mut ImageBuilder, read: Vec<(Znode, Vec<u8>, Stat)>| {
        for (znode, data, stat) in read {
            if stat.mzxid > committed {
                foreign.push(format!("{} was written after the last commit", znode.path()));
            }
            assembly.add(znode, &data);
        }
    };
    let znodes = list_znodes_except_states(client, &mut assembly).await?;
    let (topics, others): (Vec<_>, Vec<_>) =
        znodes.into_iter().partition(|znode| matches!(znode, Znode::Topic(_)));
    let topics = read(client, topics, TOPICS_AT_ONCE).await?;
    add(&mut assembly, topics);
    let states: Vec<Znode> = assembly.partition_state_znodes().collect();
    let rest = read(client, others.into_iter().chain(states).collect(), STATES_AT_ONCE).await?;
    add(&mut assembly, rest);
    if assembly.level() >= SECURITY {
        add(&mut assembly, read_security_znodes(client).await?);
    }
    let mut tree = assembly.finish()?;
    tree.findings.extend(foreign);
    Ok(tree)
}

/// Reads only the ACLs, credentials and quotas of a tree, regardless of its feature level.
pub(crate) async fn read_security_metadata(client: &Client) -> Result<ClusterImage, WriteError> {
    let mut assembly = ImageBuilder::default();
    for (znode, data, _) in read_security_znodes(client).await? {
        assembly.add(znode, &data);
    }
    Ok(assembly.finish()?.image)
}

async fn read_security_znodes(client: &Client) -> Result<Vec<(Znode, Vec<u8>, Stat)>, WriteError> {
    let (mut directories, mut znodes) = (access::fixed_parent_paths(), Vec::new());
    while !directories.is_empty() {
        let lists =
            stream::iter(directories).map(|path| list_security_znodes(client.clone(), path));
        let found: Vec<Znode> = lists.buffered(LISTS_IN_FLIGHT).try_concat().await?;
        directories = found.iter().filter_map(access::user_clients_path).collect();
        znodes.extend(found);
    }
    read(client, znodes, TOPICS_AT_ONCE).await
}

async fn list_security_znodes(client: Client, directory: String) -> Result<Vec<Znode>, WriteError> {
    let paths =
        children(&client, &directory).await?.into_iter().map(|name| format!("{directory}/{name}"));
    let invalid = |path: &str| {
        ReadError::malformed(path, "its name is not encoded as Kafka encodes it").into()
    };
    paths.map(|path| access::parse_znode_path(&path).ok_or_else(|| invalid(&path))).collect()
}

async fn list_znodes_except_states(
    client: &Client,
    assembly: &mut ImageBuilder,
) -> Result<Vec<Znode>, Error> {
    let lists = retry_on_connection_loss(|| async {
        let lists: Vec<_> =
            DIRECTORIES.iter().map(|(path, _)| client.list_children(path)).collect();
        let mut listed = Vec::new();
        for names in join_all(lists).await {
            listed.push(match names {
                Ok(names) => names,
                Err(Error::NoNode) => Vec::new(),
                Err(error) => return Err(error),
            });
        }
        Ok(listed)
    })
    .await?;
    let mut znodes = SINGLE.to_vec();
    for (directory, names) in DIRECTORIES.into_iter().zip(lists) {
        znodes.extend(names.iter().filter_map(|name| assembly.parse_child(directory, name)));
    }
    Ok(znodes)
}

/// Reads the znodes in order, and skips those that do not exist.
async fn read(
    client: &Client,
    znodes: Vec<Znode>,
    at_once: usize,
) -> Result<Vec<(Znode, Vec<u8>, Stat)>, WriteError> {
    let batches: Vec<Vec<Znode>> = znodes.chunks(at_once).map(<[Znode]>::to_vec).collect();
    let read: Vec<Vec<_>> = stream::iter(batches)
        .map(|batch| read_batch(client.clone(), batch))
        .buffered(READS_IN_FLIGHT)
        .try_collect()
        .await?;
    Ok(read.into_iter().flatten().collect())
}

async fn read_batch(
    client: Client,
    batch: Vec<Znode>,
) -> Result<Vec<(Znode, Vec<u8>, Stat)>, WriteError> {
    let results = retry_on_connection_loss(|| {
        let mut reader = client.new_multi_reader();
        let added = batch.iter().try_for_each(|znode| reader.add_get_data(&znode.path()));
        let read = reader.commit();
        async move {
            added?;
            read.await
        }
    })
    .await?;
    let mut found = Vec::new();
    for (znode, result) in batch.into_iter().zip(results) {
        match result {
            MultiReadResult::Data { data, stat } => found.push((znode, data, stat)),
            // The znode was never written, or was just deleted.
            MultiReadResult::Error { err: Error::NoNode } => {}
            MultiReadResult::Error { err } => return Err(err.into()),
            _ => return Err(ReadError::malformed(&znode.path(), "no value").into()),
        }
    }
    Ok(found)
}
