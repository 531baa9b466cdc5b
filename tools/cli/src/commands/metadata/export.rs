//! `janus metadata export`: writes JSON lines, a header followed by one record per line.
//!
//! Records that describe the metadata store are omitted, so a cluster exports the same records in
//! both modes.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use metadata::features::{LATEST, Level};
use metadata::{ClusterImage, ControllerEpoch, Position, Record};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use util::words::plain_count_with_noun;
use util::{atomic_file, text};

use crate::arguments::GlobalOptions;
use crate::commands::voters::ControllerFlags;
use crate::output::print_exact;

/// The maximum size of an export file, far above that of the largest supported cluster.
const BYTES_MAX: u64 = 4 << 30;

/// Export cluster metadata: topics, partitions, configuration, ACLs, credentials, quotas and registrations, without topic data
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus metadata export cluster.json")]
pub(crate) struct MetadataExportCommand {
    /// Output file [default: stdout]
    file: Option<PathBuf>,
    #[command(flatten)]
    controllers: ControllerFlags,
}

/// The first line of an export.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Header {
    /// The export's format version, which is the cluster's `janus.version` feature level.
    janus_metadata: Level,
    pub(crate) cluster_id: String,
    /// The generation of the metadata store at the time of the export. It increases with every
    /// switch between ZooKeeper mode and raft mode, and forms the controller epoch together with
    /// `term`.
    generation: u32,
    term: u64,
    offset: u64,
    /// The hash of the exported records. It is the same in ZooKeeper mode and raft mode.
    hash: String,
}

impl Header {
    /// The controller epoch and metadata offset at which the export was taken.
    pub(crate) fn position(&self) -> Position {
        let epoch = ControllerEpoch { generation: self.generation, term: self.term };
        Position { epoch, offset: self.offset }
    }
}

impl MetadataExportCommand {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let controllers = self.controllers.find_waiting_for_active(common).await?;
        let known = super::fetch(&controllers).await?;
        let epoch = known.epoch.unwrap_or_default();
        let header = Header {
            janus_metadata: known.image.janus_version(),
            cluster_id: controllers.cluster_id.clone(),
            generation: epoch.generation,
            term: epoch.term,
            offset: known.offset,
            hash: known.image.hash(),
        };
        let text = render(&header, &known.image);
        let Some(path) = self.file else { return Ok(print_exact(&text::escape_json(&text))?) };
        let written = atomic_file::write_private(&path, text.as_bytes());
        written.with_context(|| format!("write {}", path.display()))?;
        let (file, topics) = (path.display().to_string(), known.image.topics.len());
        let document = json!({ "file": file, "hash": header.hash, "topics": topics });
        Ok(common.output().print_json_or_message(&document, || {
            format!("exported {} to {file}", plain_count_with_noun(topics, "topic"))
        })?)
    }
}

/// The metadata records to export: all except those about the store (ZooKeeper or raft) itself.
pub(super) fn exportable_records(image: &ClusterImage) -> impl Iterator<Item = Record> {
    let records = image.records().into_iter();
    records.filter(|record| !matches!(record, Record::Mode(_) | Record::Copied(_)))
}

fn render(header: &Header, image: &ClusterImage) -> String {
    let mut text = serde_json::to_string(header).expect("a header is JSON") + "\n";
    for record in exportable_records(image) {
        let record = serde_json::to_string(&record).expect("a record is JSON");
        writeln!(text, "{record}").expect("a string takes everything");
    }
    text
}

/// Reads an export and verifies its hash.
pub(crate) fn read(path: &Path) -> Result<(Header, ClusterImage)> {
    let text = text::read_at_most(path, BYTES_MAX)?;
    parse(&text).with_context(|| format!("{} is not a valid metadata export", path.display()))
}

/// Parses the text of a metadata export. The JSON values may be formatted in any way, or wrapped in
/// one array as by `jq --slurp`.
fn parse(text: &str) -> Result<(Header, ClusterImage)> {
    if text.trim_start().starts_with('[') {
        let values: Vec<Value> = serde_json::from_str(text)?;
        return build_and_verify_image(values.into_iter().map(Ok));
    }
    build_and_verify_image(serde_json::Deserializer::from_str(text).into_iter())
}

fn build_and_verify_image(
    mut values: impl Iterator<Item = serde_json::Result<Value>>,
) -> Result<(Header, ClusterImage)> {
    let header = values.next().context("it is empty")?.and_then(serde_json::from_value);
    let header: Header =
        header.context("it does not start with the header that `janus metadata export` writes")?;
    if header.janus_metadata > LATEST {
        bail!("its format {} is newer than {LATEST}: upgrade janus", header.janus_metadata);
    }
    let mut image = ClusterImage::default();
    for (index, value) in values.enumerate() {
        let record = value.and_then(serde_json::from_value);
        image.apply(&record.with_context(|| format!("record {}", index + 1))?);
    }
    if image.hash() != header.hash {
        bail!("it was truncated or edited: its records do not match the hash in its header");
    }
    Ok((header, image))
}

#[cfg(test)]
mod tests {
    use metadata::contract::{partition, sample_replica_states};
    use metadata::{Cluster, Config, ConfigResource, Partition, Topic};

    use super::*;

    #[test]
    fn the_states_field_is_omitted_when_empty() {
        let plain = partition("orders", 0, &[1, 2, 3, 4]);
        let with_states = Partition { states: sample_replica_states(), ..plain.clone() };
        for (partition, offline) in [(plain, None), (with_states, Some(json!([4])))] {
            let record = Record::from(partition);
            let value = json!(record);
            assert_eq!(value["Partition"]["leader"], 1);
            assert_eq!(value["Partition"].get("states").map(|it| it["offline"].clone()), offline);
            assert_eq!(serde_json::from_value::<Record>(value).unwrap(), record);
        }
    }

    #[test]
    fn an_export_is_read_in_any_layout_and_corruption_is_detected() {
        let values = [("retention.ms".to_owned(), "7 \"days\"\n".to_owned())].into();
        let image = ClusterImage::from_records(&[
            Record::Cluster(Cluster { id: "id".into() }),
            Record::from(partition("orders", 0, &[1, 2])),
            Record::Topic(Topic { name: "orders".into(), id: uuid::Uuid::nil(), partitions: 1 }),
            Record::Config(Config { resource: ConfigResource::Topic("orders".into()), values }),
        ]);
        let header = Header {
            janus_metadata: image.janus_version(),
            cluster_id: "id".into(),
            generation: 1,
            term: 2,
            offset: 3,
            hash: image.hash(),
        };
        let mut prepared = image.clone();
        prepared.apply(&Record::Copied(Position::default()));
        let text = render(&header, &prepared);
        let values: Vec<Value> = text.lines().map(|it| it.parse().unwrap()).collect();
        let saved: [Vec<u8>; 6] = [
            text.clone().into(),
            format!("\u{feff}{text}\n \n").into(),
            text.replace('\n', "\r\n").into(),
            values.iter().map(|it| format!("{it:#}")).collect::<Vec<_>>().join("\n").into(),
            json!(values).to_string().into(),
            format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ];
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in saved {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(read(file.path()).unwrap(), (header.clone(), image.clone()));
        }

        let cut = text.lines().take(4).collect::<Vec<_>>().join("\n");
        assert!(parse(&cut).unwrap_err().to_string().contains("truncated"));
        let newer = text.replacen("\"janus_metadata\":1", "\"janus_metadata\":999", 1);
        assert!(parse(&newer).unwrap_err().to_string().contains("newer"));
        assert!(parse("").is_err() && parse("{}").is_err());
    }
}
