//! The live metadata store, for the Mode page: what the controllers last wrote to it or saw there.

use std::time::Duration;

use admin_client::read_event_histories;
use anyhow::Result;
use critical_path::{StoreMoment, latest_store_events};
use recorder::{Event, Server};
use serde::Serialize;

use crate::observe::ClusterMonitor;

/// How far back the steps of a switch are read while it runs. Otherwise only the latest events are.
const SWITCH_HISTORY: Duration = Duration::from_secs(600);

#[derive(Debug, Serialize)]
pub(crate) struct StoreView {
    events: Vec<StoreMoment>,
    /// The controllers that did not return their events, each with the reason.
    unread: Vec<(String, String)>,
    /// The generation and the name of each step of a switch that was reached, oldest first.
    switch_steps: Vec<(u32, String)>,
    /// That of the store in use, as far as the events show.
    generation: Option<u32>,
}

impl ClusterMonitor {
    pub(crate) async fn read_store(&self, is_switching: bool) -> Result<StoreView> {
        let since = if is_switching { SWITCH_HISTORY } else { Duration::ZERO };
        let history = read_event_histories(&self.known_brokers(), since).await?;
        let processes = history.servers.iter().flat_map(|it| &it.processes);
        let events = processes.flat_map(|it| &it.events);
        let generations = events.clone().filter_map(|it| match it.event {
            Event::Elected { epoch } | Event::ControllerFollowed { epoch, .. } => {
                Some(epoch.generation)
            }
            _ => None,
        });
        let mut steps = Vec::from_iter(events.filter_map(|it| {
            let Event::SwitchStep { generation, step, .. } = &it.event else { return None };
            Some((it.age_us, (*generation, step.clone())))
        }));
        steps.sort_by_key(|it| std::cmp::Reverse(it.0));
        let unread = history.unread.iter().filter(|it| matches!(it.0, Server::Controller(_)));
        Ok(StoreView {
            generation: generations.max(),
            events: latest_store_events(&history),
            unread: unread.map(|(server, why)| (server.to_string(), why.clone())).collect(),
            switch_steps: steps.into_iter().map(|it| it.1).collect(),
        })
    }
}
