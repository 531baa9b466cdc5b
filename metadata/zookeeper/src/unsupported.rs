//! Detects a running Apache Kafka in an ensemble, and Kafka metadata that Janus would otherwise
//! silently ignore.

use std::collections::BTreeMap;

use futures::{StreamExt, stream};
use metadata::features::SECURITY;
use zookeeper_client::{Client, Error};

use crate::commit::descendants;
use crate::config::{OpenError, ZooKeeperConfig};
use crate::session::{SessionError, children, read};
use crate::znodes::{BROKER_IDS, CONTROLLER, CONTROLLERS, JANUS, coordination, json};

const READS_IN_FLIGHT: usize = 256;

/// A kind of unsupported metadata: its name in `janus.zookeeper.ignored.metadata`, and its
/// description for error messages.
type UnsupportedKind = (&'static str, &'static str);

const ACLS: UnsupportedKind = ("acls", "ACLs");
const CREDENTIALS: UnsupportedKind = ("scram-credentials", "SCRAM credentials");
const QUOTAS: UnsupportedKind = ("quotas", "client quotas");
const TOKENS: UnsupportedKind = ("delegation-tokens", "delegation tokens");
const DELETIONS: UnsupportedKind = ("topic-deletions", "pending topic deletions");
const REASSIGNMENTS: UnsupportedKind = ("reassignments", "a pending partition reassignment");
const MIGRATION: UnsupportedKind = ("kraft-migration", "a migration to KRaft");
pub(crate) const TIERED: UnsupportedKind = ("tiered-storage", "topics with tiered storage");
/// The kinds of Kafka metadata that an adoption or a migration takes over.
pub(crate) const ACCESS: [UnsupportedKind; 3] = [ACLS, CREDENTIALS, QUOTAS];

/// Where to look for each kind of unsupported Kafka metadata: the root znode, and the depth of an
/// actual entry (slashes in its path). Kafka creates the parents even when there are no entries.
const ENTRIES: [(UnsupportedKind, &str, usize); 4] = [
    (ACLS, "/kafka-acl", 3),
    (ACLS, "/kafka-acl-extended", 4),
    (TOKENS, "/delegation_token/tokens", 3),
    (DELETIONS, "/admin/delete_topics", 3),
];
const MARKERS: [(UnsupportedKind, &str); 2] =
    [(REASSIGNMENTS, "/admin/reassign_partitions"), (MIGRATION, "/migration")];

/// Fails if Apache Kafka is running on these znodes, or if they hold unsupported metadata that
/// `janus.zookeeper.ignored.metadata` does not list.
pub(crate) async fn reject_kafka_or_unsupported_metadata(
    client: &Client,
    config: &ZooKeeperConfig,
) -> Result<(), SessionError> {
    if let Some(path) = find_running_kafka_znode(client).await? {
        return Err(OpenError::KafkaRunning { connect: config.connect.clone(), path }.into());
    }
    let (mut names, mut findings) = (Vec::new(), Vec::new());
    // Import Kafka's metadata only if no Janus controller has registered yet. Check that before
    // `find` reads `janus.version`: a controller raises that level before it registers, so this
    // order cannot see a registration without the raised level.
    let adopts =
        config.may_adopt_kafka_metadata() && children(client, CONTROLLERS).await?.is_empty();
    let mut advice = "";
    for (kind @ (name, description), path) in find(client).await? {
        let finding = format!("{description} ({})", path.escape_debug());
        let is_ignored = config.ignored_metadata.iter().any(|ignored| ignored == name);
        if adopts && config.adopted_metadata.contains(&name) {
            if !is_ignored {
                continue;
            }
            let reason = format!(
                "it contains {finding}, which would take effect although \
                 janus.zookeeper.ignored.metadata lists them. Remove them with Kafka's tools, or \
                 remove {name} from that list"
            );
            return Err(config.unsupported(reason).into());
        }
        if ACCESS.contains(&kind) {
            advice = match adopts {
                true => ". To enforce the ACLs instead, set authorizer.class.name on all servers",
                false => {
                    ". Ignored ACLs, credentials and quotas take effect when the cluster on this \
                     ensemble is migrated, and are deleted by a switch to it"
                }
            };
        }
        if is_ignored {
            tracing::warn!(
                "Ignoring {finding} in ZooKeeper, as janus.zookeeper.ignored.metadata permits"
            );
        } else {
            findings.push(finding);
        }
        names.push(name);
    }
    if findings.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "it contains Kafka metadata that Janus would not apply: {}. Remove it with Kafka's tools, \
         or set janus.zookeeper.ignored.metadata={} to run as if it did not exist{advice}",
        findings.join(", "),
        names.join(",")
    );
    Err(config.unsupported(reason).into())
}

/// The path of an ephemeral znode of a running Kafka broker or controller, if there is one.
pub(crate) async fn find_running_kafka_znode(client: &Client) -> Result<Option<String>, Error> {
    let lock = read(client, CONTROLLER).await?;
    if lock.is_some_and(|data| {
        coordination::parse_controller_znode(CONTROLLER, &data).is_ok_and(|it| it.term.is_none())
    }) {
        return Ok(Some(CONTROLLER.into()));
    }
    for name in children(client, BROKER_IDS).await? {
        let path = format!("{BROKER_IDS}/{name}");
        if read(client, &path).await?.is_some_and(|data| !coordination::is_janus_broker(&data)) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// One example path for each kind of unsupported metadata in the ensemble.
pub(crate) async fn find(client: &Client) -> Result<BTreeMap<UnsupportedKind, String>, Error> {
    let mut found = BTreeMap::new();
    let janus = read(client, JANUS).await?;
    let supports_access = has_security_format(janus.as_deref());
    for (kind, root, depth) in ENTRIES.into_iter().filter(|it| !supports_access || it.0 != ACLS) {
        let paths = descendants(client, root).await?.into_iter();
        if let Some(path) = paths.filter(|path| path.matches('/').count() == depth).min() {
            found.entry(kind).or_insert(path);
        }
    }
    for (kind, path) in MARKERS {
        if read(client, path).await?.is_some_and(|data| is_in_progress(&data)) {
            found.insert(kind, path.to_owned());
        }
    }
    let mut paths = Vec::new();
    if !supports_access {
        for root in ["/config/users", "/config/clients", "/config/ips"] {
            paths.extend(descendants(client, root).await?);
        }
    }
    // Scan the topic configs only if Janus has never used these znodes, because the scan reads one
    // znode per topic.
    if janus.is_none() {
        paths.extend(descendants(client, "/config/topics").await?);
    }
    let mut configs =
        stream::iter(paths).map(|path| read_config(client.clone(), path)).buffered(READS_IN_FLIGHT);
    while let Some(config) = configs.next().await {
        let (path, values) = config?;
        for kind in values.iter().filter_map(|(key, value)| classify(&path, key, value)) {
            found.entry(kind).or_insert_with(|| path.clone());
        }
    }
    // Read the metadata format version again, because another controller may have upgraded it and
    // then written ACLs, SCRAM credentials or client quotas while we scanned the znodes.
    if has_security_format(read(client, JANUS).await?.as_deref()) {
        found.retain(|kind, _| !ACCESS.contains(kind));
    }
    Ok(found)
}

/// Whether the metadata format version in the `/janus` znode supports ACLs, SCRAM credentials and
/// client quotas.
fn has_security_format(janus: Option<&[u8]>) -> bool {
    let format =
        janus.and_then(|data| coordination::parse_supported_format_version(JANUS, data).ok());
    format >= Some(json::format_version_for_level(SECURITY))
}

/// Whether a znode with which Kafka tracks a migration or reassignment shows one in progress. Its
/// existence is not enough: `zookeeper-security-migration` creates `/migration` without data
/// (KAFKA-19480), and a reassignment may list no partition.
fn is_in_progress(data: &[u8]) -> bool {
    match serde_json::from_slice::<serde_json::Value>(data) {
        Ok(marker) => !marker["partitions"].as_array().is_some_and(Vec::is_empty),
        Err(_) => !data.trim_ascii().is_empty(),
    }
}

/// Returns the path and its config entries, which may be empty: intermediate znodes have no data,
/// and Kafka leaves an empty config when the last key is removed.
async fn read_config(
    client: Client,
    path: String,
) -> Result<(String, BTreeMap<String, String>), Error> {
    let data = read(&client, &path).await?.unwrap_or_default();
    let values = json::parse_config(&path, &data).unwrap_or_default();
    Ok((path, values))
}

fn classify(path: &str, key: &str, value: &str) -> Option<UnsupportedKind> {
    if path.starts_with("/config/topics/") {
        return (key == "remote.storage.enable" && value.eq_ignore_ascii_case("true"))
            .then_some(TIERED);
    }
    Some(if key.starts_with("SCRAM-") { CREDENTIALS } else { QUOTAS })
}
