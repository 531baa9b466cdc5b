//! The page "ZooKeeper or raft": the standard set with both modes, and how sure each answer is.

use std::path::PathBuf;

use client::words::{plural, thousands};
use serde::Serialize;

use super::charts::{Scale, escape, horizontal, mark, ms, number, plot, text, vertical};
use super::comparison;
use super::data::{NotShown, Report, Run, SystemReport, median, together};
use super::page::{
    Cell, Frame, Row, command, facts, figure, lead, paragraph, section, sign, sign_of, table, who,
};
use super::single::gap_of;
use crate::experiment::{Measure, Timeouts};
use crate::history::Judgement;

/// Ratios up to here count as none. Set before any run.
const BAND: f64 = 1.2;
/// Fewer repeats than this answer nothing, however alike they are.
const REPEATS_MIN: usize = 4;

/// What the standard set says at its end.
#[derive(Debug, Clone, Serialize)]
pub struct Suite {
    /// `suite`.
    pub experiment: &'static str,
    /// Of all repeats of all experiments.
    pub verdict: Judgement,
    /// All repeats of all experiments.
    pub runs: Vec<Run>,
    /// The page that shows all this.
    pub report: PathBuf,
    /// Both modes, experiment by experiment.
    pub experiments: Vec<Compared>,
    /// The same with the timeouts that each system is delivered with.
    pub delivered: Vec<Compared>,
    /// What this does not show.
    pub not_shown: Vec<NotShown>,
    #[serde(skip)]
    reports: Vec<Report>,
}

/// One experiment with both modes.
#[derive(Debug, Clone, Serialize)]
pub struct Compared {
    /// Its name.
    pub experiment: String,
    /// What happens.
    pub about: String,
    /// What was measured.
    pub measure: Measure,
    /// Of all its repeats.
    pub verdict: Judgement,
    /// The median gap.
    pub raft_ms: f64,
    /// The median gap.
    pub zookeeper_ms: f64,
    /// ZooKeeper's divided by raft's.
    pub ratio: f64,
    /// The true ratio is not smaller, with a certainty of 95 %.
    pub low: f64,
    /// Nor larger.
    pub high: f64,
    /// What follows.
    pub answer: Answer,
    /// Repeats with each mode that count.
    pub repeats: usize,
}

/// Whether two modes differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Answer {
    /// The whole range lies outside of what counts as none.
    Differs,
    /// More repeats would tell.
    Open,
    /// The whole range lies within.
    Same,
}

fn answer(low: f64, high: f64, repeats: usize) -> Answer {
    match (low, high) {
        _ if repeats < REPEATS_MIN => Answer::Open,
        _ if 1.0 / BAND < low && high < BAND => Answer::Same,
        _ if low > BAND || high < 1.0 / BAND => Answer::Differs,
        _ => Answer::Open,
    }
}

impl Compared {
    /// `None` where one of the modes has no gap that counts.
    fn of(report: &Report) -> Option<Self> {
        let gaps = |id: &str| -> Option<&[f64]> {
            let system: &SystemReport = report.systems.iter().find(|system| system.id == id)?;
            Some(system.gaps(report.measure)).filter(|gaps| !gaps.is_empty())
        };
        let (raft, zookeeper) = (gaps("raft")?, gaps("zookeeper")?);
        let (raft_ms, zookeeper_ms) = (median(raft)?.max(0.1), median(zookeeper)?.max(0.1));
        let ratio = |raft: f64, zookeeper: f64| zookeeper.max(0.1) / raft.max(0.1);
        let (low, high) = comparison::interval(raft, zookeeper, ratio);
        let repeats = raft.len().min(zookeeper.len());
        Some(Self {
            experiment: report.experiment.clone(),
            about: report.about.clone(),
            measure: report.measure,
            verdict: report.verdict,
            raft_ms,
            zookeeper_ms,
            ratio: zookeeper_ms / raft_ms,
            low,
            high,
            answer: answer(low, high, repeats),
            repeats,
        })
    }
}

impl Suite {
    /// Puts the reports of all experiments together. `delivered`: those with other timeouts.
    pub fn new(reports: Vec<Report>, delivered: &[Report], report: PathBuf) -> Self {
        let all = || reports.iter().chain(delivered);
        let mut not_shown: Vec<NotShown> = Vec::new();
        for it in all().flat_map(|report| &report.not_shown) {
            if !not_shown.iter().any(|known| known.what == it.what) {
                not_shown.push(it.clone());
            }
        }
        Self {
            experiment: "suite",
            verdict: together(all().map(|report| report.verdict)),
            runs: all().flat_map(|report| report.runs.clone()).collect(),
            report,
            experiments: reports.iter().filter_map(Compared::of).collect(),
            delivered: delivered.iter().filter_map(Compared::of).collect(),
            not_shown,
            reports,
        }
    }

    /// The whole page.
    pub fn page(&self) -> String {
        let (passed, all) = {
            let passed = self.runs.iter().filter(|run| run.verdict == Judgement::Pass).count();
            (passed, self.runs.len())
        };
        let frame = Frame {
            title: "ZooKeeper compared with raft. Janus failover suite".into(),
            top: ["suite".into(), self.when()],
            data: None,
        };
        let main = [
            self.hero(passed, all),
            self.answers(),
            self.sure(),
            self.equal(),
            self.hangs(),
            self.every(),
            self.limits(),
            self.again(),
        ];
        frame.around(&main.concat())
    }

    fn when(&self) -> String {
        let seconds: u64 = self.reports.iter().map(|report| report.seconds).sum();
        let began = self.reports.first().map(|report| report.began.clone()).unwrap_or_default();
        format!("{began}, {} min", (seconds + 30) / 60)
    }

    fn those(&self, answer: Answer) -> Vec<&Compared> {
        let mut those: Vec<&Compared> =
            self.experiments.iter().filter(|it| it.answer == answer).collect();
        those.sort_by(|one, other| other.ratio.total_cmp(&one.ratio));
        those
    }

    fn hero(&self, passed: usize, all: usize) -> String {
        let acknowledged: u64 = self.runs.iter().map(|run| run.acknowledged).sum();
        let records = thousands(acknowledged);
        let differs = self.those(Answer::Differs);
        let sooner = differs.iter().filter(|it| it.ratio > 1.0).count();
        let (class, sentence) = match self.verdict {
            Judgement::Pass if self.experiments.is_empty() => {
                (" pass", "No records were lost. Run both modes to compare them.".to_owned())
            }
            Judgement::Pass => (
                " pass",
                match (sooner, differs.len() - sooner) {
                    (0, 0) if !self.those(Answer::Open).is_empty() => {
                        "Neither mode lost a record. The difference in recovery time is \
                         inconclusive."
                            .to_owned()
                    }
                    (0, 0) => {
                        "Neither mode lost a record, and their recovery times are equivalent."
                            .to_owned()
                    }
                    (raft, 0) => format!(
                        "Neither mode lost a record. Raft recovered faster in \
                                          {raft} of {} experiments.",
                        self.experiments.len()
                    ),
                    (0, zookeeper) => format!(
                        "Neither mode lost a record. ZooKeeper recovered faster in {zookeeper} of \
                         {} experiments.",
                        self.experiments.len()
                    ),
                    (raft, zookeeper) => format!(
                        "Neither mode lost a record. Raft recovered faster in {}, ZooKeeper in \
                         {zookeeper}.",
                        plural(raft, "experiment")
                    ),
                },
            ),
            Judgement::Fail => (
                " fail",
                format!(
                    "{} of {all} repeats failed.",
                    self.runs.iter().filter(|run| run.verdict == Judgement::Fail).count()
                ),
            ),
            Judgement::Unknown => {
                ("", format!("No conclusive result for {} of {all} repeats.", all - passed))
            }
        };
        let word = match self.verdict {
            Judgement::Pass => "Pass",
            Judgement::Fail => "Fail",
            Judgement::Unknown => "Unknown",
        };
        format!(
            "<div class=\"hero\">\n<p class=\"verdict{class}\">{}{word}, {passed} of {all}</p>\n\
             <h1>{sentence}</h1>\n<p class=\"lead\">{} per mode, {records} acknowledged \
             records.</p>\n</div>",
            sign(sign_of(self.verdict)),
            plural(self.experiments.len(), "experiment")
        )
    }

    fn answers(&self) -> String {
        let widest = self.experiments.iter().map(|it| it.high).fold(2.0, f64::max);
        let least = self.experiments.iter().map(|it| it.low).fold(0.7, f64::min);
        let scale = Scale::log(least * 0.95, widest * 1.5);
        let ticks: Vec<f64> = [0.125, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0]
            .into_iter()
            .filter(|it| (scale.from..=scale.to).contains(it))
            .collect();
        let cell = |it: &Compared| {
            let line = |at: f64, class: &str| {
                let x = scale.at(at);
                format!("<line x1=\"{x}\" x2=\"{x}\" y1=\"0\" y2=\"100%\" class=\"{class}\"/>")
            };
            let mut inner = format!(
                "<rect x=\"{}\" width=\"{}\" height=\"100%\" class=\"bandbox\"/>",
                scale.at(1.0 / BAND),
                scale.width(1.0 / BAND, BAND)
            );
            for tick in &ticks {
                inner += &line(*tick, if *tick == 1.0 { "base" } else { "grid" });
            }
            inner += &format!(
                "<line x1=\"{}\" x2=\"{}\" y1=\"50%\" y2=\"50%\" class=\"ci\"/><circle cx=\"{}\" cy=\"50%\" \
                 r=\"4.5\" class=\"dot\"/><text x=\"{}\" y=\"50%\" dx=\"10\" dy=\"4\" class=\"ink halo\">{}</text>",
                scale.at(it.low),
                scale.at(it.high),
                scale.at(it.ratio),
                scale.at(it.high),
                times(it.ratio)
            );
            let label =
                format!("{}, between {} and {}", times(it.ratio), times(it.low), times(it.high));
            format!(
                "<div class=\"plot\"><svg role=\"img\" aria-label=\"{label}\">{inner}</svg></div>"
            )
        };
        let axis: String = ticks
            .iter()
            .map(|tick| match *tick {
                1.0 => text(&scale.at(1.0), 11.0, "same", "m", 0),
                tick => text(&scale.at(tick), 11.0, &times(tick).replace(".00", ""), "m wide", 0),
            })
            .collect();
        let mut body = String::new();
        for (answer, title) in [
            (Answer::Differs, "Significant difference"),
            (Answer::Open, "Inconclusive"),
            (Answer::Same, "No difference"),
        ] {
            let rows = self.those(answer);
            if rows.is_empty() {
                continue;
            }
            body += &format!(
                "<tbody>\n<tr class=\"group\"><th scope=\"rowgroup\" colspan=\"4\">{title}</th></tr>\n"
            );
            for it in rows {
                body += &format!(
                    "<tr><th scope=\"row\"><a href=\"{0}/report.html\">{1}</a><small>longest {2}</small></th><td \
                     class=\"r\">{3}</td><td class=\"r\">{4}</td><td class=\"chart\">{5}</td></tr>\n",
                    escape(&it.experiment),
                    escape(&it.about),
                    gap_of(it.measure),
                    ms(it.raft_ms),
                    ms(it.zookeeper_ms),
                    cell(it)
                );
            }
            body += "</tbody>\n";
        }
        let forest = format!(
            "<table class=\"forest\">\n<thead><tr><th scope=\"col\">Experiment</th><th \
             scope=\"col\" class=\"r\">{}</th><th scope=\"col\" class=\"r\">{}</th><th \
             scope=\"col\" class=\"chart\"><span>Ratio of ZooKeeper to raft</span><div \
             class=\"plot\"><svg height=\"16\" \
             aria-hidden=\"true\">{axis}</svg></div></th></tr></thead>\n{body}</table>",
            who("raft", "raft"),
            who("zk", "ZooKeeper")
        );
        let names = |answer: Answer| {
            let names = self.those(answer).into_iter().map(|it| format!("“{}”", escape(&it.about)));
            names.collect::<Vec<_>>().join(", ")
        };
        let sentence = match self.those(Answer::Differs).len() {
            0 => "No experiment shows a significant difference between the modes.".to_owned(),
            1 => format!("The modes differ in one experiment: {}.", names(Answer::Differs)),
            many => format!("The modes differ in {many} experiments: {}.", names(Answer::Differs)),
        };
        section("answer", "Mode comparison", &(lead(&sentence) + &forest))
    }

    fn sure(&self) -> String {
        let open = self.those(Answer::Open);
        let sure = self.experiments.len() - open.len();
        let mut sentence =
            format!("Conclusive results at 95 % confidence: {sure} of {}.", self.experiments.len());
        for it in open.iter().take(3) {
            sentence += &format!(
                " “{}” is inconclusive: after {}, the ratio of ZooKeeper to raft is between {} \
                 and {}.",
                escape(&it.about),
                plural(it.repeats, "repeat"),
                number(it.low, 2),
                number(it.high, 2)
            );
        }
        let band = (100.0 * (BAND - 1.0)).round();
        let explained = format!(
            "The dot is the measured ratio, and the line is its confidence interval. Differences \
             below {band} % (the grey band, fixed before the run) are treated as equivalent. Use \
             <code>--repeats 20</code> for narrower intervals."
        );
        section("sure", "Confidence", &(lead(&sentence) + &paragraph(&explained)))
    }

    fn equal(&self) -> String {
        let Some(first) = self.reports.first() else { return String::new() };
        let timeouts = match first.timeouts {
            Timeouts::Equal => "3 s for brokers and controllers in both modes",
            Timeouts::Responsive => {
                "the defaults of <code>janus up</code>: 3 s for brokers; for controllers, 0.6 s \
                 with raft and 3 s with ZooKeeper"
            }
            Timeouts::Default => "server defaults: 9 s with raft, 18 s with ZooKeeper",
        };
        let rows = [
            (
                "Software",
                "the same broker and controller binaries; only \
                          <code>zookeeper.connect</code> differs"
                    .to_owned(),
            ),
            (
                "Servers",
                "the same number of brokers and controllers, plus the ensemble in \
                         ZooKeeper mode"
                    .into(),
            ),
            ("Timeouts", timeouts.into()),
            ("Workload", "the same records at the same times, from the same clients".into()),
            (
                "Order",
                "alternating (raft, ZooKeeper, ZooKeeper, raft, ...), so that drift affects \
                       both modes equally"
                    .into(),
            ),
            ("Host", escape(&first.host.to_string())),
            ("Seed", first.seed.to_string()),
        ];
        section(
            "equal",
            "Test conditions",
            &(lead("The runs differ only in the coordination mode.") + &facts(&rows)),
        )
    }

    /// A leader that hangs, with the timeouts that each is delivered with.
    fn hangs(&self) -> String {
        let Some(delivered) = self.delivered.first() else { return String::new() };
        let equal = self.experiments.iter().find(|it| it.experiment == delivered.experiment);
        let rows = [("Default timeouts", Some(delivered)), ("In this run", equal)];
        let rows: Vec<(&str, &Compared)> =
            rows.into_iter().filter_map(|(name, it)| Some((name, it?))).collect();
        let most = rows.iter().map(|(_, it)| it.raft_ms.max(it.zookeeper_ms)).fold(1.0, f64::max);
        let (scale, mut inner, mut y) = (Scale::linear(0.0, most * 1.25), String::new(), 26.0);
        let height = 52.0 * rows.len() as f64;
        for (value, label) in scale.ticks_ms() {
            let x = scale.at(value);
            inner += &vertical(&x, 0.0, height, "grid");
            inner += &text(&x, height + 16.0, &label, "m", 0);
        }
        for (name, it) in &rows {
            let (raft, zookeeper) = (scale.at(it.raft_ms), scale.at(it.zookeeper_ms));
            let words =
                format!("{name}: raft {}, ZooKeeper {}", ms(it.raft_ms), ms(it.zookeeper_ms));
            inner += &text("0", y - 10.0, &words, "ink halo", 0);
            inner += &horizontal(&raft, &zookeeper, y + 8.0, "ci");
            inner += &format!(
                "<g class=\"raft\">{}</g>",
                mark("raft", &raft, y + 8.0, "mark", &ms(it.raft_ms))
            );
            inner += &format!(
                "<g class=\"zk\">{}</g>",
                mark("zk", &zookeeper, y + 8.0, "mark", &ms(it.zookeeper_ms))
            );
            y += 52.0;
        }
        let mut sentence = format!(
            "With default timeouts, an unresponsive leader stalls writes for {} with raft and {} \
             with ZooKeeper.",
            ms(delivered.raft_ms),
            ms(delivered.zookeeper_ms)
        );
        if let Some(equal) = equal {
            let (raft, zookeeper) = (ms(equal.raft_ms), ms(equal.zookeeper_ms));
            sentence += &format!(" In this run, the gaps were {raft} and {zookeeper}.");
        }
        let label = format!("Write gap when a leader hangs. {sentence}");
        let chart = plot(height, &inner, &label, "0 16px 26px 0", "");
        let caption = "<b>Write gap when a leader hangs</b> <span>median</span>";
        section("timeouts", "Effect of timeouts", &(lead(&sentence) + &figure(caption, &chart)))
    }

    fn every(&self) -> String {
        let head = ["Experiment", "Passed", "Acknowledged", "Lost", "Duplicated", "Reordered"];
        let head: Vec<Cell> = head
            .into_iter()
            .enumerate()
            .map(
                |(index, it)| {
                    if index == 0 { Cell::Text(it.into()) } else { Cell::Number(it.into()) }
                },
            )
            .collect();
        let row = |report: &Report| -> Row {
            let sum = |of: fn(&Run) -> u64| {
                Cell::Number(thousands(report.runs.iter().map(of).sum::<u64>()))
            };
            let passed = report.runs.iter().filter(|run| run.verdict == Judgement::Pass).count();
            let name = format!("<a href=\"{0}/report.html\">{0}</a>", escape(&report.experiment));
            (
                report.verdict == Judgement::Fail,
                vec![
                    Cell::Text(name),
                    Cell::Number(format!("{passed} of {}", report.runs.len())),
                    sum(|run| run.acknowledged),
                    sum(|run| run.checks.lost),
                    sum(|run| run.checks.duplicated),
                    sum(|run| run.checks.reordered),
                ],
            )
        };
        let rows: Vec<Row> = self.reports.iter().map(row).collect();
        let words = "Select an experiment to open its full report.";
        section("every", "Results by experiment", &(lead(words) + &table(&head, &rows, "", "")))
    }

    fn limits(&self) -> String {
        let items = self.not_shown.iter();
        let items =
            items.map(|it| format!("<li><b>{}.</b> {}.</li>", escape(&it.what), escape(&it.why)));
        let items: String = items.collect();
        section("limits", "Not covered by this run", &format!("<ul class=\"plain\">{items}</ul>"))
    }

    fn again(&self) -> String {
        let seed = self.reports.first().map_or(7, |report| report.seed);
        section(
            "again",
            "Reproduce this run",
            &command(&format!("janus lab run suite --seed {seed}")),
        )
    }
}

/// How many times as long.
fn times(ratio: f64) -> String {
    match ratio {
        9.95.. => format!("{ratio:.0}×"),
        1.995.. => format!("{ratio:.1}×"),
        _ => format!("{ratio:.2}×"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_needs_its_whole_range() {
        assert_eq!(answer(0.9, 1.1, 7), Answer::Same);
        assert_eq!(answer(1.3, 9.0, 7), Answer::Differs);
        assert_eq!(answer(0.1, 0.8, 7), Answer::Differs);
        assert_eq!(answer(1.1, 1.4, 7), Answer::Open);
        assert_eq!(answer(1.3, 1.3, 1), Answer::Open);
    }
}
