//! Recognizes the application's client library.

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
