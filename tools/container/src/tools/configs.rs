//! Translates `kafka-configs.sh` to `janus` commands.

use clap::{ArgGroup, Parser};

use super::{ConnectionArgs, JanusInvocation, array_elements, check_options_apply, text_or};

#[derive(Debug, Parser)]
#[command(infer_long_args = true)]
#[command(group(ArgGroup::new("action").required(true).args(["alter", "describe"])))]
pub(super) struct Configs {
    #[command(flatten)]
    cluster: ConnectionArgs,
    /// Change the configuration
    #[arg(long)]
    alter: bool,
    /// Show the configuration
    #[arg(long)]
    describe: bool,
    /// Include keys that have their default value
    #[arg(long)]
    all: bool,
    /// Type of the entity to describe or alter
    #[arg(long, value_parser = ["topics", "brokers", "groups"], required_unless_present = "topic")]
    entity_type: Option<String>,
    /// Topic name, broker ID or group ID
    #[arg(long)]
    entity_name: Option<String>,
    /// Use the cluster-wide broker defaults
    #[arg(long)]
    entity_default: bool,
    /// Shorthand for --entity-type topics --entity-name TOPIC
    #[arg(long, conflicts_with = "entity_type")]
    topic: Option<String>,
    // In a doc comment, the brackets would be a link.
    #[arg(long, help = "Configuration to set: KEY=VALUE,KEY=[VALUE,VALUE],...")]
    add_config: Option<String>,
    /// Comma-separated configuration keys to remove
    #[arg(long)]
    delete_config: Option<String>,
}

impl Configs {
    pub(super) fn into_invocations(self) -> Result<Vec<JanusInvocation>, String> {
        let is_broker = self.entity_type.as_deref() == Some("brokers");
        check_options_apply(&[
            ("add-config", self.add_config.is_some(), self.alter),
            ("delete-config", self.delete_config.is_some(), self.alter),
            ("all", self.all, self.describe),
            ("entity-default", self.entity_default, is_broker && self.entity_name.is_none()),
            ("entity-name", self.entity_name.is_some(), self.topic.is_none()),
        ])?;
        let kind = self.entity_type.as_deref().unwrap_or("topics").trim_end_matches('s').to_owned();
        let default = self.entity_default.then_some("default".to_owned());
        let name = self.entity_name.or(self.topic).or(default);
        let name = name.ok_or("--entity-name is required")?;
        if self.describe {
            let all = self.all.then_some("--all");
            let arguments: Vec<&str> =
                ["config", "get", &kind, &name].into_iter().chain(all).collect();
            let which = if self.all { "All" } else { "Dynamic" };
            let head = format!("{which} configs for {kind} {name} are:\n");
            // Without --all, Kafka's tool omits what the entity inherits.
            let own = if self.entity_default { "default of all brokers" } else { &kind };
            let source = (!self.all).then(|| own.to_owned());
            return Ok(vec![self.cluster.formatted_invocation(&arguments, move |settings| {
                let line = |it: &serde_json::Value| {
                    let (key, value) = (text_or(&it["key"], ""), text_or(&it["value"], "null"));
                    format!("  {key}={value} sensitive={}\n", it["value"].is_null())
                };
                let shown = array_elements(settings)
                    .filter(|it| source.as_ref().is_none_or(|own| it["source"] == *own));
                head.clone() + &shown.map(line).collect::<String>()
            })]);
        }
        let added = self.add_config.as_deref().map(split_pairs).unwrap_or_default();
        let deleted: Vec<&str> = self.delete_config.iter().flat_map(|it| it.split(',')).collect();
        let mut steps = Vec::new();
        for (verb, what) in [("set", added), ("unset", deleted)] {
            if !what.is_empty() {
                let what: Vec<String> = what.iter().map(|it| it.replace(['[', ']'], "")).collect();
                let what = what.iter().map(String::as_str);
                let arguments = ["config", verb, &kind, &name].into_iter().chain(what);
                steps.push(
                    self.cluster
                        .formatted_invocation(&arguments.collect::<Vec<_>>(), |_| String::new()),
                );
            }
        }
        let last = steps.pop().ok_or("specify --add-config or --delete-config")?;
        let done = match self.entity_default {
            true => "Completed updating default config for brokers in the cluster.\n".to_owned(),
            false => format!("Completed updating config for {kind} {name}.\n"),
        };
        let answer =
            super::OutputHandling::Words(super::OutputFormatter(Box::new(move |_| done.clone())));
        steps.push(JanusInvocation { answer, ..last });
        Ok(steps)
    }
}

/// Splits `text` at commas outside square brackets.
fn split_pairs(text: &str) -> Vec<&str> {
    let mut open = false;
    let outside = |character| {
        open = (open || character == '[') && character != ']';
        character == ',' && !open
    };
    text.split(outside).filter(|pair| !pair.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::{translate, usage_error};

    const TOPIC: &str = "kafka-configs --bootstrap-server k:1 --entity-type topics --entity-name t";

    #[test]
    fn settings_are_changed() {
        let line = format!(
            "{TOPIC} --alter --add-config cleanup.policy=[compact,delete],segment.ms=7 \
             --delete-config retention.ms,retention.bytes"
        );
        let (run, printed) = translate(&line, json!({}));
        assert_eq!(
            run,
            [
                "--bootstrap k:1 --output json config set topic t cleanup.policy=compact,delete segment.ms=7",
                "--bootstrap k:1 --output json config unset topic t retention.ms retention.bytes"
            ]
        );
        assert_eq!(printed, "Completed updating config for topic t.\n");
    }

    #[test]
    fn settings_are_described() {
        let settings = json!([{"key": "segment.ms", "value": "7", "source": "topic"},
                              {"key": "retention.ms", "value": "9", "source": "file"}]);
        let (run, printed) = translate(&format!("{TOPIC} --describe"), settings);
        assert_eq!(run, ["--bootstrap k:1 --output json config get topic t"]);
        assert_eq!(printed, "Dynamic configs for topic t are:\n  segment.ms=7 sensitive=false\n");
        let all = "kafka-configs --bootstrap-server k:1 --describe --entity-type brokers --entity-default";
        let (run, _) = translate(all, json!([]));
        assert_eq!(run, ["--bootstrap k:1 --output json config get broker default"]);
    }

    #[test]
    fn missing_or_unknown_options_are_reported() {
        assert!(usage_error(&format!("{TOPIC} --alter")).contains("--add-config"));
        let users = "kafka-configs --bootstrap-server k:1 --describe --entity-type users";
        assert!(usage_error(users).contains("topics, brokers, groups"));
    }
}
