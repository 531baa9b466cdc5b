//! Explores every history of one partition within small bounds, and checks that no leader lacks a
//! committed record.
//!
//! The controller is the real one, and the brokers are a model. They crash, lose any unsynced writes,
//! get an empty disk or an older copy of theirs, and are reassigned. As `min.insync.replicas=2`
//! allows, one of them at a time loses data. `--deep` allows one more fault, and any other argument
//! selects checks by name.

mod controller;
mod model;
mod state;

use std::process::ExitCode;

use crate::state::{Bounds, Rule};

/// Each check's name and bounds, and whether the rule must hold.
fn checks() -> [(&'static str, Bounds, bool); 8] {
    let of = |rule, faults| Bounds {
        rule,
        faults,
        restores_backups: false,
        reassigns: false,
        loses_metadata: false,
        reboots: false,
    };
    [
        ("last record of any replica", of(Rule::LastRecordOfAnyReplica, 4), false),
        ("epoch without its offset", of(Rule::EpochWithoutItsOffset, 4), false),
        ("crashes and losses", of(Rule::Current, 3), true),
        ("without in-sync records", of(Rule::Conservative, 3), true),
        ("reboots and slow brokers", Bounds { reboots: true, ..of(Rule::Current, 3) }, true),
        ("reassignments", Bounds { reassigns: true, ..of(Rule::Current, 2) }, true),
        ("backups", Bounds { restores_backups: true, ..of(Rule::Current, 2) }, true),
        ("lost metadata", Bounds { loses_metadata: true, ..of(Rule::Current, 2) }, true),
    ]
}

fn main() -> ExitCode {
    let (flags, names): (Vec<String>, _) = std::env::args().skip(1).partition(|it| it == "--deep");
    let mut status = ExitCode::SUCCESS;
    for (name, mut bounds, must_hold) in checks() {
        if !names.iter().all(|it| name.contains(it)) {
            continue;
        }
        bounds.faults += u8::from(must_hold && !flags.is_empty());
        let (is_expected, text) = match model::explore(bounds) {
            Ok(states) => (must_hold, format!("holds in {states} states")),
            Err(history) => (!must_hold && history.starts_with("the leader lacks"), history),
        };
        println!("{name}, {} faults: {text}", bounds.faults);
        if !is_expected {
            println!("FAILED: {name}");
            status = ExitCode::FAILURE;
        }
    }
    status
}
