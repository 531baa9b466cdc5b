//! The model configurations to explore, and the mutants (variants with a safety rule disabled) that
//! the exploration must detect.

use super::{Bounds, ENSEMBLE, SafetyRules, SwitchModel};
use crate::explorer::ModelCheckRunner;

const ONCE: Bounds = Bounds {
    begins_in: ENSEMBLE,
    brokers: 1,
    switches: 1,
    changes: 1,
    faults: 1,
    for_ever: true,
    aborts: 0,
    ensemble_goes: false,
    recovery: false,
    old_ensemble: false,
    target_forgets: false,
};
const ONCE_BACK: Bounds = Bounds { begins_in: 1, ..ONCE };
const TWO_FAULTS: Bounds = Bounds { faults: 2, ensemble_goes: true, ..ONCE };
const TWICE: Bounds = Bounds { switches: 2, aborts: 1, ..ONCE };
const RECOVERY: Bounds = Bounds { faults: 2, recovery: true, ..ONCE };
const FORGETS: Bounds = Bounds { target_forgets: true, for_ever: false, ..ONCE_BACK };
const OLD_ENSEMBLE: Bounds = Bounds { old_ensemble: true, switches: 2, changes: 2, ..ONCE_BACK };

/// The named exploration bounds that are checked with all safety rules enabled. No entry is
/// redundant: none explores all the states of another.
#[rustfmt::skip]
const WORLDS: [(&str, Bounds); 12] = [
    ("to raft, 2 faults, abort", Bounds { aborts: 1, ..TWO_FAULTS }),
    ("to ZooKeeper, 2 faults, abort", Bounds { aborts: 1, faults: 2, ..ONCE_BACK }),
    ("to raft, 2 changes, 2 faults, must end", Bounds { changes: 2, for_ever: false, ..TWO_FAULTS }),
    ("to ZooKeeper, 2 changes, 2 faults, must end", Bounds { changes: 2, faults: 2, for_ever: false, ..ONCE_BACK }),
    ("to raft and back, abort", TWICE),
    ("to ZooKeeper and back, abort", Bounds { begins_in: 1, ..TWICE }),
    ("to raft, back, and to raft", Bounds { switches: 3, ensemble_goes: true, ..ONCE }),
    ("to raft, ensemble lost at the commit point", RECOVERY),
    ("the same, and back to that ensemble", Bounds { switches: 2, faults: 1, ..RECOVERY }),
    ("to an ensemble from a backup", OLD_ENSEMBLE),
    ("to ZooKeeper, which forgets, 2 faults, must end", Bounds { faults: 2, ..FORGETS }),
    ("to raft, which forgets, must end", Bounds { begins_in: ENSEMBLE, ..FORGETS }),
];

/// Larger configurations, which take minutes and up to 3 GB.
#[rustfmt::skip]
const DEEP: [(&str, Bounds); 10] = [
    ("to raft, 2 brokers, 2 faults, abort", Bounds { brokers: 2, aborts: 1, ..TWO_FAULTS }),
    ("to ZooKeeper, 2 brokers, 2 faults, abort", Bounds { brokers: 2, aborts: 1, faults: 2, ..ONCE_BACK }),
    ("to raft and back, 2 faults", Bounds { switches: 2, ..TWO_FAULTS }),
    ("to ZooKeeper and back, 2 faults", Bounds { switches: 2, faults: 2, ..ONCE_BACK }),
    ("to raft, 3 faults", Bounds { faults: 3, ..TWO_FAULTS }),
    ("to ZooKeeper, 3 faults", Bounds { faults: 3, ..ONCE_BACK }),
    ("to raft, back, and to raft, 2 faults", Bounds { switches: 3, ..TWO_FAULTS }),
    ("ensemble lost at the commit point, 3 faults", Bounds { faults: 3, ..RECOVERY }),
    ("to ZooKeeper and back, 2 faults, abort", Bounds { begins_in: 1, faults: 2, ..TWICE }),
    ("to raft and back, 2 faults, abort", Bounds { faults: 2, ..TWICE }),
];

type Mutant = (&'static str, Bounds, fn(&mut SafetyRules), &'static str);

/// The deliberately broken variants of the model. Each disables a safety rule and names the
/// expected violation, or "" if the rule is redundant.
#[rustfmt::skip]
const MUTANTS: [Mutant; 20] = [
    ("a target that forgets serves unverified", FORGETS, |it| it.finish_compares = false, "I2"),
    ("no tombstone in the source", ONCE, |it| it.names_successor = false, "I1"),
    ("watches after reading", ONCE, |it| it.watch_first = false, "P"),
    ("brokers ignore epochs", ONCE, |it| it.brokers_compare = false, "I3"),
    ("epochs without generation", ONCE, |it| it.generations = false, "I3"),
    ("whoever leads a store serves it", ONCE, |it| it.mode_names_store = false, "I1"),
    ("the copy is neither confirmed nor verified", ONCE, |it| (it.confirm, it.finish_compares) = (false, false), "I2"),
    ("a new leader forgets how far the copy was", TWO_FAULTS, |it| {
        (it.copy_keeps_position, it.finish_compares) = (false, false);
    }, "I2"),
    ("same, but the finish compares with the source", TWO_FAULTS, |it| {
        (it.copy_keeps_position, it.finish_compares) = (false, true);
    }, ""),
    ("a leader of an aborted target confirms", Bounds { aborts: 1, ..ONCE }, |it| {
        (it.confirmation_names_target, it.finish_compares) = (false, false);
    }, "I"),
    ("the hint names one store only", TWO_FAULTS, |it| it.hint_names_target = false, "P"),
    ("the source is closed at the commit point", ONCE, |it| it.source_stays_open = false, "P"),
    ("a copy takes the word of an older generation", ONCE, |it| it.copies_check_generation = false, "I"),
    ("a newer generation only relabels the term", TWICE, |it| it.generation_ends_term = false, "I3"),
    ("no reload after an unknown outcome", ONCE_BACK, |it| it.unknown_reloads = false, ""),
    ("same, and changes are not checked", ONCE_BACK, |it| {
        (it.unknown_reloads, it.changes_check_generation) = (false, false);
    }, "I1"),
    ("abort in spite of an unknown outcome, unchecked", Bounds { aborts: 1, ..ONCE }, |it| {
        (it.abort_waits, it.changes_check_generation) = (false, false);
    }, "I5"),
    ("a store is believed, however old its record", OLD_ENSEMBLE, |it| it.hint_outranks_store = false, "I"),
    ("recovery, but the copy forgets", RECOVERY, |it| it.copy_keeps_position = false, "I2"),
    ("recovery tells one controller only", RECOVERY, |it| it.recovery_tells_all = false, "I1"),
];

pub(crate) fn check_all_models(report: &mut ModelCheckRunner) {
    let worlds = if report.deep { &DEEP[..] } else { &WORLDS[..] };
    for (name, bounds) in worlds {
        report.check_model(
            "switch",
            name,
            "",
            &SwitchModel { bounds: *bounds, rules: SafetyRules::new() },
        );
    }
    if !report.deep {
        for (name, bounds, mutate, expected) in MUTANTS {
            let mut rules = SafetyRules::new();
            mutate(&mut rules);
            report.check_model("switch, mutant", name, expected, &SwitchModel { bounds, rules });
        }
    }
}
