//! The page of one experiment. A sceptic asks: what came out, what did you do, can I see it, how often,
//! why, did you look properly, what do you hide? When something is wrong, the evidence comes first.
//!
//! Every sentence follows from the data.

use client::words::{plural, thousands};

use super::charts::{escape, ms, number};
use super::data::{MedianRepeat, Report, Run, SystemReport, median, worst};
use super::page::{
    Cell, Frame, Row, command, facts, figure, figures, found, lead, note, paragraph, section, sign,
    sign_of, style_of, table, who,
};
use super::{comparison, figures as charts};
use crate::experiment::{BuiltIn, Experiment, Measure, Timeouts};
use crate::history::Judgement;

/// Lost records that are named one by one; the rest is in `report.json`.
const RECORDS_SHOWN: usize = 100;

/// Everything the page is made from.
pub(super) struct Single<'a> {
    pub report: &'a Report,
    pub experiment: &'a Experiment,
}

type Median<'a> = (&'a SystemReport, &'a MedianRepeat);

/// What a measure is called.
pub(super) fn gap_of(measure: Measure) -> &'static str {
    match measure {
        Measure::Writes => "write gap",
        Measure::Reads => "read gap",
        Measure::Admin => "admin gap",
    }
}

impl SystemReport {
    /// The gaps that an experiment is about.
    pub(super) fn gaps(&self, measure: Measure) -> &[f64] {
        match measure {
            Measure::Writes => &self.write_gap_ms,
            Measure::Reads => &self.read_gap_ms,
            Measure::Admin => &self.admin_gap_ms,
        }
    }
}

impl Single<'_> {
    /// The whole page.
    pub(super) fn page(&self) -> String {
        let Report { experiment, verdict, .. } = self.report;
        let sections: &[fn(&Self) -> String] = match verdict {
            Judgement::Pass => &[
                Self::hero,
                Self::done,
                Self::over_time,
                Self::spread,
                Self::phases,
                Self::partitions,
                Self::checks,
                Self::proof,
                Self::cost,
                Self::limits,
                Self::again,
            ],
            Judgement::Fail | Judgement::Unknown => &[
                Self::hero,
                Self::records,
                Self::events,
                Self::checks,
                Self::done,
                Self::over_time,
                Self::spread,
                Self::phases,
                Self::partitions,
                Self::proof,
                Self::cost,
                Self::limits,
                Self::again,
            ],
        };
        let main: String = sections.iter().map(|section| section(self)).collect();
        let frame = Frame {
            title: format!("{experiment}: {verdict}. Janus failover report"),
            top: [escape(experiment), self.report.when()],
            data: Some(serde_json::json!({ "systems": self.report.systems })),
        };
        frame.around(&main)
    }

    fn medians(&self) -> Vec<Median<'_>> {
        let systems = self.report.systems.iter();
        systems.filter_map(|system| Some((system, system.median.as_ref()?))).collect()
    }

    fn hero(&self) -> String {
        let report = self.report;
        let acknowledged: u64 = report.systems.iter().map(|system| system.acknowledged).sum();
        let lost: u64 = report.systems.iter().map(|system| system.checks.lost).sum();
        let (runs, records) = (report.runs.len(), thousands(acknowledged));
        let of = |verdict| report.runs.iter().filter(move |run| run.verdict == verdict).count();
        let (failed, unknown) = (of(Judgement::Fail), of(Judgement::Unknown));
        let (word, sentence) = match report.verdict {
            Judgement::Pass => (
                "Pass",
                format!(
                    "{runs} of {} passed. All {records} acknowledged records were stored exactly \
                     once and in order.",
                    plural(runs, "repeat")
                ),
            ),
            Judgement::Fail if lost > 0 => {
                ("Fail", format!("Lost {} of {records} acknowledged records.", thousands(lost)))
            }
            Judgement::Fail => ("Fail", format!("{failed} of {} failed.", plural(runs, "repeat"))),
            Judgement::Unknown if runs == 0 => ("Unknown", "No repeat was completed.".into()),
            Judgement::Unknown => (
                "Unknown",
                format!(
                    "No conclusive result for {unknown} of {}. None failed.",
                    plural(runs, "repeat")
                ),
            ),
        };
        let class = match report.verdict {
            Judgement::Pass => " pass",
            Judgement::Fail => " fail",
            Judgement::Unknown => "",
        };
        let mut hero = format!(
            "<div class=\"hero\">\n<p class=\"verdict{class}\">{}{word}</p>\n<h1>{sentence}</h1>\n",
            sign(sign_of(report.verdict))
        );
        if report.verdict == Judgement::Pass {
            let signs = [
                "Every fault took effect",
                "Every cluster fully recovered",
                "The checker passed its self-test in every run",
            ];
            let signs = signs.map(|it| format!("<li>{}{it}</li>", sign("yes"))).concat();
            hero += &format!("<ul class=\"signs\">{signs}</ul>\n{}", self.figures());
        } else {
            hero += &self.repeats();
        }
        hero + "</div>"
    }

    fn figures(&self) -> String {
        let measure = self.experiment.measure;
        let rows = self.report.systems.iter().filter_map(|system| {
            let gaps = system.gaps(measure);
            let words = format!("median of {}, worst {}", gaps.len(), ms(worst(gaps)));
            Some((who(style_of(&system.id), &system.name), median(gaps)?, words))
        });
        let explained = match measure {
            Measure::Writes => "between consecutive acknowledgements for a partition",
            Measure::Reads => "between consecutive records consumed from a partition",
            Measure::Admin => "between consecutive successful metadata changes",
        };
        let rows: Vec<_> = rows.collect();
        format!("<h2>Longest {} <span>{explained}</span></h2>\n{}", gap_of(measure), figures(&rows))
    }

    /// Every repeat with its sign, and why it is not a pass.
    fn repeats(&self) -> String {
        let item = |run: &Run| {
            let reason = run.reasons.first().map(|it| format!("<br>{}", escape(it)));
            let system = run.mode.as_ref().unwrap_or(&run.system);
            format!(
                "<li>{}<b>{}</b> {system}: {}{}</li>",
                sign(sign_of(run.verdict)),
                run.repeat,
                run.verdict,
                reason.unwrap_or_default()
            )
        };
        // Those that passed need no words.
        let told = self.report.runs.iter().filter(|run| run.verdict != Judgement::Pass).take(20);
        let items: String = told.map(item).collect();
        let passed = self.report.runs.iter().filter(|run| run.verdict == Judgement::Pass).count();
        let rest = if passed > 0 { format!("The other {passed} passed.") } else { String::new() };
        format!(
            "<h2>Repeats that did not pass</h2>\n<ol class=\"repeats told\">{items}</ol>\n{}",
            note(&rest)
        )
    }

    fn records(&self) -> String {
        let offending = &self.report.offending;
        if offending.is_empty() {
            return String::new();
        }
        let known = |value: Option<String>| Cell::Text(value.unwrap_or_else(|| "unknown".into()));
        let row = |it: &super::data::OffendingOf| -> Row {
            let record = &it.record;
            let leader = record.broker.zip(record.epoch);
            (
                false,
                vec![
                    Cell::Text(format!(
                        "{} {}, partition {}",
                        it.system, it.repeat, record.partition
                    )),
                    known(record.offset.map(|it| thousands(it.max(0) as u64))),
                    Cell::Text(thousands(record.value)),
                    known(record.acked_s.map(|it| format!("{it:.3} s"))),
                    known(leader.map(|(broker, epoch)| format!("broker {broker}, epoch {epoch}"))),
                    known(record.now.map(thousands).or(Some("none".into()))),
                ],
            )
        };
        let rows: Vec<Row> = offending.iter().take(RECORDS_SHOWN).map(row).collect();
        let head = ["Repeat", "Offset", "Lost record", "Acknowledged", "Leader", "Current value"];
        let head = head.map(|it| Cell::Text(it.into()));
        let mut body = lead("These records were acknowledged to the producer but cannot be read.");
        body += &table(
            &head,
            &rows,
            "<span class=note>Acknowledged: seconds after the fault. Leader: the partition leader \
             at that time.</span>",
            "",
        );
        if offending.len() > RECORDS_SHOWN {
            let rest = offending.len() - RECORDS_SHOWN;
            body += &note(&format!("See <code>report.json</code> for {rest} more."));
        }
        section("records", "Lost records", &body)
    }

    fn events(&self) -> String {
        if self.report.events.is_empty() {
            return String::new();
        }
        let row = |event: &crate::run::cycle::Event| -> Row {
            let at = Cell::Number(format!("{:.3}", event.at_s));
            (event.bad, vec![at, Cell::Text(escape(&event.text))])
        };
        let rows: Vec<Row> = self.report.events.iter().map(row).collect();
        let head = [Cell::Number("Seconds".into()), Cell::Text("Event".into())];
        let body =
            lead("Events in the most informative repeat.") + &table(&head, &rows, "", "events");
        section("how", "Event timeline", &body)
    }

    fn done(&self) -> String {
        let Experiment { cluster, load, limits, .. } = self.experiment;
        let session = match self.experiment.timeouts {
            Timeouts::Responsive => {
                "closed connections or a 3 s session timeout for Janus; default timeouts for \
                 other systems"
            }
            Timeouts::Equal => {
                "closed connections, where supported, or a 3 s session timeout in all systems"
            }
            Timeouts::Default => {
                "closed connections, where supported, or a session timeout of 9 s with raft and \
                 18 s with ZooKeeper"
            }
        };
        let mut kept = vec!["no lost, duplicated, reordered or phantom records".to_owned()];
        for (what, limit) in [
            ("write gap", limits.write_gap_ms),
            ("read gap", limits.read_gap_ms),
            ("admin gap", limits.admin_gap_ms),
        ] {
            kept.extend(limit.map(|limit| format!("Janus {what} of at most {}", ms(limit.into()))));
        }
        let median = self.medians().first().map(|(_, repeat)| escape(&repeat.what));
        let repeats = |system: &SystemReport| {
            let runs = self.report.runs.iter().filter(|run| run.is_of(system)).count();
            format!("{runs} with {}", system.name)
        };
        let repeats: Vec<String> = self.report.systems.iter().map(repeats).collect();
        let rows = [
            ("Repeats", repeats.join(", ") + "; Janus modes alternate"),
            ("Fault", median.unwrap_or_else(|| "none".into())),
            (
                "Cluster",
                format!(
                    "{} and {}, with one ZooKeeper server per controller in ZooKeeper mode; {}, \
                     replication factor 3, <code>min.insync.replicas=2</code>",
                    plural(cluster.brokers, "broker"),
                    plural(cluster.controllers, "controller"),
                    plural(load.partitions, "partition")
                ),
            ),
            (
                "Workload",
                format!(
                    "{} records/s per partition, {} bytes each, sent on a fixed schedule without \
                     waiting for acknowledgements",
                    load.rate, load.bytes
                ),
            ),
            (
                "Clients",
                format!(
                    "{} producers with <code>acks=all</code>; consumers: {} with manual \
                     assignment, {} in a group",
                    if load.transaction_ms > 0 { "transactional" } else { "idempotent" },
                    load.readers,
                    load.members
                ),
            ),
            ("Failure detection", session.into()),
            ("Limits", format!("set before the run: {}", kept.join("; "))),
            ("Seed", self.report.seed.to_string()),
        ];
        let about = format!("{}, under steady load.", escape(&self.experiment.about));
        section("done", "Setup", &(lead(&about) + &facts(&rows)))
    }

    fn over_time(&self) -> String {
        let medians = self.medians();
        if medians.is_empty() {
            return String::new();
        }
        let load = &self.experiment.load;
        let due_per_s = load.rate * load.partitions;
        let least = |(system, repeat): &Median<'_>| {
            let timeline = &repeat.timeline;
            let until = repeat.until_s.unwrap_or(0.0);
            let steps = timeline.acked_per_s.iter().enumerate();
            let during = steps.filter(|(index, _)| {
                let at = timeline.from_s + *index as f64 * timeline.step_s;
                at >= -timeline.step_s / 2.0 && at < until
            });
            let least = during.map(|(_, acked)| *acked).min().unwrap_or(due_per_s);
            let part = 100.0 * f64::from(least) / f64::from(due_per_s.max(1));
            format!("{} {:.0} %", system.name, part.min(100.0))
        };
        let step = ms(medians[0].1.timeline.step_s * 1000.0);
        let leasts: Vec<String> = medians.iter().map(least).collect();
        let sentence = format!(
            "Throughput in the worst {step} of the fault, relative to the target rate: {}.",
            leasts.join(", ")
        );
        let due = format!("target rate {}; shaded while the fault is active", thousands(due_per_s));
        let pair = figure(
            &format!("<b>Acknowledged records per second</b> <span>{due}</span>"),
            &charts::throughput(&medians, due_per_s),
        ) + &figure(
            "<b>Maximum acknowledgement latency</b> <span>by scheduled send time, log scale</span>",
            &charts::waiting(&medians),
        );
        let close = medians.iter().filter(|(_, repeat)| !repeat.close_up.partitions.is_empty());
        let close: String = close
            .map(|(system, repeat)| {
                let name = who(style_of(&system.id), &system.name);
                figure(&format!("<b>{name}</b>"), &charts::close_up(system, repeat))
            })
            .collect();
        let body = lead(&sentence)
            + &format!("<div class=\"pair\">\n{pair}\n</div>")
            + &note("The charts show the repeat with the median write gap for each system.")
            + &lead(
                "Detail around the fault. Each row is a partition, and each tick is an \
                 acknowledgement.",
            )
            + &format!("<div class=\"pair\">\n{close}\n</div>");
        section("time", "Throughput and latency", &body)
    }

    fn spread(&self) -> String {
        let measure = self.experiment.measure;
        let limits = &self.experiment.limits;
        let systems = self.report.systems.iter().map(|system| (system, system.gaps(measure)));
        let systems: Vec<_> = systems.filter(|(_, gaps)| !gaps.is_empty()).collect();
        if systems.is_empty() {
            return String::new();
        }
        let limit = match measure {
            Measure::Writes => limits.write_gap_ms,
            Measure::Reads => limits.read_gap_ms,
            Measure::Admin => limits.admin_gap_ms,
        };
        let scale = if charts::needs_log(&systems) { ", log scale" } else { "" };
        let caption = format!(
            "<b>Longest {}</b> <span>one point per repeat, with a bar at the median{scale}</span>",
            gap_of(measure)
        );
        let head =
            systems.iter().map(|(system, _)| Cell::Number(who(style_of(&system.id), &system.name)));
        let head: Vec<Cell> =
            [Cell::Text("Median of all repeats".into())].into_iter().chain(head).collect();
        let row = |name: &str, of: fn(&SystemReport) -> &[f64]| -> Row {
            let cells = systems.iter().map(|(system, _)| {
                Cell::Number(median(of(system)).map_or_else(|| "not measured".into(), ms))
            });
            (false, [Cell::Text(name.into())].into_iter().chain(cells).collect())
        };
        let rows = [
            row("Write gap", |it| &it.write_gap_ms),
            row("Read gap", |it| &it.read_gap_ms),
            row("Admin gap", |it| &it.admin_gap_ms),
            row(
                "Time until all replicas are in sync<small>from the end of the fault</small>",
                |it| &it.complete_ms,
            ),
        ];
        let body = lead(&self.difference(&systems))
            + &figure(&caption, &charts::gaps(&systems, limit))
            + &table(&head, &rows, "", "");
        section("spread", "Results by repeat", &body)
    }

    /// How the two modes compare, and how sure that is.
    fn difference(&self, systems: &[(&SystemReport, &[f64])]) -> String {
        let of =
            |id: &str| systems.iter().find(|(system, _)| system.id == id).map(|(_, gaps)| *gaps);
        if let (Some(raft), Some(zookeeper)) = (of("raft"), of("zookeeper"))
            && raft.len().min(zookeeper.len()) > 2
        {
            let difference = median(zookeeper).unwrap_or(0.0) - median(raft).unwrap_or(0.0);
            let (low, high) =
                comparison::interval(raft, zookeeper, |raft, zookeeper| zookeeper - raft);
            let word = if difference < 0.0 { "shorter" } else { "longer" };
            let repeats = raft.len();
            return format!(
                "The gap was {} {word} with ZooKeeper than with raft (95 % confidence interval: \
                 {} to {} ms, {repeats} repeats each).",
                ms(difference.abs()),
                number(low, 0),
                number(high, 0)
            );
        }
        let (system, gaps) = systems[0];
        let middle = ms(median(gaps).unwrap_or(0.0));
        match gaps.len() {
            1 => {
                format!(
                    "{middle} with {}. Variance cannot be estimated from one repeat.",
                    system.name
                )
            }
            repeats => format!(
                "Across {repeats} repeats with {}, the median gap was {middle} and the longest \
                 was {}.",
                system.name,
                ms(worst(gaps))
            ),
        }
    }

    fn phases(&self) -> String {
        let mut medians = self.medians();
        medians.retain(|(_, repeat)| repeat.phases_ms.detect.is_some());
        if medians.is_empty() {
            return String::new();
        }
        let decided = |(system, repeat): &Median<'_>| {
            let parts = repeat.phases_ms.named();
            let until: f64 = parts.iter().take(6).filter_map(|(_, length)| *length).sum();
            format!("{} with {}", ms(until), system.name)
        };
        let decided = medians.iter().map(decided).collect::<Vec<_>>().join(" and ");
        let sentence = match self.experiment.measure {
            Measure::Admin => format!("Metadata changes resumed after {decided}."),
            Measure::Writes | Measure::Reads => {
                format!(
                    "New leaders took over after {decided}. Clients spent the remaining time \
                         discovering them."
                )
            }
        };
        let caption =
            "<b>Phases after the fault</b> <span>the repeat with the median write gap</span>";
        let body = lead(&sentence) + &figure(caption, &charts::phases(&medians));
        section("phases", "Failover phases", &body)
    }

    fn partitions(&self) -> String {
        let systems = self.report.systems.iter().filter(|system| !system.partitions.is_empty());
        let systems: Vec<&SystemReport> = systems.collect();
        let Some(first) = systems.first() else { return String::new() };
        let held = |system: &SystemReport| {
            let most = system.partitions.iter().map(|it| it.gap_ms.median).fold(0.0, f64::max);
            system.partitions.iter().filter(|it| it.gap_ms.median > most / 2.0).count()
        };
        let sentence = format!(
            "{} of {} had a gap longer than half of the maximum ({}).",
            held(first),
            plural(first.partitions.len(), "partition"),
            first.name
        );
        let caption = "<b>Longest write gap of each partition</b> <span>the point is the median, \
                       and the line extends to the maximum</span>";
        let body = lead(&sentence) + &figure(caption, &charts::partitions(&systems));
        section("partitions", "Partitions", &body)
    }

    fn checks(&self) -> String {
        let systems = &self.report.systems;
        let head =
            systems.iter().map(|system| Cell::Number(who(style_of(&system.id), &system.name)));
        let head: Vec<Cell> = [Cell::Text(String::new())].into_iter().chain(head).collect();
        type Of = fn(&SystemReport) -> u64;
        let found_of: [(&str, Of); 10] = [
            ("Lost<small>acknowledged, never read</small>", |it| it.checks.lost),
            ("Duplicated<small>one record at two offsets</small>", |it| it.checks.duplicated),
            ("Reordered<small>a later record before an earlier one</small>", |it| {
                it.checks.reordered
            }),
            ("Phantom<small>read, never sent</small>", |it| it.checks.phantom),
            ("Conflicting values at one offset", |it| it.checks.inconsistent),
            ("Records skipped by a consumer", |it| it.checks.skipped),
            ("Committed offset regressions", |it| it.checks.committed_back),
            ("Two leaders in one epoch", |it| it.checks.two_leaders),
            ("Divergent replicas after the run", |it| it.checks.replicas_differ),
            ("Acknowledged metadata changes lost", |it| it.checks.changes_lost),
        ];
        let row = |name: &str, of: Of, counts: bool| -> Row {
            let cells = systems.iter().map(|system| found(of(system)));
            let bad = counts && systems.iter().any(|system| of(system) > 0);
            (bad, [Cell::Text(name.into())].into_iter().chain(cells).collect())
        };
        let mut rows = vec![
            row("Acknowledged", |it| it.acknowledged, false),
            row(
                "Outcome unknown<small>timed out; may or may not be stored</small>",
                |it| it.checks.unknown,
                false,
            ),
        ];
        rows.extend(found_of.iter().map(|(name, of)| row(name, *of, true)));
        let failed = rows.iter().filter(|(bad, _)| *bad).count();
        let sentence = match failed {
            0 => "No violations. The history of all sent, acknowledged and consumed records is \
                  consistent."
                .to_owned(),
            1 => "One check failed.".into(),
            failed => format!("{failed} checks failed."),
        };
        section("checks", "Consistency checks", &(lead(&sentence) + &table(&head, &rows, "", "")))
    }

    fn proof(&self) -> String {
        let systems = self.report.systems.iter();
        let (noticed, all) =
            systems.fold((0, 0), |(noticed, all), it| (noticed + it.noticed.0, all + it.noticed.1));
        let word = if noticed == all { "Passed" } else { "Failed" };
        let sentence = format!(
            "{word}: {noticed} of {all} detected. One acknowledged record was removed from a copy \
             of each history, and the checker had to report exactly that record as lost."
        );
        let example = self
            .report
            .systems
            .iter()
            .find_map(|system| Some((system, system.judge.removed.as_ref()?)));
        let Some((system, removed)) = example else {
            return section("proof", "Checker self-test", &lead(&sentence));
        };
        let place = |place: &crate::run::cycle::Place| {
            let offset =
                place.offset.map(|offset| format!(", offset {}", thousands(offset.max(0) as u64)));
            format!("partition {}{}", place.partition, offset.unwrap_or_default())
        };
        let reported: Vec<String> = system.judge.reported.iter().map(place).collect();
        let reported = match reported.as_slice() {
            [] => "nothing".to_owned(),
            [one] => format!("lost: {one}; nothing else"),
            many => format!("lost: {}", many.join("; ")),
        };
        let rows = [
            ("Removed", format!("{} ({}, first repeat)", place(removed), system.name)),
            ("Reported", reported),
        ];
        section("proof", "Checker self-test", &(lead(&sentence) + &facts(&rows)))
    }

    fn cost(&self) -> String {
        // Of a cluster that others run, nobody may know the processes.
        let systems = self.report.systems.iter().filter(|system| system.cost.memory_mb > 0.0);
        let systems: Vec<&SystemReport> = systems.collect();
        let by_cpu = |one: &&&SystemReport, other: &&&SystemReport| {
            one.cost.cpu_s.total_cmp(&other.cost.cpu_s)
        };
        let Some(least) = systems.iter().min_by(by_cpu) else { return String::new() };
        let top =
            |of: fn(&SystemReport) -> f64| systems.iter().map(|it| of(it)).fold(1e-9, f64::max);
        let tops =
            [top(|it| it.cost.cpu_s), top(|it| it.cost.memory_mb), top(|it| it.cost.written_mb)];
        let meter = |value: f64, top: f64, style: &str| {
            let width = number(100.0 * value / top, 1);
            format!(
                "<svg class=\"meter {style}\" aria-hidden=\"true\"><rect class=\"bar\" width=\"{width}%\" height=\"5\"/></svg>"
            )
        };
        let row = |system: &&SystemReport| -> Row {
            let (style, cost) = (style_of(&system.id), system.cost);
            let cells = [
                (format!("{} s", number(cost.cpu_s, 1)), cost.cpu_s),
                (format!("{} MB", thousands(cost.memory_mb.round() as u64)), cost.memory_mb),
                (format!("{} MB", thousands(cost.written_mb.round() as u64)), cost.written_mb),
            ];
            let cells = cells.into_iter().zip(tops);
            let cells =
                cells.map(|((text, value), top)| Cell::Text(text + &meter(value, top, style)));
            (false, [Cell::Text(who(style, &system.name))].into_iter().chain(cells).collect())
        };
        let rows: Vec<Row> = systems.iter().map(row).collect();
        let first = format!("All servers, one repeat of {:.0} s", least.cost.seconds);
        let head =
            [&first, "CPU time", "Peak memory", "Written"].map(|it| Cell::Text(it.to_owned()));
        let sentence = format!(
            "{} used {} s of CPU time and {} MB of memory{}.",
            least.name,
            number(least.cost.cpu_s, 1),
            thousands(least.cost.memory_mb.round() as u64),
            if systems.len() > 1 { ", the lowest CPU time of all systems" } else { "" }
        );
        section("cost", "Resource usage", &(lead(&sentence) + &table(&head, &rows, "", "")))
    }

    fn limits(&self) -> String {
        let items = self.report.not_shown.iter();
        let items =
            items.map(|it| format!("<li><b>{}.</b> {}.</li>", escape(&it.what), escape(&it.why)));
        let items: String = items.collect();
        section("limits", "Not covered by this run", &format!("<ul class=\"plain\">{items}</ul>"))
    }

    fn again(&self) -> String {
        let Report { experiment, seed, systems, .. } = self.report;
        let has = |id: &str| systems.iter().any(|system| system.id == id);
        let mode = match (has("raft"), has("zookeeper")) {
            (true, true) => "both",
            (false, true) => "zookeeper",
            (true, false) => "raft",
            (false, false) => "none",
        };
        let others = systems.iter().filter(|it| !["raft", "zookeeper"].contains(&it.id.as_str()));
        let others: Vec<&str> = others.map(|it| it.id.as_str()).collect();
        let beside = match others.is_empty() {
            true => String::new(),
            false => format!(" --beside {}", others.join(",")),
        };
        let name = match BuiltIn::find(experiment) {
            Some(_) => experiment.clone(),
            None => "experiment.toml".into(),
        };
        let repeats = self.report.runs.iter().map(|run| run.repeat).max().unwrap_or(1);
        let line =
            format!("janus lab run {name} --mode {mode}{beside} --repeats {repeats} --seed {seed}");
        let mut body = command(&line);
        if let Some(run) = self.report.runs.iter().find(|run| run.verdict != Judgement::Pass) {
            body += &paragraph(&format!("To run only repeat {} with the same seed:", run.repeat));
            let mode = run.mode.as_deref().unwrap_or("none");
            body += &command(&format!(
                "janus lab run {name} --mode {mode} --seed {seed} --only {}",
                run.repeat
            ));
        }
        body += &paragraph(
            "To verify the saved histories again, run this command in the report directory:",
        );
        body += &command("janus lab check histories");
        let mut rows = vec![
            ("Janus", env!("CARGO_PKG_VERSION").to_owned()),
            ("Host", escape(&self.report.host.to_string())),
        ];
        for (name, settings) in &self.report.settings {
            let settings = settings.iter().map(|(key, value)| escape(&format!("{key}={value}")));
            let settings: Vec<String> = settings.map(|it| format!("<code>{it}</code>")).collect();
            if !settings.is_empty() {
                rows.push((name.as_str(), settings.join(", ")));
            }
        }
        body += &format!(
            "<details><summary>Settings and versions</summary>\n{}\n</details>",
            facts(&rows)
        );
        section("again", "Reproduce this run", &body)
    }
}
