//! Groups of every type, with the lag of those that the console monitors.

use std::sync::Arc;

use kafka::messages::ListGroupsRequest;
use kafka::messages::list_groups::ListedGroup;
use serde::Serialize;

use super::{Listing, ListingWarning, ListingWarningKind, list_from_all_brokers};
use crate::flow::GroupProgress;
use crate::observe::ClusterMonitor;

/// The maximum number of topics listed per group.
const TOPICS_MAX: usize = 5;

#[derive(Debug, Default, Serialize)]
pub(crate) struct GroupRow {
    name: String,
    state: String,
    /// The group type: `classic`, `consumer` or `share`, or in Apache Kafka also `streams`.
    #[serde(rename = "type")]
    group_type: String,
    coordinator: i32,
    /// The group's total lag. `None` if no committed offsets are known.
    lag: Option<i64>,
    /// The group's consume rate, in records per second.
    rate: Option<u32>,
    topics: Vec<Arc<str>>,
    topics_all: usize,
}

impl GroupRow {
    fn new(coordinator: i32, group: &ListedGroup) -> Self {
        // Default to `classic`, the only group type before ListGroups version 5.
        let group_type = if group.group_type.is_empty() { "classic" } else { &*group.group_type };
        Self {
            name: group.group_id.to_string(),
            state: group.group_state.to_string(),
            group_type: group_type.to_lowercase(),
            coordinator,
            ..Default::default()
        }
    }
}

impl ClusterMonitor {
    pub(crate) async fn list_groups(&self, find: &str) -> Listing<GroupRow> {
        let layout = self.lock_model().layout.clone();
        let (pool, request) = (self.broker_connections(&layout), ListGroupsRequest::default());
        let listed = list_from_all_brokers(&pool, "groups", &request, |broker, response| {
            let rows = response.groups.iter().map(|it| GroupRow::new(broker, it));
            (response.error_code, rows.collect())
        });
        let ((mut all, mut gaps), may_describe) = tokio::join!(listed, self.may_describe_cluster());
        gaps.extend(ListingWarning::for_offline_coordinators(
            &layout,
            admin_client::OFFSETS_TOPIC,
            "groups",
        ));
        if let Some(all) = &mut all {
            all.sort_by(|a, b| a.name.cmp(&b.name));
            // Deduplicate, because two brokers may list a group while its coordinator moves.
            all.dedup_by(|a, b| a.name == b.name);
            if may_describe != Some(true) {
                let message = "Only groups that the console's principal may describe are listed. \
                               Listing all groups requires Describe on the cluster.";
                gaps.push(ListingWarning::new(ListingWarningKind::Filtered, message));
            }
        }
        let text = |it: &GroupRow| format!("{} {} {}", it.name, it.state, it.group_type);
        let mut listing = Listing::new(all, gaps, find, text);
        let known = self.lock_model();
        for row in &mut listing.rows {
            let group = known.groups.get(&row.name).filter(|it| !it.topics.is_empty());
            let Some(topics) = group.map(|it| &it.topics) else { continue };
            row.lag = Some(topics.values().map(GroupProgress::lag).sum());
            row.rate =
                Some(topics.values().map(GroupProgress::consume_rate).sum::<f32>().round() as u32);
            row.topics = topics.keys().take(TOPICS_MAX).cloned().collect();
            row.topics_all = topics.len();
        }
        listing
    }
}
