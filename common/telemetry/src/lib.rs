//! Logging, metrics and health checks for brokers and controllers.
//!
//! ```text
//!  request path --> Counter, Histogram (relaxed atomics) --+
//!  images, replicas, the process itself (read at a scrape) --> MetricsPage --> http: /metrics
//!  MonitoredServer::check_ready ----------------------------> http: /readyz, /healthz
//!  the crate `recorder` ------------------------------------> events --> http: /recorder, /events
//!  the crate `conditions` --> condition_monitor --> tracing, and MetricsPage
//!  tracing --> logging (text or JSON) --> stderr, or rotation (files of a bounded size and number)
//! ```
//!
//! Metrics carry the names that the usual rules of the JMX exporter give to those of Apache Kafka, so
//! that its dashboards and alerts work unchanged. Read `page`, `histogram`, `http`, `logging`.

mod build;
mod condition_monitor;
mod events;
mod histogram;
mod http;
mod levels;
mod log_check;
mod log_limit;
mod logging;
mod page;
mod panics;
mod process;
mod recent;
mod rotation;

pub use build::write_build_metrics;
pub use condition_monitor::{ConditionMonitor, write_condition_metrics};
pub use histogram::{Counter, Histogram, HistogramSnapshot};
pub use http::{HealthCheckFuture, MetricsListener, MetricsLogin, MonitoredServer, serve};
pub use levels::LogLevels;
pub use log_check::check_log;
pub use log_limit::LogRateLimiter;
pub use logging::{LogFormat, LoggingConfig, init_logging};
pub use page::{Family, Kind, MetricsPage};
pub use panics::{confine_panics, confined_panics, exit_on_panic};
pub use process::ProcessMetrics;
pub use recent::RecentReadings;
pub use rotation::RotatingFile;
