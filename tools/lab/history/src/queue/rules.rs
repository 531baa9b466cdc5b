//! The guarantees of a share group, checked for one record at a time.

use std::collections::BTreeMap;

use super::AcknowledgeType::{self, Accept, Reject, Release, Renew};
use super::{
    Acknowledgement, Delivery, Exchange, FinalLog, QueueHistory, QueueVerdict, RedeliveryCause,
};
use crate::{OperationOutcome, RequestTimeSpan};

/// How long after its start a leader epoch may reach a broker that leads again.
const METADATA_DELAY_MAX_US: u64 = 10_000_000;
/// How long a released record may take to reach a consumer that waits for records.
const WAKE_UP_MAX_US: u64 = 400_000;

/// All that has happened to one record.
struct Record<'a> {
    queue: &'a QueueHistory,
    offset: i64,
    /// In the order of their responses.
    deliveries: Vec<&'a Delivery>,
    /// Without those that have certainly failed.
    acknowledgements: Vec<&'a Acknowledgement>,
}

pub(super) fn check(queue: &QueueHistory, verdict: &mut QueueVerdict) {
    let new = |offset| Record { queue, offset, deliveries: vec![], acknowledgements: vec![] };
    let mut records = BTreeMap::new();
    for delivery in &queue.deliveries {
        for offset in delivery.offsets.clone() {
            records.entry(offset).or_insert_with(|| new(offset)).deliveries.push(delivery);
        }
    }
    for sent in queue.acknowledgements.iter().filter(|it| it.outcome != OperationOutcome::Fail) {
        let named = records.range_mut(sent.offsets.start..sent.offsets.end.max(sent.offsets.start));
        named.for_each(|(_, record)| record.acknowledgements.push(sent));
    }
    for record in records.values_mut() {
        record.deliveries.sort_by_key(|it| it.exchange.span.to_us);
        verdict.delivered += 1;
        verdict.confirmed += u64::from(record.confirmed(&[Accept, Reject]).next().is_some());
        record.check_deliveries(verdict);
        record.check_wake_ups(verdict);
    }
    let Some(log) = &queue.final_log else { return verdict.unread_partitions += 1 };
    records.values().for_each(|it| it.check_is_deliverable(log, verdict));
    let confirmed_resets = queue.resets.iter().filter(|it| it.confirmed_us.is_some());
    let starts = confirmed_resets.map(|it| it.start_offset).chain(queue.first_offset);
    let Some(first) = starts.chain(records.keys().next().copied()).min() else { return };
    let skipped_to = queue.resets.iter().map(|it| it.start_offset).max().unwrap_or(0);
    let due = log.records.range(first.max(skipped_to).max(log.log_start_offset)..);
    for (offset, _) in due.filter(|(_, it)| it.is_required) {
        records.get(offset).unwrap_or(&new(*offset)).check_is_finished(log, verdict);
    }
}

impl Record<'_> {
    fn describe(&self, what: std::fmt::Arguments<'_>) -> String {
        format!("{}, offset {}: {what}", self.queue.name, self.offset)
    }

    fn sent(&self, kinds: &[AcknowledgeType]) -> impl Iterator<Item = &Acknowledgement> {
        self.acknowledgements.iter().copied().filter(|it| kinds.contains(&it.kind))
    }

    fn confirmed(&self, kinds: &[AcknowledgeType]) -> impl Iterator<Item = &Acknowledgement> {
        self.sent(kinds).filter(|it| it.outcome == OperationOutcome::Ok)
    }

    /// The delivery that an acknowledgement refers to.
    fn acknowledged_delivery(&self, sent: &Acknowledgement) -> Option<&Delivery> {
        let Exchange { session, span, .. } = sent.exchange;
        let mut all = self.deliveries.iter().copied();
        all.rfind(|it| it.exchange.session == session && it.exchange.span.to_us <= span.from_us)
    }

    fn check_deliveries(&self, verdict: &mut QueueVerdict) {
        let queue = self.queue;
        for (index, delivery) in self.deliveries.iter().enumerate() {
            let (count, broker) = (delivery.delivery_count, delivery.exchange.broker);
            let precedes = |it: &&Acknowledgement| queue.binds(&it.exchange, &delivery.exchange);
            if let Some(done) = self.confirmed(&[Accept, Reject]).find(precedes) {
                let (kind, by) = (done.kind, done.exchange.broker);
                verdict.delivered_after_acknowledgement.count_occurrence(|| {
                    self.describe(format_args!(
                        "broker {broker} delivered it, although broker {by} confirmed {kind:?}"
                    ))
                });
            }
            let releases = self.confirmed(&[Release]).filter(precedes);
            let released = releases.filter_map(|it| self.acknowledged_delivery(it));
            let least = released.map(|it| it.delivery_count).max().unwrap_or(0).saturating_add(1);
            if !(least..=queue.delivery_limit).contains(&count) {
                verdict.wrong_delivery_count.count_occurrence(|| {
                    self.describe(format_args!(
                        "broker {broker} reported delivery {count}; confirmed releases require at \
                         least {least}, and the limit is {}",
                        queue.delivery_limit
                    ))
                });
            }
            let Some(previous) = index.checked_sub(1).map(|it| self.deliveries[it]) else {
                continue;
            };
            // Of two overlapping requests, either may have acquired the record first.
            let overlaps = delivery.exchange.span.from_us <= previous.exchange.span.to_us;
            let reversed = || self.cause(delivery, previous).filter(|_| overlaps);
            match self.cause(previous, delivery).or_else(reversed) {
                Some(cause) => *verdict.redeliveries.entry(cause).or_default() += 1,
                None => verdict.delivered_while_locked.count_occurrence(|| {
                    self.describe(format_args!(
                        "broker {broker} made delivery {count} while the lock of delivery {} lasted",
                        previous.delivery_count
                    ))
                }),
            }
        }
    }

    /// What can have ended the lock of `first` before `second` was made.
    fn cause(&self, first: &Delivery, second: &Delivery) -> Option<RedeliveryCause> {
        let (queue, owner) = (self.queue, first.exchange.session);
        let (from_us, to_us) = (first.exchange.span.from_us, second.exchange.span.to_us);
        let is_of_first = |it: &&Acknowledgement| {
            let span = it.exchange.span;
            it.exchange.session == owner && span.from_us >= first.exchange.span.to_us
        };
        let mut releases = self.sent(&[Release]).filter(is_of_first);
        let renewals = self.confirmed(&[Renew]).filter(is_of_first).map(|it| it.exchange.span);
        let renewals = renewals.filter(|it| it.to_us < second.exchange.span.from_us);
        let locked_us = renewals.map(|it| it.from_us).max().unwrap_or(from_us);
        // A new leader forgets locks, and the deliveries that they stand for.
        let is_forgotten = second.delivery_count <= first.delivery_count;
        let since_us = from_us.saturating_sub(u64::from(is_forgotten) * METADATA_DELAY_MAX_US);
        let epochs = queue.leaderships.iter().skip(1).filter(|it| !it.is_continued);
        let mut epochs = epochs.map(|it| it.began);
        let has_new_leader = first.exchange.broker != second.exchange.broker
            || epochs.any(|it| it.to_us >= since_us && it.from_us <= to_us);
        let causes = [
            (RedeliveryCause::Release, releases.any(|it| it.exchange.span.from_us <= to_us)),
            (RedeliveryCause::Reset, queue.may_be_reset(from_us, to_us)),
            (RedeliveryCause::LeaderChange, has_new_leader),
            (
                RedeliveryCause::SessionEnd,
                queue.session_ends.get(&owner).is_some_and(|end_us| *end_us <= to_us),
            ),
            (RedeliveryCause::LockExpiry, locked_us + queue.lock_duration_us <= to_us),
        ];
        causes.into_iter().find(|(_, applies)| *applies).map(|(cause, _)| cause)
    }

    fn check_wake_ups(&self, verdict: &mut QueueVerdict) {
        let queue = self.queue;
        for release in self.confirmed(&[Release]) {
            let Exchange { broker, span, .. } = release.exchange;
            let Some(released) = self.acknowledged_delivery(release) else { continue };
            let (due_us, since_us) = (span.to_us + WAKE_UP_MAX_US, released.exchange.span.from_us);
            let may_be_taken =
                |it: &Exchange| it.span.to_us >= since_us && it.span.from_us <= due_us;
            let others = self.deliveries.iter().filter(|it| !std::ptr::eq(**it, released));
            let mut others = others.map(|it| it.exchange.span.to_us);
            let waits = |it: &Exchange| {
                it.broker == broker && it.span.from_us <= span.to_us && it.span.to_us > due_us
            };
            let is_deleted = |log: &FinalLog| self.offset < log.log_start_offset;
            if released.delivery_count < queue.delivery_limit
                && !others.any(|at_us| (since_us..=due_us).contains(&at_us))
                && !queue.lost_fetches.iter().any(may_be_taken)
                && !queue.final_log.as_ref().is_none_or(is_deleted)
                && queue.undisturbed_fetches.iter().any(waits)
            {
                verdict.missed_wake_up.count_occurrence(|| {
                    self.describe(format_args!(
                        "a consumer still waited at broker {broker} {} ms after its release",
                        WAKE_UP_MAX_US / 1_000
                    ))
                });
            }
        }
    }

    fn check_is_deliverable(&self, log: &FinalLog, verdict: &mut QueueVerdict) {
        let first_us = self.deliveries.first().map_or(u64::MAX, |it| it.exchange.span.to_us);
        let problem = match log.records.get(&self.offset) {
            None if self.offset >= log.log_start_offset => "the log has no such record",
            Some(it) if it.visible_from_us == u64::MAX => "its transaction was aborted",
            Some(it) if first_us < it.visible_from_us => "its transaction was still open",
            _ => return,
        };
        let example = || self.describe(format_args!("it was delivered, but {problem}"));
        verdict.undeliverable.count_occurrence(example);
    }

    fn check_is_finished(&self, log: &FinalLog, verdict: &mut QueueVerdict) {
        let queue = self.queue;
        let resets = queue.resets.iter().filter(|it| it.confirmed_us.is_some());
        let reset_us = resets.map(|it| it.from_us).max().unwrap_or(0);
        let was_sent = |kind| self.sent(&[kind]).any(|it| it.exchange.span.to_us >= reset_us);
        if was_sent(Accept) {
            return;
        }
        let lost_since = |since_us| {
            queue.lost_fetches.iter().filter(|it| it.span.to_us >= since_us).count() as i64
        };
        let seen = self.deliveries.iter().filter(|it| it.exchange.span.to_us >= reset_us);
        let counts =
            seen.map(|it| i64::from(it.delivery_count) + lost_since(it.exchange.span.from_us));
        let count_max = counts.max().unwrap_or_else(|| lost_since(reset_us));
        if !was_sent(Reject) && count_max < queue.delivery_limit.into() {
            verdict.unprocessed.count_occurrence(|| {
                self.describe(format_args!(
                    "the group passed it after {} deliveries, without an Accept or a Reject",
                    self.deliveries.len()
                ))
            });
        } else if log.dead_letters.as_ref().is_some_and(|it| !it.contains(&self.offset)) {
            let example = || self.describe(format_args!("it was given up, but has no dead letter"));
            verdict.missing_dead_letter.count_occurrence(example);
        }
    }
}

impl QueueHistory {
    /// Whether the leader that made `delivery` must have known of the confirmed acknowledgement
    /// `confirmed`. A leader that has been replaced without noticing it cannot.
    fn binds(&self, confirmed: &Exchange, delivery: &Exchange) -> bool {
        let last_epoch = |broker, has_begun: &dyn Fn(RequestTimeSpan) -> bool| {
            self.leaderships.iter().rposition(|it| it.broker == broker && has_begun(it.began))
        };
        let (ours, theirs) = (confirmed.span, delivery.span);
        let confirmed_in = last_epoch(confirmed.broker, &|it| it.from_us <= ours.to_us);
        let is_later = |delivered_in| confirmed_in.is_some() && confirmed_in < delivered_in;
        let follows = ours.to_us < theirs.from_us
            && (confirmed.broker == delivery.broker
                || is_later(last_epoch(delivery.broker, &|it| it.from_us <= theirs.from_us)));
        // A successor knows all that its predecessor confirms, even if that confirms it afterwards.
        let is_successor = is_later(last_epoch(delivery.broker, &|it| it.to_us <= theirs.from_us));
        (follows || is_successor)
            && !self.may_be_reset(ours.from_us.min(theirs.from_us), ours.to_us.max(theirs.to_us))
    }

    fn may_be_reset(&self, from_us: u64, to_us: u64) -> bool {
        let mut resets = self.resets.iter();
        resets.any(|it| it.from_us <= to_us && it.confirmed_us.is_none_or(|at_us| at_us >= from_us))
    }
}
