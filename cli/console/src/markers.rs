//! Keeps transaction markers out of the lag of groups that have caught up. See [`client::lag`].

use std::collections::BTreeMap;

use client::lag::{self, Backlog};

use crate::links::Links;
use crate::watch::{Committed, Watch};

/// The short unconsumed offset ranges of the last poll, each with its number of transaction
/// markers, if known.
#[derive(Default)]
pub(crate) struct Markers(BTreeMap<Backlog, Option<i64>>);

impl Markers {
    /// Advances committed offsets by the known number of transaction markers. Returns, by leader,
    /// the offset ranges whose markers must still be counted. Only ranges unchanged since the last
    /// poll qualify, so that active groups cause no fetches.
    pub(crate) fn skip(
        &mut self,
        groups: &mut BTreeMap<String, Committed>,
        watch: &Watch,
    ) -> BTreeMap<i32, Vec<Backlog>> {
        let previous = std::mem::take(&mut self.0);
        let mut unknown: BTreeMap<i32, Vec<Backlog>> = BTreeMap::new();
        for (name, offsets) in groups.values_mut().flat_map(|it| &mut it.offsets) {
            let (Some(topic), Some(flow)) = (watch.layout.topics.get(name), watch.flows.get(name))
            else {
                continue;
            };
            for it in &topic.partitions {
                let (Some(offset), Some(end)) = (offsets.get_mut(&it.index), flow.end(it.index))
                else {
                    continue;
                };
                let backlog = Backlog {
                    topic: name.to_string(),
                    topic_id: topic.id,
                    partition: it.index,
                    committed: *offset,
                    end,
                };
                if !backlog.is_small() {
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

    pub(crate) async fn count(&mut self, links: &mut Links, unknown: BTreeMap<i32, Vec<Backlog>>) {
        for (leader, mut backlogs) in unknown {
            // A Fetch request may list a partition only once. Its other backlogs wait for later
            // polls.
            backlogs.sort_unstable();
            backlogs.dedup_by(|a, b| (&a.topic, a.partition) == (&b.topic, b.partition));
            if let Some(link) = links.brokers.get_mut(&leader)
                && let Ok(response) = link.call(&lag::request(&backlogs)).await
            {
                self.0.extend(backlogs.iter().map(|it| (it.clone(), Some(it.markers(&response)))));
            }
        }
    }
}
