//! Finds the records and committed offsets of a backup that are past their retention.
//!
//! Every estimate errs towards an earlier expiration, because that only keeps more: the shortest
//! retention of any broker counts, a segment is as old as the last batches of its pieces, and an offset
//! as old as its commit.

use std::collections::{BTreeMap, BTreeSet};

use config::{Settings, TopicSettings, setting};
use metadata::{ClusterImage, ConfigResource, TopicPartition};
use records::{BatchHeader, HEADER_BYTES};
use serde::Serialize;

use crate::catalog::Run;
use crate::choice::{Choice, Selection};
use crate::error::Result;
use crate::manifest::{BatchIdentity, Piece, RetentionDefaults, SavedFile};
use crate::offsets;
use crate::set::BackupSet;

const SETTINGS_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Expiring {
    /// For each topic and partition, the first offset that has expired, and the first that has not.
    pub records: BTreeMap<String, BTreeMap<i32, (i64, i64)>>,
    /// For each group, the topics in which it has expired offsets.
    pub offsets: BTreeMap<String, BTreeSet<String>>,
    /// The Unix time at which the first record or offset expires.
    #[serde(skip)]
    pub(crate) first_ms: Option<i64>,
}

impl Expiring {
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.offsets.is_empty()
    }

    /// `broker` has the settings of this machine's broker.
    pub(crate) fn of_cluster(
        selection: &Selection<'_>,
        broker: Option<&Settings>,
        now_ms: i64,
    ) -> Result<Self> {
        let (set, mut expiring) = (selection.set, Self::default());
        let mut defaults =
            BTreeSet::from_iter(set.newest_runs().flat_map(|it| saved_defaults(set, it)));
        defaults.extend(broker.map(|it| retention_defaults(it, &set.image, it.node_id())));
        for (id, choice) in &selection.choices {
            if let Some(retention_ms) = shortest_retention_ms(&set.image, id, &defaults) {
                expiring.add_records(set, id, choice, retention_ms, now_ms);
            }
        }
        let retention_ms = defaults.iter().map(|it| it.offsets_ms).min().unwrap_or(i64::MAX);
        offsets::read_all(selection, |saved| {
            let end_ms = Some(saved.value.expire_timestamp).filter(|it| *it >= 0);
            let end_ms =
                end_ms.unwrap_or(saved.value.commit_timestamp.saturating_add(retention_ms));
            if set.image.topics.contains_key(&saved.partition.topic)
                && expiring.note(end_ms, now_ms)
            {
                let topics = expiring.offsets.entry(saved.group).or_default();
                topics.insert(saved.partition.topic.to_string());
            }
        })?;
        Ok(expiring)
    }

    /// Retention deletes whole segments, in their order.
    pub(crate) fn add_records(
        &mut self,
        set: &BackupSet,
        id: &TopicPartition,
        choice: &Choice<'_>,
        retention_ms: i64,
        now_ms: i64,
    ) {
        let mut kept_from = choice.start_offset;
        for segment in &choice.copy.log.segments {
            let end = segment.pieces.last().map(|it| it.last_batch.next_offset);
            let Some(end) = end.filter(|it| *it > choice.start_offset) else { continue };
            let times = segment.pieces.iter().filter_map(|it| last_timestamp(set, choice, it));
            match times.max() {
                // Without timestamps, a segment is as new as its restored file.
                Some(..0) => break,
                Some(time_ms) if !self.note(time_ms.saturating_add(retention_ms), now_ms) => break,
                Some(_) => kept_from = end,
                None => {}
            }
        }
        if kept_from > choice.start_offset {
            let topic = self.records.entry(id.topic.to_string()).or_default();
            topic.insert(id.partition, (choice.start_offset, kept_from));
        }
    }

    /// Returns whether `end_ms` has passed.
    fn note(&mut self, end_ms: i64, now_ms: i64) -> bool {
        self.first_ms = Some(self.first_ms.map_or(end_ms, |it| it.min(end_ms)));
        end_ms <= now_ms
    }
}

/// Reads only the header of the piece's last batch, in its own part or in any other.
fn last_timestamp(set: &BackupSet, choice: &Choice<'_>, piece: &Piece) -> Option<i64> {
    if piece.last_timestamp.is_some() {
        return piece.last_timestamp;
    }
    let position = piece.object.bytes.checked_sub(piece.last_batch.bytes)?;
    let parts = &set.store.parts;
    [&parts[choice.copy.run.part]].into_iter().chain(parts).find_map(|part| {
        let header: [u8; HEADER_BYTES] = part.objects.peek(&piece.object, position)?;
        let header = BatchHeader::parse(&header).ok()?;
        (BatchIdentity::of(&header) == piece.last_batch).then_some(header.max_timestamp)
    })
}

fn shortest_retention_ms(
    image: &ClusterImage,
    id: &TopicPartition,
    defaults: &BTreeSet<RetentionDefaults>,
) -> Option<i64> {
    if image.mirror_of(&id.topic).is_some_and(|it| !it.state.is_promoted()) {
        return None;
    }
    let overrides = config_of(image, ConfigResource::Topic(id.topic.clone()));
    let own = TopicSettings::resolve(&Settings::default(), &overrides);
    let retention_ms = |it: &RetentionDefaults| {
        let deletes =
            if overrides.contains_key("cleanup.policy") { own.delete } else { it.deletes };
        let ms =
            if overrides.contains_key("retention.ms") { own.retention_ms } else { it.records_ms };
        (deletes && ms >= 0).then_some(ms)
    };
    defaults.iter().filter_map(retention_ms).min()
}

pub(crate) fn config_of(
    image: &ClusterImage,
    resource: ConfigResource,
) -> BTreeMap<String, String> {
    image.configs.get(&resource).map(|it| (**it).clone()).unwrap_or_default()
}

/// What broker `id` applies, with its static `settings` and the dynamic ones of `image`.
pub(crate) fn retention_defaults(
    settings: &Settings,
    image: &ClusterImage,
    id: i32,
) -> RetentionDefaults {
    let settings = metadata::deletion_defaults::broker_settings(settings, image, id);
    let topic = TopicSettings::resolve(&settings, &BTreeMap::new());
    RetentionDefaults {
        deletes: topic.delete,
        records_ms: topic.retention_ms,
        offsets_ms: i64::from(settings.get(setting!("offsets.retention.minutes"))) * 60_000,
    }
}

/// The defaults of a run's broker. If the run does not state them, they come from its saved file.
fn saved_defaults(set: &BackupSet, run: &Run) -> Option<RetentionDefaults> {
    if let Some(stated) = run.manifest.broker.as_ref()?.retention {
        return Some(stated);
    }
    let name = set.store.parts[run.part].name();
    let id: i32 = name.strip_prefix("broker-")?.parse().ok()?;
    let parse = |file: &SavedFile| {
        let text = set.store.find(run.part, &file.object).ok()?.read(&file.object).ok()?;
        let settings = Settings::for_another_machine(str::from_utf8(&text).ok()?, "", &[]).ok()?;
        (settings.node_id() == id).then_some(settings)
    };
    let mut files = run.manifest.files.iter().filter(|it| {
        it.object.bytes <= SETTINGS_BYTES_MAX && it.path.extension() == Some("properties".as_ref())
    });
    Some(retention_defaults(&files.find_map(parse).unwrap_or_default(), &set.image, id))
}
