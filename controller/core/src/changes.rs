//! Formats the controller's audit log, with one line per requested change. If a request makes many
//! changes that cannot destroy data, they are summarized in one line.

use std::fmt::Write;

use metadata::control::{AlterConfigs, ConfigOperation, Election, MirrorCommand, TierCommand};
use metadata::recovery::RecoveryCommand;
use metadata::{Command, CommandResult, Record};

/// The maximum number of audit log lines for non-destructive changes of one kind in one request.
/// More changes get a single summary line.
const LINES_MAX: usize = 10;
/// How many individual changes are named in an audit log line that summarizes many.
const NAMED: usize = 3;
/// The maximum number of config keys in one audit log line. It exceeds the number of keys that any
/// topic or broker has.
const KEYS_MAX: usize = 1_000;
/// Configuration values are truncated to this many characters.
const VALUE_CHARS_MAX: usize = 100;

/// One change to write to the audit log. For example, `action` is "created topic", `name` is
/// "orders" and `details` is ", partitions: 3".
#[derive(Debug, PartialEq)]
struct AuditEntry {
    action: &'static str,
    name: String,
    details: String,
    is_harmless: bool,
}

/// What the audit log says about one command. Commands that servers issue on their own have nothing.
#[derive(Debug, Default)]
pub(crate) struct CommandAudit {
    change: Option<AuditEntry>,
    access: Vec<String>,
}

impl CommandAudit {
    pub(crate) fn of(command: &Command, outcome: &CommandResult) -> Self {
        match outcome.as_deref() {
            Ok(records @ [_, ..]) => {
                Self { change: audit_entry(command, records), access: access_audit_lines(command) }
            }
            _ => Self::default(),
        }
    }
}

/// Returns the audit lines for commands of one request.
pub(crate) fn audit_lines(requester: &str, commands: Vec<CommandAudit>) -> Vec<String> {
    let (mut lines, mut changes) = (Vec::new(), Vec::new());
    for CommandAudit { change, access } in commands {
        changes.extend(change);
        lines.extend(access.iter().map(|it| format!("{requester} {}", it.escape_debug())));
    }
    for changes in changes.chunk_by(|a, b| a.action == b.action) {
        if changes.len() <= LINES_MAX || !changes.iter().all(|it| it.is_harmless) {
            lines.extend(changes.iter().map(|AuditEntry { action, name, details, .. }| {
                format!("{requester} {action} {name}{details}")
            }));
            continue;
        }
        let named: Vec<&str> = changes.iter().take(NAMED).map(|it| it.name.as_str()).collect();
        let (action, others) = (changes[0].action, changes.len() - named.len());
        lines.push(format!("{requester} {action} {} and {others} more", named.join(", ")));
    }
    lines
}

/// Returns one audit line for each ACL, user or quota that a command changes. These lines are never
/// summarized.
fn access_audit_lines(command: &Command) -> Vec<String> {
    match command {
        Command::CreateAcls(acls) => acls.iter().map(|it| format!("created ACL {it}")).collect(),
        Command::DeleteAcls(acls) => acls.iter().map(|it| format!("deleted ACL {it}")).collect(),
        Command::AlterUserCredential(it) => {
            let action = if it.credential.is_some() { "set" } else { "deleted" };
            vec![format!("{action} the {} credential of user {}", it.mechanism, it.user)]
        }
        Command::AlterClientQuota(it) => {
            let changes = it.changes.iter().map(|(key, rate)| match rate {
                Some(rate) => format!("set quota {key}={} for {}", rate.get(), it.entity),
                None => format!("removed quota {key} for {}", it.entity),
            });
            changes.collect()
        }
        _ => Vec::new(),
    }
}

fn audit_entry(command: &Command, records: &[Record]) -> Option<AuditEntry> {
    let is_harmless = matches!(
        command,
        Command::CreateTopic(_)
            | Command::CreatePartitions { .. }
            | Command::ReassignPartition { .. }
            | Command::PlanReassignment { .. }
            | Command::ElectLeader { election: Election::Preferred, .. }
    );
    let change = |action, name: &str, details| {
        Some(AuditEntry { action, name: name.escape_debug().to_string(), details, is_harmless })
    };
    match command {
        Command::CreateTopic(topic) => {
            let count = records.iter().filter(|it| matches!(it, Record::Partition(_))).count();
            change("created topic", &topic.name, format!(", partitions: {count}"))
        }
        Command::DeleteTopic { .. } => records.iter().find_map(|record| match record {
            Record::TopicRemoved(name) => change("deleted topic", name, String::new()),
            _ => None,
        }),
        Command::CreatePartitions { topic, count, .. } => {
            change("added partitions to topic", topic, format!(", partitions: {count}"))
        }
        Command::AlterConfigs(it) => change(
            "changed the configuration of",
            &it.resource.to_string(),
            describe_config_operations(it),
        ),
        Command::ReassignPartition { partition, replicas: Some(replicas) }
        | Command::PlanReassignment { partition, replicas, .. } => change(
            "started reassigning partition",
            &partition.to_string(),
            format!(" to brokers {replicas:?}"),
        ),
        Command::ReassignPartition { partition, replicas: None } => {
            change("cancelled the reassignment of partition", &partition.to_string(), String::new())
        }
        Command::ElectLeader { partition, election } => {
            let leader = records.iter().find_map(|record| match record {
                Record::Partition(it) if it.id == *partition => it.leader,
                _ => None,
            });
            let leader = leader.map_or_else(|| "none".into(), |it| format!("broker {it}"));
            let caveat = match election {
                Election::Preferred => "",
                Election::Unclean => " (unclean election, records may be lost)",
            };
            change(
                "triggered a leader election for partition",
                &partition.to_string(),
                format!(": {leader}{caveat}"),
            )
        }
        Command::Recover(RecoveryCommand::Restore(it)) => {
            change("restored topic", &it.name, String::new())
        }
        Command::Recover(RecoveryCommand::Elect { accept_data_loss: true, .. }) => {
            let mut partitions = records.iter().filter_map(|record| match record {
                Record::Partition(it) if it.recovering => Some(it.id.to_string()),
                _ => None,
            });
            let first = partitions.next()?;
            change(
                "accepted data loss for partition",
                &first,
                partitions.flat_map(|it| [", ".to_owned(), it]).collect(),
            )
        }
        Command::Mirror(MirrorCommand::Create { .. } | MirrorCommand::Change(_)) => {
            records.iter().find_map(|record| match record {
                Record::Mirror(it) => {
                    let details = format!(": {} in mirror {}", it.state, it.name);
                    change("changed the mirror of topic", &it.topic, details)
                }
                _ => None,
            })
        }
        Command::Tier(TierCommand::Claim { token }) => {
            change("claimed the bucket with token", &token.to_string(), String::new())
        }
        Command::Tier(TierCommand::Attach { topic, tiers }) => change(
            "restored from the bucket topic",
            &topic.name,
            format!(", tiers: {}", tiers.len()),
        ),
        Command::UnregisterBroker { id } => {
            change("unregistered broker", &id.to_string(), String::new())
        }
        Command::UpdateFeatures(request) => {
            let updates = request.updates.iter().take(KEYS_MAX);
            let levels: Vec<String> =
                updates.map(|it| format!("{}={}", it.feature, it.level)).collect();
            change("finalized features", &levels.join(", "), String::new())
        }
        Command::RemoveController { id } => {
            change("removed controller", &id.to_string(), String::new())
        }
        _ => None,
    }
}

fn describe_config_operations(request: &AlterConfigs) -> String {
    let mut text = String::from(if request.replace { ", replacing it with" } else { ":" });
    for (index, (key, operation)) in request.operations.iter().take(KEYS_MAX).enumerate() {
        let (sign, value) = match operation {
            ConfigOperation::Set(value) => ("=", value.as_str()),
            ConfigOperation::Delete => (" reset to its default", ""),
            ConfigOperation::Append(value) => ("+=", value.as_str()),
            ConfigOperation::Subtract(value) => ("-=", value.as_str()),
        };
        let shown: String = match is_secret(key) && !value.is_empty() {
            true => "[hidden]".into(),
            false => value.escape_debug().take(VALUE_CHARS_MAX).collect(),
        };
        let separator = if index == 0 { " " } else { ", " };
        write!(text, "{separator}{}{sign}{shown}", key.escape_debug()).expect("a text takes all");
    }
    if let Some(others) = request.operations.len().checked_sub(KEYS_MAX).filter(|it| *it > 0) {
        write!(text, " and {others} more").expect("a text takes all");
    }
    text
}

/// Whether a configuration value must be hidden in the audit log. An unknown key counts as secret,
/// because it may hold a password.
fn is_secret(name: &str) -> bool {
    let of_others = || config::group_keys().chain(config::client_metrics_keys());
    let key = config::known_key(name).or_else(|| config::topic_key(name));
    let key = key.or_else(|| of_others().find(|key| key.name == name));
    key.is_none_or(|key| key.is_sensitive())
}

#[cfg(test)]
mod tests {
    use metadata::control::{CreateTopic, TopicSelector};
    use metadata::{
        ClusterImage, ConfigResource, ControlError, ControllerSettings, TopicPartition, Uuid,
        decide,
    };

    use super::*;

    const REQUESTER: &str = "User:ANONYMOUS (admin at 127.0.0.1)";

    fn create_topic_command(name: &str) -> Command {
        Command::CreateTopic(CreateTopic {
            name: name.into(),
            id: Uuid::from_u128(name.len() as u128),
            partitions: 2,
            replication_factor: 1,
            assignments: Vec::new(),
            configs: Default::default(),
            validate_only: false,
        })
    }

    fn logged_lines(commands: &[Command], outcomes: &[CommandResult]) -> Vec<String> {
        let decided =
            commands.iter().zip(outcomes).map(|(it, outcome)| CommandAudit::of(it, outcome));
        let lines = audit_lines(REQUESTER, decided.collect());
        lines.iter().map(|it| it.strip_prefix(REQUESTER).unwrap().trim().to_owned()).collect()
    }

    fn topic(name: &str) -> Record {
        Record::Topic(metadata::Topic { name: name.into(), id: Uuid::nil(), partitions: 0 })
    }

    #[test]
    fn changes_are_logged_but_rejections_and_no_ops_are_not() {
        let alter = Command::AlterConfigs(AlterConfigs {
            resource: ConfigResource::Broker(1),
            replace: false,
            operations: vec![
                ("log.retention.ms".into(), ConfigOperation::Set("5".into())),
                ("ssl.key.password".into(), ConfigOperation::Set("hunter2".into())),
                ("their.own.key".into(), ConfigOperation::Set("hunter2".into())),
                ("log.cleaner.threads".into(), ConfigOperation::Delete),
            ],
            validate_only: false,
        });
        let partition = TopicPartition::new("orders", 1);
        let commands = [
            create_topic_command("orders"),
            create_topic_command("prices"),
            Command::DeleteTopic { topic: TopicSelector::Id(Uuid::nil()) },
            alter.clone(),
            alter,
            Command::ReassignPartition { partition, replicas: Some(vec![2, 3]) },
            Command::AllocateProducerIds { broker: 1, broker_epoch: 1 },
        ];
        let changed = || Ok(vec![topic("any")]);
        let outcomes = [
            changed(),
            Err(ControlError::TopicAlreadyExists("prices".into())),
            Ok(vec![Record::TopicRemoved("old".into())]),
            changed(),
            Ok(Vec::new()),
            changed(),
            changed(),
        ];
        assert_eq!(
            logged_lines(&commands, &outcomes),
            [
                "created topic orders, partitions: 0",
                "deleted topic old",
                "changed the configuration of broker 1: log.retention.ms=5, \
                 ssl.key.password=[hidden], their.own.key=[hidden], log.cleaner.threads reset to its \
                 default",
                "started reassigning partition orders-1 to brokers [2, 3]",
            ]
        );
    }

    #[test]
    fn every_deleted_topic_is_named() {
        let commands = vec![Command::DeleteTopic { topic: TopicSelector::Id(Uuid::nil()) }; 15];
        let outcomes = Vec::from_iter(
            (0..15).map(|it| Ok(vec![Record::TopicRemoved(format!("t{it}").into())])),
        );
        assert_eq!(
            logged_lines(&commands, &outcomes),
            Vec::from_iter((0..15).map(|it| format!("deleted topic t{it}")))
        );
    }

    #[test]
    fn many_changes_of_one_kind_share_a_line() {
        let commands: Vec<Command> =
            (0..60).map(|it| create_topic_command(&format!("t-{it}"))).collect();
        let outcomes: Vec<CommandResult> =
            commands.iter().map(|_| Ok(vec![topic("any")])).collect();
        assert_eq!(logged_lines(&commands, &outcomes), ["created topic t-0, t-1, t-2 and 57 more"]);
        assert_eq!(logged_lines(&commands[..10], &outcomes[..10]).len(), 10);
    }

    #[test]
    fn a_name_cannot_forge_a_line() {
        let alter = Command::AlterConfigs(AlterConfigs {
            resource: ConfigResource::Group("g\nERROR all is lost".into()),
            replace: true,
            operations: vec![(
                "consumer.session.timeout.ms".into(),
                ConfigOperation::Set("\n".into()),
            )],
            validate_only: false,
        });
        let outcome = decide(&ControllerSettings::default(), &ClusterImage::default(), &alter);
        assert!(outcome.is_err(), "the value is no number");
        let lines = logged_lines(&[alter], &[Ok(vec![topic("any")])]);
        assert!(lines.iter().all(|line| !line.contains('\n')), "{lines:?}");
    }
}
