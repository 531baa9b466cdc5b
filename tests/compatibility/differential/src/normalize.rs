//! Normalizes responses by removing what may differ between two correct clusters: generated ids,
//! the current time, free-text messages, and the order of unordered arrays.

use std::ops::Range;

use kafka::ErrorCode;
use serde_json::{Map, Value};

use crate::codec::{self, NO_UUID, number, text};

/// An id that no cluster has generated, which the workload sends to test the handling of unknown
/// ids.
pub(crate) const UNKNOWN_UUID: &str = "11111111-1111-1111-1111-111111111111";
pub(crate) const UNKNOWN_ID: i64 = 999_999_999;
/// The prefix of member ids that the workload chooses itself.
pub(crate) const CHOSEN_MEMBER: &str = "member";

/// Timestamps in this range (2023 to 2096) are assumed to come from a broker's clock, and are
/// normalized to "now". The timestamps that the workload generates lie outside this range.
const CURRENT_TIME_MS: Range<i64> = 1_700_000_000_000..4_000_000_000_000;
const IGNORED: [&str; 9] = [
    "ErrorMessage",
    "AcknowledgeErrorMessage",
    "BatchIndexErrorMessage",
    "Documentation",
    "ClusterId",
    "LogDir",
    "TotalBytes",
    "UsableBytes",
    "PartitionSize",
];
const ORDERED: [&str; 2] = ["Records", "Synonyms"];
/// The fields that identify an element of an unordered array in a response, such as a topic's name.
const IDENTITY: [&str; 15] = [
    "Name",
    "Topic",
    "TopicId",
    "GroupId",
    "TransactionalId",
    "ResourceName",
    "User",
    "Key",
    "MemberId",
    "Index",
    "Partition",
    "PartitionId",
    "PartitionIndex",
    "ResourceType",
    "ProducerId",
];

/// Normalizes the responses of one test case (the requests of one seed).
#[derive(Default)]
pub(crate) struct Normalizer {
    /// The name prefix of the topics, groups and other resources that the current test case
    /// creates.
    pub(crate) prefix: String,
    /// Generated ids in order of appearance, each with an alias such as `$topic0`.
    aliases: Vec<(Value, String)>,
}

impl Normalizer {
    pub(crate) fn new(seed: u64) -> Self {
        Self { prefix: format!("seed{seed}-"), aliases: Vec::new() }
    }

    /// Replaces the aliases in a recorded request, such as `$topic0`, with the ids that the cluster
    /// under test generated.
    pub(crate) fn resolve_aliases(&self, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|it| self.resolve_aliases(it)),
            Value::Object(fields) => fields.values_mut().for_each(|it| self.resolve_aliases(it)),
            Value::String(alias) => {
                if let Some((id, _)) = self.aliases.iter().find(|(_, it)| it == alias) {
                    *value = id.clone();
                }
            }
            _ => {}
        }
    }

    pub(crate) fn normalize(&mut self, field: &str, value: &mut Value) {
        match value {
            Value::Object(fields) => {
                trim_aborted_transactions(fields);
                simplify_acquired_records(fields);
                fields.retain(|name, _| !IGNORED.contains(&name.as_str()));
                fields.iter_mut().for_each(|(name, it)| self.normalize(name, it));
            }
            Value::Array(items) if ORDERED.contains(&field) => {
                items.iter_mut().for_each(|it| self.normalize(field, it));
            }
            Value::Array(items) => {
                items.retain(|it| !self.belongs_to_other_case(it));
                merge_repeated_topics(items);
                // Sort by name first, so that new topics get the same id aliases on both clusters.
                items.sort_by(|a, b| text(&a["Name"]).cmp(text(&b["Name"])));
                items.iter_mut().for_each(|it| self.normalize(field, it));
                if field == "Configs" {
                    *value = items.drain(..).map(|it| (text(&it["Name"]).to_owned(), it)).collect();
                } else if items.len() > 1 {
                    items.sort_by_cached_key(|it| {
                        (IDENTITY.map(|key| it.get(key).map(Value::to_string)), it.to_string())
                    });
                }
            }
            _ => {
                if let Some(replacement) = self.replacement(field, value) {
                    *value = replacement.into();
                }
            }
        }
    }

    fn belongs_to_other_case(&self, element: &Value) -> bool {
        let names = ["Name", "GroupId", "TransactionalId"].map(|it| text(&element[it]));
        names.iter().any(|it| it.starts_with("seed") && !it.starts_with(&self.prefix))
    }

    fn replacement(&mut self, field: &str, value: &Value) -> Option<String> {
        let (text, number) = (text(value), number(value));
        let kind = match field {
            "ErrorCode" | "PartitionErrorCode" | "AcknowledgeErrorCode" => {
                return Some(ErrorCode::from(number as i16).name().into());
            }
            _ if CURRENT_TIME_MS.contains(&number) => return Some("now".into()),
            "TopicId" if text != NO_UUID && text != UNKNOWN_UUID => "$topic",
            // Replace generated producer ids with aliases. Leave 0 unchanged: it is the default of
            // some fields, and `Session::open` uses it up so that no test producer gets it.
            "ProducerId" if number > 0 && number != UNKNOWN_ID => "$producer",
            "SessionId" if number != 0 && number != UNKNOWN_ID => "$session",
            "MemberId" | "Leader" if !text.is_empty() && !text.starts_with(CHOSEN_MEMBER) => {
                "$member"
            }
            _ => return None,
        };
        let same_kind = self.aliases.iter().filter(|(_, alias)| alias.starts_with(kind));
        if let Some((_, alias)) = same_kind.clone().find(|(id, _)| id == value) {
            return Some(alias.clone());
        }
        let alias = format!("{kind}{}", same_kind.count());
        self.aliases.push((value.clone(), alias.clone()));
        Some(alias)
    }
}

/// Merges the entries of one topic: a broker may list its partitions under one entry or several.
fn merge_repeated_topics(items: &mut Vec<Value>) {
    let is_topic = |it: &Value| {
        it.as_object().is_some_and(|it| it.len() == 2 && it.contains_key("Partitions"))
    };
    if items.len() < 2 || !items.iter().all(is_topic) {
        return;
    }
    let topic = |it: &Value| ["Name", "Topic", "TopicId"].map(|key| text(&it[key])).concat();
    items.sort_by_key(topic);
    items.dedup_by(|next, kept| {
        let same = topic(next) == topic(kept);
        if same {
            kept["Partitions"] =
                [codec::items(&kept["Partitions"]), codec::items(&next["Partitions"])]
                    .concat()
                    .into();
        }
        same
    });
}

/// Drops aborted transactions that start after the returned records. Listing them is optional.
fn trim_aborted_transactions(partition: &mut Map<String, Value>) {
    let last_batch = partition.get("Records").and_then(|it| codec::items(it).last());
    let last_offset = last_batch.map_or(-1, |it| number(&it["LastOffset"]));
    if let Some(Value::Array(aborted)) = partition.get_mut("AbortedTransactions") {
        aborted.retain(|it| number(&it["FirstOffset"]) <= last_offset);
    }
}

/// Joins adjacent acquired ranges, and drops the batches without an acquired record.
fn simplify_acquired_records(partition: &mut Map<String, Value>) {
    let Some(Value::Array(acquired)) = partition.get_mut("AcquiredRecords") else { return };
    acquired.sort_by_key(|it| number(&it["FirstOffset"]));
    acquired.dedup_by(|next, kept| {
        let continues = next["DeliveryCount"] == kept["DeliveryCount"]
            && number(&next["FirstOffset"]) == number(&kept["LastOffset"]) + 1;
        if continues {
            kept["LastOffset"] = next["LastOffset"].clone();
        }
        continues
    });
    let acquired = acquired.clone();
    if let Some(Value::Array(batches)) = partition.get_mut("Records") {
        batches.retain(|batch| {
            acquired.iter().any(|it| {
                number(&it["FirstOffset"]) <= number(&batch["LastOffset"])
                    && number(&batch["BaseOffset"]) <= number(&it["LastOffset"])
            })
        });
    }
}
