//! Admin requests for topics, partitions and the cluster.

use anyhow::Result;
use serde_json::{Value, json};

use super::{TIMEOUT_MS, Workload};

impl Workload<'_> {
    pub(super) fn send_random_topic_request(&mut self) -> Result<()> {
        let (api, body) = match self.random_below(18) {
            0..3 => ("CreateTopics", self.create_topics_body()),
            3 => ("DeleteTopics", self.delete_topics_body()),
            4 | 5 => ("CreatePartitions", self.create_partitions_body()),
            6 | 7 => ("DeleteRecords", self.delete_records_body()),
            8..11 => ("Metadata", self.metadata_body()),
            11 | 12 => ("DescribeTopicPartitions", self.describe_topic_partitions_body()),
            13 => ("AlterPartitionReassignments", self.reassignment_body()),
            14 => {
                let topics = self.random_topic_array(
                    |_, it| json!({"Name": it.name, "PartitionIndexes": [it.index]}),
                );
                ("ListPartitionReassignments", json!({"Topics": self.chance(70).then_some(topics)}))
            }
            15 => (
                "ElectLeaders",
                json!({"ElectionType": self.random_below(2), "TopicPartitions": self.random_partitions()}),
            ),
            16 => ("DescribeLogDirs", json!({"Topics": self.random_partitions()})),
            _ => {
                let body = json!({
                    "IncludeClusterAuthorizedOperations": self.chance(50),
                    "EndpointType": self.pick(&[1, 1, 2, 9]), "IncludeFencedBrokers": self.chance(50),
                });
                ("DescribeCluster", body)
            }
        };
        let response = self.call_with_random_version(api, body)?;
        let changes_topics = ["CreateTopics", "DeleteTopics", "CreatePartitions"].contains(&api);
        if changes_topics && response.to_string().contains("\"NONE\"") {
            self.refresh_topics()?;
        }
        Ok(())
    }

    fn random_partitions(&mut self) -> Vec<Value> {
        self.random_topic_array(|_, it| json!({"Topic": it.name, "Partitions": [it.index]}))
    }

    fn random_replicas(&mut self) -> &'static [i32] {
        self.pick(&[&[1][..], &[1], &[1], &[], &[1, 1], &[7], &[-1]])
    }

    /// Returns a topic name to create or delete, which is sometimes invalid. The candidates include
    /// `d.e` and `d_e`, which Kafka treats as colliding because their metric names are equal.
    fn topic_to_create_or_delete(&mut self) -> String {
        let suffix = self.pick(&["b", "c", "c", "d.e", "d_e"]);
        let invalid = [
            self.prefixed_name("not valid"),
            self.prefixed_name(&"x".repeat(249)),
            "..".into(),
            String::new(),
        ];
        self.pick_usual_or_rare(self.prefixed_name(suffix), &invalid)
    }

    fn create_topics_body(&mut self) -> Value {
        let mut topics = self.random_array(|w| {
            let mut topic = json!({
                "Name": w.topic_to_create_or_delete(), "NumPartitions": w.pick(&[1, 2, 2, 2, -1, 0, -2]),
                "ReplicationFactor": w.pick(&[1, 1, 1, 1, -1, 0, 2]),
                "Configs": w.chance(40).then(|| [w.random_config()]),
            });
            if w.chance(25) {
                topic["NumPartitions"] = json!(w.pick_usual_or_rare(-1, &[1]));
                topic["ReplicationFactor"] = json!(w.pick_usual_or_rare(-1, &[1]));
                topic["Assignments"] = w
                    .random_array(|w| json!({"PartitionIndex": w.pick(&[0, 0, 1]), "BrokerIds": w.random_replicas()}))
                    .into();
            }
            topic
        });
        // Do not put `d.e` and `d_e` in the same request, because Kafka detects that name collision
        // only across requests.
        if topics.iter().any(|it| it["Name"] == self.prefixed_name("d.e")) {
            topics.retain(|it| it["Name"] != self.prefixed_name("d_e"));
        }
        json!({"Topics": topics, "validateOnly": self.chance(20)})
    }

    fn delete_topics_body(&mut self) -> Value {
        let mut names = Vec::new();
        let topics = self.random_array(|w| {
            let name = w.topic_to_create_or_delete();
            names.push(name.clone());
            let id = w.topic_id(&name);
            let valid = w.pick(&[json!({"Name": name}), json!({"TopicId": id})]);
            w.pick_usual_or_rare(valid, &[json!({}), json!({"Name": name, "TopicId": id})])
        });
        json!({"Topics": topics, "TopicNames": names, "TimeoutMs": TIMEOUT_MS})
    }

    fn create_partitions_body(&mut self) -> Value {
        let topics = self.random_array(|w| {
            let assignments = w.chance(40).then(|| w.random_array(|w| json!({"BrokerIds": w.random_replicas()})));
            json!({"Name": w.random_topic(), "Count": w.pick(&[3, 3, 4, 2, -1]), "Assignments": assignments})
        });
        json!({"Topics": topics, "TimeoutMs": TIMEOUT_MS, "ValidateOnly": self.chance(20)})
    }

    fn delete_records_body(&mut self) -> Value {
        self.has_deleted_records = true;
        let topics = self.random_topic_array(|w, it| {
            let partition = json!({"PartitionIndex": it.index, "Offset": w.random_offset(&it)});
            json!({"Name": it.name, "Partitions": [partition]})
        });
        json!({"Topics": topics, "TimeoutMs": TIMEOUT_MS})
    }

    fn metadata_body(&mut self) -> Value {
        let by_id = self.chance(25);
        let topics = self.random_array(|w| {
            let name = w.topic_to_create_or_delete();
            if by_id {
                json!({"TopicId": w.topic_id(&name), "Name": w.pick(&[None, Some("")])})
            } else {
                json!({"Name": name})
            }
        });
        json!({
            "Topics": topics, "AllowAutoTopicCreation": self.chance(50),
            "IncludeClusterAuthorizedOperations": self.chance(30),
            "IncludeTopicAuthorizedOperations": self.chance(30),
        })
    }

    fn describe_topic_partitions_body(&mut self) -> Value {
        let target = self.random_target();
        let cursor = json!({"TopicName": target.name, "PartitionIndex": target.index});
        let mut topics = self.random_array(|w| json!({"Name": w.random_topic()}));
        // If a topic name is empty, send only one topic, because Kafka would fail every topic in
        // the request.
        if topics.iter().any(|it| it["Name"] == "") {
            topics.truncate(1);
        }
        json!({
            "Topics": topics,
            "ResponsePartitionLimit": self.pick(&[2000, 2000, 1, 2, 3, 0]),
            "Cursor": self.chance(40).then_some(cursor),
        })
    }

    fn reassignment_body(&mut self) -> Value {
        let topics = self.random_topic_array(|w, it| {
            let replicas = w.chance(75).then(|| w.random_replicas());
            json!({"Name": it.name, "Partitions": [{"PartitionIndex": it.index, "Replicas": replicas}]})
        });
        json!({"Topics": topics, "AllowReplicationFactorChange": self.chance(70)})
    }
}
