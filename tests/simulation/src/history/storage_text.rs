//! The text form of the operations and faults that `storage` generates.
//!
//! ```text
//! stream t/0 keys 20 every 50 in-flight 1
//! power-cut-during roll after 3 on broker-1
//! disk-size 2 on broker-1 free-percent 40
//! bad-sector timeindex of t/0 on broker-1
//! any-byte any of t/0 on broker-1
//! ```

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use super::text::LineParser;
use super::{ContinuousProducer, DiskActivity, FaultKind, FileDamage, Machine};

impl DiskActivity {
    pub const NAMES: [(Self, &'static str); 3] =
        [(Self::Roll, "roll"), (Self::Compaction, "compaction"), (Self::Move, "move")];
}

impl Display for DiskActivity {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(Self::NAMES[*self as usize].1)
    }
}

impl FromStr for DiskActivity {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::NAMES.into_iter().find(|it| it.1 == text).map(|it| it.0).ok_or(())
    }
}

impl Display for FileDamage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Byte => "any-byte",
            Self::BadSector => "bad-sector",
            Self::ReadError => "read-error",
        })
    }
}

impl Display for ContinuousProducer {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { to, keys, pause_ms, in_flight } = self;
        write!(f, "stream {to} keys {keys} every {pause_ms} in-flight {in_flight}")
    }
}

impl LineParser<'_> {
    pub(super) fn continuous_producer(&mut self) -> Result<ContinuousProducer, String> {
        Ok(ContinuousProducer {
            to: self.read()?,
            keys: self.read_after_keyword("keys")?,
            pause_ms: self.read_after_keyword("every")?,
            in_flight: self.read_after_keyword("in-flight")?,
        })
    }

    pub(super) fn power_cut_during(&mut self) -> Result<FaultKind, String> {
        let (activity, changes) = (self.read()?, self.read_after_keyword("after")?);
        Ok(FaultKind::PowerCutDuring { activity, changes, on: self.read_after_keyword("on")? })
    }

    pub(super) fn damage_file(&mut self, damage: FileDamage) -> Result<FaultKind, String> {
        let kind = match self.word()? {
            "any" => None,
            name => Some(name.parse().map_err(|()| format!("unknown kind of file {name}"))?),
        };
        let of = self.read_after_keyword("of")?;
        Ok(FaultKind::DamageFile { damage, kind, of, on: self.read_after_keyword("on")? })
    }

    /// Parses `N on broker-N`: a log directory number and its broker.
    pub(super) fn log_dir_and_broker(&mut self) -> Result<(usize, Machine), String> {
        match (self.read()?, self.read_after_keyword("on")?) {
            (number @ 1..=2, on @ Machine::Broker(_)) => Ok((number, on)),
            _ => Err("expected directory 1 or 2 on a broker".into()),
        }
    }
}
