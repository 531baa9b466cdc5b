//! Model-checks the live switch between ZooKeeper and raft, over every interleaving of its steps.
//!
//! Two small models are explored exhaustively, breadth first:
//!
//! - `switch`: three controllers, an ensemble, raft groups and brokers. Checks that only the active
//!   controller commits, that no change is lost, and that the system can always converge to one
//!   active controller.
//! - `leases`: two brokers and a clock. Checks that no broker relies on its lease after losing
//!   leadership, and that the switch does not affect healthy brokers.
//!
//! Each store is a single object: raft and ZooKeeper are assumed to be linearizable, with one
//! leader per term. Every action of a switch is a separate step. Between any two steps, a process
//! may pause, crash and restart, or fail permanently. The controllers' decisions come from the
//! production code in `metadata::switch`.
//!
//! The violations that are checked for:
//!
//! - I1 two stores, two epochs or a superseded store accept changes
//! - I2 an accepted change is missing, or a partial copy serves
//! - I3 a broker applies older metadata after newer
//! - P  (I4) a state from which the system cannot converge by itself to one active controller
//! - I5 an abort is accepted after the commit point
//! - I6 a fenced broker still relies on its lease, or a healthy broker loses it
//!
//! `cargo run --release -p switch-model` prints a line for each configuration: first with all
//! rules, which must hold, then for mutants that drop one rule and must be caught. A mutant of a
//! redundant rule prints `holds`. `-- --stories` prints counterexample traces, `-- --deep` uses
//! larger bounds, and any other argument filters by name.

mod explorer;
mod leases;
mod switch;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let has = |flag: &str| arguments.iter().any(|it| it == flag);
    let only = arguments.iter().find(|it| !it.starts_with("--")).cloned().unwrap_or_default();
    let (deep, stories) = (has("--deep"), has("--stories"));
    let mut report = explorer::ModelCheckRunner { deep, stories, only, surprises: 0 };
    switch::check_all_models(&mut report);
    if !deep {
        leases::check_all_models(&mut report);
    }
    println!("{} lines are not as expected", report.surprises);
    std::process::exit(i32::from(report.surprises > 0));
}
