//! Writes metrics in the Prometheus text exposition format 0.0.4.

use std::fmt::{Display, Write};

/// The Prometheus type of a metric family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A value that only increases. Its name ends with `_total`.
    Counter,
    /// A current value, which can go up or down.
    Gauge,
    /// A metric with quantile, `_sum` and `_count` samples.
    Summary,
    /// A metric with `_bucket`, `_sum` and `_count` samples.
    Histogram,
}

/// The response body of one Prometheus scrape.
#[derive(Debug, Default)]
pub struct MetricsPage {
    text: String,
}

/// A metric family: samples that share a name and differ in labels. Start each family only once per
/// scrape.
#[derive(Debug)]
pub struct Family<'a> {
    text: &'a mut String,
    name: &'a str,
}

impl MetricsPage {
    /// Starts a metric family, which may have no samples.
    pub fn start_family<'a>(&'a mut self, name: &'a str, kind: Kind, help: &str) -> Family<'a> {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Summary => "summary",
            Kind::Histogram => "histogram",
        };
        let text = &mut self.text;
        writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}").expect("a String grows");
        Family { text, name }
    }

    /// Writes a counter without labels.
    pub fn write_counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.start_family(name, Kind::Counter, help).write_sample(&[], value);
    }

    /// Writes a gauge without labels.
    pub fn write_gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.start_family(name, Kind::Gauge, help).write_sample(&[], value);
    }

    /// Returns all written metrics in the Prometheus text format.
    pub fn finish(self) -> String {
        self.text
    }
}

impl Family<'_> {
    /// Writes one sample. `value` must display as a number.
    pub fn write_sample(&mut self, labels: &[(&str, &str)], value: impl Display) {
        self.write_suffixed_sample("", labels, value);
    }

    /// Writes a summary or histogram sample whose name ends in `_bucket`, `_sum` or `_count`.
    pub(crate) fn write_suffixed_sample(
        &mut self,
        suffix: &str,
        labels: &[(&str, &str)],
        value: impl Display,
    ) {
        self.text.push_str(self.name);
        self.text.push_str(suffix);
        for (index, (name, value)) in labels.iter().enumerate() {
            self.text.push(if index == 0 { '{' } else { ',' });
            self.text.push_str(name);
            self.text.push_str("=\"");
            for character in value.chars() {
                match character {
                    '\\' => self.text.push_str("\\\\"),
                    '"' => self.text.push_str("\\\""),
                    '\n' => self.text.push_str("\\n"),
                    other => self.text.push(other),
                }
            }
            self.text.push('"');
        }
        if !labels.is_empty() {
            self.text.push('}');
        }
        writeln!(self.text, " {value}").expect("a String grows");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped_and_numbers_are_plain() {
        let mut page = MetricsPage::default();
        let mut family = page.start_family("lag", Kind::Gauge, "How far behind");
        family.write_sample(&[("group", "a\"b\\c\nd"), ("partition", "0")], 7);
        family.write_sample(&[], 0.25);
        page.write_counter("in_total", "How many", u64::MAX);
        assert_eq!(
            page.finish(),
            "# HELP lag How far behind\n# TYPE lag gauge\n\
             lag{group=\"a\\\"b\\\\c\\nd\",partition=\"0\"} 7\nlag 0.25\n\
             # HELP in_total How many\n# TYPE in_total counter\nin_total 18446744073709551615\n"
        );
    }
}
