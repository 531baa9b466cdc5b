//! Writes metrics in the Prometheus text exposition format 0.0.4.

use std::fmt::{Display, Write};
use std::mem;

/// The size from which deferred text is sent.
const PART_BYTES: usize = 64 << 10;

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
#[derive(Default)]
pub struct MetricsPage {
    text: String,
    deferred: Vec<Writer>,
    /// Takes the text in parts, while the deferred families are written.
    send: Option<Box<dyn FnMut(String) + Send>>,
}

type Writer = Box<dyn FnOnce(&mut MetricsPage) + Send>;

/// A metric family: samples that share a name and differ in labels. Start each family only once per
/// scrape.
pub struct Family<'a> {
    page: &'a mut MetricsPage,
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
        Family { page: self, name }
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
    pub fn finish(mut self) -> String {
        for write in mem::take(&mut self.deferred) {
            write(&mut self);
        }
        self.text
    }

    /// Adds families that are too large to keep in memory as text. `write` runs last, and only as
    /// fast as the client reads, so it must hold no lock.
    pub fn defer(&mut self, write: impl FnOnce(&mut MetricsPage) + Send + 'static) {
        self.deferred.push(Box::new(write));
    }

    pub(crate) fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Passes the text of [`Self::finish`] to `send` in parts.
    pub(crate) fn send_in_parts(mut self, send: impl FnMut(String) + Clone + Send + 'static) {
        let mut send_last = send.clone();
        self.send = Some(Box::new(send));
        send_last(self.finish());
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
        let text = &mut self.page.text;
        text.push_str(self.name);
        text.push_str(suffix);
        for (index, (name, value)) in labels.iter().enumerate() {
            text.push(if index == 0 { '{' } else { ',' });
            text.push_str(name);
            text.push_str("=\"");
            push_escaped(text, value);
            text.push('"');
        }
        if !labels.is_empty() {
            text.push('}');
        }
        writeln!(text, " {value}").expect("a String grows");
        if let Some(send) = &mut self.page.send
            && text.len() >= PART_BYTES
        {
            send(mem::replace(text, String::with_capacity(2 * PART_BYTES)));
        }
    }
}

fn push_escaped(text: &mut String, mut value: &str) {
    while let Some(at) = value.bytes().position(|it| matches!(it, b'\\' | b'"' | b'\n')) {
        text.push_str(&value[..at]);
        text.push('\\');
        text.push_str(if value[at..].starts_with('\n') { "n" } else { &value[at..=at] });
        value = &value[at + 1..];
    }
    text.push_str(value);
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

    #[test]
    fn deferred_families_are_sent_last_and_in_small_parts() {
        let page = || {
            let mut page = MetricsPage::default();
            page.defer(|page| {
                let mut family = page.start_family("pushed", Kind::Gauge, "Many");
                (0..50_000).for_each(|it| family.write_sample(&[("id", &it.to_string())], it));
            });
            page.write_gauge("own", "One", 1);
            page
        };
        let (sender, parts) = std::sync::mpsc::channel();
        page().send_in_parts(move |part| sender.send(part).unwrap());
        let parts = Vec::from_iter(parts);
        assert!(parts.iter().all(|it| it.len() < PART_BYTES + 100));
        assert!(parts[0].starts_with("# HELP own"));
        assert!(parts.concat().ends_with("pushed{id=\"49999\"} 49999\n"));
        assert_eq!(parts.concat(), page().finish());
    }
}
