//! Renders a benchmark report as Markdown, for a file or the terminal.
//!
//! The alternate format, `{:#}`, is used for the file that `--out` writes. It omits the performance
//! targets and whether they were met.

use std::fmt::{self, Write};

use crate::report::{MetricRow, Report, Verdict};
use crate::scenario::BetterDirection;

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.peer {
            Some(peer) => writeln!(f, "# {} compared with {peer}\n", self.janus)?,
            None => writeln!(f, "# {}\n", self.janus)?,
        }
        if self.quick {
            writeln!(
                f,
                "**This is a quick run that only tests the harness. The results are not \
                         representative.**\n"
            )?;
        }
        writeln!(f, "{}\n", self.date_and_verdict_line(!f.alternate()))?;
        self.write_table(f)?;
        self.write_failures(f)?;
        self.write_machine(f)?;
        self.write_methodology(f)?;
        writeln!(f, "\n## Settings\n\nSettings that are not listed use their defaults.\n")?;
        for (whose, settings) in &self.settings {
            let settings = match settings.is_empty() {
                true => "defaults".to_owned(),
                false => settings.join(", "),
            };
            writeln!(f, "- {whose}: {settings}")?;
        }
        Ok(())
    }
}

impl Report {
    fn date_and_verdict_line(&self, has_targets: bool) -> String {
        let judged = self.rows.iter().filter_map(|row| row.pass);
        let passed = judged.clone().filter(|pass| *pass).count();
        let judged = judged.count();
        let verdict = match self.verdict {
            Verdict::Pass => "**pass**",
            Verdict::Fail => "**fail**",
            Verdict::None => "none",
        };
        let commit = self.commit.as_deref().unwrap_or("unknown");
        if !has_targets {
            return format!("{}, commit {commit}.", self.date);
        }
        let mut text = format!("{}, commit {commit}. Verdict: {verdict}", self.date);
        if judged > 0 {
            let _ = write!(text, " ({passed} of {judged} targets met)");
        }
        text + "."
    }

    fn write_table(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(peer) = &self.peer else {
            writeln!(f, "| scenario | metric | unit | {} | range |", self.janus)?;
            writeln!(f, "|---|---|---|---:|---:|")?;
            for row in &self.rows {
                let figure =
                    MetricRow::median_of_rounds(&row.janus).map_or("-".to_owned(), format_number);
                writeln!(
                    f,
                    "| {} | {} | {} | {figure} | {} |",
                    row.scenario,
                    metric_display_name(row.metric),
                    row.unit,
                    format_range(&row.janus)
                )?;
            }
            return Ok(());
        };
        let (heading, rule) = if f.alternate() { ("", "") } else { (" target |", "---|") };
        writeln!(
            f,
            "| scenario | metric | unit | {} | {peer} | ratio | range |{heading}",
            self.janus
        )?;
        writeln!(f, "|---|---|---|---:|---:|---:|---:|{rule}")?;
        for row in &self.rows {
            let figure = |values: &[Option<f64>]| {
                MetricRow::median_of_rounds(values).map_or("-".into(), format_number)
            };
            let ratio = row.ratio.map_or("-".to_owned(), format_number);
            let spread = row.spread.map_or("-".to_owned(), |(least, most)| {
                format!("{}-{}", format_number(least), format_number(most))
            });
            let arrow = match row.better {
                BetterDirection::Lower => "",
                BetterDirection::Higher => " (higher is better)",
            };
            writeln!(
                f,
                "| {} | {}{arrow} | {} | {} | {} | {ratio} | {spread} |{}",
                row.scenario,
                metric_display_name(row.metric),
                row.unit,
                figure(&row.janus),
                figure(&row.peer),
                if f.alternate() { String::new() } else { format!(" {} |", format_target(row)) }
            )?;
        }
        Ok(())
    }

    fn write_failures(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.failures.is_empty() {
            writeln!(f, "\n## Failed measurements\n")?;
        }
        for it in &self.failures {
            let reason = it.reason.replace('\n', " ");
            writeln!(f, "- {}, {}, round {}: {reason}", it.cluster, it.scenario, it.turn)?;
        }
        Ok(())
    }

    fn write_machine(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "\n## Machine\n\n{}. The clusters and the client run on the same machine.\n",
            self.machine
        )?;
        writeln!(f, "| calibration | before | after |\n|---|---:|---:|")?;
        let rows = [
            ("fdatasync of 4 KiB, us", self.calibration.iter().map(|it| it.fdatasync_us).collect()),
            (
                "loopback round trip, us",
                self.calibration.iter().map(|it| it.loopback_round_trip_us).collect(),
            ),
            ("memcpy, GB/s", self.calibration.iter().map(|it| it.memcpy_gb_per_s).collect()),
            (
                "first write to a page, us",
                self.calibration.iter().map(|it| it.fresh_page_us).collect(),
            ),
        ];
        for (name, values) in rows {
            let values: Vec<f64> = values;
            let values: Vec<String> = values.into_iter().map(format_number).collect();
            writeln!(f, "| {name} | {} |", values.join(" | "))?;
        }
        for remark in &self.remarks {
            writeln!(f, "\nNote: {remark}.")?;
        }
        Ok(())
    }

    fn write_methodology(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let warm_up = self.warm_up_s.iter().zip([&self.janus].into_iter().chain(&self.peer));
        let warm_up: Vec<String> =
            warm_up.map(|(time, who)| format!("{time} s for {who}")).collect();
        writeln!(
            f,
            "\n## Method\n\nRounds: {}. Warm-up time: {}. Values and ratios are medians across \
             rounds. A ratio above 1 favors the first cluster. See docs/benchmarks/README.md for \
             the method of each scenario.",
            self.turns,
            warm_up.join(", "),
        )?;
        if self.rows.iter().any(|row| row.scenario.starts_with("replay-")) {
            writeln!(
                f,
                "\nThe topic, producer and consumer settings below do not apply to the `replay-*` \
                 scenarios."
            )?;
        }
        Ok(())
    }
}

fn format_target(row: &MetricRow) -> String {
    let limit = row.limit.map(|limit| format!("{} {}", format_number(limit), row.unit));
    match (row.mark.map(format_number).or(limit), row.pass) {
        (None, _) => String::new(),
        (Some(target), Some(true)) => format!("{target} met"),
        (Some(target), Some(false)) => format!("{target} **missed**"),
        (Some(target), None) => target,
    }
}

fn format_range(values: &[Option<f64>]) -> String {
    let known = || values.iter().flatten().copied();
    match (known().min_by(f64::total_cmp), known().max_by(f64::total_cmp)) {
        (Some(least), Some(most)) => format!("{}-{}", format_number(least), format_number(most)),
        _ => "-".to_owned(),
    }
}

/// Formats a number with about three significant digits and thousands separators.
pub(crate) fn format_number(value: f64) -> String {
    let text = match value.abs() {
        small if small < 1.0 => format!("{value:.3}"),
        small if small < 10.0 => format!("{value:.2}"),
        small if small < 100.0 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    };
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let mut grouped = String::new();
    for (place, character) in text.chars().enumerate() {
        if place > 0 && place < digits && (digits - place) % 3 == 0 {
            grouped.push(',');
        }
        grouped.push(character);
    }
    grouped
}

/// The display name of a metric. It is separate from the metric's name, which identifies rows in
/// the JSON report and must not change.
fn metric_display_name(metric: &str) -> &str {
    match metric {
        "until each took a record" => "time to write to all partitions",
        "to the first acknowledged record" => "time to first acknowledged record",
        "server CPU until then" => "server CPU time",
        "server CPU each" => "server CPU per record",
        "client CPU each" => "client CPU per record",
        "memory without work" => "idle memory",
        "CPU without work" => "idle CPU",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_show_three_digits() {
        let shown = [0.0123, 1.0, 12.34, 123.4, 1234.0, 1_234_567.0].map(format_number);
        assert_eq!(shown, ["0.012", "1.00", "12.3", "123", "1,234", "1,234,567"]);
    }
}
