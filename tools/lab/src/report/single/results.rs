//! The report sections on throughput, client stalls and resource usage.

use maud::{Html, html};
use util::words::{list, plain_count_with_noun, with_thousands_separators};

use super::{ExperimentPage, SystemWithMedianRepeat, column_header, stall_label};
use crate::experiment::MeasuredOperation;
use crate::report::charts::{NO_BREAK, format_duration, format_megabytes, format_number};
use crate::report::data::{SystemReport, max_or_zero, median};
use crate::report::page::{
    Cell, Row, figure, lead_paragraph, legend_entry, note, row_cells, section, system_css_class,
    table,
};
use crate::report::{comparison, differences, figures};
use crate::run::results::{ConsumerGroupStats, ResourceUsage, ThroughputLatencySeries};

/// The minimum number of records that must be scheduled in a time window for the throughput over
/// that window to be meaningful.
const WINDOW_RECORDS: f64 = 20.0;

impl ExperimentPage<'_> {
    pub(super) fn render_throughput_and_latency(&self) -> Html {
        let medians = self.median_repeats();
        if medians.is_empty() {
            return html! {};
        }
        let (due_per_s, rate) = match self.report.has_application() {
            true => (rate_before_fault(&medians[0].1.timeline), "rate before the fault"),
            false => (self.experiment.load.rate * self.experiment.load.partitions, "target rate"),
        };
        let (done, event) = match self.report.has_application()
            && self.report.measure == MeasuredOperation::Reads
        {
            true => ("Fetched", "fetch"),
            false => ("Acknowledged", "acknowledgement"),
        };
        // Choose a throughput averaging window that spans at least `WINDOW_RECORDS` records and
        // five transactions. In a shorter window, the send schedule alone would make the throughput
        // fluctuate.
        let transaction_s = f64::from(self.experiment.load.transaction_ms) / 1000.0;
        let window_s = (WINDOW_RECORDS / f64::from(due_per_s.max(1))).max(5.0 * transaction_s);
        let step_s = medians.iter().map(|(_, it)| it.timeline.step_s).fold(0.001, f64::max);
        let window_s = (window_s / step_s).ceil() * step_s;
        let least = |(system, repeat): &SystemWithMedianRepeat<'_>| {
            let timeline = &repeat.timeline;
            let width = ((window_s / timeline.step_s).round() as usize).max(1);
            let steps = timeline.acked_per_s.windows(width).enumerate();
            let during = steps.filter(|(index, _)| {
                let at = timeline.from_s + *index as f64 * timeline.step_s;
                at >= -timeline.step_s / 2.0 && at < repeat.until_s.unwrap_or(0.0)
            });
            let part = |acked| (100.0 * f64::from(acked) / f64::from(due_per_s.max(1))).min(100.0);
            let least = during.map(|(_, acked)| acked.iter().sum::<u32>() / width as u32).min();
            let least = least.map_or("unknown".into(), |it| format!("{:.0}{NO_BREAK}%", part(it)));
            format!("{least} with {}", system.name)
        };
        let finding = format!(
            "Throughput in the worst {} of the fault, relative to the {rate}: {}.",
            format_duration(window_s * 1000.0),
            medians.iter().map(least).collect::<Vec<_>>().join("; ")
        );
        let due = format!(
            "{rate} {}; shaded while the fault is active",
            with_thousands_separators(due_per_s)
        );
        let body = html! {
            (lead_paragraph(finding))
            div.pair {
                (figure(format!("{done} records per second"), &due, figures::plot_throughput(&medians, due_per_s)))
                (figure(format!("Maximum {event} latency"), "by scheduled send time, log scale", figures::plot_max_latency(&medians)))
            }
            (note("The charts show the repeat with the median outage for each system."))
            (lead_paragraph(format!("Detail around the fault. Each row is a partition, and each tick is one {event}.")))
            div.pair { @for (system, repeat) in &medians { @if !repeat.close_up.partitions.is_empty() {
                (figure(legend_entry(&system.id, &system.name), "", figures::plot_acks_around_fault(system, repeat)))
            } } }
        };
        section("time", "Throughput and latency", body)
    }

    pub(super) fn render_results_by_repeat(&self) -> Html {
        let (measure, limits) = (self.report.measure, &self.report.limits);
        let systems =
            self.report.systems.iter().map(|system| (system, system.longest_stalls_ms(measure)));
        let systems: Vec<_> = systems.filter(|(_, gaps)| !gaps.is_empty()).collect();
        if systems.is_empty() {
            return html! {};
        }
        let limit = match measure {
            MeasuredOperation::Writes => limits.write_gap_ms,
            MeasuredOperation::Reads => limits.read_gap_ms,
            MeasuredOperation::Group => limits.effective_group_gap_ms(),
            MeasuredOperation::Admin => limits.admin_gap_ms,
        };
        let scale = if figures::needs_log_scale(&systems) { ", log scale" } else { "" };
        let detail = format!("one point per repeat, with a bar at the median{scale}");
        let row = |name: &str, explained: &str, of: fn(&SystemReport) -> &[f64]| -> Row {
            let middle =
                |system| Cell::number(median(of(system)).map_or("unknown".into(), format_duration));
            let title = html! { (name) @if !explained.is_empty() { small { (explained) } } };
            (false, row_cells(title, systems.iter().map(|(system, _)| middle(system))))
        };
        let mut rows = vec![
            row("Outage", "the gap that the fault caused", |it| &it.outage_ms),
            row("Write gap", "", |it| &it.write_gap_ms),
            row("Read gap", "", |it| &it.read_gap_ms),
            row("Admin gap", "", |it| &it.admin_gap_ms),
            row("Time until all replicas are in sync", "from the end of the fault", |it| {
                &it.complete_ms
            }),
        ];
        let of_group = |title: &str, of: fn(ConsumerGroupStats) -> u64| -> Row {
            let cell = |system: &SystemReport| {
                let runs = self.report.runs.iter().filter(|run| run.ran_on(system));
                let values: Vec<f64> = runs.filter_map(|run| Some(of(run.group?) as f64)).collect();
                Cell::number(median(&values).map_or("unknown".into(), |it| format_number(it, 1)))
            };
            (false, row_cells(title, systems.iter().map(|(system, _)| cell(system))))
        };
        if self.experiment.load.members > 0 && !self.report.has_application() {
            rows.extend([
                row("Group gap", "", |it| &it.group_gap_ms),
                of_group("Rebalances", |it| it.rebalances),
                of_group("Records redelivered to the group", |it| it.redelivered),
            ]);
        }
        let head = row_cells(
            "Median of all repeats",
            systems.iter().map(|(system, _)| column_header(system)),
        );
        let body = html! {
            (lead_paragraph(describe_mode_difference(&systems)))
            (figure(format!("Longest {}", stall_label(measure)), &detail, figures::plot_longest_stalls(&systems, limit)))
            (table(&head, &rows, None))
        };
        section("spread", "Results by repeat", body)
    }

    pub(super) fn render_partition_stalls(&self) -> Html {
        let systems = self.report.systems.iter().filter(|system| !system.partitions.is_empty());
        let systems: Vec<&SystemReport> = systems.collect();
        let Some(first) = systems.first() else { return html! {} };
        let most = first.partitions.iter().map(|it| it.gap_ms.median).fold(0.0, f64::max);
        let finding = format!(
            "{} of {} had a gap longer than half of the maximum ({}).",
            first.partitions.iter().filter(|it| it.gap_ms.median > most / 2.0).count(),
            plain_count_with_noun(first.partitions.len(), "partition"),
            first.name
        );
        let detail = "the point is the median, and the line extends to the maximum";
        let chart = figure(
            "Longest write gap of each partition",
            detail,
            figures::plot_partition_stalls(&systems),
        );
        section("partitions", "Partitions", html! { (lead_paragraph(finding)) (chart) })
    }

    pub(super) fn render_resource_usage(&self) -> Html {
        let is_known =
            |it: &&SystemReport| it.cost.memory_mb > 0.0 && !it.unobserved.0.contains("memory_mb");
        let systems: Vec<&SystemReport> = self.report.systems.iter().filter(is_known).collect();
        let least = systems.iter().min_by(|one, other| one.cost.cpu_s.total_cmp(&other.cost.cpu_s));
        let Some(least) = least else { return html! {} };
        let values = |it: ResourceUsage| [it.cpu_s, it.memory_mb, it.written_mb];
        let top = |index: usize| {
            systems.iter().map(|it| values(it.cost.total())[index]).fold(1e-9, f64::max)
        };
        let row = |system: &SystemReport, title: Html, share: ResourceUsage| -> Row {
            let cell = |(index, value): (usize, f64)| {
                if index == 2 && system.unobserved.0.contains("written_mb") {
                    return Cell::text("unknown");
                }
                Cell::text(html! {
                    @if index == 0 { (format_number(value, 1)) (NO_BREAK) "s" } @else { (format_megabytes(value)) }
                    svg class={ "meter " (system_css_class(&system.id)) } aria-hidden="true" {
                        rect.bar width={ (format_number(100.0 * value / top(index), 1)) "%" } height="5" {}
                    }
                })
            };
            (false, row_cells(title, values(share).into_iter().enumerate().map(cell)))
        };
        let mut rows = Vec::new();
        for system in &systems {
            rows.push(row(system, legend_entry(&system.id, &system.name), system.cost.total()));
            let title = html! { span.note { "of which the ZooKeeper ensemble" } };
            rows.extend(system.cost.zookeeper.map(|share| row(system, title, share)));
        }
        let first = format!("All servers, one repeat of {:.0}{NO_BREAK}s", least.cost.seconds);
        let head = [first.as_str(), "CPU time", "Peak memory", "Written"].map(Cell::text);
        let finding = format!(
            "{} used {}{NO_BREAK}s of CPU time and {} of memory{}.",
            least.name,
            format_number(least.cost.cpu_s, 1),
            format_megabytes(least.cost.memory_mb),
            if systems.len() > 1 { ", the lowest CPU time of all systems" } else { "" }
        );
        section(
            "cost",
            "Resource usage",
            html! { (lead_paragraph(finding)) (table(&head, &rows, None)) },
        )
    }
}

/// The mean number of records per second before the first fault.
fn rate_before_fault(timeline: &ThroughputLatencySeries) -> u32 {
    let before = ((-timeline.from_s / timeline.step_s).round() as usize).max(1);
    (timeline.acked_per_s.iter().take(before).map(|it| f64::from(*it)).sum::<f64>() / before as f64)
        .ceil() as u32
}

/// A sentence that compares the stalls in raft and ZooKeeper mode, with a confidence interval if
/// possible. `systems` must not be empty.
fn describe_mode_difference(systems: &[(&SystemReport, &[f64])]) -> String {
    let of = |id: &str| systems.iter().find(|(system, _)| system.id == id).map(|(_, gaps)| *gaps);
    let modes = systems
        .iter()
        .map(|(system, _)| *system)
        .filter(|it| ["raft", "zookeeper"].contains(&it.id.as_str()));
    if modes.clone().count() == 2 {
        let unequal = differences::find_differences(modes.clone());
        let caveat = "A difference in the results cannot be attributed to the mode";
        if modes.clone().any(|it| it.conditions.is_none()) {
            return format!("{caveat}, because the conditions were not recorded.");
        }
        if !unequal.is_empty() {
            let names = list(unequal.iter().map(|it| it.condition.to_lowercase()));
            return format!("{caveat}, because these conditions differ too: {names}.");
        }
    }
    if let (Some(raft), Some(zookeeper)) = (of("raft"), of("zookeeper"))
        && raft.len().min(zookeeper.len()) > 2
    {
        let difference = median(zookeeper).unwrap_or(0.0) - median(raft).unwrap_or(0.0);
        let (low, high) =
            comparison::bootstrap_confidence_interval(raft, zookeeper, |raft, zookeeper| {
                zookeeper - raft
            });
        return format!(
            "The gap was {} {} with ZooKeeper than with raft (95{NO_BREAK}% confidence interval of \
             the difference: {} to {}{NO_BREAK}ms).",
            format_duration(difference.abs()),
            if difference < 0.0 { "shorter" } else { "longer" },
            format_number(low, 0),
            format_number(high, 0)
        );
    }
    let (system, gaps) = systems[0];
    let (middle, name) = (format_duration(median(gaps).unwrap_or(0.0)), &system.name);
    match gaps.len() {
        1 => format!("{middle} with {name}. Variance cannot be estimated from one repeat."),
        repeats => format!(
            "Across {repeats} repeats with {name}, the median gap was {middle} and the longest was {}.",
            format_duration(max_or_zero(gaps))
        ),
    }
}
