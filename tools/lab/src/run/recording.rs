//! Polls each server's flight recorder during an experiment, because a killed server loses most of
//! its events. A ZooKeeper server has none, and is asked for its role instead.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::Result;
use critical_path::{RecordedEvent, RecordedStoreEvent, Server, ServerRecording};
use health::{Role, ServerId};
use recorder::{
    Cursor, Event, EventCategory, EventPage, ReplicaSample, StoreEvent, TimestampedEvent,
    TimestampedStoreEvent,
};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};
use ureq::Agent;

use super::inject::InjectedFault;
use crate::publisher::RunClock;
use crate::system::SystemUnderTest;

const READ_INTERVAL: Duration = Duration::from_millis(50);
/// How often to look for servers that a fault has added.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(250);
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: u64 = 8 << 20;
/// The maximum number of events kept per server process. Routine events are dropped once half of
/// this limit is reached.
const EVENTS_MAX: usize = 100_000;
const STORE_EVENTS_MAX: usize = 20_000;
/// The maximum number of replica state samples kept per server process. At the limit, every second
/// sample is dropped.
const SAMPLES_MAX: usize = 4096;

/// It keeps no connection open, which could delay a server's shutdown. It has no overall timeout,
/// for which it would start a thread per request.
static HTTP: LazyLock<Agent> = LazyLock::new(|| {
    let limit = Some(READ_TIMEOUT);
    let config = Agent::config_builder().proxy(None).max_idle_connections(0);
    // Each request allocates and clears its own buffers.
    config
        .input_buffer_size(16 << 10)
        .output_buffer_size(2 << 10)
        .timeout_connect(limit)
        .timeout_recv_response(limit)
        .timeout_recv_body(limit)
        .build()
        .into()
});

/// Adds the events that a server cannot record itself: its exit, and the end of its fault.
pub(super) fn add_fault_events(recording: &mut ServerRecording, faults: &[InjectedFault]) {
    let events = faults.iter().flat_map(|it| &it.events).cloned();
    recording.events.extend(events.map(|(id, at_us, event)| RecordedEvent {
        at_us,
        server: server_of(id),
        event,
    }));
    recording.events.sort_by_key(|it| it.at_us);
}

/// The events and replica states polled from one server process's in-memory event buffer.
#[derive(Debug)]
struct ProcessRecording {
    /// The earliest and latest possible start of the server process, on the lab's clock. Each poll
    /// of the server narrows the range, so event times can be aligned without wall clocks.
    started_us: (i64, i64),
    entries: Vec<TimestampedEvent>,
    store: Vec<TimestampedStoreEvent>,
    samples: Vec<(u64, Vec<ReplicaSample>)>,
    overflowed: bool,
}

/// Polls each server's in-memory event buffer until the collector is ended or dropped.
pub(super) struct EventCollector {
    is_ending: Arc<AtomicBool>,
    task: JoinSet<ServerRecording>,
}

#[derive(Clone)]
struct FlightRecorderPoller {
    topic: String,
    /// The value of the `Authorization` header.
    login: String,
    clock: RunClock,
    is_ending: Arc<AtomicBool>,
}

impl EventCollector {
    pub(super) fn begin(system: &Arc<dyn SystemUnderTest>, topic: &str, clock: RunClock) -> Self {
        let (is_ending, mut task) = (Arc::<AtomicBool>::default(), JoinSet::new());
        let login = format!("Bearer {}", system.flight_recorder_token().unwrap_or_default());
        task.spawn(
            FlightRecorderPoller {
                topic: topic.into(),
                login,
                clock,
                is_ending: is_ending.clone(),
            }
            .poll_all_servers(system.clone()),
        );
        Self { is_ending, task }
    }

    /// Polls each server a last time and returns all events. `None` if no server responded.
    pub(super) async fn end(mut self) -> Option<ServerRecording> {
        self.is_ending.store(true, Ordering::Relaxed);
        self.task.join_next().await?.ok().filter(|it| !it.events.is_empty())
    }
}

impl FlightRecorderPoller {
    async fn poll_all_servers(self, system: Arc<dyn SystemUnderTest>) -> ServerRecording {
        let (mut known, mut readers) = (BTreeSet::new(), JoinSet::new());
        let mut ensemble = JoinSet::new();
        while !self.is_ending.load(Ordering::Relaxed) {
            for id in system.server_ids().into_iter().filter(|it| it.role == Role::ZooKeeper) {
                if let Some(address) = system.endpoint(id).filter(|_| known.insert(id)) {
                    ensemble.spawn(self.clone().poll_zookeeper(id.id, address));
                }
            }
            for (id, address) in
                system.flight_recorder_addresses().into_iter().filter(|it| known.insert(it.0))
            {
                let reader = self.clone();
                readers.spawn(async move { (server_of(id), reader.poll_server(&address).await) });
            }
            sleep(DISCOVERY_INTERVAL).await;
        }
        let mut recording = ServerRecording::default();
        for (server, processes) in readers.join_all().await {
            processes.into_iter().for_each(|it| it.merge_into(&mut recording, server));
        }
        recording.events.extend(ensemble.join_all().await.into_iter().flatten());
        recording.events.sort_by_key(|it| it.at_us);
        recording.store.sort_by_key(|it| it.at_us);
        recording.earlier.sort_by_key(|it| it.at_us);
        recording.earlier.iter_mut().for_each(|it| it.at_us = 0);
        recording
    }

    /// Returns each change of a ZooKeeper server's state.
    async fn poll_zookeeper(self, number: i32, address: String) -> Vec<RecordedEvent> {
        let (server, mut events) = (Server::ZooKeeper(number), Vec::<RecordedEvent>::new());
        while !self.is_ending.load(Ordering::Relaxed) && events.len() < EVENTS_MAX {
            let event = health::ensemble_state(&address)
                .await
                .map(|state| Event::EnsembleServer { number, state });
            if let Some(event) =
                event.filter(|it| events.last().is_none_or(|last| last.event != *it))
            {
                events.push(RecordedEvent { at_us: self.clock.now_us(), server, event });
            }
            sleep(READ_INTERVAL).await;
        }
        events
    }

    async fn poll_server(&self, address: &str) -> Vec<ProcessRecording> {
        let (mut cursor, mut processes) = (Cursor::default(), Vec::<ProcessRecording>::new());
        loop {
            let (is_last, sent_us) = (self.is_ending.load(Ordering::Relaxed), self.clock.now_us());
            if let Ok(Ok(mut page)) = timeout(READ_TIMEOUT, self.read_page(address, cursor)).await {
                // Ignore a buffer overflow on the first read, because the overwritten events were
                // recorded before this repeat began.
                page.overflowed &= !processes.is_empty();
                // The lab sees the ensemble itself, also through a network partition.
                page.events.retain(|it| {
                    it.event.partition().is_none_or(|it| *it.topic == self.topic)
                        && !matches!(it.event, Event::EnsembleServer { .. })
                });
                if std::mem::replace(&mut cursor, page.next).process != page.next.process {
                    processes.push(ProcessRecording::new());
                }
                if let Some(process) = processes.last_mut() {
                    process.add_page(page, sent_us, self.clock.now_us());
                }
            }
            if is_last {
                return processes;
            }
            sleep(READ_INTERVAL).await;
        }
    }

    async fn read_page(
        &self,
        address: &str,
        Cursor { process, after }: Cursor,
    ) -> Result<EventPage> {
        let url = format!(
            "http://{address}/recorder?process={process}&after={after}&topic={}",
            self.topic
        );
        let request = HTTP.get(url).header("Authorization", &self.login);
        let read = move || {
            request.call()?.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()
        };
        Ok(serde_json::from_slice(&spawn_blocking(read).await??)?)
    }
}

impl ProcessRecording {
    fn new() -> Self {
        Self {
            started_us: (i64::MIN, i64::MAX),
            entries: Vec::new(),
            store: Vec::new(),
            samples: Vec::new(),
            overflowed: false,
        }
    }

    fn add_page(&mut self, page: EventPage, sent_us: u64, received_us: u64) {
        let [earliest, latest] = [sent_us, received_us].map(|it| it as i64 - page.uptime_us as i64);
        self.started_us = (self.started_us.0.max(earliest), self.started_us.1.min(latest));
        self.overflowed |= page.overflowed;
        for entry in page.events {
            let limit = if entry.event.scope() == EventCategory::Routine {
                EVENTS_MAX / 2
            } else {
                EVENTS_MAX
            };
            match self.entries.len() < limit {
                true => self.entries.push(entry),
                false => self.overflowed = true,
            }
        }
        self.store.extend(page.store.into_iter().take(STORE_EVENTS_MAX - self.store.len()));
        if let Some(last) = self.store.get_mut(STORE_EVENTS_MAX - 1) {
            last.event = StoreEvent::Discarded;
        }
        if self.samples.len() == SAMPLES_MAX {
            self.samples = self.samples.drain(..).step_by(2).collect();
        }
        self.samples.push((page.uptime_us, page.replicas));
    }

    fn merge_into(self, recording: &mut ServerRecording, server: Server) {
        let started_us = self.started_us.0.midpoint(self.started_us.1);
        let convert = |uptime_us: u64| uptime_us.checked_add_signed(started_us);
        for TimestampedEvent { uptime_us, unix_us, event, .. } in self.entries {
            match convert(uptime_us) {
                Some(at_us) => recording.events.push(RecordedEvent { at_us, server, event }),
                // The wall clock serves only to sort these.
                None if event.sets_role() => {
                    recording.earlier.push(RecordedEvent { at_us: unix_us, server, event })
                }
                None => {}
            }
        }
        recording.store.extend(self.store.into_iter().map(|it| RecordedStoreEvent {
            at_us: convert(it.uptime_us).unwrap_or(0),
            server,
            event: it.event,
        }));
        let samples =
            self.samples.into_iter().filter_map(|(at_us, it)| Some((convert(at_us)?, it)));
        recording.samples.entry(server).or_default().extend(samples);
        recording.overflowed |= self.overflowed;
    }
}

fn server_of(server: ServerId) -> Server {
    match server.role {
        Role::Broker => Server::Broker(server.id),
        Role::Controller => Server::Controller(server.id),
        Role::ZooKeeper => Server::ZooKeeper(server.id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_times_are_aligned_by_the_fastest_poll_not_by_the_wall_clock() {
        let mut process = ProcessRecording::new();
        let entry = |uptime_us| TimestampedEvent {
            sequence: 1,
            uptime_us,
            unix_us: 0,
            event: Event::Started,
        };
        process.add_page(
            EventPage {
                uptime_us: 9000,
                events: vec![entry(10), entry(8500)],
                ..EventPage::default()
            },
            900,
            50_000,
        );
        process.add_page(EventPage { uptime_us: 68_000, ..EventPage::default() }, 59_950, 60_050);
        let mut recording = ServerRecording::default();
        process.merge_into(&mut recording, Server::Broker(1));
        assert_eq!(Vec::from_iter(recording.events.iter().map(|it| it.at_us)), [500]);
    }
}
