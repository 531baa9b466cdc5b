//! The schedule of a deployment's backups, and the systemd units that carry it out.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use util::UsageError;

const SERVICE: &str = include_str!("janus-backup.service");
const TIMER: &str = include_str!("janus-backup.timer");
const HOURS_PER_DAY: u64 = 24;
const MS_PER_HOUR: u64 = 3_600_000;

/// The `--backup-*` arguments of `janus deploy`. `None` keeps the current value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupChanges {
    pub directory: Option<String>,
    pub interval: Option<Duration>,
    /// `HH:MM` in UTC.
    pub time: Option<String>,
    /// Bytes per second. `Some(None)` removes the limit.
    pub rate: Option<Option<u64>>,
    pub keep: Option<u16>,
    /// `--no-backup`: removes the systemd timer and the brokers' `janus.backup.max.age.ms`.
    pub removes: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupSchedule {
    /// The directory with the parts of all hosts.
    pub directory: String,
    /// A divisor of 24, so that all hosts run at the same times on every day.
    pub interval_hours: u64,
    /// `HH:MM` in UTC of one of a day's runs.
    pub time: String,
    /// Bytes per second.
    pub rate: Option<u64>,
    pub keep: Option<u16>,
}

impl BackupChanges {
    pub(crate) fn apply(
        &self,
        current: Option<&BackupSchedule>,
    ) -> Result<Option<BackupSchedule>, UsageError> {
        if self.removes {
            return Ok(None);
        }
        if *self == Self::default() {
            return Ok(current.cloned());
        }
        let directory = self.directory.as_ref().or(current.map(|it| &it.directory));
        let directory = directory.ok_or_else(|| {
            UsageError::new("no backups are scheduled; name their directory with --backup-to")
        })?;
        let interval_hours = match self.interval.map(|it| it.as_millis()) {
            Some(ms) if ms.is_multiple_of(MS_PER_HOUR.into()) => {
                u64::try_from(ms / u128::from(MS_PER_HOUR)).map_err(|_| invalid_interval())?
            }
            Some(_) => return Err(invalid_interval()),
            None => current.map_or(HOURS_PER_DAY, |it| it.interval_hours),
        };
        let time = self.time.as_ref().or(current.map(|it| &it.time));
        let schedule = BackupSchedule {
            directory: directory.clone(),
            interval_hours,
            time: time.map_or("00:00", String::as_str).to_owned(),
            rate: self.rate.unwrap_or(current.and_then(|it| it.rate)),
            keep: self.keep.or(current.and_then(|it| it.keep)),
        };
        schedule.check()?;
        Ok(Some(schedule))
    }
}

impl BackupSchedule {
    pub(crate) fn check(&self) -> Result<(), UsageError> {
        if !self.directory.starts_with('/') || self.directory.contains(char::is_control) {
            return Err(UsageError::new(
                "--backup-to needs an absolute path without control characters",
            ));
        }
        if !HOURS_PER_DAY.is_multiple_of(self.interval_hours) {
            return Err(invalid_interval());
        }
        let invalid_time = || UsageError::new("--backup-at needs a time in UTC, such as 02:30");
        self.hour_and_minute().map(drop).ok_or_else(invalid_time)
    }

    /// The broker's setting. A run has half an interval to complete before it is overdue.
    pub(crate) fn broker_properties(&self) -> String {
        format!("janus.backup.max.age.ms={}\n", self.interval_hours * MS_PER_HOUR * 3 / 2)
    }

    pub(crate) fn units(&self) -> [(&'static str, String); 2] {
        let mut arguments = format!("--to {}", quote_for_systemd(&self.directory));
        arguments.extend(self.rate.map(|it| format!(" --rate {it}")));
        arguments.extend(self.keep.map(|it| format!(" --keep {it}")));
        let (hour, minute) = self.hour_and_minute().expect("the schedule was checked");
        let hours =
            (0..HOURS_PER_DAY).filter(|it| it.abs_diff(hour).is_multiple_of(self.interval_hours));
        let hours = Vec::from_iter(hours.map(|it| format!("{it:02}"))).join(",");
        [
            ("janus-backup.service", SERVICE.replacen("{arguments}", &arguments, 1)),
            ("janus-backup.timer", TIMER.replacen("{times}", &format!("{hours}:{minute:02}"), 1)),
        ]
    }

    fn hour_and_minute(&self) -> Option<(u64, u64)> {
        let (hour, minute) = self.time.split_once(':').filter(|it| it.1.len() == 2)?;
        let (hour, minute) = (hour.parse().ok()?, minute.parse().ok()?);
        (hour < HOURS_PER_DAY && minute < 60).then_some((hour, minute))
    }
}

fn invalid_interval() -> UsageError {
    UsageError::new("--backup-every needs 1h, 2h, 3h, 4h, 6h, 8h, 12h or 24h")
}

/// One word of `ExecStart`, in which systemd expands no escape, specifier or variable.
fn quote_for_systemd(text: &str) -> String {
    let escaped = text.replace('\\', r"\\").replace('"', "\\\"");
    format!("\"{}\"", escaped.replace('%', "%%").replace('$', "$$"))
}
