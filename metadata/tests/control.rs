//! Runs the scenarios in `scripts/*`: commands in, records out. `UPDATE_GOLDENFILES=1` regenerates
//! their output.
//!
//! ```text
//! broker ID [incarnation=N] [rack=R] [previous=EPOCH]     registers a broker, fenced
//! up ID...            registers and unfences brokers; `up 1=a 2=b` gives them racks
//! fence ID | unfence ID | shutdown ID | unregister ID     [epoch=N], else the current one
//! topic NAME [partitions=N] [factor=N] [assign="1,2 2,3"] [id=N] [validate=yes] [KEY=VALUE...]
//! delete NAME | delete id=N | partitions NAME COUNT [assign="1,2"] [validate=yes]
//! isr TOPIC P "1,2:EPOCH" [by=ID] [leader_epoch=N] [partition_epoch=N] [broker_epoch=N] [id=N]
//!     [recovering=yes]    omitted values are the current ones; `by` defaults to the leader
//! elect TOPIC P preferred|unclean | balance PERCENT [limit=N] | reconcile
//! form CLUSTER | ids BROKER [epoch=N] | controller ID
//! reassign TOPIC P "1,2" | reassign TOPIC P cancel
//! config RESOURCE [replace=yes] [validate=yes] [KEY=VALUE...]
//!     [delete=KEY] [append="KEY:VALUE"] [subtract="KEY:VALUE"]
//! replica TOPIC P BROKER online|read-only|offline         [epoch=N] [leader_epoch=N]
//! logs TOPIC P "1:OFFSET@EPOCH 2:offline" [accept=yes]    elects by these reports of log ends;
//!     a `!` after the epoch says that the replica has not lost anything
//! compare TOPIC P BROKER | trim TOPIC P OFFSET            a halt, and a DeleteRecords request
//! clear TOPIC P       clears the ISR and the ELR, as `janus mode recover --accept-data-loss` does
//! restore TOPIC P BROKER                                  elects it, as `janus strays restore` does
//! unopened            new partitions have no log until an `isr`; otherwise they get one at once
//! cut N COMMAND...    only N records of the decision are committed, as in a crash
//! defaults KEY=VALUE  the controller's own configuration | state: the whole image
//! unconfigured        without it, that configuration has Kafka's one replica and minimum ISR of 1
//! file broker|controller ID [MIN_ISR]                     what the server's file sets
//! plan TOPIC P "1,2"  a reassignment by the planner | level N | finalize
//! stored KEY=VALUE... cluster-wide configs, as another release wrote them
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use goldenscript::{ArgumentConsumer, Context};
use metadata::control::{
    AlterConfigs, AlterPartition, ConfigOperation, CreateTopic, DeclareSettings, Election,
    RegisterBroker, Server, SetReplicaState, SupportedLevelReport, TopicSelector, UpdateFeatures,
};
use metadata::features::{JANUS_VERSION, LATEST};
use metadata::log_report::{LogEnd, LogReport, LogReports, LogState, OpenLogState, ReplicaLog};
use metadata::recovery::RecoveryCommand;
use metadata::{
    Broker, ClusterImage, Command, Config, ConfigResource, Controller, ControllerSettings,
    FeatureLevels, Listener, LogFacts, Partition, Record, ReplicaState, TopicPartition, Uuid,
    decide,
};
use test_each_file::test_each_path;

test_each_path! { in "metadata/tests/scripts" => run }

fn run(path: &Path) {
    // Use a relative path, because the absolute path that the test macro embeds is wrong if the
    // test binary was built in another checkout.
    let path = Path::new("tests/scripts").join(path.file_name().unwrap());
    let image = ClusterImage::from_records(&[Record::FeatureLevels(FeatureLevels::at(LATEST))]);
    let defaults = like_kafka(ControllerSettings::default());
    goldenscript::run(&mut Runner { image, defaults, ..Runner::default() }, path)
        .expect("goldenscript failed")
}

fn like_kafka(settings: ControllerSettings) -> ControllerSettings {
    ControllerSettings {
        default_replication_factor: settings.default_replication_factor.or(Some(1)),
        min_insync_replicas: settings.min_insync_replicas.or(Some(1)),
        ..settings
    }
}

type ScriptError = Box<dyn Error>;

#[derive(Default)]
struct Runner {
    defaults: ControllerSettings,
    image: ClusterImage,
    /// A counter that generates unique topic ids and incarnation ids.
    last_id: u128,
    keeps_partitions_new: bool,
}

impl goldenscript::Runner for Runner {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &Self::Command, _: &Context) -> Result<String, ScriptError> {
        let mut arguments = command.consume_args();
        let output = match command.name.as_str() {
            "state" => {
                let records = self.image.records();
                let is_shown = |it: &&Record| !matches!(it, Record::FeatureLevels(_));
                records.iter().filter(is_shown).map(format_record).collect()
            }
            "defaults" => self.set_defaults(&mut arguments)?,
            "unconfigured" => {
                self.defaults = ControllerSettings::default();
                String::new()
            }
            "level" => {
                let levels = FeatureLevels::at(next_argument(&mut arguments)?);
                self.image.apply(&Record::FeatureLevels(levels));
                String::new()
            }
            "stored" => {
                let resource = ConfigResource::BrokerDefault;
                let mut values =
                    self.image.configs.get(&resource).map(|it| (**it).clone()).unwrap_or_default();
                let pairs = std::iter::from_fn(|| arguments.next_key());
                values.extend(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
                self.image.apply(&Record::Config(Config { resource, values }));
                String::new()
            }
            "unopened" => {
                self.keeps_partitions_new = true;
                String::new()
            }
            "up" => self.start_brokers(&mut arguments)?,
            "cut" => {
                let keep = next_argument(&mut arguments)?;
                let name = arguments.next_pos().ok_or("no command")?;
                self.parse_and_commit(name, &mut arguments, keep)?
            }
            name => self.parse_and_commit(name, &mut arguments, usize::MAX)?,
        };
        arguments.reject_next()?;
        Ok(output)
    }
}

impl Runner {
    fn parse_and_commit(
        &mut self,
        name: &str,
        arguments: &mut ArgumentConsumer<'_>,
        keep: usize,
    ) -> Result<String, ScriptError> {
        let command = self.parse_command(name, arguments)?;
        self.decide_and_apply_first_records(&command, keep)
    }

    fn decide_and_apply_first_records(
        &mut self,
        command: &Command,
        keep: usize,
    ) -> Result<String, ScriptError> {
        let records = decide(&self.defaults, &self.image, command)?;
        let open = |record| match record {
            Record::Partition(it) if !self.keeps_partitions_new => {
                let states = it.states.with_log(LogFacts { is_new: false, ..it.states.log });
                Record::from(Partition { states, ..Partition::clone(&it) })
            }
            other => other,
        };
        let records = Vec::from_iter(records.into_iter().map(open));
        let kept = &records[..keep.min(records.len())];
        kept.iter().for_each(|record| self.image.apply(record));
        let mut output: String = kept.iter().map(format_record).collect();
        if kept.len() < records.len() {
            writeln!(output, "({} lost)", records.len() - kept.len())?;
        }
        Ok(output)
    }

    fn start_brokers(
        &mut self,
        arguments: &mut ArgumentConsumer<'_>,
    ) -> Result<String, ScriptError> {
        let mut output = String::new();
        for argument in arguments.by_ref() {
            let (id, rack) = match argument {
                goldenscript::Argument::Positional(id) => (id.parse()?, None),
                goldenscript::Argument::KeyValue(id, rack) => (id.parse()?, Some(rack.clone())),
                other => return Err(format!("what is {other}?").into()),
            };
            let previous = self.image.brokers.get(&id).map(|it| it.epoch);
            let registration = self.registration(id, rack, previous, None);
            output += &self.decide_and_apply_first_records(
                &Command::RegisterBroker(registration),
                usize::MAX,
            )?;
            let epoch = self.image.brokers[&id].epoch;
            output += &self.decide_and_apply_first_records(
                &Command::UnfenceBroker { id, epoch },
                usize::MAX,
            )?;
        }
        Ok(output)
    }

    fn registration(
        &mut self,
        id: i32,
        rack: Option<String>,
        previous_epoch: Option<i64>,
        incarnation: Option<u128>,
    ) -> RegisterBroker {
        RegisterBroker {
            id,
            incarnation: Uuid::from_u128(incarnation.unwrap_or_else(|| self.next_id())),
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: format!("broker{id}"),
                port: 9092,
                security_protocol: "PLAINTEXT".into(),
            }],
            rack,
            log_dirs: vec![Uuid::from_u128(1000 + u128::from(id.unsigned_abs()))],
            previous_epoch,
        }
    }

    fn next_id(&mut self) -> u128 {
        self.last_id += 1;
        self.last_id
    }

    fn set_defaults(
        &mut self,
        arguments: &mut ArgumentConsumer<'_>,
    ) -> Result<String, ScriptError> {
        let elr_enabled = arguments.take_key("elr") != Some("false");
        let lines = std::iter::from_fn(|| arguments.next_key());
        let lines: Vec<String> = lines.map(|(key, value)| format!("{key}={value}")).collect();
        let text = format!("node.id=1\n{}", lines.join("\n"));
        let settings = config::Settings::from_text(&text, "defaults", &[])?;
        self.defaults =
            like_kafka(ControllerSettings { elr_enabled, ..ControllerSettings::new(&settings) });
        Ok(String::new())
    }

    fn parse_command(
        &mut self,
        name: &str,
        arguments: &mut ArgumentConsumer<'_>,
    ) -> Result<Command, ScriptError> {
        Ok(match name {
            "broker" => {
                let id = next_argument(arguments)?;
                let rack = arguments.take_key("rack").map(Into::into);
                let previous = keyword_argument(arguments, "previous")?;
                let incarnation = keyword_argument(arguments, "incarnation")?;
                let directory: Option<u128> = keyword_argument(arguments, "directory")?;
                let mut registration = self.registration(id, rack, previous, incarnation);
                if let Some(directory) = directory {
                    registration.log_dirs = vec![Uuid::from_u128(directory)];
                }
                Command::RegisterBroker(registration)
            }
            "fence" | "unfence" | "shutdown" => {
                let id = next_argument(arguments)?;
                let current = self.image.brokers.get(&id).map_or(-1, |it| it.epoch);
                let epoch = keyword_argument(arguments, "epoch")?.unwrap_or(current);
                match name {
                    "fence" => Command::FenceBroker { id, epoch },
                    "unfence" => Command::UnfenceBroker { id, epoch },
                    _ => Command::BeginControlledShutdown { id, epoch },
                }
            }
            "unregister" => Command::UnregisterBroker { id: next_argument(arguments)? },
            "controller" => {
                let id: i32 = next_argument(arguments)?;
                Command::RegisterController(Controller {
                    id,
                    incarnation: Uuid::from_u128(1),
                    endpoint: format!("controller{id}:9093"),
                    directory_id: Uuid::from_u128(1),
                })
            }
            "topic" => Command::CreateTopic(self.parse_create_topic(arguments)?),
            "delete" => Command::DeleteTopic {
                topic: match keyword_argument(arguments, "id")? {
                    Some(id) => TopicSelector::Id(Uuid::from_u128(id)),
                    None => TopicSelector::Name(text_argument(arguments)?),
                },
            },
            "partitions" => Command::CreatePartitions {
                topic: text_argument(arguments)?,
                count: next_argument(arguments)?,
                assignments: assignments(arguments)?,
                validate_only: flag(arguments, "validate"),
            },
            "isr" => Command::AlterPartition(self.parse_alter_partition(arguments)?),
            "elect" => Command::ElectLeader {
                partition: TopicPartition {
                    topic: text_argument(arguments)?,
                    partition: next_argument(arguments)?,
                },
                election: match arguments.next_pos() {
                    Some("preferred") => Election::Preferred,
                    Some("unclean") => Election::Unclean,
                    other => return Err(format!("no such election: {other:?}").into()),
                },
            },
            "balance" => Command::BalanceLeaders {
                imbalance_percentage: next_argument(arguments)?,
                limit: keyword_argument(arguments, "limit")?.unwrap_or(usize::MAX),
            },
            "ids" => {
                let broker = next_argument(arguments)?;
                let current = self.image.brokers.get(&broker).map_or(-1, |it| it.epoch);
                let broker_epoch = keyword_argument(arguments, "epoch")?.unwrap_or(current);
                Command::AllocateProducerIds { broker, broker_epoch }
            }
            "config" => Command::AlterConfigs(alter_configs(arguments)?),
            "reassign" => Command::ReassignPartition {
                partition: TopicPartition {
                    topic: text_argument(arguments)?,
                    partition: next_argument(arguments)?,
                },
                replicas: match arguments.next_pos().ok_or("no replicas")? {
                    "cancel" => None,
                    list => Some(ids(list)?),
                },
            },
            "replica" | "logs" | "clear" | "restore" | "compare" | "trim" => {
                self.parse_replica_log_command(name, arguments)?
            }
            "plan" => Command::PlanReassignment {
                partition: TopicPartition {
                    topic: text_argument(arguments)?,
                    partition: next_argument(arguments)?,
                },
                replicas: ids(arguments.next_pos().ok_or("no replicas")?)?,
                releases: false,
            },
            "file" => {
                let server = match arguments.next_pos() {
                    Some("controller") => Server::Controller(next_argument(arguments)?),
                    _ => Server::Broker(next_argument(arguments)?),
                };
                Command::DeclareSettings(DeclareSettings {
                    server,
                    incarnation: server.incarnation(&self.image).unwrap_or_default(),
                    min_insync_replicas: arguments.next_pos().map(str::parse).transpose()?,
                })
            }
            "finalize" => {
                let report = |it: Server| {
                    let incarnation = it.incarnation(&self.image);
                    (it, Some(SupportedLevelReport { incarnation, max_level: LATEST }))
                };
                let reports = Server::registered(&self.image).map(report).collect();
                Command::UpdateFeatures(UpdateFeatures {
                    reports,
                    ..UpdateFeatures::upgrade_all_to_highest(LATEST)
                })
            }
            "reconcile" => Command::Reconcile,
            "form" => Command::FormCluster { cluster_id: text_argument(arguments)?.to_string() },
            name => return Err(format!("unknown command {name}").into()),
        })
    }

    /// Handles the test script commands that concern the replica logs of an existing partition.
    fn parse_replica_log_command(
        &self,
        name: &str,
        arguments: &mut ArgumentConsumer<'_>,
    ) -> Result<Command, ScriptError> {
        let id = TopicPartition {
            topic: text_argument(arguments)?,
            partition: next_argument(arguments)?,
        };
        let current = self.image.partitions.get(&id).ok_or("no such partition")?;
        let (topic_id, partition) = (self.image.topics[&id.topic].id, id.partition);
        Ok(match name {
            "replica" => {
                let broker: i32 = next_argument(arguments)?;
                let state = match arguments.next_pos() {
                    Some("online") => ReplicaState::Online,
                    Some("read-only") => ReplicaState::ReadOnly,
                    Some("offline") => ReplicaState::Offline,
                    other => return Err(format!("no such state: {other:?}").into()),
                };
                Command::SetReplicaState(SetReplicaState {
                    broker,
                    broker_epoch: keyword_argument(arguments, "epoch")?
                        .unwrap_or(self.image.brokers[&broker].epoch),
                    topic_id,
                    partition,
                    leader_epoch: keyword_argument(arguments, "leader_epoch")?
                        .unwrap_or(current.leader_epoch),
                    state,
                })
            }
            "logs" => Command::Recover(RecoveryCommand::Elect {
                partitions: [(topic_id, partition)].into(),
                reports: self.parse_log_reports(topic_id, current, &text_argument(arguments)?)?,
                accept_data_loss: flag(arguments, "accept"),
            }),
            "compare" => Command::CompareLogs {
                broker: next_argument(arguments)?,
                topic_id,
                partition,
                leader_epoch: current.leader_epoch,
            },
            "trim" => Command::RecordDeletion {
                broker: current.leader.ok_or("no leader")?,
                topic_id,
                partition,
                leader_epoch: current.leader_epoch,
                offset: next_argument(arguments)?,
            },
            "clear" => {
                let partition_epoch = current.partition_epoch;
                Command::Recover(RecoveryCommand::ClearIsr { topic_id, partition, partition_epoch })
            }
            _ => Command::ElectReplica {
                topic_id,
                partition,
                broker: next_argument(arguments)?,
                log_epoch: 0,
            },
        })
    }

    fn parse_log_reports(
        &self,
        topic_id: Uuid,
        of: &Partition,
        logs: &str,
    ) -> Result<LogReports, ScriptError> {
        let mut reports = LogReports::new();
        for log in logs.split(' ') {
            let (broker, end) = log.split_once(':').ok_or("no log end")?;
            let broker: i32 = broker.parse()?;
            let state = match end.split_once('@') {
                Some((offset, epoch)) => LogState::Open(OpenLogState {
                    leader_epoch: of.leader_epoch,
                    end: LogEnd {
                        epoch: Some(epoch.trim_end_matches('!').parse()?),
                        offset: offset.parse()?,
                    },
                    has_lost_nothing: epoch.ends_with('!'),
                    ..OpenLogState::default()
                }),
                None => LogState::Offline,
            };
            let log = ReplicaLog { topic: of.id.topic.clone(), state };
            let logs = BTreeMap::from([((topic_id, of.id.partition), log)]);
            let broker_epoch = self.image.brokers[&broker].epoch;
            reports.insert(broker, Arc::new(LogReport { broker_epoch, logs }));
        }
        Ok(reports)
    }

    fn parse_create_topic(
        &mut self,
        arguments: &mut ArgumentConsumer<'_>,
    ) -> Result<CreateTopic, ScriptError> {
        let name = text_argument(arguments)?;
        let id = keyword_argument(arguments, "id")?.unwrap_or_else(|| self.next_id());
        Ok(CreateTopic {
            name,
            id: Uuid::from_u128(id),
            partitions: keyword_argument(arguments, "partitions")?.unwrap_or(-1),
            replication_factor: keyword_argument(arguments, "factor")?.unwrap_or(-1),
            assignments: assignments(arguments)?.unwrap_or_default(),
            validate_only: flag(arguments, "validate"),
            configs: std::iter::from_fn(|| arguments.next_key())
                .map(|(key, value)| (key.to_string(), value.to_string()))
                .collect(),
        })
    }

    fn parse_alter_partition(
        &self,
        arguments: &mut ArgumentConsumer<'_>,
    ) -> Result<AlterPartition, ScriptError> {
        let id = TopicPartition {
            topic: text_argument(arguments)?,
            partition: next_argument(arguments)?,
        };
        let partition = self.image.partitions.get(&id);
        let topic_id = self.image.topics.get(&id.topic).map_or(Uuid::nil(), |it| it.id);
        let leader = partition.and_then(|it| it.leader).unwrap_or(-1);
        let broker = keyword_argument(arguments, "by")?.unwrap_or(leader);
        let epoch = self.image.brokers.get(&broker).map_or(-1, |it| it.epoch);
        let isr = arguments.next_pos().ok_or("no ISR")?.split(',').map(|member| {
            let (id, epoch) = member.split_once(':').unwrap_or((member, "-1"));
            Ok((id.parse()?, epoch.parse()?))
        });
        Ok(AlterPartition {
            broker,
            broker_epoch: keyword_argument(arguments, "broker_epoch")?.unwrap_or(epoch),
            topic_id: keyword_argument(arguments, "id")?.map_or(topic_id, Uuid::from_u128),
            partition: id.partition,
            leader_epoch: keyword_argument(arguments, "leader_epoch")?
                .unwrap_or_else(|| partition.map_or(0, |it| it.leader_epoch)),
            partition_epoch: keyword_argument(arguments, "partition_epoch")?
                .unwrap_or_else(|| partition.map_or(0, |it| it.partition_epoch)),
            isr: isr.collect::<Result<_, ScriptError>>()?,
            recovering: flag(arguments, "recovering"),
        })
    }
}

fn alter_configs(arguments: &mut ArgumentConsumer<'_>) -> Result<AlterConfigs, ScriptError> {
    let resource = match arguments.next_pos().ok_or("no resource")? {
        "brokers" => ConfigResource::BrokerDefault,
        other => match other.split_once('/') {
            Some(("topic", name)) => ConfigResource::Topic(name.into()),
            Some(("broker", id)) => ConfigResource::Broker(id.parse()?),
            Some(("group", name)) => ConfigResource::Group(name.into()),
            Some(("metrics", name)) => ConfigResource::ClientMetrics(name.into()),
            _ => return Err(format!("no such resource: {other}").into()),
        },
    };
    let (replace, validate_only) = (flag(arguments, "replace"), flag(arguments, "validate"));
    let mut operations = Vec::new();
    while let Some((word, value)) = arguments.next_key() {
        let pair = || value.split_once(':').ok_or("no value");
        operations.push(match word {
            "delete" => (value.to_string(), ConfigOperation::Delete),
            "append" => (pair()?.0.to_string(), ConfigOperation::Append(pair()?.1.into())),
            "subtract" => (pair()?.0.to_string(), ConfigOperation::Subtract(pair()?.1.into())),
            key => (key.to_string(), ConfigOperation::Set(value.into())),
        });
    }
    Ok(AlterConfigs { resource, replace, operations, validate_only })
}

fn next_argument<T: FromStr<Err: Error + 'static>>(
    arguments: &mut ArgumentConsumer<'_>,
) -> Result<T, ScriptError> {
    Ok(arguments.next_pos().ok_or("an argument is missing")?.parse()?)
}

fn text_argument(arguments: &mut ArgumentConsumer<'_>) -> Result<Arc<str>, ScriptError> {
    Ok(arguments.next_pos().ok_or("an argument is missing")?.into())
}

fn keyword_argument<T: FromStr<Err: Error + 'static>>(
    arguments: &mut ArgumentConsumer<'_>,
    name: &str,
) -> Result<Option<T>, ScriptError> {
    Ok(arguments.take_key(name).map(str::parse).transpose()?)
}

fn flag(arguments: &mut ArgumentConsumer<'_>, name: &str) -> bool {
    arguments.take_key(name).is_some()
}

fn ids(list: &str) -> Result<Vec<i32>, ScriptError> {
    list.split(',').map(|id| Ok(id.parse()?)).collect()
}

fn assignments(arguments: &mut ArgumentConsumer<'_>) -> Result<Option<Vec<Vec<i32>>>, ScriptError> {
    let Some(text) = arguments.take_key("assign") else { return Ok(None) };
    text.split(' ').map(ids).collect::<Result<_, ScriptError>>().map(Some)
}

/// Formats a record as one readable line. Empty and false fields are omitted.
fn format_record(record: &Record) -> String {
    let mut out = match record {
        Record::Broker(it) => format_broker(it),
        Record::Partition(it) => format_partition(it),
        Record::Topic(it) => {
            format!("topic {} id={} partitions={}", it.name, it.id.as_u128(), it.partitions)
        }
        Record::TopicRemoved(name) => format!("topic {name} removed"),
        Record::LastBrokerEpoch(it) => format!("broker epochs up to {it} are used up"),
        Record::BrokerRemoved(id) => format!("broker {id} removed"),
        Record::Controller(it) => format!("controller {} at {}", it.id, it.endpoint),
        Record::Config(it) => {
            format!("config {} {}", format_resource(&it.resource), format_values(&it.values))
        }
        Record::ProducerIds(it) => {
            format!("producer ids below {} to {} epoch={}", it.next, it.broker, it.broker_epoch)
        }
        Record::Cluster(it) => format!("cluster {}", it.id),
        Record::FeatureLevels(it) => format!("level {}", it.level(JANUS_VERSION)),
        Record::DeletionProof(it) => format!("proof {:?}", it.cause),
        other => format!("{other:?}"),
    };
    out.push('\n');
    out
}

fn format_broker(it: &Broker) -> String {
    let mut out = format!("broker {} epoch={}", it.id, it.epoch);
    if let Some(rack) = &it.rack {
        out += &format!(" rack={rack}");
    }
    out += if it.fenced { " fenced" } else { " active" };
    if it.in_controlled_shutdown {
        out += " in_controlled_shutdown";
    }
    out
}

fn format_partition(it: &Partition) -> String {
    let leader = it.leader.map_or("none".into(), |id| id.to_string());
    let mut out = format!("{} leader={leader} replicas={:?} isr={:?}", it.id, it.replicas, it.isr);
    if it.follows_cluster() {
        out += " follows";
    }
    for (name, list) in [
        ("elr", it.elr.as_slice()),
        ("adding", it.adding_replicas.as_slice()),
        ("removing", it.removing_replicas.as_slice()),
        ("offline", it.states.offline.as_slice()),
        ("read_only", it.states.read_only.as_slice()),
        ("last_known_elr", it.states.last_known_elr.as_slice()),
    ] {
        if !list.is_empty() {
            out += &format!(" {name}={list:?}");
        }
    }
    if let Some(id) = it.last_known_leader {
        out += &format!(" last_known_leader={id}");
    }
    if it.is_new() {
        out += " new";
    }
    if it.states.log.deleted_below > 0 {
        out += &format!(" deleted_below={}", it.states.log.deleted_below);
    }
    if let Some(epoch) = it.unclean_epoch() {
        out += &format!(" unclean_epoch={epoch}");
    }
    if it.recovering {
        out += " recovering";
    }
    out + &format!(" epochs={}.{}", it.leader_epoch, it.partition_epoch)
}

fn format_resource(resource: &ConfigResource) -> String {
    match resource {
        ConfigResource::Topic(name) => format!("topic/{name}"),
        ConfigResource::Broker(id) => format!("broker/{id}"),
        ConfigResource::BrokerDefault => "brokers".into(),
        ConfigResource::Group(name) => format!("group/{name}"),
        ConfigResource::ClientMetrics(name) => format!("metrics/{name}"),
    }
}

fn format_values(values: &BTreeMap<String, String>) -> String {
    if values.is_empty() {
        return "removed".into();
    }
    values.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_broker_with_the_addresses_of_a_running_one_is_rejected() {
    let register = |id| {
        let (name, host) = ("PLAINTEXT".to_owned(), "kafka1".to_owned());
        Command::RegisterBroker(RegisterBroker {
            id,
            incarnation: Uuid::from_u128(id as u128),
            listeners: vec![Listener { security_protocol: name.clone(), name, host, port: 9092 }],
            rack: None,
            log_dirs: Vec::new(),
            previous_epoch: None,
        })
    };
    let (defaults, mut image) = (ControllerSettings::default(), ClusterImage::default());
    let mut run = |command| {
        let records = decide(&defaults, &image, &command)?;
        records.iter().for_each(|record| image.apply(record));
        Ok::<_, metadata::ControlError>(())
    };
    run(register(1)).unwrap();
    run(Command::UnfenceBroker { id: 1, epoch: 1 }).unwrap();
    assert!(run(register(4)).unwrap_err().to_string().contains("addresses of broker 1"));
    run(Command::FenceBroker { id: 1, epoch: 1 }).unwrap();
    run(register(4)).unwrap();
}
