//! Reads what each broker deletes by itself, so that a plan puts no replica where it loses data.

use std::collections::BTreeMap;

use config::Source;
use config::deletion::{self, DeletionOverrides, DeletionSettings};
use kafka::messages::describe_configs::DescribeConfigsResult;

use crate::placement::{DeletionRules, ReplicaLayout};
use crate::{Client, Resource};

/// The maximum number of topics in one DescribeConfigs request.
const TOPICS_AT_ONCE: usize = 500;

fn value_of<'a>(result: &'a DescribeConfigsResult, key: &str) -> Option<&'a str> {
    result.configs.iter().find(|it| &*it.name == key)?.value.as_deref()
}

fn overrides_of(result: &DescribeConfigsResult) -> DeletionOverrides {
    DeletionOverrides::new(|key| {
        let is_own = |source: i8| source == Source::DynamicTopic.wire_id();
        let own = result.configs.iter().find(|it| &*it.name == key && is_own(it.config_source));
        own?.value.as_deref()
    })
}

impl Client {
    /// Sets [`ReplicaLayout::deletion`]. Returns the running brokers whose settings cannot be read.
    pub(crate) async fn add_deletion_rules(&mut self, layout: &mut ReplicaLayout) -> Vec<i32> {
        let running = Vec::from_iter(self.broker_ids().filter(|id| !layout.brokers.is_down(*id)));
        let requests = running.iter().map(|id| {
            let request = Resource::describe_keys([Resource::broker(*id)], deletion::broker_keys());
            self.call_on_new_connection(*id, request)
        });
        let responses = futures::future::join_all(requests).await.into_iter().flatten();
        let known = BTreeMap::from_iter(responses.filter_map(|(id, response)| {
            let result = response.results.first().filter(|it| it.error_code == 0)?;
            Some((id, DeletionSettings::new(|key| value_of(result, key))?))
        }));
        let unknown = running.into_iter().filter(|id| !known.contains_key(id)).collect();
        layout.deletion = DeletionRules::new(known);
        if layout.deletion.brokers_differ() {
            let topics = layout.partitions.chunk_by(|a, b| a.topic == b.topic);
            let topics = Vec::from_iter(topics.map(|it| Resource::topic(&it[0].topic)));
            for some in topics.chunks(TOPICS_AT_ONCE) {
                // A topic whose overrides cannot be read counts as having none.
                let request = Resource::describe_keys(some.iter().cloned(), deletion::topic_keys());
                for result in self.call(&request).await.map(|it| it.results).unwrap_or_default() {
                    layout.deletion.set_overrides(&result.resource_name, overrides_of(&result));
                }
            }
        }
        unknown
    }
}
