//! The HTML report of a parameter sweep.

use history::VerdictKind;
use maud::{Html, html};
use util::words::{count_with_noun, list, plain_count_with_noun};

use super::{MetricLabels, Plot, Series, SweepPoint, SweepReport};
use crate::report::page::{
    Cell, PageFrame, Row, caveats_section, copyable_command, definition_list, figure,
    lead_paragraph, legend_entry, report_header, row_cells, section, table,
};
use crate::report::runs_table;

impl SweepReport {
    /// Renders the complete HTML report.
    pub(in crate::report) fn render_page(&self) -> String {
        let seconds: u64 = self.reports.iter().map(|report| report.seconds).sum();
        let first = self.reports.first();
        let began = first.map(|report| report.began.as_str()).unwrap_or_default();
        let frame = PageFrame {
            title: format!("{}: {}. Janus sweep", self.experiment, self.verdict),
            top: [
                self.experiment.clone(),
                crate::report::page::format_start_and_duration(began, seconds),
            ],
            data: None,
        };
        let again = html! {
            (copyable_command(&self.command))
            @if let Some(first) = first { (definition_list(&[("Host", html! { (first.host.to_string()) })])) }
        };
        frame.wrap(html! {
            (self.render_header())
            @for plot in &self.plots { (self.render_metric(plot)) }
            (self.render_results_by_value()) (caveats_section(&self.not_shown))
            (section("again", "Reproduce this run", again))
        })
    }

    fn render_header(&self) -> Html {
        let runs = || self.points.iter().flat_map(|point| &point.runs);
        let passed = runs().filter(|run| run.verdict == VerdictKind::Pass).count();
        let values = |wanted: &dyn Fn(&SweepPoint) -> bool| {
            list(self.points.iter().filter(|it| wanted(it)).map(SweepPoint::label))
        };
        let lost = values(&|it| it.runs.iter().any(|run| run.checks.lost > 0));
        let setting = &self.setting;
        let finding = match self.verdict {
            VerdictKind::Pass => {
                let records = count_with_noun(
                    runs().map(|run| run.acknowledged).sum::<u64>(),
                    "acknowledged record",
                );
                format!(
                    "{} of {setting}: {records}, none lost.",
                    plain_count_with_noun(self.points.len(), "value")
                )
            }
            VerdictKind::Fail if !lost.is_empty() => {
                format!("Acknowledged records were lost with {setting} set to {lost}.")
            }
            VerdictKind::Unknown if self.interrupted => "The run was interrupted.".into(),
            verdict => {
                let what =
                    if verdict == VerdictKind::Fail { "failed" } else { "were inconclusive" };
                format!(
                    "Repeats {what} with {setting} set to {}.",
                    values(&|it| it.verdict == verdict)
                )
            }
        };
        let detail =
            format!(", {passed} of {} passed", plain_count_with_noun(runs().count(), "repeat"));
        report_header(self.verdict, &detail, &self.about, lead_paragraph(finding))
    }

    fn render_metric(&self, plot: &Plot) -> Html {
        let MetricLabels { name, title, .. } = plot.metric.labels();
        let head = plot.series.iter().map(|it| Cell::number(legend_entry(&it.id, &it.name)));
        let row = |(index, point): (usize, &SweepPoint)| -> Row {
            let cell = |series: &Series| {
                Cell::number(html! {
                    (plot.metric.format_value(series.medians[index]))
                    @if let share @ Some(_) = series.zookeeper_medians[index] {
                        small { "ensemble: " (plot.metric.format_value(share)) }
                    }
                })
            };
            (false, row_cells(point.label(), plot.series.iter().map(cell)))
        };
        let rows: Vec<Row> = self.points.iter().enumerate().map(row).collect();
        let legend =
            html! { @for it in &plot.series { (legend_entry(&it.id, &it.name)) "\u{2003}" } };
        let body = html! {
            (figure(title, &plot.caption(), html! { p.note { (legend) } (self.render_chart(plot)) }))
            (table(&row_cells(html! { code { (self.setting) } }, head), &rows, None))
        };
        section(name, title, body)
    }

    fn render_results_by_value(&self) -> Html {
        let runs = self.points.iter().zip(&self.reports).enumerate();
        let runs = runs.map(|(index, (it, report))| {
            (it.label(), SweepPoint::directory_name(index, &it.value), report)
        });
        section("every", "Results by value", runs_table::render("Value", runs))
    }
}
