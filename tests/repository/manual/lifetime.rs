//! Checks that the lifetime test has a row or a reason for every command.

use std::collections::BTreeSet;
use std::fs::read_to_string;

use tests::manual::root;

use super::guarantees::{assert_quotes_the_manual, rows};

const TABLES: &str = "tests/lifetime/operations.md";

/// The commands of the CLI reference, which another test compares with the program.
fn commands() -> BTreeSet<String> {
    let reference = read_to_string(root().join("docs/reference/cli.md")).unwrap();
    let headings: Vec<&str> =
        reference.lines().filter_map(|it| Some(it.split_once("## janus ")?.1)).collect();
    let needs_subcommand = |command: &&str| {
        headings.iter().any(|it| it.starts_with(&format!("{command} ")))
            && reference.contains(&format!("Usage: janus {command} [OPTIONS] <COMMAND>"))
    };
    headings.iter().copied().filter(|it| !needs_subcommand(it)).map(str::to_owned).collect()
}

/// The names in the first column of the table with this last heading.
fn names(heading: &str) -> BTreeSet<String> {
    let rows = rows(TABLES, heading);
    assert!(rows.iter().all(|it| !it.last().unwrap().is_empty()), "a row lacks: {heading}");
    rows.iter().flat_map(|it| it[0].split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

#[test]
fn every_command_has_a_row_or_a_reason() {
    let (commands, operations, excused) = (commands(), names("The manual says"), names("Reason"));
    assert!(commands.contains("topics create") && !commands.contains("topics"), "{commands:?}");
    let missing: Vec<_> =
        commands.iter().filter(|it| !operations.contains(*it) && !excused.contains(*it)).collect();
    assert!(missing.is_empty(), "add a row or a reason to {TABLES} for: {missing:?}");
    let stale: Vec<_> =
        excused.iter().filter(|it| !commands.contains(*it) || operations.contains(*it)).collect();
    assert!(stale.is_empty(), "these need no reason in {TABLES}: {stale:?}");
}

#[test]
fn every_row_quotes_its_promise() {
    assert_quotes_the_manual(TABLES);
}
