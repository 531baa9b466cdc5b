//! The charts of a report: stalls per repeat and per partition, throughput, latency,
//! acknowledgements around the fault, and failover phases.

use std::fmt::Write;

use critical_path::OutagePhase;
use maud::{Html, html};
use util::words::with_thousands_separators;

use super::charts::{
    Scale, SystemPlotAttributes, bar, beeswarm_layout, concat_markup, format_duration,
    horizontal_line, line_series_paths, plot_frame, plot_marker, stretched_svg, svg_text,
    vertical_line,
};
use super::data::{MedianRepeat, SystemReport, max_or_zero, median};
use super::page::system_css_class;
use crate::run::CriticalPath;

/// The height of one time series chart, in pixels.
const STRIP: f64 = 52.0;

/// An axis below a plot.
fn axis(scale: Scale, top: f64, height: f64) -> Html {
    let ticks = scale.ticks_ms();
    let middle = |index: usize| if ticks.len() > 4 && index % 2 == 1 { "m wide" } else { "m" };
    let tick = |(index, (value, label)): (usize, &(f64, String))| {
        let x = scale.position_percent(*value);
        concat_markup([
            vertical_line(&x, top, height, "grid"),
            svg_text(&x, height + 17.0, label, middle(index), 0),
        ])
    };
    concat_markup(ticks.iter().enumerate().map(tick))
}

/// Whether the chart needs a log scale, which is the case if one system's median is more than
/// twenty times another's.
pub(super) fn needs_log_scale(systems: &[(&SystemReport, &[f64])]) -> bool {
    let medians: Vec<f64> = systems.iter().filter_map(|(_, gaps)| median(gaps)).collect();
    max_or_zero(&medians) > 20.0 * medians.iter().copied().fold(f64::MAX, f64::min)
}

/// Plots each system's longest stalls: a point per repeat, a bar at the median, and a label above.
pub(super) fn plot_longest_stalls(
    systems: &[(&SystemReport, &[f64])],
    limit_ms: Option<u32>,
) -> Html {
    let values = || systems.iter().flat_map(|(_, gaps)| gaps.iter().copied());
    let longest = max_or_zero(&values().collect::<Vec<_>>()).max(1.0);
    let shortest = values().fold(f64::MAX, f64::min).max(1.0);
    let log = needs_log_scale(systems);
    let with_limit = limit_ms.map(f64::from).filter(|limit| !log && *limit < 3.0 * longest);
    let scale = match log {
        true => Scale::log(10f64.powf(shortest.log10().floor()), longest * 1.6),
        false => Scale::linear(0.0, longest.max(with_limit.unwrap_or(0.0)) * 1.12),
    };
    let (mut rows, mut labels, mut y) = (Vec::new(), Vec::new(), 0.0);
    for (system, gaps) in systems {
        let Some(middle) = median(gaps) else { continue };
        let (style, most) = (system_css_class(&system.id), max_or_zero(gaps));
        let dots = if log {
            gaps.iter().map(|gap| (*gap, 0.0)).collect()
        } else {
            beeswarm_layout(gaps, scale)
        };
        let tallest = dots.iter().map(|(_, shift): &(f64, f64)| shift.abs()).fold(0.0, f64::max);
        let half = (tallest + 7.0).max(if log { 9.0 } else { 13.0 });
        let to_the_left = scale.fraction(middle) > 0.55;
        let (at, dx, end) = match to_the_left {
            true => (scale.position_percent(most), 4, " e"),
            false => {
                (scale.position_percent(gaps.iter().copied().fold(f64::MAX, f64::min)), -4, "")
            }
        };
        let words = html! {
            tspan.b { (system.name) }
            tspan.peak dx="7" { "median " (format_duration(middle)) tspan.wide { ", worst " (format_duration(most)) } }
        };
        let name = svg_text(&at, y + 12.0, words, &format!("c halo{end}"), dx);
        y += 18.0 + half;
        rows.push(html! {
            g class=(style) {
                (name)
                @for (gap, shift) in dots {
                    (plot_marker(style, &scale.position_percent(gap), y + shift, "pt", &format!("{}: {}", system.name, format_duration(gap))))
                }
                (vertical_line(&scale.position_percent(middle), y - half, y + half, "median"))
            }
        });
        y += half + if log { 6.0 } else { 12.0 };
        labels.push(format!(
            "{}: median {}, worst {}",
            system.name,
            format_duration(middle),
            format_duration(most)
        ));
    }
    let limit = with_limit.map(|limit| {
        let x = scale.position_percent(limit);
        concat_markup([
            vertical_line(&x, -6.0, y, "thin"),
            svg_text(&x, -12.0, format!("limit {}", format_duration(limit)), "m", 0),
        ])
    });
    let top = if limit.is_some() { 26 } else { 4 };
    let inner =
        concat_markup([axis(scale, 0.0, y), limit.unwrap_or_default(), concat_markup(rows)]);
    let label = format!("Longest gap in each repeat. {}", labels.join("; "));
    plot_frame(y, inner, &label, &format!("{top}px 26px 26px 14px"), None)
}

/// The layout that a system's throughput and latency charts share.
struct TimeSeriesLayout<'a> {
    system: &'a SystemReport,
    repeat: &'a MedianRepeat,
    scale: Scale,
    last: bool,
}

impl TimeSeriesLayout<'_> {
    fn draw_chart_frame(&self, inner: Vec<Html>, label: &str, series: &str) -> Html {
        let (scale, height) = (self.scale, STRIP);
        let until = self.repeat.until_s.unwrap_or(0.0).min(scale.to);
        let mut frame = vec![bar(
            &scale.position_percent(0.0),
            &scale.width(0.0, until),
            0.0,
            height,
            "window",
            "",
        )];
        frame.push(horizontal_line("0", "100%", height, "base"));
        frame.push(vertical_line(&scale.position_percent(0.0), -4.0, height, "fault"));
        frame.push(vertical_line(&scale.position_percent(until), 0.0, height, "thin"));
        frame.extend(inner);
        if self.last {
            let ticks = ticks_in_seconds(scale);
            for (index, (value, label)) in ticks.iter().enumerate() {
                let wide = if *value != 0.0 && index % 2 == 1 { "m wide" } else { "m" };
                frame.push(svg_text(
                    &scale.position_percent(*value),
                    height + 16.0,
                    label,
                    wide,
                    0,
                ));
            }
        }
        let (style, id) = (system_css_class(&self.system.id), &self.system.id);
        let padding = format!("30px 44px {}px 0", if self.last { 24 } else { 0 });
        let of = SystemPlotAttributes { style, series: Some(format!("{id}.{series}")) };
        plot_frame(
            height,
            concat_markup(frame),
            &format!("{}: {label}", self.system.name),
            &padding,
            Some(of),
        )
    }

    /// Plots each value at the centre of its time bucket.
    fn points_at_bucket_centres(
        &self,
        values: impl Iterator<Item = Option<f64>>,
    ) -> Vec<(f64, Option<f64>)> {
        let timeline = &self.repeat.timeline;
        let at = |index: usize| timeline.from_s + (index as f64 + 0.5) * timeline.step_s;
        values.enumerate().map(|(index, value)| (at(index), value)).collect()
    }
}

fn ticks_in_seconds(scale: Scale) -> Vec<(f64, String)> {
    let in_ms = Scale::linear(scale.from * 1000.0, scale.to * 1000.0);
    let ticks = in_ms.ticks_ms();
    let unit = |label: &str| label.strip_suffix(" s").or(label.strip_suffix(" ms")).is_some();
    ticks
        .into_iter()
        .map(|(value, label)| {
            let text = super::charts::format_number(value / 1000.0, 2);
            (value / 1000.0, if unit(&label) { format!("{text} s") } else { text })
        })
        .collect()
}

/// Returns a time axis that is wide enough for the charts of all systems. Each system's chart shows
/// its repeat with the median stall.
fn shared_time_axis(systems: &[(&SystemReport, &MedianRepeat)]) -> Scale {
    let mut scale = Scale::linear(0.0, 1.0);
    for (_, repeat) in systems {
        let timeline = &repeat.timeline;
        let end = timeline.from_s + timeline.step_s * timeline.acked_per_s.len() as f64;
        scale.from = scale.from.min(timeline.from_s);
        scale.to = scale.to.max(end);
    }
    scale
}

/// Plots acknowledged records per second, one chart per system. Records are counted at the time of
/// their acknowledgement, so the chart shows the outage followed by a catch-up burst.
pub(super) fn plot_throughput(systems: &[(&SystemReport, &MedianRepeat)], due_per_s: u32) -> Html {
    let scale = shared_time_axis(systems);
    let rates = systems.iter().flat_map(|(_, repeat)| &repeat.timeline.acked_per_s);
    // Cap the y axis, because the burst after an outage would flatten the rest of the chart.
    let top = f64::from(rates.copied().max().unwrap_or(1)).min(f64::from(due_per_s) * 4.0).max(1.0);
    let strips = systems.iter().enumerate().map(|(index, (system, repeat))| {
        let strip = TimeSeriesLayout { system, repeat, scale, last: index + 1 == systems.len() };
        let height = |value: f64| STRIP - value / top * STRIP;
        let due = height(f64::from(due_per_s));
        let values = repeat.timeline.acked_per_s.iter().map(|it| Some(height(f64::from(*it))));
        let mut inner = vec![svg_text("0", -9.0, &system.name, "c b", 0)];
        inner.push(horizontal_line("0", "100%", due, "grid"));
        inner.push(svg_text("100%", due + 4.0, with_thousands_separators(due_per_s), "", 7));
        inner.push(stretched_svg(
            STRIP,
            line_series_paths(&strip.points_at_bucket_centres(values), scale, STRIP, true),
        ));
        let label = format!("acknowledged records per second; the target rate is {due_per_s}");
        strip.draw_chart_frame(inner, &label, "acked_per_s")
    });
    concat_markup(strips)
}

/// Plots the maximum write latency in each time bucket, one chart per system. Latency is measured
/// from each record's scheduled send time.
pub(super) fn plot_max_latency(systems: &[(&SystemReport, &MedianRepeat)]) -> Html {
    let scale = shared_time_axis(systems);
    let longest = |repeat: &MedianRepeat| {
        repeat.timeline.latency_max_ms.iter().flatten().copied().fold(0.0, f64::max)
    };
    let top = systems.iter().map(|(_, repeat)| longest(repeat)).fold(100.0, f64::max) * 1.5;
    let (low, high) = (1f64.ln(), top.ln());
    let height = |value: f64| STRIP - (value.max(1.0).ln() - low) / (high - low) * STRIP;
    let strips = systems.iter().enumerate().map(|(index, (system, repeat))| {
        let strip = TimeSeriesLayout { system, repeat, scale, last: index + 1 == systems.len() };
        let most = format_duration(longest(repeat));
        let words = html! { (system.name) tspan.peak dx="7" { "up to " (most) } };
        let mut inner = vec![svg_text("0", -9.0, words, "c b", 0)];
        for (value, label) in [(10.0, "10 ms"), (1000.0, "1 s")] {
            if value < top {
                inner.push(horizontal_line("0", "100%", height(value), "grid"));
                inner.push(svg_text("100%", height(value) + 4.0, label, "", 7));
            }
        }
        let values = repeat.timeline.latency_max_ms.iter().map(|it| it.map(height));
        inner.push(stretched_svg(
            STRIP,
            line_series_paths(&strip.points_at_bucket_centres(values), scale, STRIP, false),
        ));
        strip.draw_chart_frame(
            inner,
            &format!("the slowest acknowledgement took {most}"),
            "latency_max_ms",
        )
    });
    concat_markup(strips)
}

/// Plots the acknowledgements around the fault as ticks, with one row per partition.
pub(super) fn plot_acks_around_fault(system: &SystemReport, repeat: &MedianRepeat) -> Html {
    let close_up = &repeat.close_up;
    let scale = Scale::linear(close_up.from_ms, close_up.to_ms);
    let (mut strokes, mut over, mut y) = (String::new(), Vec::new(), 24.0);
    for (led, head) in [(true, "leader affected"), (false, "others")] {
        let rows: Vec<_> = close_up.partitions.iter().filter(|it| it.led == led).collect();
        if rows.is_empty() {
            continue;
        }
        over.push(svg_text("100%", y + 2.0, head, "e ink halo", 0));
        y += 16.0;
        for row in rows {
            for at_ms in &row.acks_ms {
                let x = super::charts::format_number(1000.0 * scale.fraction(*at_ms), 1);
                let _ = write!(strokes, "M{x} {}v8", y - 4.0);
            }
            over.push(svg_text("0", y + 4.0, row.id, "e", -8));
            y += 12.0;
        }
        y += 12.0;
    }
    let height = y - 10.0;
    let ticks = scale.ticks_ms();
    let ticks = ticks.iter().map(|(value, label)| {
        let x = scale.position_percent(*value);
        concat_markup([
            vertical_line(&x, 14.0, height, "grid"),
            svg_text(&x, height + 16.0, label, "m", 0),
        ])
    });
    let mut inner: Vec<Html> = ticks.collect();
    inner.push(vertical_line(&scale.position_percent(0.0), 2.0, height, "fault"));
    inner.push(svg_text(&scale.position_percent(0.0), 8.0, "fault", "ink", 6));
    inner.push(stretched_svg(height, html! { path.ticks d=(strokes) {} }));
    let gap = format_duration(repeat.gap_ms);
    let label =
        format!("{}: acknowledgements around the fault; the longest gap is {gap}", system.name);
    let of = SystemPlotAttributes { style: system_css_class(&system.id), series: None };
    plot_frame(
        height,
        concat_markup(inner.into_iter().chain(over)),
        &label,
        "0 18px 22px 20px",
        Some(of),
    )
}

/// Plots the outage's breakdown: a row per failover phase, with a bar for each step.
pub(super) fn plot_failover_phases(systems: &[(&SystemReport, &CriticalPath)]) -> Html {
    let steps = systems.iter().flat_map(|(_, path)| &path.steps.steps);
    let scale = Scale::linear(0.0, steps.map(|it| it.to_us as f64 / 1000.0).fold(1.0, f64::max));
    let (mut y, mut body, mut label) = (10.0, Vec::new(), String::from("Phases after the fault."));
    for phase in OutagePhase::ALL
        .into_iter()
        .filter(|it| systems.iter().any(|(_, path)| path.phase_ms(*it) > 0.0))
    {
        let (name, why) = phase.name_and_explanation();
        let words = html! { tspan.b.ink { (name) } tspan dx="8" { (why) } };
        body.push(svg_text(&scale.position_percent(0.0), y + 12.0, words, "halo", 6));
        y += 19.0;
        for (system, path) in systems {
            let (total, mut end) = (format_duration(path.phase_ms(phase)), 0.0);
            let class = if phase == OutagePhase::Unexplained { "bar pale" } else { "bar" };
            let bars = concat_markup(path.steps.steps_in(phase).map(|step| {
                let from = step.from_us as f64 / 1000.0;
                end = step.to_us as f64 / 1000.0;
                let tip = format!("{}: until {} {}", system.name, step.server, step.event);
                bar(&scale.position_percent(from), &scale.width(from, end), y, 8.0, class, &tip)
            }));
            let _ = write!(label, " {name}: {total} with {}.", system.name);
            let total = svg_text(&scale.position_percent(end), y + 8.0, total, "c halo", 7);
            body.push(html! { g class=(system_css_class(&system.id)) { (bars) (total) } });
            y += 13.0;
        }
        y += 9.0;
    }
    let inner = html! { (axis(scale, 10.0, y)) (concat_markup(body)) };
    plot_frame(y, inner, &label, "8px 56px 24px 8px", None)
}

/// Plots each partition's longest write stall: a point at the median, and a line to the maximum.
pub(super) fn plot_partition_stalls(systems: &[&SystemReport]) -> Html {
    const SHOWN: usize = 20;
    let every = || systems.iter().flat_map(|system| &system.partitions);
    let most = every().map(|it| it.gap_ms.worst).fold(1.0, f64::max);
    let scale = Scale::linear(0.0, most * 1.1);
    let (mut body, mut y) = (Vec::new(), 8.0);
    let mut ids: Vec<(bool, i32, f64)> = systems[0]
        .partitions
        .iter()
        .map(|it| {
            (
                it.led,
                it.id,
                every().filter(|of| of.id == it.id).map(|of| of.gap_ms.worst).fold(0.0, f64::max),
            )
        })
        .collect();
    ids.sort_by(|one, other| other.2.total_cmp(&one.2));
    ids.truncate(SHOWN);
    for (led, head) in [(true, "Leader affected"), (false, "Others")] {
        let mut rows: Vec<i32> = ids.iter().filter(|it| it.0 == led).map(|it| it.1).collect();
        rows.sort_unstable();
        if rows.is_empty() {
            continue;
        }
        body.push(svg_text("0", y + 4.0, head, "ink halo", 0));
        y += 20.0;
        for id in rows {
            body.push(svg_text("0", y + 8.0, id, "e", -10));
            body.push(horizontal_line("0", "100%", y + 4.0, "grid"));
            for (index, system) in systems.iter().enumerate() {
                let Some(it) = system.partitions.iter().find(|it| it.id == id) else { continue };
                let (style, at) = (system_css_class(&system.id), y + 1.0 + index as f64 * 6.0);
                let (middle, worst) = (
                    scale.position_percent(it.gap_ms.median),
                    scale.position_percent(it.gap_ms.worst),
                );
                let tip = format!(
                    "{}, partition {id}: median {}, worst {}",
                    system.name,
                    format_duration(it.gap_ms.median),
                    format_duration(it.gap_ms.worst)
                );
                body.push(html! {
                    g class=(style) { (horizontal_line(&middle, &worst, at, "span")) (plot_marker(style, &middle, at, "mark", &tip)) }
                });
            }
            y += 7.0 + 6.0 * systems.len() as f64;
        }
        y += 12.0;
    }
    y -= 8.0;
    let label = "Longest write gap of each partition";
    plot_frame(
        y,
        concat_markup([axis(scale, 0.0, y), concat_markup(body)]),
        label,
        "4px 24px 22px 28px",
        None,
    )
}
