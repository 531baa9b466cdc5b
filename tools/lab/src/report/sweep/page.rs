//! The HTML report of a parameter sweep.

use client::words::{count, list, plural, thousands};
use maud::{Markup, html};

use super::{Plot, Point, Series, SweepReport};
use crate::report::page::{
    Cell, Frame, Row, cells, command, facts, figure, hero, lead, not_covered, section, table, who,
};
use crate::run::cycle::Unobserved;
use history::Judgement;

impl SweepReport {
    /// Renders the complete HTML report.
    pub(in crate::report) fn page(&self) -> String {
        let seconds: u64 = self.reports.iter().map(|report| report.seconds).sum();
        let first = self.reports.first();
        let began = first.map(|report| report.began.as_str()).unwrap_or_default();
        let frame = Frame {
            title: format!("{}: {}. Janus sweep", self.experiment, self.verdict),
            top: [self.experiment.clone(), crate::report::page::when(began, seconds)],
            data: None,
        };
        let again = html! {
            (command(&self.command))
            @if let Some(first) = first { (facts(&[("Host", html! { (first.host.to_string()) })])) }
        };
        frame.around(html! {
            (self.hero())
            @for plot in &self.plots { (self.metric(plot)) }
            (self.every()) (not_covered(&self.not_shown))
            (section("again", "Reproduce this run", again))
        })
    }

    fn hero(&self) -> Markup {
        let runs = || self.points.iter().flat_map(|point| &point.runs);
        let passed = runs().filter(|run| run.verdict == Judgement::Pass).count();
        let values = |wanted: &dyn Fn(&Point) -> bool| {
            list(self.points.iter().filter(|it| wanted(it)).map(Point::label))
        };
        let lost = values(&|it| it.runs.iter().any(|run| run.checks.lost > 0));
        let setting = &self.setting;
        let finding = match self.verdict {
            Judgement::Pass => {
                let records =
                    count(runs().map(|run| run.acknowledged).sum::<u64>(), "acknowledged record");
                format!(
                    "{} of {setting}: {records}, none lost.",
                    plural(self.points.len(), "value")
                )
            }
            Judgement::Fail if !lost.is_empty() => {
                format!("Acknowledged records were lost with {setting} set to {lost}.")
            }
            Judgement::Unknown if self.interrupted => "The run was interrupted.".into(),
            verdict => {
                let what = if verdict == Judgement::Fail { "failed" } else { "were inconclusive" };
                format!(
                    "Repeats {what} with {setting} set to {}.",
                    values(&|it| it.verdict == verdict)
                )
            }
        };
        let detail = format!(", {passed} of {} passed", plural(runs().count(), "repeat"));
        hero(self.verdict, &detail, &self.about, lead(finding))
    }

    fn metric(&self, plot: &Plot) -> Markup {
        let [name, title, ..] = plot.metric.words();
        let head = plot.series.iter().map(|it| Cell::number(who(&it.id, &it.name)));
        let row = |(index, point): (usize, &Point)| -> Row {
            let cell = |series: &Series| {
                Cell::number(html! {
                    (plot.metric.show(series.medians[index]))
                    @if let share @ Some(_) = series.zookeeper_medians[index] {
                        small { "ensemble: " (plot.metric.show(share)) }
                    }
                })
            };
            (false, cells(point.label(), plot.series.iter().map(cell)))
        };
        let rows: Vec<Row> = self.points.iter().enumerate().map(row).collect();
        let legend = html! { @for it in &plot.series { (who(&it.id, &it.name)) "\u{2003}" } };
        let body = html! {
            (figure(title, &plot.detail(), html! { p.note { (legend) } (self.chart(plot)) }))
            (table(&cells(html! { code { (self.setting) } }, head), &rows, None))
        };
        section(name, title, body)
    }

    fn every(&self) -> Markup {
        let row = |(index, point): (usize, &Point)| -> Row {
            let runs = &point.runs;
            let unobserved = Unobserved::of_any(runs.iter().map(|run| &run.unobserved));
            let passed = runs.iter().filter(|run| run.verdict == Judgement::Pass).count();
            let values = [
                point.verdict.to_string(),
                format!("{passed} of {}", runs.len()),
                unobserved.show(
                    "acknowledged",
                    runs.iter().map(|it| it.acknowledged).sum(),
                    thousands,
                ),
                unobserved.show("lost", runs.iter().map(|it| it.checks.lost).sum(), thousands),
            ];
            let link = html! { a href={ (Point::directory(index, &point.value)) "/report.html" } { (point.label()) } };
            (point.verdict == Judgement::Fail, cells(link, values.map(Cell::number)))
        };
        let rows: Vec<Row> = self.points.iter().enumerate().map(row).collect();
        let head = ["Verdict", "Passed", "Acknowledged", "Lost"].map(Cell::number);
        let body = html! {
            (lead("Select a value to open its full report."))
            (table(&cells("Value", head), &rows, None))
        };
        section("every", "Results by value", body)
    }
}
