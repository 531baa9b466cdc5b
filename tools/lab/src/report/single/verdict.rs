//! The report sections on a run's overall result and its evidence: lost records, cluster events,
//! violation counts and the consistency checker's self-test.

use history::VerdictKind;
use maud::{Html, html};
use util::words::{count_with_noun, plain_count_with_noun, with_thousands_separators};

use super::{ExperimentPage, application, column_header, stall_label};
use crate::experiment::{ClientProfile, DeliveryGuarantee, MeasuredOperation};
use crate::report::charts::{NO_BREAK, format_duration};
use crate::report::data::{LostRecordInRepeat, SystemReport, max_or_zero, median};
use crate::report::page::{
    Cell, Row, definition_list, lead_paragraph, legend_entry, note, report_header, row_cells,
    section, table, verdict_icon,
};
use crate::run::results::{ClusterEvent, IncompleteMetrics, RecordPosition};

/// The maximum number of lost records listed; the rest are in `report.json`.
const RECORDS_SHOWN: usize = 100;
/// The maximum number of failed or inconclusive repeats that the report lists individually.
const REPEATS_SHOWN: usize = 20;

/// A counter in the report: its JSON field name, title, explanation and getter.
type CounterRow = (&'static str, &'static str, &'static str, fn(&SystemReport) -> u64);

const TOTALS: [CounterRow; 2] = [
    ("acknowledged", "Acknowledged", "", |it| it.acknowledged),
    ("unknown", "Outcome unknown", "timed out; may or may not be stored", |it| it.checks.unknown),
];

const VIOLATIONS: [CounterRow; 10] = [
    ("lost", "Lost", "acknowledged, but missing at the end", |it| it.checks.lost),
    ("duplicated", "Duplicated", "one record at two offsets", |it| it.checks.duplicated),
    ("reordered", "Reordered", "a later record before an earlier one", |it| it.checks.reordered),
    ("phantom", "Phantom", "read, never sent", |it| it.checks.phantom),
    ("inconsistent", "Conflicting values at one offset", "", |it| it.checks.inconsistent),
    ("skipped", "Records skipped by a consumer", "", |it| it.checks.skipped),
    ("committed_back", "Committed offset regressions", "", |it| it.checks.committed_back),
    ("two_leaders", "Two leaders in one epoch", "", |it| it.checks.two_leaders),
    ("replicas_differ", "Divergent replicas after the run", "", |it| it.checks.replicas_differ),
    ("changes_lost", "Acknowledged metadata changes lost", "", |it| it.checks.changes_lost),
];

impl ExperimentPage<'_> {
    pub(super) fn render_header(&self) -> Html {
        let report = self.report;
        let more = match report.verdict {
            VerdictKind::Pass => self.render_summary(),
            _ => self.render_repeats_not_passed(),
        };
        if report.has_application() {
            return application::render_header(report, more);
        }
        let acknowledged: u64 = report.systems.iter().map(|system| system.acknowledged).sum();
        let lost: u64 = report.systems.iter().map(|system| system.checks.lost).sum();
        let unobserved = IncompleteMetrics::union(report.systems.iter().map(|it| &it.unobserved));
        let (runs, records) =
            (report.runs.len(), count_with_noun(acknowledged, "acknowledged record"));
        let repeats = plain_count_with_noun(runs, "repeat");
        let has_duplicates = report.systems.iter().any(|it| it.checks.duplicated > 0);
        let often = if has_duplicates { "at least" } else { "exactly" };
        let finding = match report.verdict {
            VerdictKind::Pass if lost > 0 => format!(
                "{runs} of {repeats} passed. The standby lacked {} of {records}, and has the others in order.",
                with_thousands_separators(lost)
            ),
            VerdictKind::Pass => format!(
                "{runs} of {repeats} passed: {records}, each stored {often} once and in order."
            ),
            VerdictKind::Unknown if !report.left_out.is_empty() => {
                let system = &report.left_out[0];
                format!("{} was not tested: {}.", system.what, system.why)
            }
            VerdictKind::Fail if lost > 0 => {
                format!(
                    "Lost {} of {records}.",
                    unobserved.format_count("lost", lost, with_thousands_separators)
                )
            }
            VerdictKind::Fail => {
                format!("{} of {repeats} failed.", report.count_with_verdict(VerdictKind::Fail))
            }
            VerdictKind::Unknown if runs == 0 => "No repeat was completed.".into(),
            VerdictKind::Unknown => match report.count_with_verdict(VerdictKind::Unknown) {
                0 => format!("The run was interrupted after {repeats}. None failed."),
                unknown => format!("No conclusive result for {unknown} of {repeats}. None failed."),
            },
        };
        report_header(report.verdict, "", &finding, more)
    }

    /// The summary of a passed run: the checks that held, and each system's median stall.
    fn render_summary(&self) -> Html {
        let measure = self.report.measure;
        let explained = match measure {
            _ if self.report.has_application() => "for which a record waited",
            MeasuredOperation::Writes => "between consecutive acknowledgements for a partition",
            MeasuredOperation::Reads => "between consecutive records consumed from a partition",
            MeasuredOperation::Group => "between new records of a partition in the consumer group",
            MeasuredOperation::Admin => "between consecutive successful metadata changes",
        };
        let all_are = |profile| {
            self.report.systems.iter().all(|it| {
                it.conditions.as_ref().map_or(ClientProfile::Tuned, |it| it.profile) == profile
            })
        };
        let clients = match measure {
            MeasuredOperation::Admin => "",
            _ if self.report.has_application() => "",
            _ if all_are(ClientProfile::Tuned) => ", with tuned clients",
            _ if all_are(ClientProfile::Default) => ", with default clients",
            _ => ", with different clients",
        };
        let signs = [
            "Every fault took effect",
            "Every cluster fully recovered",
            match self.report.has_application() {
                true => "Every recurring activity resumed",
                false => "The checker passed its self-test in every repeat",
            },
        ];
        html! {
            ul.signs { @for it in signs { li { (verdict_icon(VerdictKind::Pass)) (it) } } }
            h2 { "Outage " span { "the longest time " (explained) " that the faults caused" (clients) } }
            dl.figures { @for system in &self.report.systems {
                @let all = system.longest_stalls_ms(measure);
                @let gaps = if system.outage_ms.is_empty() { all } else { &system.outage_ms };
                @if let Some(middle) = median(gaps).map(format_duration) {
                    @let (figure, unit) = middle.split_once(NO_BREAK).unwrap_or((&middle, ""));
                    div {
                        dt { (legend_entry(&system.id, &system.name)) }
                        dd.n { (figure) span { (unit) } }
                        dd { "median of " (gaps.len()) ", worst " (format_duration(max_or_zero(gaps))) }
                        @if max_or_zero(all) > max_or_zero(gaps) + 1.0 {
                            dd { "longest " (stall_label(measure)) " at any time: " (format_duration(max_or_zero(all))) }
                        }
                    }
                }
            } }
        }
    }

    fn render_repeats_not_passed(&self) -> Html {
        let runs = self.report.runs.iter().filter(|run| run.verdict != VerdictKind::Pass);
        let passed = self.report.count_with_verdict(VerdictKind::Pass);
        html! {
            @if passed < self.report.runs.len() {
                h2 { "Repeats that did not pass" }
                ol.repeats.told { @for run in runs.take(REPEATS_SHOWN) {
                    li {
                        (verdict_icon(run.verdict)) b { (run.repeat) } " "
                        (run.mode.as_ref().unwrap_or(&run.system)) ": " (run.verdict.to_string())
                        @if let Some(reason) = run.reasons.first() { br; (reason) }
                    }
                } }
                @if passed > 0 { (note(format!("{} passed.", plain_count_with_noun(passed, "other repeat")))) }
            }
        }
    }

    pub(super) fn render_anomalies(&self) -> Html {
        let mut rows: Vec<Row> = Vec::new();
        for run in self.report.runs.iter().filter(|it| !it.anomalies.is_empty()).take(REPEATS_SHOWN)
        {
            for it in &run.anomalies {
                let title = format!("{}, repeat {}", self.report.system_name_of(run), run.repeat);
                let found = format!(
                    "{} {}",
                    with_thousands_separators(it.count),
                    it.kind.replace('_', " ")
                );
                let examples = html! { @for example in &it.examples { (example) br; } };
                rows.push((false, row_cells(title, [Cell::text(found), Cell::text(examples)])));
            }
        }
        let head = ["Repeat", "Finding", "First occurrences"].map(Cell::text);
        html! { @if !rows.is_empty() { (section("anomalies", "Anomalies", table(&head, &rows, None))) } }
    }

    pub(super) fn render_lost_records(&self) -> Html {
        let offending = &self.report.offending;
        if offending.is_empty() {
            return html! {};
        }
        let row = |it: &LostRecordInRepeat| -> Row {
            let record = &it.record;
            let leader = record.broker.zip(record.epoch);
            let values = [
                record.offset.map(with_thousands_separators),
                Some(with_thousands_separators(record.value)),
                record.acked_s.map(|it| format!("{it:.3}{NO_BREAK}s")),
                leader.map(|(broker, epoch)| format!("broker {broker}, epoch {epoch}")),
                Some(record.now.map_or("none".into(), with_thousands_separators)),
            ];
            let title = format!("{} {}, partition {}", it.system, it.repeat, record.partition);
            (false, row_cells(title, values.map(|it| Cell::text(it.unwrap_or("unknown".into())))))
        };
        let rows: Vec<Row> = offending.iter().take(RECORDS_SHOWN).map(row).collect();
        let head = ["Repeat", "Offset", "Lost record", "Acknowledged", "Leader", "Current value"];
        let body = html! {
            (lead_paragraph("These records were acknowledged to the producer but cannot be read."))
            (note("Acknowledged: seconds after the fault. Leader: the partition leader at that time."))
            (table(&head.map(Cell::text), &rows, None))
            @if offending.len() > RECORDS_SHOWN {
                p.note { "See " code { "report.json" } " for " (offending.len() - RECORDS_SHOWN) " more." }
            }
        };
        section("records", "Lost records", body)
    }

    pub(super) fn render_events(&self) -> Html {
        if self.report.events.is_empty() {
            return html! {};
        }
        let row = |event: &ClusterEvent| -> Row {
            (event.bad, vec![Cell::number(format!("{:.3}", event.at_s)), Cell::text(&event.text)])
        };
        let rows: Vec<Row> = self.report.events.iter().map(row).collect();
        let head = [Cell::number("Seconds"), Cell::text("Event")];
        let body = html! {
            (lead_paragraph("Events in the most informative repeat.")) (table(&head, &rows, Some("events")))
        };
        section("how", "Event timeline", body)
    }

    pub(super) fn render_checks(&self) -> Html {
        let systems = &self.report.systems;
        if systems.is_empty() {
            return html! {};
        }
        let row = |(field, title, explained, of): CounterRow, is_violation: bool| -> Row {
            let cell = |it: &SystemReport| {
                Cell::number(it.unobserved.format_count(field, of(it), with_thousands_separators))
            };
            let title = html! { (title) @if !explained.is_empty() { small { (explained) } } };
            let bad = is_violation && systems.iter().any(|system| of(system) > 0);
            (bad, row_cells(title, systems.iter().map(cell)))
        };
        let mut rows: Vec<Row> = TOTALS.map(|it| row(it, false)).into();
        let is_exact = self.experiment.load.guarantee == DeliveryGuarantee::ExactlyOnce;
        rows.extend(VIOLATIONS.map(|it| row(it, is_exact || it.0 != "duplicated")));
        let unobserved = IncompleteMetrics::union(systems.iter().map(|it| &it.unobserved));
        let unknown = VIOLATIONS.iter().filter(|it| unobserved.0.contains(it.0)).count();
        let finding = match rows.iter().filter(|(bad, _)| *bad).count() {
            0 if unobserved.0.contains("lost") => {
                "The records could not be verified, because not all of them were read back.".into()
            }
            0 => "None of these checks found a violation.".into(),
            failed => format!("{} failed.", plain_count_with_noun(failed, "check")),
        };
        let body = html! {
            (lead_paragraph(finding))
            (table(&row_cells("", systems.iter().map(column_header)), &rows, None))
            @if unknown > 0 {
                (note("A result is unknown if a repeat had no evidence for it: no complete final \
                       read, no committed offsets, or no access to the brokers' files."))
            }
        };
        section("checks", "Consistency checks", body)
    }

    pub(super) fn render_checker_self_test(&self) -> Html {
        let systems = &self.report.systems;
        let (noticed, all) = systems
            .iter()
            .fold((0, 0), |(noticed, all), it| (noticed + it.noticed.0, all + it.noticed.1));
        let word = if noticed == all && all > 0 { "Passed" } else { "Not passed" };
        let finding = format!(
            "{word}: {noticed} of {all} detected. The self-test removes one acknowledged record from \
             a copy of each history, and the checker must report exactly that record as lost."
        );
        let place = |place: &RecordPosition| {
            let offset = place
                .offset
                .map(|offset| format!(", offset {}", with_thousands_separators(offset)));
            format!("partition {}{}", place.partition, offset.unwrap_or_default())
        };
        let example = systems.iter().find_map(|system| {
            let removed = place(system.judge.removed.as_ref()?);
            let reported: Vec<String> = system.judge.reported.iter().map(place).collect();
            let reported = match reported.as_slice() {
                [] => "nothing".to_owned(),
                [one] => format!("lost: {one}; nothing else"),
                many => format!("lost: {}", many.join("; ")),
            };
            Some(definition_list(&[
                ("Removed", html! { (removed) " (" (system.name) ", first repeat)" }),
                ("Reported", html! { (reported) }),
            ]))
        });
        section(
            "proof",
            "Checker self-test",
            html! { (lead_paragraph(finding)) (example.unwrap_or_default()) },
        )
    }
}
