//! Plots one metric against the values of the varied setting, for the HTML report or as an SVG
//! file.

use maud::{Html, html};
use util::text;

use super::{Plot, Series, SweepPoint, SweepReport};
use crate::report::charts::{
    Scale, format_number, horizontal_line, percent, plot_frame, plot_marker, round_up_tick_step,
    svg_text,
};
use crate::report::page::{MARKS, PLOT_STYLE, system_css_class};

/// The height of the plot area, in pixels.
const HEIGHT: f64 = 240.0;
/// The ratio of largest to smallest value at which the x axis switches to a log scale. A y axis in
/// milliseconds switches at three times this ratio.
const LOG_FACTOR: f64 = 8.0;
/// The margin at each end of the x axis, as a fraction of its width.
const MARGIN: f64 = 0.1;
/// The horizontal offset in pixels that keeps the markers of two systems from overlapping.
const DODGE: f64 = 8.0;

/// Returns the x position of each sweep value, from 0 to 1, and whether the values are numeric.
/// Points are connected by a line only on a numeric axis.
fn x_positions(points: &[SweepPoint]) -> (Vec<f64>, bool) {
    let numbers = points.iter().map(|it| it.value.parse().ok().filter(|it: &f64| it.is_finite()));
    let numbers: Vec<f64> = numbers.collect::<Option<_>>().unwrap_or_default();
    let low = numbers.iter().copied().fold(f64::MAX, f64::min);
    let high = numbers.iter().copied().fold(f64::MIN, f64::max);
    if low >= high {
        let count = points.len() as f64;
        return ((0..points.len()).map(|it| (it as f64 + 0.5) / count).collect(), false);
    }
    let scale = Scale { from: low, to: high, log: low > 0.0 && high >= LOG_FACTOR * low };
    (numbers.iter().map(|it| MARGIN + (1.0 - 2.0 * MARGIN) * scale.fraction(*it)).collect(), true)
}

impl Plot {
    fn y_scale_and_ticks(&self) -> (Scale, Vec<f64>) {
        let samples = || self.series.iter().flat_map(|it| it.samples.iter().flatten().copied());
        let (low, high) = (samples().fold(f64::MAX, f64::min), samples().fold(1.0, f64::max));
        if self.unit == "ms" && low >= 1.0 && high >= 3.0 * LOG_FACTOR * low {
            let powers = low.log10().floor() as i32..=high.log10().floor() as i32;
            let ticks: Vec<f64> = powers.map(|it| 10f64.powi(it)).collect();
            return (Scale::log(ticks[0], high * 1.5), ticks);
        }
        let step = round_up_tick_step(high / 4.0).max(if self.unit == "count" { 1.0 } else { 0.0 });
        let ticks = (0..=(high * 1.1 / step) as u32).map(|it| f64::from(it) * step);
        (Scale::linear(0.0, high * 1.1), ticks.collect())
    }

    /// The caption that explains the metric and the markers.
    pub(super) fn caption(&self) -> String {
        let scale = if self.y_scale_and_ticks().0.log { ", log scale" } else { "" };
        format!(
            "{}; medians, with a pale mark for each repeat{scale}",
            self.metric.labels().explanation
        )
    }
}

impl SweepReport {
    /// Renders the plot for embedding in the HTML report.
    pub(super) fn render_chart(&self, of: &Plot) -> Html {
        let label = format!(
            "{} against {}. The table has the values.",
            of.metric.labels().title,
            self.setting
        );
        plot_frame(HEIGHT, self.draw_plot(of), &label, "8px 8px 46px 64px", None)
    }

    /// The plot as an SVG document.
    pub(in crate::report) fn svg(&self, of: &Plot) -> String {
        let title = format!("{}: {}", of.metric.labels().title, text::escape(&self.about));
        let top = 64.0 + 18.0 * of.series.len() as f64;
        let height = top + HEIGHT + 56.0;
        let document = html! {
            svg xmlns="http://www.w3.org/2000/svg" width="720" height=(height) viewBox={ "0 0 720 " (height) } role="img" {
                title { (title) }
                style { (PLOT_STYLE) }
                (MARKS)
                rect.paper width="100%" height="100%" {}
                (svg_text("16", 24.0, &title, "ink b", 0))
                (svg_text("16", 42.0, of.caption(), "", 0))
                @for (index, series) in of.series.iter().enumerate() {
                    @let (style, y) = (system_css_class(&series.id), 62.0 + 18.0 * index as f64);
                    g class=(style) {
                        (plot_marker(style, "22", y, "mark", ""))
                        (svg_text("34", y + 4.0, text::escape(&series.name), "c b", 0))
                    }
                }
                svg x="72" y=(top) width="624" height=(HEIGHT) overflow="visible" { (self.draw_plot(of)) }
            }
        };
        document.into_string() + "\n"
    }

    fn draw_plot(&self, of: &Plot) -> Html {
        let ((xs, _), (scale, ticks)) = (x_positions(&self.points), of.y_scale_and_ticks());
        html! {
            @for tick in ticks {
                @let y = HEIGHT * (1.0 - scale.fraction(tick));
                (horizontal_line("0", "100%", y, "grid"))
                (svg_text("0", y + 4.0, of.metric.format_value(Some(tick)), "e", -8))
            }
            (horizontal_line("0", "100%", HEIGHT, "base"))
            @for (index, (x, point)) in xs.iter().zip(&self.points).enumerate() {
                @let class = if xs.len() > 5 && index % 2 == 1 { "m ink wide" } else { "m ink" };
                (svg_text(&percent(*x), HEIGHT + 20.0, text::escape(&point.label()), class, 0))
            }
            (svg_text("50%", HEIGHT + 40.0, text::escape(&self.setting), "m", 0))
            @for (index, series) in of.series.iter().enumerate() {
                @let shift = DODGE * (index as f64 - (of.series.len() - 1) as f64 / 2.0);
                g class=(system_css_class(&series.id)) transform={ "translate(" (shift) ")" } {
                    (self.draw_series(of, series, index))
                }
            }
        }
    }

    fn draw_series(&self, of: &Plot, series: &Series, position: usize) -> Html {
        let ((xs, is_numeric), (scale, _)) = (x_positions(&self.points), of.y_scale_and_ticks());
        let y = |value: f64| HEIGHT * (1.0 - scale.fraction(value));
        let style = system_css_class(&series.id);
        let mut line: Vec<(f64, Option<f64>)> =
            xs.iter().copied().zip(series.medians.clone()).collect();
        line.sort_by(|one, other| one.0.total_cmp(&other.0));
        // With two systems, label the higher value to the left of its marker, and the lower one to
        // the right.
        let label_at = |index: usize| {
            let own = (series.medians[index], position == 0);
            let mut all = of.series.iter().enumerate();
            match all.any(|(other, it)| (it.medians[index], other == 0) > own) {
                true if own.0.is_some_and(|it| y(it) + 14.0 < HEIGHT) => ("c halo", 8, 14.0),
                true => ("c halo", 8, -7.0),
                false => ("c halo e", -8, -7.0),
            }
        };
        html! {
            @for pair in line.windows(2).filter(|_| is_numeric) {
                @if let [(x1, Some(from)), (x2, Some(to))] = pair {
                    line.span x1=(percent(*x1)) x2=(percent(*x2)) y1=(format_number(y(*from), 1)) y2=(format_number(y(*to), 1)) {}
                }
            }
            @for (index, x) in xs.iter().map(|it| percent(*it)).enumerate() {
                @for sample in &series.samples[index] { (plot_marker(style, &x, y(*sample), "pt pale", "")) }
                @if let Some(middle) = series.medians[index] {
                    @let value = of.metric.format_value(Some(middle));
                    (plot_marker(style, &x, y(middle), "mark", &format!("{}: {value}", text::escape(&series.name))))
                    @if of.series.len() <= 2 && xs.len() <= 5 {
                        @let (class, dx, dy) = label_at(index);
                        (svg_text(&x, y(middle) + dy, &value, &format!("{class} wide"), dx))
                    }
                }
            }
        }
    }
}
