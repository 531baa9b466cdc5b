//! Polls each server's flight recorder (its in-memory event buffer) during an experiment, because a
//! killed server loses its events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::Result;
use critical_path::{RecordedEvent, Server};
use health::{Role, ServerId};
use recorder::{Cursor, EventCategory, EventPage, ReplicaSample, TimestampedEvent};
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

/// The servers' recorded events. Times are in microseconds since the run started.
#[derive(Debug, Default)]
pub(super) struct ServerRecording {
    /// The events of all servers, in chronological order.
    pub events: Vec<RecordedEvent>,
    pub samples: BTreeMap<Server, Vec<(u64, Vec<ReplicaSample>)>>,
    /// Whether some server events were dropped because a buffer was full.
    pub overflowed: bool,
}

impl ServerRecording {
    /// Adds an event for each SIGCONT, which the resumed server cannot record itself.
    pub(super) fn with_resume_events(mut self, faults: &[InjectedFault]) -> Self {
        let resumed = faults.iter().flat_map(|it| &it.resumed);
        let recording =
            resumed.filter(|(id, _)| matches!(id.role, Role::Broker | Role::Controller));
        self.events.extend(recording.map(|&(id, at_us)| RecordedEvent {
            at_us,
            server: server_of(id),
            event: recorder::Event::Resumed,
        }));
        self.events.sort_by_key(|it| it.at_us);
        self
    }
}

/// The events and replica states polled from one server process's in-memory event buffer.
#[derive(Debug)]
struct ProcessRecording {
    /// The earliest and latest possible start of the server process, on the lab's clock. Each poll
    /// of the server narrows the range, so event times can be aligned without wall clocks.
    started_us: (i64, i64),
    entries: Vec<TimestampedEvent>,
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
    clock: RunClock,
    is_ending: Arc<AtomicBool>,
}

impl EventCollector {
    pub(super) fn begin(system: &Arc<dyn SystemUnderTest>, topic: &str, clock: RunClock) -> Self {
        let (is_ending, mut task) = (Arc::<AtomicBool>::default(), JoinSet::new());
        task.spawn(
            FlightRecorderPoller { topic: topic.into(), clock, is_ending: is_ending.clone() }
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
        while !self.is_ending.load(Ordering::Relaxed) {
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
        recording.events.sort_by_key(|it| it.at_us);
        recording
    }

    async fn poll_server(&self, address: &str) -> Vec<ProcessRecording> {
        let (mut cursor, mut processes) = (Cursor::default(), Vec::<ProcessRecording>::new());
        loop {
            let (is_last, sent_us) = (self.is_ending.load(Ordering::Relaxed), self.clock.now_us());
            if let Ok(Ok(mut page)) = timeout(READ_TIMEOUT, self.read_page(address, cursor)).await {
                // Ignore a buffer overflow on the first read, because the overwritten events were
                // recorded before this repeat began.
                page.overflowed &= !processes.is_empty();
                page.events
                    .retain(|it| it.event.partition().is_none_or(|it| *it.topic == self.topic));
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
        let request = HTTP.get(url);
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
        if self.samples.len() == SAMPLES_MAX {
            self.samples = self.samples.drain(..).step_by(2).collect();
        }
        self.samples.push((page.uptime_us, page.replicas));
    }

    fn merge_into(self, recording: &mut ServerRecording, server: Server) {
        let started_us = self.started_us.0.midpoint(self.started_us.1);
        let convert = |uptime_us: u64| uptime_us.checked_add_signed(started_us);
        let events = self.entries.into_iter();
        recording.events.extend(events.filter_map(|it| {
            Some(RecordedEvent { at_us: convert(it.uptime_us)?, server, event: it.event })
        }));
        let samples =
            self.samples.into_iter().filter_map(|(at_us, it)| Some((convert(at_us)?, it)));
        recording.samples.entry(server).or_default().extend(samples);
        recording.overflowed |= self.overflowed;
    }
}

fn server_of(server: ServerId) -> Server {
    if server.role == Role::Broker {
        Server::Broker(server.id)
    } else {
        Server::Controller(server.id)
    }
}

#[cfg(test)]
mod tests {
    use recorder::Event;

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
