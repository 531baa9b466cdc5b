//! JanusTier, a Janus-specific API through which `janus tier` asks the brokers about tiered storage.
//! Its messages are JSON in a Kafka frame, and ApiVersions does not list it.
//!
//! A request that reads the bucket does a bounded part of the work, and says where to continue.

use std::collections::BTreeMap;

use kafka::{ApiKey, Request, json_message};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TierRequest {
    Status,
    /// Reads the objects of a tier from `offset` on. Any broker can.
    Verify {
        tier: Uuid,
        offset: i64,
    },
    /// Lists the tiers in the bucket whose ids are above `after`.
    Survey {
        after: Option<Uuid>,
    },
    /// Asks what [`Self::Claim`] would do to the tiers that the broker leads.
    PreviewClaim {
        after: Option<Uuid>,
    },
    /// Takes the bucket over. The response takes up to a minute.
    Claim,
    Attach(Attachment),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TierResponse {
    Failed {
        error_code: i16,
        message: String,
    },
    Status(Report),
    Verified(Verified),
    Survey(Survey),
    ClaimPreview(ClaimPreview),
    /// False if the bucket was already this cluster's.
    Claimed(bool),
    Attached,
}

/// The offsets from `start` up to, and not including, `end`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offsets {
    pub start: i64,
    pub end: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub broker_id: i32,
    /// `None` if the broker has no `janus.remote.url`.
    pub bucket: Option<BucketStatus>,
    /// Every tier and every partition that is to get one, so that a silent leader is noticed.
    pub tiers: Vec<TierStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketStatus {
    pub url: String,
    /// Whether the broker may write.
    pub is_owned: bool,
    pub problem: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierStatus {
    /// `None` until the leader has created the tier.
    pub id: Option<Uuid>,
    /// `None` if the topic does not exist.
    pub topic: Option<String>,
    pub topic_id: Uuid,
    pub partition: i32,
    /// `pending`, `active`, `unverified`, `stray` or `deleted`.
    pub state: String,
    pub offsets: Offsets,
    pub size_bytes: u64,
    pub leader: Option<LeaderStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderStatus {
    pub broker_id: i32,
    /// The offsets on its disk. `None` if the log cannot be read.
    pub local: Option<Offsets>,
    pub local_bytes: u64,
    /// The part of `local_bytes` that the tier lacks.
    pub untiered_bytes: u64,
    /// Whether the topic's settings allow uploads.
    pub uploads: bool,
    pub is_overdue: bool,
    /// Why the last upload, verification or read has failed.
    pub problem: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    /// `None` at the end of the tier.
    pub next_offset: Option<i64>,
    pub losses: Vec<Loss>,
}

/// Offsets whose records are missing or corrupt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub offsets: Offsets,
    pub cause: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    pub tiers: Vec<StoredTier>,
    /// The `after` of the next request. `None` at the end.
    pub next: Option<Uuid>,
}

/// A tier in the bucket, as its newest manifest describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTier {
    pub id: Uuid,
    /// The tier's record in this cluster's metadata, if it has one.
    pub recorded: Option<TierStatus>,
    /// Why there is no manifest. The remaining fields are empty then.
    pub problem: Option<String>,
    pub topic: String,
    pub topic_id: Uuid,
    pub partition: i32,
    /// How many partitions the topic had.
    pub partitions: i32,
    pub offsets: Offsets,
    pub size_bytes: u64,
    pub uploaded_ms: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimPreview {
    /// Whether the bucket is this cluster's, so that a claim does nothing.
    pub is_owned: bool,
    /// The cluster id in the key `owner`.
    pub owner: Option<String>,
    pub effects: Vec<ClaimEffect>,
    /// The `after` of the next request. `None` at the end.
    pub next: Option<Uuid>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimEffect {
    pub id: Uuid,
    pub topic: String,
    pub partition: i32,
    /// The offsets of the leader's log.
    pub local: Offsets,
    /// The offsets that the bucket has. `None` if it has no manifest of the tier.
    pub stored: Option<Offsets>,
    /// The offsets that were tiered, and are now neither in the bucket nor in the leader's log.
    pub lost: Offsets,
    /// Whether the logs would become strays.
    pub displaces_log: bool,
    /// Retention would then delete the offsets below this one.
    pub retained_from: i64,
}

/// A new topic that continues tiers of the bucket. Its retention is unlimited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub topic: String,
    pub partitions: i32,
    /// -1 for the default.
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
    /// The tier of each partition that has one.
    pub tiers: Vec<(i32, Uuid)>,
}

impl Attachment {
    /// These replace `configs`, so that nothing in the topic expires.
    pub const FIXED_CONFIGS: [(&str, &str); 4] = [
        ("remote.storage.enable", "true"),
        ("cleanup.policy", "delete"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
    ];
}

impl Request for TierRequest {
    type Response = TierResponse;
}

// The largest request names the tiers of one topic.
json_message!(TierRequest, ApiKey::JanusTier, 8 << 20);
json_message!(TierResponse, ApiKey::JanusTier, 256 << 20);
