//! Charts as inline SVG.
//!
//! The `svg` element is the plot area, with x in percent and y in pixels, so that text and markers
//! keep their size at any width without a script. Paths cannot use percentages, so they are in a
//! nested `svg` that stretches. `vector-effect` keeps their stroke width constant.

use std::fmt::Write;

use maud::{Html, ToHtml, html};
use util::words::with_thousands_separators;

/// The space between a number and its unit.
pub(super) const NO_BREAK: char = '\u{a0}';

/// Maps data values to positions on a chart axis.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scale {
    pub from: f64,
    pub to: f64,
    pub log: bool,
}

impl Scale {
    pub(super) fn linear(from: f64, to: f64) -> Self {
        Self { from, to, log: false }
    }

    pub(super) fn log(from: f64, to: f64) -> Self {
        Self { from, to, log: true }
    }

    /// The position of a value on the axis, from 0 to 1.
    pub(super) fn fraction(&self, value: f64) -> f64 {
        match self.log {
            true => (value.max(self.from) / self.from).ln() / (self.to / self.from).ln(),
            false => (value - self.from) / (self.to - self.from),
        }
    }

    /// The position of a value on the axis, as an SVG percentage.
    pub(super) fn position_percent(&self, value: f64) -> String {
        percent(self.fraction(value))
    }

    /// The distance between two values on the axis, as an SVG width.
    pub(super) fn width(&self, from: f64, to: f64) -> String {
        percent((self.fraction(to) - self.fraction(from)).max(0.0))
    }

    /// Axis ticks at round values, with labels. On a linear scale, only the last label has the
    /// unit.
    pub(super) fn ticks_ms(&self) -> Vec<(f64, String)> {
        let values: Vec<f64> = match self.log {
            true => (0..10).map(|it| 10f64.powi(it)).filter(|it| self.contains(*it)).collect(),
            false => {
                let step = round_up_tick_step((self.to - self.from) / 4.5);
                let first = (self.from / step).ceil() as i64;
                let steps = (first..).map(|number| number as f64 * step);
                steps.take_while(|value| *value <= self.to).collect()
            }
        };
        let seconds = !self.log && self.to >= 2500.0;
        let label = |value: f64, last: bool| match seconds {
            true => format!("{}{}", format_number(value / 1000.0, 2), if last { " s" } else { "" }),
            false if self.log => format_duration(value),
            false => format!("{}{}", format_number(value, 1), if last { " ms" } else { "" }),
        };
        let last = values.len().saturating_sub(1);
        values.iter().enumerate().map(|(index, it)| (*it, label(*it, index == last))).collect()
    }

    pub(super) fn contains(&self, value: f64) -> bool {
        (self.from..=self.to).contains(&value)
    }
}

/// Rounds a tick interval up to 1, 2 or 5 times a power of ten.
pub(super) fn round_up_tick_step(about: f64) -> f64 {
    let power = 10f64.powf(about.max(1e-9).log10().floor());
    let factor = [1.0, 2.0, 5.0, 10.0].into_iter().find(|factor| factor * power >= about);
    factor.unwrap_or(10.0) * power
}

pub(super) fn percent(part: f64) -> String {
    format!("{}%", format_number(100.0 * part, 2))
}

/// Formats a number with up to `digits` decimals and no trailing zeros.
pub(super) fn format_number(value: f64, digits: usize) -> String {
    let text = format!("{value:.digits$}");
    match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text,
    }
}

/// Formats a duration for display: rounded, in milliseconds below one second and in seconds above.
pub(super) fn format_duration(value: f64) -> String {
    match value {
        9950.0.. => format!("{}{NO_BREAK}s", format_number(value / 1000.0, 1)),
        1000.0.. => format!("{}{NO_BREAK}s", format_number(value / 1000.0, 2)),
        9.95.. => format!("{value:.0}{NO_BREAK}ms"),
        _ => format!("{}{NO_BREAK}ms", format_number(value, 1)),
    }
}

pub(super) fn format_megabytes(value: f64) -> String {
    format!("{}{NO_BREAK}MB", with_thousands_separators(value.round() as u64))
}

pub(super) fn concat_markup(parts: impl IntoIterator<Item = Html>) -> Html {
    html! { @for part in parts { (part) } }
}

/// An SVG text element at (`x`, `y`), shifted horizontally by `dx` pixels.
pub(super) fn svg_text(x: &str, y: f64, content: impl ToHtml, classes: &str, dx: i32) -> Html {
    let class = Some(classes).filter(|it| !it.is_empty());
    html! { text x=(x) y=(format_number(y, 1)) dx=[(dx != 0).then_some(dx)] class=[class] { (content) } }
}

pub(super) fn vertical_line(x: &str, from: f64, to: f64, classes: &str) -> Html {
    html! { line x1=(x) x2=(x) y1=(format_number(from, 1)) y2=(format_number(to, 1)) class=(classes) {} }
}

pub(super) fn horizontal_line(from: &str, to: &str, y: f64, classes: &str) -> Html {
    html! { line x1=(from) x2=(to) y1=(format_number(y, 1)) y2=(format_number(y, 1)) class=(classes) {} }
}

fn tooltip(tip: &str) -> Html {
    html! { @if !tip.is_empty() { title { (tip) } } }
}

/// Draws the plot marker of a system under test at (`x`, `y`), with the tooltip `tip`.
pub(super) fn plot_marker(style: &str, x: &str, y: f64, classes: &str, tip: &str) -> Html {
    html! { use href={ "#" (style) } x=(x) y=(format_number(y, 1)) class=(classes) { (tooltip(tip)) } }
}

pub(super) fn bar(x: &str, width: &str, y: f64, height: f64, classes: &str, tip: &str) -> Html {
    let (y, height) = (format_number(y, 1), format_number(height, 1));
    html! { rect x=(x) width=(width) y=(y) height=(height) class=(classes) { (tooltip(tip)) } }
}

/// The CSS class and tooltip data of a plot that shows one system under test.
pub(super) struct SystemPlotAttributes<'a> {
    pub style: &'a str,
    /// The key of the data series that `page.js` shows in tooltips.
    pub series: Option<String>,
}

/// Wraps `inner` in an SVG plot. `padding` reserves space for labels, in the CSS order `top right
/// bottom left`.
pub(super) fn plot_frame(
    height: f64,
    inner: Html,
    label: &str,
    padding: &str,
    of: Option<SystemPlotAttributes<'_>>,
) -> Html {
    let (class, series) = of.map(|it| (it.style, it.series)).unzip();
    html! {
        div.plot style={ "padding:" (padding) } {
            svg height=(format_number(height, 1)) role="img" aria-label=(label) class=[class] data-series=[series.flatten()] {
                (inner)
            }
        }
    }
}

/// Wraps paths in an SVG whose x range of 0 to 1000 stretches to the plot's width.
pub(super) fn stretched_svg(height: f64, paths: Html) -> Html {
    let height = format_number(height, 1);
    html! {
        svg viewBox={ "0 0 1000 " (height) } width="100%" height=(height) preserveAspectRatio="none" { (paths) }
    }
}

/// Draws a series as a line, with breaks at missing values. `area` also fills the area below it,
/// which suits counts.
pub(super) fn line_series_paths(
    points: &[(f64, Option<f64>)],
    scale: Scale,
    height: f64,
    area: bool,
) -> Html {
    let (mut stroke, mut fill) = (String::new(), String::new());
    for part in points.split(|(_, y)| y.is_none()).filter(|part| !part.is_empty()) {
        let place = |(x, y): &(f64, Option<f64>)| {
            let x = format_number(1000.0 * scale.fraction(*x), 1);
            format!("{x} {}", format_number(y.unwrap_or(0.0).clamp(-2.0, height), 1))
        };
        let path = part.iter().map(place).collect::<Vec<_>>().join("L");
        let edge = |(x, _): &(f64, Option<f64>)| format_number(1000.0 * scale.fraction(*x), 1);
        let (first, last) = (edge(&part[0]), edge(&part[part.len() - 1]));
        let _ = write!(fill, "M{path}L{last} {height}L{first} {height}Z");
        let _ = write!(stroke, "M{path}");
    }
    html! { @if area { path.a d=(fill) {} } path.l d=(stroke) {} }
}

/// Lays out the values as a beeswarm plot. Returns each value with the vertical shift, in pixels,
/// that keeps its dot from overlapping others.
pub(super) fn beeswarm_layout(values: &[f64], scale: Scale) -> Vec<(f64, f64)> {
    /// The assumed plot width and the dot radius, in pixels.
    const WIDTH: f64 = 520.0;
    const RADIUS: f64 = 4.4;
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let mut placed: Vec<(f64, f64, f64)> = Vec::new();
    for value in sorted {
        let x = scale.fraction(value) * WIDTH;
        let free = |y: &f64| {
            placed.iter().all(|(other, shift, _)| {
                (x - other).powi(2) + (y - shift).powi(2) >= (2.0 * RADIUS).powi(2)
            })
        };
        let shifts = (0..40).flat_map(|step| [f64::from(step) * 1.5, f64::from(step) * -1.5]);
        let shift = shifts.into_iter().find(free).unwrap_or(0.0);
        placed.push((x, shift, value));
    }
    placed.into_iter().map(|(_, shift, value)| (value, shift)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_shown_with_at_most_three_significant_digits() {
        let texts = [4.26, 105.2, 1204.0, 10_216.0, 0.0]
            .map(|it| format_duration(it).replace(NO_BREAK, " "));
        assert_eq!(texts, ["4.3 ms", "105 ms", "1.2 s", "10.2 s", "0 ms"]);
    }

    #[test]
    fn axes_have_round_steps_and_one_unit() {
        let labels = |scale: Scale| -> Vec<String> {
            scale.ticks_ms().into_iter().map(|(_, label)| label.replace(NO_BREAK, " ")).collect()
        };
        assert_eq!(labels(Scale::linear(0.0, 180.0)), ["0", "50", "100", "150 ms"]);
        assert_eq!(labels(Scale::linear(0.0, 4000.0)), ["0", "1", "2", "3", "4 s"]);
        assert_eq!(labels(Scale::log(10.0, 20_000.0)), ["10 ms", "100 ms", "1 s", "10 s"]);
    }

    #[test]
    fn beeswarm_dots_do_not_overlap() {
        let dots = beeswarm_layout(&[100.0, 100.0, 100.0, 200.0], Scale::linear(0.0, 260.0));
        assert_eq!(dots.iter().filter(|(_, shift)| *shift == 0.0).count(), 2);
    }
}
