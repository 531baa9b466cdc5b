//! Finds the problems that block a migration between Apache Kafka and Janus, and the behavior
//! changes to warn about.

use std::path::Path;

use config::{KeySupport, known_key, topic_key, validate_broker_config, validate_topic_config};
use metadata::features::{
    GROUP_VERSION, METADATA_VERSION, STREAMS_VERSION, TRANSACTION_VERSION, level_of,
};
use metadata::{ClusterImage, ConfigResource, Partition};
use metadata_kraft::KraftMetadata;
use metadata_zookeeper::KafkaMigrationReport;
use partition_log::{PartitionDirectoryKind, checkpoint, find_legacy_segment};
use security::{AclBinding, Operation, Permission, ResourceType};
use util::words::plain_count_with_noun;

use crate::translation::{KafkaFlavor, Properties, TranslatedConfig};

const MIN_ISR: &str = "min.insync.replicas";

/// The defaults that differ from Kafka's: the key, the value that gives Kafka's behavior, and what
/// happens without it.
const CHANGED_DEFAULTS: [(&str, &str, &str); 6] = [
    (
        "log.flush.interval.messages",
        "9223372036854775807",
        "records will be synced to disk before they are acknowledged, which adds the disk's latency",
    ),
    (
        "janus.log.flush.at.min.isr",
        "false",
        "a partition at its minimum ISR will sync before it acknowledges, whatever its flush.messages",
    ),
    (
        "default.replication.factor",
        "1",
        "a new topic that names no replication factor will get a replica on up to three brokers",
    ),
    (
        MIN_ISR,
        "1",
        "a topic with three replicas and no minimum ISR of its own will need two of them for acks=all",
    ),
    (
        "janus.fetch.zero.copy.enable",
        "true",
        "brokers will check every batch before they send it to a consumer, which costs CPU time",
    ),
    (
        "janus.healing.enable",
        "false",
        "the replicas of a broker that stays away will be replaced on other brokers",
    ),
];

#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) blockers: Vec<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) accepts_loss_of_remote_records: bool,
}

/// The outcome of a step. Nothing was changed if there is a blocker.
#[derive(Debug)]
pub struct Report {
    pub blockers: Vec<String>,
    pub warnings: Vec<String>,
    /// One line that says what was done, or can be done.
    pub summary: String,
}

/// Summarizes the matching partitions as "N partitions, such as X". `None` if there are none.
fn summarize_partitions(
    image: &ClusterImage,
    matches: impl Fn(&Partition) -> bool,
) -> Option<String> {
    let mut found = image.partitions.values().filter(|it| matches(it));
    let first = found.next()?;
    Some(format!("{}, such as {}", plain_count_with_noun(found.count() + 1, "partition"), first.id))
}

fn allows_deleting_all_topics(acl: &AclBinding) -> bool {
    acl.pattern.resource_type == ResourceType::Cluster
        && acl.entry.permission == Permission::Allow
        && matches!(acl.entry.operation, Operation::All | Operation::Delete)
}

pub(crate) fn is_kafka_3(metadata: &KraftMetadata) -> bool {
    const KAFKA_4_0_IV0: i16 = 22;
    level_of(&metadata.features, METADATA_VERSION) < KAFKA_4_0_IV0
}

impl Findings {
    /// `success` gives the summary if there is no blocker.
    pub(crate) fn report(&self, success: impl FnOnce() -> String) -> Report {
        let summary =
            if self.blockers.is_empty() { success() } else { "nothing was changed".into() };
        Report { blockers: self.blockers.clone(), warnings: self.warnings.clone(), summary }
    }

    pub(crate) fn check_node_id(&mut self, kafka: &Properties, key: &str, found: i32) {
        let configured = kafka.get(key).and_then(|it| it.parse::<i32>().ok());
        if let Some(id) = configured.filter(|it| *it >= 0 && *it != found) {
            self.blockers.push(format!("{key} is {id}, but log.dirs belongs to broker {found}"));
        }
    }

    /// Blocks the migration if the broker's address comes from deprecated keys such as `port` and
    /// `host.name`. Kafka 2.8 falls back to these keys, but Janus ignores them.
    pub(crate) fn check_legacy_address(&mut self, kafka: &Properties) {
        for (old, default, new) in [
            ("port", "9092", "listeners"),
            ("host.name", "", "listeners"),
            ("advertised.port", "", "advertised.listeners"),
            ("advertised.host.name", "", "advertised.listeners"),
        ] {
            if kafka.get(old).is_some_and(|it| it != default) && !kafka.contains_key(new) {
                self.blockers.push(format!(
                    "Janus ignores {old}, so the broker's address may change; state it with --set {new}=..."
                ));
            }
        }
    }

    pub(crate) fn warn_of_changed_keys(&mut self, translation: &TranslatedConfig) {
        if !translation.added.is_empty() {
            let added = translation.added.join(", ");
            self.warnings.push(format!("the new files add {added}; --set changes that"));
        }
        if !translation.dropped.is_empty() {
            let keys = translation.dropped.join(", ");
            self.warnings.push(format!("these keys have no effect and are left out: {keys}"));
        }
    }

    /// Warns of each default that changes for this cluster, because neither the file nor the
    /// metadata in `image` sets its key.
    pub(crate) fn warn_of_changed_defaults(
        &mut self,
        translation: &TranslatedConfig,
        image: &ClusterImage,
    ) {
        let dynamic = image.configs.get(&ConfigResource::BrokerDefault);
        for (key, of_kafka, change) in CHANGED_DEFAULTS {
            // Kafka stores a minimum ISR of 1 by itself, so that value is not a choice.
            let stored = dynamic.and_then(|it| it.get(key));
            let is_chosen = stored.is_some_and(|it| key != MIN_ISR || it.trim() != "1");
            if !is_chosen && !translation.sets(key) {
                self.warnings
                    .push(format!("{change}; --set {key}={of_kafka} keeps Kafka's behavior"));
            }
        }
        if translation.sets(MIN_ISR) {
            self.warnings.push(format!(
                "the highest {MIN_ISR} of all servers' files and Kafka's dynamic default will apply \
                 to every topic without its own"
            ));
        }
    }

    /// Warns of the changes that clients and tools will see after the move to Janus. The warnings
    /// are generic, because the affected clients cannot be identified.
    pub(crate) fn warn_of_client_changes(&mut self, source: KafkaFlavor) {
        if source != KafkaFlavor::Kraft4 {
            self.warnings.push(
                "clients will lose the old request versions that Kafka 4 removed (KIP-896), such as Produce below 3, \
                 Fetch below 4 and ListOffsets 0; Java clients need 2.1 or later; Kafka 3.7 and later count such \
                 requests in the metric DeprecatedRequestsPerSec"
                    .into(),
            );
        }
        let lost = match source {
            KafkaFlavor::ZooKeeper => "JMX and metric reporters",
            KafkaFlavor::Kraft3 | KafkaFlavor::Kraft4 => {
                "JMX, metric reporters and --bootstrap-controller"
            }
        };
        self.warnings.push(format!("tools will lose {lost}; see docs/reference/compatibility.md"));
    }

    pub(crate) fn check_kraft(&mut self, metadata: &KraftMetadata, has_authorizer: bool) {
        self.check_metadata_for_janus(&metadata.image, &metadata.unsupported, has_authorizer);
    }

    /// Blocks the migration if any replica is out of sync. Call this only for a running cluster,
    /// because ISRs shrink while a cluster shuts down.
    pub(crate) fn check_replicas_in_sync(&mut self, image: &ClusterImage) {
        if let Some(behind) = summarize_partitions(image, |it| it.isr.len() < it.replicas.len()) {
            self.blockers
                .push(format!("replicas are out of sync ({behind}); wait until they catch up"));
        }
    }

    pub(crate) fn check_ensemble_for_janus(
        &mut self,
        handover: &KafkaMigrationReport,
        has_authorizer: bool,
    ) {
        let image = &handover.image;
        if image.cluster_id.is_none() {
            self.blockers.push(
                "ZooKeeper has no cluster there; check zookeeper.connect and its chroot".into(),
            );
        }
        for acl in
            image.acls.find(&Default::default()).iter().filter(|it| allows_deleting_all_topics(it))
        {
            self.warnings.push(format!(
                "the ACL {acl} will also allow deleting every topic, even against a denial, as in Kafka 4; \
                 replace it with the operations that are needed"
));
        }
        if handover.kafka_is_running {
            self.check_replicas_in_sync(image);
            if handover.used_by_janus {
                self.warnings.push(
                    "Janus has used this ensemble before and will reject Kafka's changes until you accept them; see \
                     docs/operations/migrate-to-kafka.md"
                        .into(),
                );
            }
        }
        let unsupported =
            handover.unsupported.iter().map(|(what, path)| format!("{what} ({path})"));
        self.check_metadata_for_janus(image, &Vec::from_iter(unsupported), has_authorizer);
    }

    /// The blockers of both of Kafka's modes. `unsupported` describes what `image` has no place for.
    fn check_metadata_for_janus(
        &mut self,
        image: &ClusterImage,
        unsupported: &[String],
        has_authorizer: bool,
    ) {
        for what in unsupported {
            self.blockers
                .push(format!("the cluster has {what}; complete or remove that with Kafka"));
        }
        if !image.acls.is_empty() && !has_authorizer {
            self.blockers.push(
                "the cluster has ACLs, but authorizer.class.name is not set; set it, or delete the ACLs".into(),
            );
        }
        for (acl, reason) in image.acls.inactive() {
            self.warnings.push(format!("the ACL {acl} will apply to no client: {reason}"));
        }
        if let Some(moving) = summarize_partitions(image, Partition::is_reassigning) {
            self.blockers.push(format!("reassignments are in progress ({moving}); wait for them"));
        }
        for (resource, values) in &image.configs {
            for (key, value) in values.iter() {
                self.check_config_for_janus(resource, key, value);
            }
        }
    }

    fn check_config_for_janus(&mut self, resource: &ConfigResource, key: &str, value: &str) {
        let (owner, checked) = match resource {
            ConfigResource::Topic(name) => {
                (format!("topic {name}"), validate_topic_config(key, value))
            }
            ConfigResource::Broker(id) => {
                (format!("broker {id}"), validate_broker_config(key, value, true))
            }
            ConfigResource::BrokerDefault => {
                ("the broker default".to_owned(), validate_broker_config(key, value, false))
            }
            _ => return,
        };
        let is_tiered = key == "remote.storage.enable" && value.trim().eq_ignore_ascii_case("true");
        let definition = topic_key(key).or(known_key(key));
        if definition.is_some_and(|it| it.is_sensitive()) {
            self.blockers.push(format!(
                "{owner} has the dynamic password {key}, which Janus cannot use; move it into the broker's file"
            ));
        } else if is_tiered && self.accepts_loss_of_remote_records {
            self.warnings.push(format!(
                "{owner}: {key} will be ignored until the brokers have janus.remote.url, and Janus \
                 does not read Kafka's remote tier"
            ));
        } else if is_tiered {
            self.blockers.push(format!(
                "{owner} uses tiered storage, so the records that are only in the remote tier would \
                 be lost; copy them with a client, and turn off {key} with Kafka"
            ));
        } else if let Err(reason) = checked {
            self.warnings.push(format!("{owner}: {key} will be ignored: {reason}"));
        } else if definition.is_some_and(|it| it.usage != KeySupport::Used) {
            self.warnings.push(format!("{owner}: {key} will have no effect"));
        }
    }

    pub(crate) fn check_ensemble_for_kafka(&mut self, handover: &KafkaMigrationReport) {
        let image = &handover.image;
        if handover.was_left {
            self.blockers.push(
                "the cluster has left this ensemble; start it and run `janus mode switch --to zookeeper`".into(),
            );
            return;
        }
        if image.cluster_id.is_none() {
            self.blockers.push(
                "ZooKeeper has no cluster there; check zookeeper.connect and its chroot".into(),
            );
        }
        if image.mode.as_ref().is_some_and(|it| it.next.is_some()) {
            self.blockers
                .push("a mode switch is in progress; complete it or run `janus mode abort`".into());
        }
        if let Some(path) = &handover.janus_session {
            self.blockers.push(format!(
                "a Janus server is running (it owns {path}); stop all brokers, then all controllers"
            ));
        }
        if let Some(path) = &handover.encoded_acl {
            self.blockers.push(format!(
                "Kafka cannot read ACLs whose resource name ZooKeeper cannot store ({path}); delete them"
            ));
        }
        if let Some(waiting) = summarize_partitions(image, Partition::needs_log_reports) {
            self.blockers.push(format!(
                "Kafka might elect an incomplete log ({waiting}); start all brokers, wait for a healthy cluster \
                 and shut them down gracefully"
            ));
        }
        if let Some(tier) = image.tiers.values().next() {
            let topic = image.topic_names.get(&tier.topic_id);
            self.blockers.push(match topic.filter(|_| tier.is_attached()) {
                Some(topic) => format!(
                    "Kafka cannot read the tiered records of topic {topic}; mirror it, or disable its tier"
                ),
                None => "the cluster still has a tier; see `janus tier status`".into(),
            });
        }
        let level = |feature| image.feature_levels.as_ref().map_or(0, |it| it.level(feature));
        if level(GROUP_VERSION) > 0 {
            self.warnings.push(
                "Kafka 3.9 on ZooKeeper has no group.protocol=consumer; such clients need the classic protocol, \
                 and keep their offsets"
                    .into(),
            );
        }
        if level(STREAMS_VERSION) > 0 {
            self.warnings.push(
                "Kafka 3.9 has no group.protocol=streams; such applications need the classic protocol, and keep \
                 their offsets"
                    .into(),
            );
        }
        if level(TRANSACTION_VERSION) > 1 {
            self.warnings.push(
                "Kafka 3.9 has no transaction.version 2; end all transactions first, and restart their producers"
                    .into(),
            );
        }
        for (resource, values) in &image.configs {
            let unknown = match resource {
                ConfigResource::Group(name) => Some(format!("the configuration of group {name}")),
                ConfigResource::ClientMetrics(name) => {
                    Some(format!("the metrics subscription {name}"))
                }
                _ => values
                    .keys()
                    .find(|it| {
                        ["janus.", "cordoned.", "group.consumer.", "group.streams."]
                            .iter()
                            .any(|new| it.starts_with(new))
                    })
                    .map(|key| format!("the dynamic setting {key}")),
            };
            self.warnings.extend(unknown.map(|it| format!("Kafka 3.9 ignores {it}")));
        }
    }

    /// Checks the files in a log directory. `is_stopped` means that no server should be using it.
    pub(crate) fn check_directory(&mut self, directory: &Path, is_stopped: bool) {
        let entries = match std::fs::read_dir(directory) {
            Ok(entries) => entries.flatten(),
            Err(error) => {
                return self.blockers.push(format!("cannot list {}: {error}", directory.display()));
            }
        };
        for entry in entries {
            let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
            if name.ends_with("-future") {
                self.blockers.push(format!(
                    "{} is an incomplete move between log directories; run the broker until it is gone",
                    path.display()
                ));
            } else if let Some(PartitionDirectoryKind::Partition { .. }) =
                PartitionDirectoryKind::parse(&name)
                && path.is_dir()
            {
                match find_legacy_segment(&path) {
                    Ok(None) => {}
                    Ok(Some(old)) => self.blockers.push(format!(
                        "{} is in message format v{}; wait for retention, or copy the topic with a client",
                        old.path.display(),
                        old.magic
                    )),
                    // Retention may have deleted the file meanwhile.
                    Err(error) if error.source.kind() == std::io::ErrorKind::NotFound => {}
                    Err(error) => self.blockers.push(error.to_string()),
                }
            }
        }
        if is_stopped && matches!(checkpoint::read_clean_shutdown_epoch(directory), Ok(None)) {
            self.warnings.push(format!(
                "{} was not shut down gracefully, so its logs will be recovered",
                directory.display()
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use metadata::contract::partition;
    use metadata::{Cluster, Config, Record};

    use super::*;
    use crate::translation::AddedSettings;

    fn handover(records: &[Record]) -> KafkaMigrationReport {
        let cluster = Record::Cluster(Cluster { id: "5L6g3nShT-eMCtK--X86sw".into() });
        KafkaMigrationReport {
            image: ClusterImage::from_records(records.iter().chain([&cluster])),
            unsupported: Vec::new(),
            kafka_is_running: true,
            janus_session: None,
            used_by_janus: false,
            was_left: false,
            encoded_acl: None,
        }
    }

    fn config(resource: ConfigResource, key: &str, value: &str) -> Record {
        Record::Config(Config { resource, values: [(key.into(), value.into())].into() })
    }

    #[test]
    fn each_migration_blocker_is_reported() {
        let behind = Partition { isr: vec![1].into(), ..partition("orders", 0, &[1, 2]) };
        let mut findings = Findings::default();
        findings.check_ensemble_for_janus(
            &handover(&[
                behind.into(),
                config(ConfigResource::Broker(1), "listener.name.a.ssl.key.password", "encrypted"),
                config(ConfigResource::Topic("orders".into()), "segment.bytes", "4096"),
            ]),
            false,
        );
        let [out_of_sync, password] = &findings.blockers[..] else { panic!("{findings:?}") };
        assert!(out_of_sync.contains("orders-0") && password.contains("ssl.key.password"));
        assert!(!password.contains("encrypted"));
        assert!(findings.warnings[0].starts_with("topic orders: segment.bytes will be ignored"));
    }

    #[test]
    fn the_plan_names_the_defaults_that_change_and_how_to_keep_kafkas() {
        let warnings = |file: &[(&str, &str)], stored_min_isr| {
            let added = AddedSettings {
                source: KafkaFlavor::Kraft4,
                broker_id: 1,
                controllers: &[],
                secret_file: Path::new("/secret"),
            };
            let file = file.iter().map(|it| (it.0.into(), it.1.into())).collect();
            let stored =
                handover(&[config(ConfigResource::BrokerDefault, MIN_ISR, stored_min_isr)]);
            let mut findings = Findings::default();
            findings.warn_of_changed_defaults(&TranslatedConfig::new(file, &added), &stored.image);
            findings.warnings.join("\n")
        };
        let (unset, kafkas) = (warnings(&[], "1"), CHANGED_DEFAULTS.map(|it| (it.0, it.1)));
        for (key, value) in kafkas {
            assert!(unset.contains(&format!("--set {key}={value} keeps Kafka's")), "{unset}");
            known_key(key).unwrap().validate(value).unwrap();
        }
        assert!(!warnings(&[], "2").contains(MIN_ISR));
        let chosen = warnings(&kafkas, "1");
        assert!(chosen.starts_with("the highest min.") && chosen.lines().count() == 1, "{chosen}");
    }

    #[test]
    fn both_modes_have_the_same_blockers() {
        let tiered =
            config(ConfigResource::Topic("orders".into()), "remote.storage.enable", "True");
        let ensemble = handover(&[tiered]);
        let log = KraftMetadata { image: ensemble.image.clone(), ..KraftMetadata::default() };
        let (mut of_ensemble, mut of_log) = (Findings::default(), Findings::default());
        of_ensemble.check_ensemble_for_janus(&ensemble, false);
        of_log.check_kraft(&log, false);
        assert_eq!(of_ensemble.blockers, of_log.blockers);
        assert!(of_log.blockers[0].starts_with("topic orders uses tiered storage"), "{of_log:?}");
    }

    #[test]
    fn deprecated_address_keys_block_the_migration_until_replaced() {
        let blockers = |pairs: &[(&str, &str)]| {
            let mut findings = Findings::default();
            findings
                .check_legacy_address(&pairs.iter().map(|it| (it.0.into(), it.1.into())).collect());
            findings.blockers.len()
        };
        assert_eq!(blockers(&[("port", "6667"), ("advertised.host.name", "a")]), 2);
        assert_eq!(blockers(&[("port", "6667"), ("listeners", "PLAINTEXT://:6667")]), 0);
        assert_eq!(blockers(&[("port", "9092")]), 0);
    }

    #[test]
    fn a_tier_blocks_the_rollback() {
        let id = metadata::Uuid::from_u128(1);
        let tier = metadata::Tier::unverified((id, 0), id);
        let mut findings = Findings::default();
        findings.check_ensemble_for_kafka(&handover(&[tier.into()]));
        assert_eq!(findings.blockers, ["the cluster still has a tier; see `janus tier status`"]);
    }

    #[test]
    fn each_rollback_blocker_is_reported() {
        let recovering = partition("orders", 0, &[1, 2]).without_leader_isr_and_elr();
        let group =
            config(ConfigResource::Group("billing".into()), "consumer.session.timeout.ms", "50000");
        let mut findings = Findings::default();
        let encoded_acl = Some("/janus/acls/x".to_owned());
        findings.check_ensemble_for_kafka(&KafkaMigrationReport {
            encoded_acl,
            ..handover(&[recovering.into(), group])
        });
        let [acl, log] = &findings.blockers[..] else { panic!("{findings:?}") };
        assert!(acl.contains("/janus/acls/x") && log.contains("orders-0"));
        assert_eq!(findings.warnings, ["Kafka 3.9 ignores the configuration of group billing"]);
    }
}
