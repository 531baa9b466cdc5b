//! Admin requests for topic configuration.

use anyhow::Result;
use serde_json::{Value, json};

use super::Workload;
use crate::session::TestStep;

/// Topic configs, each with valid and invalid values to try. None of these values makes a broker
/// delete records in the background.
const CONFIGS: [(&str, &[&str]); 9] = [
    ("cleanup.policy", &["compact", "delete", "compact,delete", "", "never"]),
    ("compression.type", &["gzip", "zstd", "uncompressed", "producer", "GZIP"]),
    ("max.message.bytes", &["1000", " 200000 ", "-1", "3000000000"]),
    ("message.timestamp.type", &["LogAppendTime", "CreateTime", "x"]),
    ("min.insync.replicas", &["1", "2", "0"]),
    ("min.cleanable.dirty.ratio", &["0.25", "1", "1.5"]),
    ("segment.bytes", &["2000000", "1", "many"]),
    ("unclean.leader.election.enable", &["true", "FALSE", "yes"]),
    ("no.such.key", &["1"]),
];

impl Workload<'_> {
    pub(super) fn send_random_config_request(&mut self) -> Result<()> {
        if self.chance(45) {
            return self.describe_configs();
        }
        let incremental = self.chance(70);
        let mut resources = self.random_array(|w| {
            let configs = w.random_array(|w| {
                let mut config = w.random_config();
                if incremental && config["Value"] != "" {
                    let operation = w.pick(&[0, 0, 0, 0, 1, 2, 3]);
                    config["ConfigOperation"] = json!(operation);
                }
                config
            });
            w.random_resource("Configs", configs.into())
        });
        if !incremental {
            // Send one resource only: Kafka never responds to AlterConfigs with a duplicate
            // resource.
            resources.truncate(1);
        }
        let body = json!({"Resources": resources, "ValidateOnly": self.chance(20)});
        let response = self.call_with_random_version(
            if incremental { "IncrementalAlterConfigs" } else { "AlterConfigs" },
            body,
        )?;
        if response.to_string().contains("\"NONE\"") {
            self.execute_and_record(TestStep::AwaitMetadata)?;
        }
        Ok(())
    }

    pub(super) fn random_config(&mut self) -> Value {
        let (name, values) = self.pick(&CONFIGS);
        let value = self.pick(values);
        json!({"Name": name, "Value": self.pick_usual_or_rare(Some(value), &[None])})
    }

    /// Builds a config resource for a request. It is usually a topic; occasionally the type is
    /// broker or unknown, with the topic's name.
    fn random_resource(&mut self, field: &str, value: Value) -> Value {
        let name = self.random_topic();
        // Keep the resource type as topic (2) if the name is empty. An empty broker name would set
        // the cluster-wide default, which would affect later test cases.
        let kind = if name.is_empty() { 2 } else { self.pick_usual_or_rare(2, &[0, 4]) };
        json!({"ResourceType": kind, "ResourceName": name, field: value})
    }

    fn describe_configs(&mut self) -> Result<()> {
        let resources = self.random_array(|w| {
            let keys = w.random_array(|w| json!(w.pick(&CONFIGS).0));
            let keys = w.pick_usual_or_rare(Some(keys), &[None]);
            w.random_resource("ConfigurationKeys", json!(keys))
        });
        let body = json!({
            "Resources": resources, "IncludeSynonyms": self.chance(50),
            "IncludeDocumentation": self.chance(20),
        });
        self.call_with_random_version("DescribeConfigs", body).map(drop)
    }
}
