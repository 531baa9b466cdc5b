//! Recognizes the application's client library, and words remedies in that library's settings.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Library {
    Java,
    /// Also its bindings for Python, Go, .NET, Node.js and Rust.
    Librdkafka,
    Kafkajs,
    KafkaGo,
    FranzGo,
    Sarama,
    Aiokafka,
    KafkaPython,
}

/// Parts of the libraries' software names and default client IDs.
const NAMES: [(&str, Library); 11] = [
    ("apache-kafka-java", Library::Java),
    ("rdkafka", Library::Librdkafka),
    ("confluent-kafka", Library::Librdkafka),
    ("kcat", Library::Librdkafka),
    ("kafkajs", Library::Kafkajs),
    ("kafka-go", Library::KafkaGo),
    ("kgo", Library::FranzGo),
    ("franz-go", Library::FranzGo),
    ("sarama", Library::Sarama),
    ("aiokafka", Library::Aiokafka),
    ("kafka-python", Library::KafkaPython),
];

/// What to do in one library, for each mistake that has a setting.
pub(crate) struct Remedies {
    pub idempotence: &'static str,
    pub acks: &'static str,
    pub retries: &'static str,
    pub request_timeout: &'static str,
    pub earliest: &'static str,
    pub read_committed: &'static str,
    pub commit_after_processing: &'static str,
    pub transactions: &'static str,
    pub offsets_in_transaction: &'static str,
}

/// Kafka's own names, for an unknown library.
const KAFKA: Remedies = Remedies {
    idempotence: "set enable.idempotence=true",
    acks: "set acks=all",
    retries: "raise retries and delivery.timeout.ms",
    request_timeout: "lower request.timeout.ms (socket.timeout.ms in librdkafka)",
    earliest: "set auto.offset.reset=earliest",
    read_committed: "set isolation.level=read_committed",
    commit_after_processing: "set enable.auto.commit=false, and commit after processing",
    transactions: "set transactional.id",
    offsets_in_transaction: "set enable.auto.commit=false, and call sendOffsetsToTransaction",
};

const JAVA: Remedies = Remedies { request_timeout: "lower request.timeout.ms", ..KAFKA };

const LIBRDKAFKA: Remedies = Remedies {
    request_timeout: "lower socket.timeout.ms",
    offsets_in_transaction: "set enable.auto.commit=false, and call send_offsets_to_transaction",
    ..KAFKA
};

const KAFKAJS: Remedies = Remedies {
    idempotence: "create the producer with idempotent: true and maxInFlightRequests: 1",
    acks: "send with acks: -1",
    retries: "raise retry.retries",
    request_timeout: "lower requestTimeout and metadataMaxAge",
    earliest: "subscribe with fromBeginning: true",
    read_committed: "create the consumer with readUncommitted: false",
    commit_after_processing: "await the output before the handler returns or calls commitOffsets",
    transactions: "set transactionalId",
    offsets_in_transaction: "run with autoCommit: false, and call transaction.sendOffsets",
};

const KAFKA_GO: Remedies = Remedies {
    idempotence: "kafka-go has no idempotent producer, so make the consumers tolerate duplicates",
    acks: "set RequiredAcks: kafka.RequireAll",
    retries: "raise MaxAttempts",
    request_timeout: "lower WriteTimeout and ReadTimeout",
    earliest: "set StartOffset: kafka.FirstOffset",
    read_committed: "use a library that drops aborted records, which kafka-go does not",
    commit_after_processing: "replace ReadMessage with FetchMessage, and call CommitMessages after processing",
    transactions: "kafka-go has no transactions, so make the consumers tolerate duplicates",
    offsets_in_transaction: "commit the offsets with TxnOffsetCommit",
};

const FRANZ_GO: Remedies = Remedies {
    idempotence: "remove kgo.DisableIdempotentWrite",
    acks: "set kgo.RequiredAcks(kgo.AllISRAcks())",
    retries: "raise kgo.RecordRetries and kgo.RecordDeliveryTimeout",
    request_timeout: "lower kgo.ProduceRequestTimeout and kgo.RequestTimeoutOverhead",
    earliest: "set kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())",
    read_committed: "set kgo.FetchIsolationLevel(kgo.ReadCommitted())",
    commit_after_processing: "set kgo.DisableAutoCommit, and call CommitRecords after processing",
    transactions: "set kgo.TransactionalID",
    offsets_in_transaction: "use a kgo.GroupTransactSession",
};

const SARAMA: Remedies = Remedies {
    idempotence: "set Producer.Idempotent = true and Net.MaxOpenRequests = 1",
    acks: "set Producer.RequiredAcks = sarama.WaitForAll",
    retries: "raise Producer.Retry.Max and Producer.Retry.Backoff",
    request_timeout: "lower Net.ReadTimeout",
    earliest: "set Consumer.Offsets.Initial = sarama.OffsetOldest",
    read_committed: "set Consumer.IsolationLevel = sarama.ReadCommitted",
    commit_after_processing: "call MarkMessage only after the output is acknowledged",
    transactions: "set Producer.Transaction.ID",
    offsets_in_transaction: "replace MarkMessage with AddMessageToTxn",
};

const KAFKA_PYTHON: Remedies = Remedies {
    idempotence: "set enable_idempotence=True",
    acks: "set acks='all'",
    retries: "raise retries and delivery_timeout_ms",
    request_timeout: "lower request_timeout_ms",
    earliest: "set auto_offset_reset='earliest'",
    read_committed: "set isolation_level='read_committed'",
    commit_after_processing: "set enable_auto_commit=False, and commit after processing",
    transactions: "set transactional_id",
    offsets_in_transaction: "set enable_auto_commit=False, and call send_offsets_to_transaction",
};

const AIOKAFKA: Remedies = Remedies {
    retries: "set enable_idempotence=True, which retries without a limit",
    ..KAFKA_PYTHON
};

impl Library {
    /// Recognizes a library by the first request of a connection. `api_versions` is that request's
    /// version and software name, if it is an ApiVersions request.
    pub(crate) fn recognize(client_id: &str, api_versions: Option<(i16, &str)>) -> Option<Self> {
        let named = |text: &str| NAMES.iter().find(|it| text.contains(it.0)).map(|it| it.1);
        match api_versions {
            Some((3.., software)) => named(software),
            // Of the libraries that send no software name, only KafkaJS begins with version 2, and
            // only kafka-go has no default client ID.
            Some((2, _)) => named(client_id).or(Some(Self::Kafkajs)),
            Some(_) if client_id.is_empty() => Some(Self::KafkaGo),
            _ => named(client_id),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Java => "the Java client",
            Self::Librdkafka => "librdkafka",
            Self::Kafkajs => "KafkaJS",
            Self::KafkaGo => "kafka-go",
            Self::FranzGo => "franz-go",
            Self::Sarama => "Sarama",
            Self::Aiokafka => "aiokafka",
            Self::KafkaPython => "kafka-python",
        }
    }
}

pub(crate) fn remedies(library: Option<Library>) -> Remedies {
    match library {
        None => KAFKA,
        Some(Library::Java) => JAVA,
        Some(Library::Librdkafka) => LIBRDKAFKA,
        Some(Library::Kafkajs) => KAFKAJS,
        Some(Library::KafkaGo) => KAFKA_GO,
        Some(Library::FranzGo) => FRANZ_GO,
        Some(Library::Sarama) => SARAMA,
        Some(Library::Aiokafka) => AIOKAFKA,
        Some(Library::KafkaPython) => KAFKA_PYTHON,
    }
}

#[cfg(test)]
mod tests {
    use super::Library::*;
    use super::*;

    #[test]
    fn a_software_name_outranks_the_client_id() {
        for (client_id, api_versions, library) in [
            ("sarama-migration", Some((4, "apache-kafka-java")), Some(Java)),
            ("billing", Some((3, "confluent-kafka-go")), Some(Librdkafka)),
            ("rdkafka", Some((3, "a new library")), None),
            ("billing", Some((2, "")), Some(Kafkajs)),
            ("", Some((0, "")), Some(KafkaGo)),
            ("aiokafka-producer-1", None, Some(Aiokafka)),
            ("billing", Some((0, "")), None),
        ] {
            assert_eq!(Library::recognize(client_id, api_versions), library, "{client_id}");
        }
    }
}
