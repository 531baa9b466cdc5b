//! Translates `kafka-topics.sh` to `janus` commands.

use clap::{ArgGroup, Parser};
use serde_json::Value;

use super::{
    ConnectionArgs, JanusInvocation, array_elements, field_values_as_lines, text_of, text_or,
};

#[derive(Debug, Parser)]
#[command(infer_long_args = true)]
#[command(group(ArgGroup::new("action").required(true).args(
    ["create", "delete", "list", "describe", "alter"]
)))]
pub(super) struct Topics {
    #[command(flatten)]
    cluster: ConnectionArgs,
    /// Create a topic
    #[arg(long)]
    create: bool,
    /// Delete a topic
    #[arg(long)]
    delete: bool,
    /// List topics
    #[arg(long)]
    list: bool,
    /// Show the partitions and configuration of topics
    #[arg(long)]
    describe: bool,
    /// Add partitions to a topic
    #[arg(long)]
    alter: bool,
    /// Topic name
    #[arg(long)]
    topic: Option<String>,
    /// Number of partitions
    #[arg(long)]
    partitions: Option<String>,
    /// Number of replicas per partition
    #[arg(long)]
    replication_factor: Option<String>,
    /// Topic configuration override as KEY=VALUE (repeatable)
    #[arg(long)]
    config: Vec<String>,
    /// Succeed if the topic to create already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Succeed if the topic to delete does not exist
    #[arg(long)]
    if_exists: bool,
    /// Omit internal topics from the list
    #[arg(long)]
    exclude_internal: bool,
    /// Show only under-replicated partitions
    #[arg(long)]
    under_replicated_partitions: bool,
    /// Show only partitions without a leader
    #[arg(long)]
    unavailable_partitions: bool,
}

impl Topics {
    pub(super) fn into_invocations(self) -> Result<Vec<JanusInvocation>, String> {
        let cluster = &self.cluster;
        if self.list {
            let internal = if self.exclude_internal { &[][..] } else { &["--internal"] };
            let arguments = [&["topics", "list"], internal].concat();
            return Ok(vec![cluster.formatted_invocation(&arguments, |topics| {
                field_values_as_lines(topics, "name")
            })]);
        }
        let topic = self.topic.as_deref();
        if self.describe {
            let arguments: Vec<&str> = ["topics", "describe"].into_iter().chain(topic).collect();
            let (under, unavailable) =
                (self.under_replicated_partitions, self.unavailable_partitions);
            return Ok(vec![cluster.formatted_invocation(&arguments, move |topics| {
                let wanted = |partition: &Value| {
                    let length = |field: &str| partition[field].as_array().map_or(0, Vec::len);
                    (!under || length("isr") < length("replicas"))
                        && (!unavailable || partition["leader"].is_null())
                };
                let whole = !under && !unavailable;
                array_elements(topics)
                    .map(|topic| format_topic_description(topic, whole, wanted))
                    .collect()
            })]);
        }
        let topic = topic.ok_or("--topic is required")?;
        if self.delete {
            let list = cluster
                .formatted_invocation(&["topics", "list", "--internal"], |_| String::new())
                .arguments;
            let delete = |name: &str| {
                let only_with = self.if_exists.then(|| (list.clone(), name.to_owned()));
                JanusInvocation {
                    only_with,
                    ..cluster.formatted_invocation(&["topics", "delete", "--yes", name], |_| {
                        String::new()
                    })
                }
            };
            return Ok(topic.split(',').map(delete).collect());
        }
        let mut arguments = vec!["topics", if self.create { "create" } else { "alter" }, topic];
        let numbers = [
            ("--partitions", &self.partitions),
            ("--replication-factor", &self.replication_factor),
        ];
        for (flag, value) in numbers {
            arguments.extend(value.iter().flat_map(|value| [flag, value]));
        }
        arguments.extend(self.config.iter().flat_map(|config| ["--config", config]));
        arguments.extend(self.if_not_exists.then_some("--if-not-exists"));
        let created = format!("Created topic {topic}.\n");
        Ok(vec![cluster.formatted_invocation(&arguments, move |answer| {
            match answer["created"].as_bool() {
                Some(true) => created.clone(),
                _ => String::new(),
            }
        })])
    }
}

fn format_topic_description(topic: &Value, whole: bool, wanted: impl Fn(&Value) -> bool) -> String {
    let name = text_of(&topic["name"]);
    let partitions: Vec<&Value> = array_elements(&topic["partitions"]).collect();
    let replicas = partitions.iter().filter_map(|it| it["replicas"].as_array()).map(Vec::len).max();
    let configs = topic["configs"].as_object().into_iter().flatten();
    let configs: Vec<String> =
        configs.map(|(key, value)| format!("{key}={}", text_of(value))).collect();
    let head = format!(
        "Topic: {name}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}\n",
        text_of(&topic["id"]),
        partitions.len(),
        replicas.unwrap_or_default(),
        configs.join(",")
    );
    let line = |it: &Value| {
        format!(
            "\tTopic: {name}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}\n",
            text_of(&it["partition"]),
            text_or(&it["leader"], "none"),
            text_of(&it["replicas"]),
            text_of(&it["isr"])
        )
    };
    let lines = partitions.into_iter().filter(|it| wanted(it)).map(line);
    whole.then_some(head).into_iter().chain(lines).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::{translate, usage_error};

    #[test]
    fn create_is_translated_with_its_options() {
        let line = "kafka-topics --bootstrap-server kafka:9092 --create --if-not-exists --topic orders \
                    --partitions 3 --replication-factor=1 --config retention.ms=1000";
        let (run, printed) = translate(line, json!({"name": "orders", "created": true}));
        assert_eq!(
            run,
            ["--bootstrap kafka:9092 --output json topics create orders --partitions 3 \
              --replication-factor 1 --config retention.ms=1000 --if-not-exists"]
        );
        assert_eq!(printed, "Created topic orders.\n");
        assert_eq!(translate(line, json!({"name": "orders", "created": false})).1, "");
    }

    #[test]
    fn a_list_has_a_name_on_each_line() {
        let topics = json!([{"name": "a", "partitions": 1}, {"name": "b", "partitions": 2}]);
        let (run, printed) = translate("kafka-topics --list --bootstrap-server kafka:9092", topics);
        assert_eq!(run, ["--bootstrap kafka:9092 --output json topics list --internal"]);
        assert_eq!(printed, "a\nb\n");
    }

    #[test]
    fn a_description_looks_like_kafkas() {
        let partition =
            |leader, isr| json!({"partition": 0, "leader": leader, "replicas": [1, 2], "isr": isr});
        let topic = |partition| {
            json!([{"name": "t", "id": "iksiHe9_TYmji3LZAHbxsw", "partitions": [partition],
                    "configs": {"retention.ms": "1000", "segment.ms": "7"}}])
        };
        let line = "kafka-topics --bootstrap-server k:1 --describe --topic t";
        assert_eq!(
            translate(line, topic(partition(Some(1), vec![1, 2]))).1,
            "Topic: t\tTopicId: iksiHe9_TYmji3LZAHbxsw\tPartitionCount: 1\tReplicationFactor: 2\t\
             Configs: retention.ms=1000,segment.ms=7\n\
             \tTopic: t\tPartition: 0\tLeader: 1\tReplicas: 1,2\tIsr: 1,2\n"
        );
        let under = format!("{line} --under-replicated-partitions");
        assert_eq!(translate(&under, topic(partition(Some(1), vec![1, 2]))).1, "");
        let lines = translate(&under, topic(partition(None, vec![2]))).1;
        assert_eq!(lines, "\tTopic: t\tPartition: 0\tLeader: none\tReplicas: 1,2\tIsr: 2\n");
    }

    #[test]
    fn topics_are_deleted_one_by_one() {
        let line = "kafka-topics --bootstrap-server k:1 --delete --topic a,b --if-exists";
        let (run, printed) = translate(line, json!({"deleted": ["b"]}));
        let delete = "--bootstrap k:1 --output json topics delete --yes";
        assert_eq!(run, [format!("{delete} a"), format!("{delete} b")]);
        assert_eq!(printed, "");
    }

    #[test]
    fn missing_options_are_reported() {
        assert!(
            usage_error("kafka-topics --bootstrap-server k:1 --create")
                .contains("--topic is required")
        );
        assert!(usage_error("kafka-topics --bootstrap-server k:1").contains("--create"));
    }
}
