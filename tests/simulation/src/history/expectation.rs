//! The expected result of a saved simulation scenario (a history): a known failure, the detection
//! of a mutant, or the coverage of a fault family.

use std::fmt::{self, Display, Formatter};

use clap::ValueEnum;

use super::text::LineParser;
use super::{FaultFamily, History};

/// How many seeds a saved history may use to detect its mutant or reach its family. Any change to
/// the servers changes the schedule that a seed gives, and some events need a particular schedule.
pub const SCHEDULES: u64 = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedResult {
    /// The history fails. The text describes the missing fix.
    FailsUntil {
        /// How the message of the failure begins.
        symptom: String,
        reason: String,
    },
    /// The history passes, and fails the check `kind` once the mutant is enabled.
    Detects { mutant: String, kind: String },
    /// The history passes, and its run covers at least one event of this fault family.
    Reaches(FaultFamily),
}

impl History {
    /// This history with its own seed, and then with the following ones.
    pub fn with_successive_seeds(&self) -> impl Iterator<Item = Self> {
        (0..SCHEDULES).map(|step| Self { seed: self.seed.wrapping_add(step), ..self.clone() })
    }
}

impl ExpectedResult {
    /// Parses the rest of a line that starts with `first`.
    pub(super) fn read(first: &str, words: &mut LineParser<'_>) -> Result<Self, String> {
        Ok(match first {
            "fails" => {
                words.expect("with")?;
                let rest = words.rest();
                let (symptom, reason) = rest
                    .split_once(" until ")
                    .ok_or("expected `fails with SYMPTOM until REASON`")?;
                Self::FailsUntil { symptom: symptom.into(), reason: reason.into() }
            }
            "detects" => {
                let mutant: String = words.read()?;
                if mutants::ALL.iter().all(|it| it.1 != mutant) {
                    return Err(format!("unknown mutant {mutant}"));
                }
                Self::Detects { mutant, kind: words.read_after_keyword("as")? }
            }
            _ => Self::Reaches(FaultFamily::from_str(&words.read::<String>()?, false)?),
        })
    }
}

impl Display for ExpectedResult {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::FailsUntil { symptom, reason } => {
                write!(f, "fails with {symptom} until {reason}")
            }
            Self::Detects { mutant, kind } => write!(f, "detects {mutant} as {kind}"),
            Self::Reaches(family) => write!(f, "reaches {family}"),
        }
    }
}
