//! Converts a log directory between Apache Kafka in ZooKeeper mode and Janus.
//!
//! Only `meta.properties` differs: Kafka reads version 0, and Janus version 1. Both versions of the
//! file are kept, so that the directory id survives a round trip.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

use uuid::Uuid;

use crate::client_properties;
use crate::directory::{
    ClusterId, DirectoryError, LOCK, META_PROPERTIES, format_uuid, lock, parse_uuid,
    reject_kraft_directory, to_directory_error, write_meta_properties,
};

/// Whether a log directory is currently formatted for Apache Kafka or for Janus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryFormat {
    Kafka,
    Janus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryIdentity {
    pub owner: DirectoryFormat,
    pub cluster_id: ClusterId,
    pub node_id: i32,
    directory_id: Option<Uuid>,
}

/// Reads a directory's owner and IDs from `meta.properties`. Takes no lock, so it works while a
/// server is running.
pub fn identify(directory: &Path) -> Result<DirectoryIdentity, DirectoryError> {
    reject_kraft_directory(directory)?;
    read_identity(&directory.join(META_PROPERTIES))
}

/// Reads the IDs of a KRaft directory, before or after its migration to Janus.
pub fn identify_kraft(directory: &Path) -> Result<DirectoryIdentity, DirectoryError> {
    let path = directory.join(META_PROPERTIES);
    let identity = read_identity(&path)?;
    if identity.owner == DirectoryFormat::Kafka || identity.directory_id.is_none() {
        let reason = "it needs version=1 and a directory.id".into();
        let advice = "run this node once with Kafka 3.9 or later in KRaft mode";
        return Err(DirectoryError::Inaccessible { path, reason, advice });
    }
    Ok(identity)
}

/// Fails if a server is running on the directory. Creates no file.
pub fn check_not_locked(directory: &Path) -> Result<(), DirectoryError> {
    if directory.join(LOCK).exists() { lock(directory).map(drop) } else { Ok(()) }
}

/// Rewrites `meta.properties` so that `to` (Kafka or Janus) can open the directory, unless it
/// already can. `new_id` is used if the directory has never had an ID.
pub fn convert_meta_properties(
    directory: &Path,
    to: DirectoryFormat,
    new_id: Uuid,
) -> Result<(), DirectoryError> {
    let _lock = lock(directory)?;
    let DirectoryIdentity { owner, cluster_id, node_id, directory_id } = identify(directory)?;
    if owner == to {
        return Ok(());
    }
    let saved = |owner| match owner {
        DirectoryFormat::Kafka => directory.join("meta.properties.kafka"),
        DirectoryFormat::Janus => directory.join("meta.properties.janus"),
    };
    let earlier = read_identity(&saved(to)).ok();
    let earlier = earlier.filter(|it| (it.cluster_id, it.node_id) == (cluster_id, node_id));
    let id = match (to, earlier) {
        (DirectoryFormat::Kafka, Some(earlier)) => earlier.directory_id,
        (DirectoryFormat::Kafka, None) => None,
        (DirectoryFormat::Janus, _) => {
            earlier.and_then(|it| it.directory_id).or(directory_id).or(Some(new_id))
        }
    };
    let id = id.map(|it| format!("directory.id={}\n", format_uuid(&it))).unwrap_or_default();
    let text = match to {
        DirectoryFormat::Kafka => {
            format!("version=0\ncluster.id={cluster_id}\nbroker.id={node_id}\n{id}")
        }
        DirectoryFormat::Janus => {
            format!("version=1\ncluster.id={cluster_id}\nnode.id={node_id}\n{id}")
        }
    };
    let replace = || -> io::Result<()> {
        let (current, backup) = (directory.join(META_PROPERTIES), saved(owner));
        fs::copy(&current, &backup)?;
        fs::File::open(&backup)?.sync_all()?;
        write_meta_properties(directory, &text)?;
        // Make the directory's owner the owner of the new files, in case this runs as root. Ignore
        // errors, because only root can call `chown` and only root needs to.
        let user = directory.metadata()?;
        for path in [current, backup, directory.join(".lock")] {
            chown(path, Some(user.uid()), Some(user.gid())).ok();
        }
        Ok(())
    };
    replace().map_err(|error| to_directory_error(directory, error))
}

fn read_identity(path: &Path) -> Result<DirectoryIdentity, DirectoryError> {
    let invalid = |reason: String| DirectoryError::Unreadable { path: path.into(), reason };
    let values = client_properties::read(path).map_err(|error| invalid(error.to_string()))?;
    let value = |key: &str| values.get(key).ok_or_else(|| invalid(format!("{key} is missing")));
    let (owner, id_key) = match value("version")?.as_str() {
        "0" => (DirectoryFormat::Kafka, "broker.id"),
        "1" => (DirectoryFormat::Janus, "node.id"),
        other => return Err(invalid(format!("unsupported version {other}"))),
    };
    // Kafka accepts any text as a cluster ID, so such a file is not corrupt.
    let unsupported_id = |reason| DirectoryError::Inaccessible {
        path: path.into(),
        reason,
        advice: "give the stopped cluster a new ID; see \
                 docs/operations/migrate-from-kafka.md#changing-the-cluster-id",
    };
    Ok(DirectoryIdentity {
        owner,
        cluster_id: ClusterId::parse(value("cluster.id")?).map_err(unsupported_id)?,
        node_id: value(id_key)?
            .parse()
            .map_err(|_| invalid(format!("{id_key} is not a number")))?,
        directory_id: values.get("directory.id").and_then(|it| parse_uuid(it)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory;

    #[test]
    fn a_directory_keeps_its_id_when_converted_to_kafka_and_back() {
        let temporary = tempfile::tempdir().unwrap();
        let (path, id) = (temporary.path(), Uuid::from_u128(7));
        let kafkas = "version=0\ncluster.id=5L6g3nShT-eMCtK--X86sw\nbroker.id=3\n";
        fs::write(path.join(META_PROPERTIES), kafkas).unwrap();
        let error = directory::lock_and_open(path, 3, None).unwrap_err();
        assert!(error.to_string().contains("janus adopt"), "{error}");
        for new_id in [id, Uuid::from_u128(8)] {
            convert_meta_properties(path, DirectoryFormat::Janus, new_id).unwrap();
            convert_meta_properties(path, DirectoryFormat::Janus, Uuid::nil()).unwrap();
            let open = directory::lock_and_open(path, 3, None).unwrap();
            assert_eq!(open.directory_id, id);
            let error = convert_meta_properties(path, DirectoryFormat::Kafka, new_id).unwrap_err();
            assert!(matches!(error, DirectoryError::Locked { .. }), "{error}");
            drop(open);
            convert_meta_properties(path, DirectoryFormat::Kafka, new_id).unwrap();
            assert_eq!(fs::read_to_string(path.join(META_PROPERTIES)).unwrap(), kafkas);
        }
    }
}
