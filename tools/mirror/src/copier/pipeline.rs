//! Decides which requests copy the partitions, and applies their responses. It uses no clock and
//! does no I/O, and its work is proportional to the partitions that change.
//!
//! Each broker of the source has one fetch in flight, and each broker of the target one append.
//! Fetching pauses while a target broker has a backlog. If that broker is slow to respond, only its
//! own partitions pause.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kafka::ErrorCode;
use kafka::messages::{FetchRequest, FetchResponse};
use metadata::{StopReason, Uuid};
use mirror_protocol::{Inspection, LAST_BATCH, LogPosition, Outcome, PartitionId, Probe};
use mutants::Mutant;
use tokio::time::Instant;

use super::budget::{Budget, Load, ONE_FETCH_BYTES};
use super::jobs::{Job, Needs, Now, Ticket};
use super::partition::{Fetched, PartitionCopy, Phase, Tombstones};
use super::session::{FetchSession, Position};
use crate::cluster::{Leader, Located, PARTITIONS_PER_REQUEST, SourceRange, throttle_time};
use crate::error::{MirrorError, Result, Side};

const APPEND_BYTES_MAX: usize = 16 << 20;
/// A broker of the target is slow once a request has taken this long.
const SLOW_AFTER: Duration = Duration::from_millis(500);
const BACKOFF: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(20)..=Duration::from_secs(1);

struct Entry {
    copy: PartitionCopy,
    /// These change with each failure of the target or the source, so that late responses are dropped.
    target_attempt: u64,
    source_attempt: u64,
    backoff: Duration,
    /// Set while the partition waits after a failure.
    retry_at: Option<Instant>,
    /// The queued bytes that count in the backlog of its target broker.
    counted_bytes: usize,
}

#[derive(Default)]
struct SourceBroker {
    session: FetchSession,
    /// The size limit of the fetch in flight, and when it was sent.
    fetching: Option<(usize, i64)>,
    paused_until: Option<Instant>,
    /// Whether its last response had a throttle time.
    is_throttling: bool,
    to_locate: BTreeSet<PartitionId>,
    is_locating: bool,
}

#[derive(Default)]
struct TargetBroker {
    to_inspect: BTreeSet<PartitionId>,
    to_append: BTreeSet<PartitionId>,
    /// Where the last append ended, so that no partition starves.
    last_appended: Option<PartitionId>,
    backlog_bytes: usize,
    /// When the request in flight was sent, and its bytes.
    busy: Option<(Instant, usize)>,
    is_slow: bool,
}

#[derive(Default)]
pub(super) struct Pipeline {
    partitions: BTreeMap<PartitionId, Entry>,
    sources: BTreeMap<i32, SourceBroker>,
    targets: BTreeMap<i32, TargetBroker>,
    retries: BTreeSet<(Instant, PartitionId)>,
    attempts: u64,
    budget: Budget,
    pub(super) needs: Needs,
    pub(super) copied_bytes: u64,
}

impl Pipeline {
    pub(super) fn new(bytes_per_second: Option<u64>) -> Self {
        Self { budget: Budget::new(bytes_per_second), ..Self::default() }
    }

    pub(super) fn get(&self, id: PartitionId) -> Option<&PartitionCopy> {
        self.partitions.get(&id).map(|it| &it.copy)
    }

    pub(super) fn ids(&self) -> Vec<PartitionId> {
        self.partitions.keys().copied().collect()
    }

    pub(super) fn copies(&self) -> impl Iterator<Item = &PartitionCopy> {
        self.partitions.values().map(|it| &it.copy)
    }

    /// All partitions, with their progress as of the last fetch.
    pub(super) fn current(&mut self) -> impl Iterator<Item = &PartitionCopy> {
        self.ids().into_iter().for_each(|id| self.observe(id));
        self.copies()
    }

    pub(super) fn insert(&mut self, copy: PartitionCopy) {
        let id = copy.source.id;
        self.attempts += 1;
        let entry = Entry {
            copy,
            target_attempt: self.attempts,
            source_attempt: self.attempts,
            backoff: Duration::ZERO,
            retry_at: None,
            counted_bytes: 0,
        };
        self.partitions.insert(id, entry);
        self.schedule(id);
    }

    pub(super) fn remove(&mut self, id: PartitionId) {
        self.reset(id, Side::Target);
        self.partitions.remove(&id);
    }

    pub(super) fn set_tombstones(&mut self, id: PartitionId, tombstones: Tombstones) {
        self.partitions.entry(id).and_modify(|it| it.copy.tombstones = tombstones);
    }

    pub(super) fn allow_deletion(&mut self, id: PartitionId, offset: i64) {
        if let Some(entry) = self.partitions.get_mut(&id).filter(|it| it.copy.has_deleted_records())
        {
            entry.copy.allow_deletion(offset);
            self.schedule(id);
        }
    }

    /// Applies the leader that some broker's metadata names. An older one is believed only if the
    /// partition is not being copied, because a restored cluster has older epochs.
    pub(super) fn set_leader(&mut self, id: PartitionId, side: Side, leader: Leader) {
        let Some(Entry { copy, retry_at, .. }) = self.partitions.get(&id) else { return };
        let is_working = copy.phase == Phase::Copying && retry_at.is_none();
        let known = match side {
            Side::Source => copy.source.leader,
            Side::Target => Leader {
                epoch: copy.target_epoch().unwrap_or(copy.target_leader.epoch),
                ..copy.target_leader
            },
        };
        if leader == known || leader.epoch < known.epoch && is_working {
            return;
        }
        self.reset(id, side);
        let entry = self.partitions.get_mut(&id).expect("the partition was just read");
        match side {
            Side::Source => entry.copy.source.leader = leader,
            Side::Target => entry.copy.target_leader = leader,
        }
        entry.retry_at = None;
        self.schedule(id);
    }

    /// Continues a partition after a pause, with what it knew about `side` forgotten.
    pub(super) fn fail(&mut self, id: PartitionId, side: Side, problem: Option<String>, now: Now) {
        self.reset(id, side);
        match side {
            Side::Source => self.needs.source_leaders = true,
            Side::Target => self.needs.target_leaders = true,
        }
        let Some(entry) = self.partitions.get_mut(&id) else { return };
        entry.backoff = (entry.backoff * 2).clamp(*BACKOFF.start(), *BACKOFF.end());
        entry.copy.progress.problem = problem.or(entry.copy.progress.problem.take());
        self.retries.insert((*entry.retry_at.insert(now.instant + entry.backoff), id));
    }

    fn reset(&mut self, id: PartitionId, side: Side) {
        self.observe(id);
        let Some(entry) = self.partitions.get_mut(&id) else { return };
        self.attempts += 1;
        entry.source_attempt = self.attempts;
        match side {
            Side::Source => entry.copy.compare_again(),
            Side::Target => entry.copy.reset(),
        }
        if entry.copy.phase == Phase::Inspecting {
            entry.target_attempt = self.attempts;
        }
        self.schedule(id);
    }

    fn observe(&mut self, id: PartitionId) {
        let Some(Entry { copy, source_attempt: attempt, .. }) = self.partitions.get_mut(&id) else {
            return;
        };
        let source = self.sources.get(&copy.source.leader.broker);
        if let Some(at_ms) = source.and_then(|it| it.session.observed_ms(id, *attempt)) {
            copy.observe(at_ms);
        }
    }

    /// Files a partition under the requests that it needs now. Each request checks that again.
    fn schedule(&mut self, id: PartitionId) {
        let Some(Entry { copy, counted_bytes, .. }) = self.partitions.get_mut(&id) else { return };
        let source = self.sources.entry(copy.source.leader.broker).or_default();
        let target = self.targets.entry(copy.target_leader.broker).or_default();
        source.session.mark_changed(id);
        let queued = copy.queued_bytes();
        target.backlog_bytes =
            target.backlog_bytes + queued - std::mem::replace(counted_bytes, queued);
        match copy.phase {
            Phase::Inspecting => _ = target.to_inspect.insert(id),
            Phase::Locating => _ = source.to_locate.insert(id),
            Phase::Reporting => self.needs.report = true,
            Phase::Copying => {}
            Phase::ComparingKeys => self.needs.keys = true,
            Phase::Stopping(..) => self.needs.stop = true,
        }
        if copy.has_append() {
            target.to_append.insert(id);
        }
    }

    /// The partitions that wait for the next report of the progress.
    pub(super) fn awaiting_report(&self) -> Vec<Ticket> {
        let waiting = self.partitions.iter().filter(|(_, it)| it.copy.phase == Phase::Reporting);
        waiting.map(|(id, it)| (*id, it.target_attempt)).collect()
    }

    pub(super) fn on_reported(&mut self, tickets: Vec<Ticket>) {
        for (id, attempt) in tickets {
            if let Some(entry) =
                self.partitions.get_mut(&id).filter(|it| it.target_attempt == attempt)
            {
                entry.copy.on_reported();
                self.schedule(id);
            }
        }
    }

    /// The partitions whose keys must be compared, in the source and in the target.
    pub(super) fn awaiting_key_comparison(&self) -> Vec<(Ticket, Located, Located)> {
        let waiting =
            self.partitions.iter().filter(|(_, it)| it.copy.phase == Phase::ComparingKeys);
        let each = waiting.map(|(id, Entry { copy, source_attempt, .. })| {
            let target =
                Located { id: copy.target, leader: copy.target_leader, ..copy.source.clone() };
            ((*id, *source_attempt), copy.source.clone(), target)
        });
        each.collect()
    }

    pub(super) fn on_keys_compared(
        &mut self,
        ticket: Ticket,
        erased: Result<Option<i64>>,
        now: Now,
    ) {
        let Some(copy) = self.ticketed(ticket) else { return };
        match erased {
            Ok(erased) => copy.on_keys_compared(erased, now.unix_ms),
            Err(error) => self.fail(ticket.0, Side::Target, Some(error.to_string()), now),
        }
        self.schedule(ticket.0);
    }

    /// The partitions of the brokers that throttle the copier.
    pub(super) fn throttled(&self) -> (Vec<Ticket>, Vec<Located>) {
        let is_throttled =
            |it: &Located| self.sources.get(&it.leader.broker).is_some_and(|it| it.is_throttling);
        let throttled = self.partitions.iter().filter(|(_, it)| is_throttled(&it.copy.source));
        throttled.map(|(id, it)| ((*id, it.source_attempt), it.copy.source.clone())).unzip()
    }

    pub(super) fn on_throttled_end(&mut self, ticket: Ticket, end: i64, sent_ms: i64) {
        self.ticketed(ticket).into_iter().for_each(|it| it.on_throttled_end(end, sent_ms));
    }

    /// The partition of a request to the source, unless it has been reset since.
    fn ticketed(&mut self, (id, attempt): Ticket) -> Option<&mut PartitionCopy> {
        self.partitions
            .get_mut(&id)
            .filter(|it| it.source_attempt == attempt)
            .map(|it| &mut it.copy)
    }

    /// When [`Self::next_jobs`] must be called even if nothing else happens.
    pub(super) fn next_deadline(&self, now: Now) -> Option<Instant> {
        let slow = self
            .targets
            .values()
            .filter(|it| !it.is_slow)
            .filter_map(|it| Some(it.busy?.0 + SLOW_AFTER));
        let paused =
            self.sources.values().filter_map(|it| it.paused_until).chain(self.budget.spent_until);
        let retry = self.retries.first().map(|(at, _)| *at);
        slow.chain(paused.filter(|at| *at > now.instant)).chain(retry).min()
    }

    pub(super) fn next_jobs(&mut self, now: Now) -> Vec<Job> {
        while let Some(&(at, id)) = self.retries.first().filter(|(at, _)| *at <= now.instant) {
            self.retries.pop_first();
            if self
                .partitions
                .get_mut(&id)
                .is_some_and(|it| it.retry_at.take_if(|it| *it == at).is_some())
            {
                self.schedule(id);
            }
        }
        let mut jobs = Vec::new();
        for broker in Vec::from_iter(self.targets.keys().copied()) {
            jobs.extend(self.next_target_job(broker, now));
        }
        for broker in Vec::from_iter(self.sources.keys().copied()) {
            jobs.extend(self.next_locate(broker));
            jobs.extend(self.next_fetch(broker, now));
        }
        jobs
    }

    fn next_target_job(&mut self, broker: i32, now: Now) -> Option<Job> {
        let target = self.targets.get_mut(&broker)?;
        if let Some((since, _)) = target.busy {
            if !target.is_slow && since + SLOW_AFTER <= now.instant {
                self.set_slow(broker, true);
            }
            return None;
        }
        let is_here = |it: &&mut Entry| it.copy.target_leader.broker == broker;
        let (mut tickets, mut probes) = (Vec::new(), Vec::new());
        while probes.len() < PARTITIONS_PER_REQUEST
            && let Some(id) = target.to_inspect.pop_first()
        {
            if let Some(entry) = self
                .partitions
                .get_mut(&id)
                .filter(is_here)
                .filter(|it| it.copy.phase == Phase::Inspecting && it.retry_at.is_none())
            {
                tickets.push((id, entry.target_attempt));
                probes.push(Probe { partition: entry.copy.target, batch_at: Some(LAST_BATCH) });
            }
        }
        if !probes.is_empty() {
            target.busy = Some((now.instant, 0));
            return Some(Job::Inspect { broker, tickets, probes });
        }
        let (mut appends, mut bytes) = (Vec::new(), 0);
        while bytes < APPEND_BYTES_MAX && appends.len() < 10 * PARTITIONS_PER_REQUEST {
            let later = target
                .last_appended
                .and_then(|last| target.to_append.range(last..).find(|it| **it != last));
            let Some(&id) = later.or(target.to_append.first()) else { break };
            target.to_append.remove(&id);
            target.last_appended = Some(id);
            let Some(entry) = self.partitions.get_mut(&id).filter(is_here) else { continue };
            if let Some(append) = entry.copy.take_append() {
                bytes += std::mem::take(&mut entry.counted_bytes);
                tickets.push((id, entry.target_attempt));
                appends.push(append);
            }
        }
        target.backlog_bytes -= bytes;
        target.busy = (!appends.is_empty()).then_some((now.instant, bytes));
        target.busy.map(|_| Job::Append { broker, tickets, appends })
    }

    fn set_slow(&mut self, broker: i32, is_slow: bool) {
        if self
            .targets
            .get_mut(&broker)
            .is_some_and(|it| std::mem::replace(&mut it.is_slow, is_slow) != is_slow)
        {
            for id in self.ids() {
                if self.partitions[&id].copy.target_leader.broker == broker {
                    self.observe(id);
                    self.schedule(id);
                }
            }
        }
    }

    fn next_locate(&mut self, broker: i32) -> Option<Job> {
        let source = self
            .sources
            .get_mut(&broker)
            .filter(|it| !it.is_locating && !it.to_locate.is_empty())?;
        let (tickets, partitions): (Vec<_>, Vec<_>) = std::mem::take(&mut source.to_locate)
            .into_iter()
            .filter_map(|id| self.partitions.get(&id))
            .filter(|it| it.copy.phase == Phase::Locating && it.copy.source.leader.broker == broker)
            .map(|it| ((it.copy.source.id, it.source_attempt), it.copy.source.clone()))
            .unzip();
        source.is_locating = !tickets.is_empty();
        source.is_locating.then_some(Job::Locate { broker, tickets, partitions })
    }

    fn next_fetch(&mut self, broker: i32, now: Now) -> Option<Job> {
        let source = self.sources.get(&broker).filter(|it| it.fetching.is_none())?;
        if source.paused_until.max(self.budget.spent_until) > Some(now.instant) {
            return None;
        }
        let bytes = self.budget.room_for_fetch(&self.load())?;
        let (partitions, targets) = (&self.partitions, &self.targets);
        let source = self.sources.get_mut(&broker)?;
        let request = source.session.next_request(*ONE_FETCH_BYTES.end() as i32, |id| {
            let is_due =
                |it: &&Entry| it.copy.source.leader.broker == broker && it.retry_at.is_none();
            let Entry { copy, source_attempt: attempt, .. } = partitions.get(&id).filter(is_due)?;
            let position = Position { offset: copy.fetch_offset()?, attempt: *attempt };
            (!targets.get(&copy.target_leader.broker)?.is_slow).then_some((&copy.source, position))
        })?;
        source.fetching = Some((bytes, now.unix_ms));
        Some(Job::Fetch { broker, request: FetchRequest { max_bytes: bytes as i32, ..request } })
    }

    fn load(&self) -> Load {
        let fetching = self.sources.values().filter_map(|it| Some(it.fetching?.0));
        let held = self.targets.values().map(|it| it.backlog_bytes + it.busy.map_or(0, |it| it.1));
        let backlogs = self.targets.values().filter(|it| !it.is_slow).map(|it| it.backlog_bytes);
        Load {
            source_brokers: self.sources.range(0..).count(),
            target_brokers: self.targets.range(0..).count(),
            bytes: fetching.chain(held).sum(),
            backlog_bytes: backlogs.max().unwrap_or(0),
        }
    }

    pub(super) fn on_fetched(&mut self, broker: i32, response: Result<FetchResponse>, now: Now) {
        let source = self.sources.entry(broker).or_default();
        let Some((bytes_max, sent_ms)) = source.fetching.take() else { return };
        let response = match response {
            Ok(response) if response.error_code == 0 => response,
            Ok(response) if is_session_error(response.error_code.into()) => {
                source.paused_until = Some(now.instant + *BACKOFF.start());
                return source.session.restart();
            }
            failed => {
                let rejected = |it: FetchResponse| {
                    MirrorError::of_code(Side::Source, "fetch", it.error_code.into())
                };
                let problem = failed.map_or_else(|error| error, rejected).to_string();
                // The next connection may lead to another log, so every partition is compared again.
                for id in source.session.partitions() {
                    if self.get(id).is_some_and(|it| it.source.leader.broker == broker) {
                        self.fail(id, Side::Source, Some(problem.clone()), now);
                    }
                }
                return self.sources.entry(broker).or_default().session.restart();
            }
        };
        let pause = throttle_time(&response);
        source.is_throttling = !pause.is_zero() && !mutants::active(Mutant::ThrottledFetchConfirms);
        source.paused_until = (!pause.is_zero()).then(|| now.instant + pause);
        let session_id = response.session_id;
        let fetched = self.partitions_of(broker, response);
        let mut shares: BTreeMap<i32, usize> = BTreeMap::new();
        for (id, (_, fetched)) in &fetched {
            *shares.entry(self.partitions[id].copy.target_leader.broker).or_default() +=
                fetched.1.len();
        }
        let total: usize = shares.values().sum();
        for (id, (code, (range, records))) in fetched {
            // A small part of a response must not keep all of it in memory while its broker is slow.
            let is_small = shares[&self.partitions[&id].copy.target_leader.broker] < total / 2;
            let records = if is_small { Bytes::copy_from_slice(&records) } else { records };
            self.apply_fetched(
                broker,
                id,
                code,
                Fetched { range, records, sent_ms, received_ms: now.unix_ms },
                now,
            );
        }
        let source = self.sources.entry(broker).or_default();
        if !source.is_throttling {
            for id in source.session.on_answered(sent_ms, total < bytes_max / 2) {
                self.partitions.entry(id).and_modify(|it| it.copy.note_withheld_records());
            }
        }
        source.session.advance(session_id);
        self.budget.spend(total, now.instant);
    }

    /// The parts of a response that belong to partitions which were requested from this broker.
    fn partitions_of(
        &self,
        broker: i32,
        response: FetchResponse,
    ) -> BTreeMap<PartitionId, (ErrorCode, (SourceRange, Bytes))> {
        let mut found = BTreeMap::new();
        for topic in response.responses {
            // Before version 13, a response has the name instead of the id.
            let topic_id =
                Some(topic.topic_id).filter(|it| !it.is_nil()).or_else(|| self.id_of(&topic.topic));
            for it in topic.partitions {
                let id = PartitionId {
                    topic_id: topic_id.unwrap_or_default(),
                    index: it.partition_index,
                };
                if self.get(id).is_some_and(|it| it.source.leader.broker == broker) {
                    let range = SourceRange { start: it.log_start_offset, end: it.high_watermark };
                    let records = it.records.map(|it| it.to_bytes()).unwrap_or_default();
                    found.insert(id, (it.error_code.into(), (range, records)));
                }
            }
        }
        found
    }

    /// Visits one partition of each topic.
    fn id_of(&self, topic: &str) -> Option<Uuid> {
        let mut entry = self.partitions.values().next()?;
        while *entry.copy.source.topic != *topic {
            let after = PartitionId { index: i32::MAX, ..entry.copy.source.id };
            entry = self.partitions.range(after..).next()?.1;
        }
        Some(entry.copy.source.id.topic_id)
    }

    fn apply_fetched(
        &mut self,
        broker: i32,
        id: PartitionId,
        code: ErrorCode,
        fetched: Fetched,
        now: Now,
    ) {
        self.observe(id);
        let sent = self.sources.get(&broker).and_then(|it| it.session.position_of(id));
        let Some(Entry { copy, source_attempt: attempt, backoff, .. }) =
            self.partitions.get_mut(&id)
        else {
            return;
        };
        let is_current = copy
            .fetch_offset()
            .is_some_and(|offset| sent == Some(Position { offset, attempt: *attempt }));
        let is_valid = (0..=fetched.range.end).contains(&fetched.range.start);
        let (sent_ms, before) = (fetched.sent_ms, copy.fetch_offset());
        match code {
            ErrorCode::None if is_valid && is_current => copy.on_fetched(fetched),
            ErrorCode::None if is_valid => copy.note_source_range(fetched.range),
            _ if !is_current => {}
            ErrorCode::OffsetOutOfRange => copy.on_out_of_range(),
            ErrorCode::CorruptMessage => {
                copy.phase = Phase::Stopping(
                    StopReason::Unreadable,
                    format!("its broker reports {}", code.name()),
                );
            }
            _ => {
                let problem = match code {
                    ErrorCode::None => MirrorError::incomplete_response(Side::Source),
                    _ => MirrorError::of_code(
                        Side::Source,
                        format_args!("read {}", copy.source),
                        code,
                    ),
                };
                return self.fail(id, Side::Source, Some(problem.to_string()), now);
            }
        }
        let starves = copy.lacks_batch() && copy.fetch_offset() == before;
        let session = &mut self.sources.entry(broker).or_default().session;
        if code == ErrorCode::None && is_valid && session.on_named(id, *attempt, starves) {
            copy.observe(sent_ms);
        }
        if copy.is_verified() && copy.progress.lag(copy.progress.end_offset) == Some(0) {
            *backoff = Duration::ZERO;
        }
        self.schedule(id);
    }

    pub(super) fn on_located(
        &mut self,
        broker: i32,
        tickets: Vec<Ticket>,
        ranges: Vec<Result<SourceRange>>,
        now: Now,
    ) {
        let source = self.sources.entry(broker).or_default();
        // A source that contradicts its own offsets must not cause a busy loop.
        (source.is_locating, source.paused_until) =
            (false, source.paused_until.max(Some(now.instant + *BACKOFF.start())));
        for ((id, attempt), range) in tickets.into_iter().zip(ranges) {
            let Some(entry) = self
                .partitions
                .get_mut(&id)
                .filter(|it| it.source_attempt == attempt && it.copy.phase == Phase::Locating)
            else {
                continue;
            };
            match range {
                Ok(range) => {
                    entry.copy.on_located(range);
                    self.schedule(id);
                }
                Err(error) => self.fail(id, Side::Source, Some(error.to_string()), now),
            }
        }
    }

    pub(super) fn on_inspected(
        &mut self,
        broker: i32,
        tickets: Vec<Ticket>,
        outcomes: Result<Vec<Outcome<Inspection>>>,
        now: Now,
    ) {
        self.on_target_response(broker, tickets, outcomes, now, |entry, it| {
            entry.copy.on_inspected(&it, now.unix_ms)
        });
    }

    pub(super) fn on_appended(
        &mut self,
        broker: i32,
        tickets: Vec<Ticket>,
        outcomes: Result<Vec<Outcome<LogPosition>>>,
        now: Now,
    ) {
        if outcomes.is_ok() {
            self.copied_bytes +=
                self.targets.get(&broker).and_then(|it| it.busy).map_or(0, |it| it.1 as u64);
        }
        self.on_target_response(broker, tickets, outcomes, now, |entry, position| {
            let is_expected = entry.copy.on_appended(position);
            entry.backoff = if is_expected { Duration::ZERO } else { entry.backoff };
            is_expected
        });
    }

    /// `apply` returns false if the partition must be inspected again.
    fn on_target_response<T>(
        &mut self,
        broker: i32,
        tickets: Vec<Ticket>,
        outcomes: Result<Vec<Outcome<T>>>,
        now: Now,
        apply: impl Fn(&mut Entry, T) -> bool,
    ) {
        self.targets.entry(broker).or_default().busy = None;
        self.set_slow(broker, false);
        let (mut outcomes, failure) = match outcomes {
            Ok(outcomes) => (outcomes.into_iter(), MirrorError::incomplete_response(Side::Target)),
            Err(error) => (Vec::new().into_iter(), error),
        };
        for (id, attempt) in tickets {
            let outcome = outcomes.next();
            let Some(entry) =
                self.partitions.get_mut(&id).filter(|it| it.target_attempt == attempt)
            else {
                continue;
            };
            let problem = match outcome.map(|it| it.map(|value| apply(entry, value))) {
                Some(Ok(true)) => {
                    self.observe(id);
                    self.schedule(id);
                    continue;
                }
                Some(Err(it)) if it.code() == ErrorCode::InvalidRecord => {
                    entry.copy.reset();
                    entry.copy.phase = Phase::Stopping(StopReason::Unreadable, it.message);
                    self.schedule(id);
                    continue;
                }
                Some(Ok(false)) => None,
                Some(Err(it)) if it.code() == ErrorCode::FencedLeaderEpoch => None,
                Some(Err(it)) => {
                    Some(MirrorError::of_failure(Side::Target, "append", &it).to_string())
                }
                None => Some(failure.to_string()),
            };
            self.fail(id, Side::Target, problem, now);
        }
    }
}

fn is_session_error(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::FetchSessionIdNotFound
            | ErrorCode::InvalidFetchSessionEpoch
            | ErrorCode::FetchSessionTopicIdError
    )
}
