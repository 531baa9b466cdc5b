//! `janus metadata export`: one line that says what it is, then one record a line, as JSON.
//!
//! Where the metadata is kept is no part of it: the same cluster exports the same in both modes.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use metadata::{ClusterImage, ControllerEpoch, Position, Record};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::arguments::Common;
use crate::commands::voters::Controllers;
use crate::output::print;

const FORMAT: u32 = 1;

/// Export cluster metadata: topics, partitions, configuration and registrations, without topic data
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus metadata export cluster.json")]
pub(crate) struct MetadataExportCommand {
    /// Output file [default: stdout]
    file: Option<PathBuf>,
}

/// The first line.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Header {
    /// The format of the file.
    janus_metadata: u32,
    pub(crate) cluster_id: String,
    /// Where the cluster was: (generation, term) and offset.
    generation: u32,
    term: u64,
    offset: u64,
    /// Of all that follows; the same in both modes.
    hash: String,
}

impl Header {
    /// How new the export is.
    pub(crate) fn position(&self) -> Position {
        let epoch = ControllerEpoch { generation: self.generation, term: self.term };
        Position { epoch, offset: self.offset }
    }
}

impl MetadataExportCommand {
    pub(super) async fn run(self, common: &Common) -> Result<()> {
        let controllers = Controllers::with_active(common).await?;
        let known = super::fetch(&controllers).await?;
        let epoch = known.epoch.unwrap_or_default();
        let header = Header {
            janus_metadata: FORMAT,
            cluster_id: controllers.cluster_id.clone(),
            generation: epoch.generation,
            term: epoch.term,
            offset: known.offset,
            hash: known.image.hash(),
        };
        let text = render(&header, &known.image);
        let Some(path) = self.file else { return Ok(print(&text)?) };
        // A reader finds the file as it was, or whole.
        let draft = path.with_added_extension("new");
        let written = fs::write(&draft, &text).and_then(|()| fs::rename(&draft, &path));
        written.with_context(|| format!("write {}", path.display()))?;
        let (file, topics) = (path.display().to_string(), known.image.topics.len());
        let document = json!({ "file": file, "hash": header.hash, "topics": topics });
        Ok(common.output().say(&document, || format!("exported {topics} topics to {file}"))?)
    }
}

/// Everything but where the metadata is kept.
pub(super) fn records(image: &ClusterImage) -> impl Iterator<Item = Record> {
    let records = image.records().into_iter();
    records.filter(|record| !matches!(record, Record::Mode(_) | Record::Copied(_)))
}

fn render(header: &Header, image: &ClusterImage) -> String {
    let mut text = serde_json::to_string(header).expect("a header is JSON") + "\n";
    for record in records(image) {
        let record = serde_json::to_string(&record).expect("a record is JSON");
        writeln!(text, "{record}").expect("a string takes everything");
    }
    text
}

/// Reads an export, and makes sure that it is whole.
pub(crate) fn read(path: &Path) -> Result<(Header, ClusterImage)> {
    let name = path.display();
    let text = fs::read_to_string(path).with_context(|| format!("read {name}"))?;
    parse(&text).with_context(|| format!("{name} is no export that can be used"))
}

fn parse(text: &str) -> Result<(Header, ClusterImage)> {
    let mut lines = text.lines().enumerate();
    let (_, first) = lines.next().context("it is empty")?;
    let header: Header =
        serde_json::from_str(first).context("line 1 is not that of `janus metadata export`")?;
    if header.janus_metadata > FORMAT {
        bail!("it has format {}, newer than this janus knows ({FORMAT})", header.janus_metadata);
    }
    let mut image = ClusterImage::default();
    for (number, line) in lines {
        let record = serde_json::from_str(line).with_context(|| format!("line {}", number + 1))?;
        image.apply(&record);
    }
    if image.hash() != header.hash {
        bail!("it was cut off or changed: its hash is not the one in line 1");
    }
    Ok((header, image))
}

#[cfg(test)]
mod tests {
    use metadata::contract::partition;
    use metadata::{Cluster, Config, ConfigResource, Topic};

    use super::*;

    #[test]
    fn what_is_exported_is_read_again_and_damage_is_noticed() {
        let values = [("retention.ms".to_owned(), "7 \"days\"\n".to_owned())].into();
        let image = ClusterImage::from_records(&[
            Record::Cluster(Cluster { id: "id".into() }),
            Record::from(partition("orders", 0, &[1, 2])),
            Record::Topic(Topic { name: "orders".into(), id: uuid::Uuid::nil(), partitions: 1 }),
            Record::Config(Config { resource: ConfigResource::Topic("orders".into()), values }),
        ]);
        let header = Header {
            janus_metadata: FORMAT,
            cluster_id: "id".into(),
            generation: 1,
            term: 2,
            offset: 3,
            hash: image.hash(),
        };
        let mut prepared = image.clone();
        prepared.apply(&Record::Copied(Position::default()));
        let text = render(&header, &prepared);
        assert_eq!(parse(&text).unwrap(), (header, image));

        let cut = text.lines().take(4).collect::<Vec<_>>().join("\n");
        assert!(parse(&cut).unwrap_err().to_string().contains("cut off"));
        let newer = text.replacen("\"janus_metadata\":1", "\"janus_metadata\":2", 1);
        assert!(parse(&newer).unwrap_err().to_string().contains("newer"));
        assert!(parse("").is_err() && parse("{}").is_err());
    }
}
