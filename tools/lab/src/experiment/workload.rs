//! The `[load]` section: the test topic and its clients.

use rdkafka::ClientConfig;
use serde::{Deserialize, Serialize};

use super::file::{some_within, within};
use super::properties::{Acks, Properties};

/// The client properties that an experiment may not set because the lab controls them, each with
/// the explanation for the error message.
const RESERVED: [(&str, &str); 5] = [
    ("delivery.report.only.error", "the checker needs every acknowledgement"),
    ("bootstrap.servers", "use --beside to test another cluster"),
    ("metadata.broker.list", "use --beside to test another cluster"),
    ("group.id", "each repeat has its own group"),
    ("transactional.id", "set load.transaction_ms instead"),
];

/// Whether a client property holds a credential.
pub(super) fn is_secret(key: &str) -> bool {
    [".password", ".secret", ".key.pem", ".oauthbearer.config"].iter().any(|it| key.ends_with(it))
}

/// A preset of client timeouts and backoffs. Client properties that the experiment sets explicitly
/// override the preset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientProfile {
    /// librdkafka's timeouts and backoffs, as in an application that sets none.
    Default,
    /// Short timeouts and backoffs, so that a stall reflects the cluster's recovery rather than the
    /// client's.
    #[default]
    Tuned,
}

/// The delivery guarantee that a run must meet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeliveryGuarantee {
    /// Each record is stored once.
    #[default]
    ExactlyOnce,
    /// Duplicates are counted, but do not fail a run.
    AtLeastOnce,
}

/// The client workload. Producers send on a fixed schedule.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct WorkloadConfig {
    /// The partition count of the test topic.
    #[serde(deserialize_with = "within::<_, 1, 1000>")]
    pub partitions: u32,
    /// The topic's replication factor. Defaults to 3, or to the number of brokers if that is lower.
    #[serde(deserialize_with = "some_within::<_, 1, 100>")]
    pub replication_factor: Option<u32>,
    /// Records per second per partition.
    #[serde(deserialize_with = "within::<_, 1, 100_000>")]
    pub rate: u32,
    /// The size of each record's value.
    #[serde(deserialize_with = "within::<_, 32, 1_000_000>")]
    pub bytes: u32,
    /// The number of standalone consumers, each of which reads every partition.
    #[serde(deserialize_with = "within::<_, 1, 10>")]
    pub readers: u32,
    /// The number of members in the workload's consumer group.
    #[serde(deserialize_with = "within::<_, 0, 10>")]
    pub members: u32,
    /// The interval at which each producer ends a transaction, in milliseconds. 0 disables
    /// transactions.
    #[serde(deserialize_with = "within::<_, 0, 10_000>")]
    pub transaction_ms: u32,
    /// The producers' `acks`. `None` means `all`.
    pub acks: Option<Acks>,
    /// The producers' `enable.idempotence`. If `None`, it is enabled when `acks=all`.
    pub idempotence: Option<bool>,
    /// Whether duplicates fail a run.
    pub guarantee: DeliveryGuarantee,
    /// The preset of client timeouts and backoffs. Client properties that the experiment sets
    /// explicitly override the preset.
    pub profile: ClientProfile,
    /// The configuration of the test topic.
    pub topic: Properties,
    /// Properties of producers and consumers.
    pub client: Properties,
    /// Properties of producers. They override `client`.
    pub producer: Properties,
    /// Properties of consumers. They override `client`.
    pub consumer: Properties,
}

impl Default for WorkloadConfig {
    fn default() -> Self {
        Self {
            partitions: 12,
            replication_factor: None,
            rate: 100,
            bytes: 200,
            readers: 1,
            members: 2,
            transaction_ms: 0,
            acks: None,
            idempotence: None,
            guarantee: DeliveryGuarantee::default(),
            profile: ClientProfile::default(),
            topic: Properties::default(),
            client: Properties::default(),
            producer: Properties::default(),
            consumer: Properties::default(),
        }
    }
}

impl WorkloadConfig {
    /// The acknowledgement that producers wait for.
    pub fn acks(&self) -> Acks {
        self.acks.unwrap_or(Acks::All)
    }

    /// Whether producers are idempotent.
    pub fn is_idempotent(&self) -> bool {
        self.idempotence.unwrap_or(self.acks() == Acks::All)
    }

    /// The producer properties that the experiment sets. A later entry overrides an earlier one.
    pub fn producer_properties(&self) -> Vec<(String, String)> {
        let guarantees = vec![
            ("acks".to_owned(), self.acks().to_string()),
            ("enable.idempotence".to_owned(), self.is_idempotent().to_string()),
        ];
        [guarantees, self.client.pairs(), self.producer.pairs()].concat()
    }

    /// The consumer properties that the experiment sets. A later entry overrides an earlier one.
    pub fn consumer_properties(&self) -> Vec<(String, String)> {
        [self.client.pairs(), self.consumer.pairs()].concat()
    }

    /// Validates the `[load]` section, after moving `acks` and `enable.idempotence` from the client
    /// properties to their own fields. An error holds the invalid key and the reason.
    pub(super) fn normalize_and_validate(&mut self) -> Result<(), (String, String)> {
        let wrong = |key: &str, reason: &str| (key.to_owned(), reason.to_owned());
        for Properties(properties) in [&mut self.client, &mut self.producer] {
            // Look for `acks` under all of its librdkafka aliases, including those with the
            // `topic.` prefix that librdkafka accepts for topic properties.
            for key in
                ["acks", "request.required.acks", "topic.acks", "topic.request.required.acks"]
            {
                let Some(text) = properties.remove(key) else { continue };
                let acks = Acks::parse(&text).map_err(|reason| wrong(key, &reason))?;
                if self.acks.replace(acks).is_some_and(|other| other != acks) {
                    return Err(wrong(key, "acks is set twice, to different values"));
                }
            }
            let key = "enable.idempotence";
            let Some(text) = properties.remove(key) else { continue };
            let enabled =
                text.parse().map_err(|_| wrong(key, "enable.idempotence must be true or false"))?;
            if self.idempotence.replace(enabled).is_some_and(|other| other != enabled) {
                return Err(wrong(key, "idempotence is set twice, to different values"));
            }
        }
        if self.is_idempotent() && self.acks() != Acks::All {
            return Err(wrong("idempotence", "idempotence requires acks = \"all\""));
        }
        if self.transaction_ms > 0 && !self.is_idempotent() {
            let reason = "transactions require idempotence and acks = \"all\"";
            return Err(wrong("transaction_ms", reason));
        }
        for (key, value) in
            [&self.client, &self.producer, &self.consumer].map(|it| &it.0).into_iter().flatten()
        {
            if let Some((_, advice)) = RESERVED.iter().find(|(name, _)| name == key) {
                return Err(wrong(key, &format!("the lab sets {key} itself; {advice}")));
            }
            if is_secret(key) {
                let reason = format!("reports would show {key}; put it in --command-config");
                return Err(wrong(key, &reason));
            }
            if let Err(error) = ClientConfig::new().set(key, value).create_native_config() {
                let why = match error {
                    rdkafka::error::KafkaError::ClientConfig(_, description, ..) => description,
                    other => other.to_string(),
                };
                return Err(wrong(key, &format!("{why}; clients take librdkafka's properties")));
            }
        }
        Ok(())
    }
}
