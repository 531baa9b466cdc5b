//! JanusStrays, a Janus-specific API for managing strays. Its messages are JSON in a Kafka frame,
//! so that a tool needs only a bootstrap address.
//!
//! ApiVersions does not list this API. Every broker that lists the feature `janus.version` supports
//! it.

use kafka::{ApiKey, Request, json_message};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::expiry::{ExpiryProposal, ExpiryVote};
use crate::report::{BrokerStorageReport, StrayId};
use crate::verification::{Verdict, VerifyRequest};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StraysRequest {
    List,
    /// Requests the same report as `List`, with only a count of the strays.
    Status,
    Delete(StrayId),
    /// Resumes a follower that stopped replicating because its leader lacks committed records. The
    /// follower first moves those records to a stray.
    Resume {
        topic_id: Uuid,
        partition: i32,
    },
    /// Designates a stray as a partition's log in `topic`, which is about to be created.
    Adopt {
        stray: StrayId,
        topic: String,
        topic_id: Uuid,
    },
    /// Creates the topic's partitions that are missing from the cluster metadata. `replicas[i]`
    /// lists the brokers of partition `i`.
    Create {
        topic: String,
        topic_id: Uuid,
        replicas: Vec<Vec<i32>>,
    },
    /// Makes the broker the leader of an existing partition, and replaces the partition's records.
    /// They come from `stray` or, if that is `None`, from the broker's follower replica that has
    /// stopped replicating.
    Replace {
        topic_id: Uuid,
        partition: i32,
        stray: Option<StrayId>,
    },
    /// Asks whether the broker's replica has records that the sender has retired.
    Verify(VerifyRequest),
    /// Asks whether records have expired on the broker's followers of the sender's partitions.
    Expire(Vec<ExpiryProposal>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StraysResponse {
    pub error: Option<String>,
    /// The broker's report, filled only in responses to `List` and `Status`.
    pub report: BrokerStorageReport,
    /// The response to `Verify`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<Verdict>,
    /// The response to `Expire`, in the order of its proposals.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub votes: Vec<Option<ExpiryVote>>,
}

impl Request for StraysRequest {
    type Response = StraysResponse;
}

// Limit requests to 1 MiB: the largest carries the replica assignment of one topic.
json_message!(StraysRequest, ApiKey::JanusStrays, 1 << 20);
json_message!(StraysResponse, ApiKey::JanusStrays, 256 << 20);
