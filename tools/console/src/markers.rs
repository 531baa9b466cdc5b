//! Subtracts transaction markers from consumer lag, so that a group that has read every record
//! shows zero lag. See [`admin_client::lag`].

use std::collections::BTreeMap;

use admin_client::Pool;
use admin_client::lag::{self, Backlog};

use crate::model::{ClusterModel, GroupCommits};

/// Caches how many transaction markers lie between a group's committed offset and the end offset,
/// for partitions with a small lag. `None` means not counted yet.
#[derive(Default)]
pub(crate) struct MarkerCounts(BTreeMap<Backlog, Option<i64>>);

impl MarkerCounts {
    /// Advances the committed offsets in `groups` by the cached number of transaction markers, so
    /// that markers do not show as lag.
    ///
    /// Returns the unconsumed offset ranges whose markers have yet to be fetched and counted, by
    /// leader. Ranges that changed since the last poll are omitted, so that active groups cause no
    /// fetches.
    pub(crate) fn skip_markers_and_list_uncounted(
        &mut self,
        groups: &mut BTreeMap<String, GroupCommits>,
        model: &ClusterModel,
    ) -> BTreeMap<i32, Vec<Backlog>> {
        let previous = std::mem::take(&mut self.0);
        let mut unknown: BTreeMap<i32, Vec<Backlog>> = BTreeMap::new();
        let topics =
            groups.values_mut().flat_map(|GroupCommits { offsets, share_lags, .. }| {
                offsets.iter_mut().map(|(name, offsets)| (name, offsets, share_lags.remove(name)))
            });
        for (name, offsets, share_lags) in topics {
            let (Some(topic), Some(flow)) = (model.layout.topics.get(name), model.flows.get(name))
            else {
                continue;
            };
            for it in &topic.partitions {
                let (Some(offset), Some(end)) =
                    (offsets.get_mut(&it.index), flow.end_offset(it.index))
                else {
                    continue;
                };
                // A share group may have acknowledged records above its share-partition start
                // offset, so the marker is placed by the group's lag.
                if let Some(lag) = share_lags.as_ref().and_then(|all| all.get(&it.index)) {
                    *offset = (end - lag).max(*offset);
                    continue;
                }
                let backlog = Backlog {
                    topic: name.to_string(),
                    topic_id: topic.id,
                    partition: it.index,
                    committed: *offset,
                    end,
                };
                if !backlog.may_be_only_markers() {
                    continue;
                }
                let markers = previous.get(&backlog).copied();
                if let (Some(None), Some(leader)) = (markers, it.leader) {
                    unknown.entry(leader).or_default().push(backlog.clone());
                }
                *offset += markers.flatten().unwrap_or(0);
                self.0.insert(backlog, markers.flatten());
            }
        }
        unknown
    }

    pub(crate) async fn fetch_marker_counts(
        &mut self,
        pool: &Pool,
        unknown: BTreeMap<i32, Vec<Backlog>>,
    ) {
        for (leader, mut backlogs) in unknown {
            // Keep one offset range per partition, because a Fetch request may list a partition
            // only once. Later polls fetch the other ranges.
            backlogs.sort_unstable();
            backlogs.dedup_by(|a, b| (&a.topic, a.partition) == (&b.topic, b.partition));
            if let Ok(response) = pool.call(leader, &lag::fetch_request(&backlogs)).await {
                self.0.extend(
                    backlogs.iter().map(|it| (it.clone(), Some(it.count_markers(&response)))),
                );
            }
        }
    }
}
