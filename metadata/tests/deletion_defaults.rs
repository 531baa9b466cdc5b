//! Which values the cluster takes from its brokers' files.

use config::{Settings, TopicSettings};
use metadata::deletion_defaults::{self, broker_settings, describe_differences};
use metadata::{ClusterImage, Config, ConfigResource, Record, Topic, Uuid, contract};

const RETENTION: &str = "log.retention.ms";
const POLICY: &str = "log.cleanup.policy";
const WEEK_MS: i64 = 604_800_000;

struct Cluster(ClusterImage);

impl Cluster {
    fn of_three() -> Self {
        let mut cluster = Self(ClusterImage::default());
        (1..=3).for_each(|id| cluster.register(id));
        cluster
    }

    fn register(&mut self, id: i32) {
        self.0.apply(&Record::Broker(contract::broker(id, 1)));
    }

    fn with_topic(mut self) -> Self {
        let topic = Topic { name: "t".into(), id: Uuid::from_u128(1), partitions: 1 };
        self.0.apply(&Record::Topic(topic));
        self
    }

    fn report(&mut self, id: i32, values: &[(&str, &str)]) {
        let values = values.iter().map(|(key, value)| (key.to_string(), value.to_string()));
        let record = deletion_defaults::publish(&self.0, &[(id, values.collect())].into());
        record.iter().for_each(|it| self.0.apply(it));
    }

    fn set(&mut self, resource: ConfigResource, key: &str, value: &str) {
        let mut values = self.0.configs.get(&resource).map(|it| (**it).clone()).unwrap_or_default();
        values.insert(key.into(), value.into());
        self.0.apply(&Record::Config(Config { resource, values }));
    }

    /// What broker 3 applies if its file has `text`.
    fn applied(&self, text: &str) -> TopicSettings {
        let file = Settings::from_text(&format!("node.id=3\n{text}"), "file", &[]).unwrap();
        TopicSettings::resolve(&broker_settings(&file, &self.0, 3), &Default::default())
    }

    fn retention_ms(&self) -> i64 {
        self.applied("").retention_ms
    }

    fn policy(&self) -> (bool, bool) {
        (self.applied("").delete, self.applied("").compact)
    }
}

#[test]
fn the_longest_retention_applies_until_all_files_have_changed() {
    let mut cluster = Cluster::of_three();
    (1..=2).for_each(|id| cluster.report(id, &[(RETENTION, "-1")]));
    let mut cluster = cluster.with_topic();
    cluster.report(1, &[(RETENTION, "5")]);
    assert_eq!(cluster.retention_ms(), -1);
    assert_eq!(
        describe_differences(&cluster.0),
        [
            "log.retention.ms is 5 on broker 1, and -1 on broker 2, and unset on broker 3; the value \
          in force is -1"
        ]
    );
    cluster.report(2, &[(RETENTION, "9")]);
    assert_eq!(cluster.retention_ms(), 9);
    cluster.report(1, &[]);
    assert_eq!(cluster.retention_ms(), 9);
    cluster.report(2, &[]);
    assert_eq!(cluster.retention_ms(), WEEK_MS);
    assert!(cluster.0.configs.is_empty() && describe_differences(&cluster.0).is_empty());
}

#[test]
fn once_there_are_topics_only_all_files_shorten_the_default() {
    let mut new = Cluster::of_three();
    new.report(1, &[(RETENTION, "5")]);
    assert_eq!(new.retention_ms(), 5);

    let mut cluster = Cluster::of_three().with_topic();
    cluster.report(3, &[(RETENTION, "5"), ("log.retention.bytes", "7")]);
    let applied = cluster.applied("log.retention.ms=5\nlog.retention.bytes=7");
    assert_eq!((applied.retention_ms, applied.retention_bytes), (WEEK_MS, -1));
    cluster.report(2, &[(RETENTION, "5")]);
    assert_eq!(cluster.applied("log.retention.ms=5").retention_ms, WEEK_MS);
    cluster.report(1, &[(RETENTION, "5")]);
    cluster.register(4);
    cluster.report(4, &[]);
    assert_eq!(cluster.applied("log.retention.ms=5\nlog.retention.bytes=7").retention_ms, 5);
}

#[test]
fn a_value_outlives_the_brokers_that_have_set_it() {
    let mut cluster = Cluster::of_three().with_topic();
    cluster.report(1, &[(RETENTION, "-1")]);
    cluster.0.apply(&Record::BrokerRemoved(1));
    cluster.report(2, &[]);
    assert_eq!(cluster.retention_ms(), -1);
    cluster.register(4);
    for values in [&[(RETENTION, "5")] as &[_], &[(RETENTION, "-1")], &[]] {
        cluster.report(4, values);
        assert_eq!(cluster.retention_ms(), -1);
    }
    assert!(describe_differences(&cluster.0)[0].ends_with("-1, which a removed broker had set"));
    (2..=4).for_each(|id| cluster.report(id, &[(RETENTION, "5")]));
    assert_eq!(cluster.applied("log.retention.ms=5").retention_ms, 5);
}

#[test]
fn differing_policies_leave_the_previous_one_or_none() {
    let mut new = Cluster::of_three();
    new.report(1, &[(POLICY, "compact")]);
    new.report(2, &[(POLICY, "delete")]);
    assert_eq!(new.policy(), (false, false));
    new.report(2, &[(POLICY, "compact")]);
    let mut cluster = new.with_topic();
    cluster.report(1, &[(POLICY, "delete")]);
    assert_eq!(cluster.policy(), (false, true));
    cluster.report(2, &[(POLICY, "delete")]);
    assert_eq!(cluster.policy(), (true, false));

    let mut cluster = Cluster::of_three().with_topic();
    cluster.report(1, &[(POLICY, "compact")]);
    assert_eq!(cluster.policy(), (false, false));
    cluster.0.apply(&Record::BrokerRemoved(1));
    cluster.report(2, &[]);
    assert_eq!(cluster.policy(), (true, false));
}

#[test]
fn a_new_broker_does_not_change_the_dynamic_policy_of_all_others() {
    let mut cluster = Cluster::of_three().with_topic();
    cluster.set(ConfigResource::Broker(1), POLICY, "compact");
    assert_eq!(cluster.policy(), (false, false));
    (2..=3).for_each(|id| cluster.set(ConfigResource::Broker(id), POLICY, "compact"));
    cluster.register(4);
    assert_eq!(cluster.policy(), (false, true));
}

#[test]
fn a_dynamic_default_overrides_the_files_and_one_brokers_value_only_lengthens() {
    let mut cluster = Cluster::of_three().with_topic();
    cluster.report(1, &[(RETENTION, "-1")]);
    cluster.set(ConfigResource::BrokerDefault, RETENTION, "50");
    cluster.set(ConfigResource::Broker(3), RETENTION, "5");
    assert_eq!(cluster.retention_ms(), 50);
    cluster.set(ConfigResource::Broker(1), RETENTION, "70");
    assert_eq!(cluster.retention_ms(), 70);
}

#[test]
fn a_file_that_the_controller_has_not_counted_still_keeps_its_records() {
    let mut cluster = Cluster::of_three();
    (1..=3).for_each(|id| cluster.report(id, &[(RETENTION, "5")]));
    assert_eq!(cluster.applied("log.retention.hours=-1").retention_ms, -1);
    assert_eq!(cluster.retention_ms(), WEEK_MS);
}
