//! Histories of share consumers.

use history::queue::{AcknowledgeType, RedeliveryCause};

use super::*;
use crate::event::{ReadBackShareGroup, ShareExchange};

fn queue() -> HistoryBuilder {
    HistoryBuilder::new().expecting(|it| it.input = Some("in".into()))
}

impl HistoryBuilder {
    fn share(self, session: u64, change: impl FnOnce(&mut ShareExchange)) -> Self {
        let (group, partition, sent_us) = ("workers".into(), partition("in"), self.now() - 1);
        let mut exchange =
            ShareExchange { session, group, partition, sent_us, ..ShareExchange::default() };
        change(&mut exchange);
        self.then(Event::Share(exchange.into()))
    }

    fn deliver(self, session: u64, from: i64, to: i64, count: i16) -> Self {
        self.share(session, |it| it.delivered = vec![(from, to, count)])
    }

    fn accept(self, session: u64, from: i64, to: i64) -> Self {
        self.share(session, |it| {
            (it.acknowledged, it.error_code) = (vec![(from, to, AcknowledgeType::Accept)], Some(0));
        })
    }

    /// Ends with three records in the log, and the group at `start_offset`.
    fn read_back(self, start_offset: i64) -> Self {
        let group = ReadBackShareGroup {
            group: "workers".into(),
            delivery_limit: 5,
            lock_duration_ms: 30_000,
            read_committed: false,
            positions: vec![(partition("in"), start_offset, 3 - start_offset)],
        };
        self.final_log("in", &[1, 2, 3]).then(Event::ShareGroup(group))
    }
}

#[test]
fn a_redelivery_is_counted_under_its_cause() {
    let ended = Event::ShareSessionEnd { connection: 0, session: 1, alive_us: 0 };
    let history = queue().deliver(1, 1, 3, 1).then(ended).deliver(2, 1, 3, 2).accept(2, 1, 3);
    let verdict = history.read_back(3).verdict();
    assert_eq!((verdict.kind(), verdict.consumed), (VerdictKind::Pass, 2), "{verdict:?}");
    let redeliveries = verdict.topics["in"].read.as_ref().unwrap().redeliveries.clone();
    assert_eq!(redeliveries, Some([(RedeliveryCause::SessionEnd, 2)].into()));
}

#[test]
fn a_record_that_the_group_has_passed_must_have_been_finished() {
    let history = || queue().deliver(1, 0, 3, 1).accept(1, 0, 1);
    history().read_back(3).assert_finding(Skipped, 2, None);
    let unfinished = history().read_back(1);
    unfinished.assert_unknown("has not finished in-0");
    history().final_log("in", &[1, 2, 3]).assert_unknown("was not read back");
}

#[test]
fn a_delivery_after_a_confirmed_acknowledgement_fails() {
    let ended = Event::ShareSessionEnd { connection: 0, session: 1, alive_us: 0 };
    let accepted = queue().deliver(1, 0, 3, 1).accept(1, 0, 3).then(ended);
    accepted.deliver(2, 2, 3, 2).read_back(3).assert_finding(Misdelivered, 1, None);
}
