//! Log lines in Kafka's form: `[2026-11-23 19:00:00,123] INFO message (module)`, or as JSON.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Mutex;

use jiff::{Timestamp, ZonedDateTime};
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::prelude::*;
use tracing_subscriber::registry::LookupSpan;

use crate::{LogLevels, RotatingFile};

/// The log filter if `RUST_LOG` is not set. It silences noisy libraries. openraft logs internals at
/// INFO, and warns on every attempt to reach a voter that is down. It also logs errors when a
/// caller has gone away (`raft`) or Raft stops before its heartbeats; real failures there are
/// returned as errors. The ZooKeeper client warns of every unreachable server, and Janus reports a
/// missing session itself.
const DEFAULT_FILTER: &str = "info,openraft=error,openraft::raft=off,\
     openraft::core::heartbeat=off,zookeeper_client=error";

/// The output format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable lines in Kafka's log format.
    Text,
    /// One JSON object per line, with `timestamp`, `level`, `logger` and `message`.
    Json,
}

#[derive(Clone, Debug)]
pub struct LoggingConfig {
    pub format: LogFormat,
    /// The directory for log files; `None` logs to stderr.
    pub directory: Option<PathBuf>,
    /// The name of the log file.
    pub name: String,
    /// The size at which the log file is rotated.
    pub file_bytes_max: u64,
    /// The number of log files to keep, including the current one.
    pub files: u32,
}

/// Initializes logging for this process. `RUST_LOG` sets the log levels.
pub fn init_logging(logging: &LoggingConfig) -> io::Result<()> {
    let filter =
        EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(DEFAULT_FILTER));
    let writer = match &logging.directory {
        None => BoxMakeWriter::new(io::stderr),
        Some(directory) => BoxMakeWriter::new(Mutex::new(RotatingFile::open(
            directory,
            &logging.name,
            logging.file_bytes_max,
            logging.files,
        )?)),
    };
    let registry = tracing_subscriber::registry().with(LogLevels::install(filter));
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(writer)
        .with_ansi(false)
        .log_internal_errors(true);
    match logging.format {
        LogFormat::Text => registry.with(lines.event_format(KafkaLineFormatter)).init(),
        LogFormat::Json => registry.with(lines.event_format(JsonLineFormatter)).init(),
    }
    Ok(())
}

struct KafkaLineFormatter;

impl<S, N> FormatEvent<S, N> for KafkaLineFormatter
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let metadata = event.metadata();
        let time = ZonedDateTime::now().strftime("%Y-%m-%d %H:%M:%S,%3f").to_string();
        write!(writer, "[{time}] {} ", metadata.level())?;
        context.field_format().format_fields(writer.by_ref(), event)?;
        writeln!(writer, " ({})", metadata.target())
    }
}

struct JsonLineFormatter;

impl<S, N> FormatEvent<S, N> for JsonLineFormatter
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let metadata = event.metadata();
        let mut line = JsonFields::default();
        line.0.insert("timestamp".into(), Timestamp::now().to_string().into());
        line.0.insert("level".into(), metadata.level().as_str().into());
        line.0.insert("logger".into(), metadata.target().into());
        event.record(&mut line);
        writeln!(writer, "{}", Value::Object(line.0))
    }
}

/// The fields of an event; the text of the event is the field `message`.
#[derive(Default)]
struct JsonFields(Map<String, Value>);

impl Visit for JsonFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.insert(field.name().into(), format!("{value:?}").into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name().into(), value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.0.insert(field.name().into(), value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.insert(field.name().into(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.0.insert(field.name().into(), value.into());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[derive(Clone, Default)]
    struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

    impl io::Write for SharedBuffer {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_json_log_line_is_one_object_for_any_message() {
        let written = SharedBuffer::default();
        let writer = written.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(move || writer.clone())
            .event_format(JsonLineFormatter)
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(partition = 3, topic = "orders", "two \"lines\"\nof text");
        });
        let text = String::from_utf8(written.0.lock().unwrap().clone()).unwrap();
        assert_eq!(text.lines().count(), 1, "{text}");
        let line: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(line["level"], "WARN");
        assert_eq!(line["message"], "two \"lines\"\nof text");
        assert_eq!(line["partition"], 3);
        assert_eq!(line["topic"], "orders");
        assert_eq!(line["logger"], "telemetry::logging::tests");
        assert!(line["timestamp"].as_str().unwrap().ends_with('Z'), "{line}");
    }
}
