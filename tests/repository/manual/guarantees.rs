//! Checks that each documented guarantee names the test that verifies it, and that each documented
//! exception to the simulation's checks quotes the page or the comment that allows it.

use std::fs::read_to_string;

use tests::manual::root;

use super::links::files;

/// The cells of each row of the tables whose last column has this heading.
pub(super) fn rows(page: &str, heading: &str) -> Vec<Vec<String>> {
    let text = read_to_string(root().join(page)).unwrap();
    let ending = format!("| {heading} |");
    let is_table = |block: &&str| block.lines().next().is_some_and(|it| it.ends_with(&ending));
    let lines = text.split("\n\n").filter(is_table).flat_map(|it| it.lines().skip(2));
    let cells =
        |line: &str| line.split_terminator('|').skip(1).map(|it| it.trim().into()).collect();
    let rows: Vec<Vec<String>> = lines.map(cells).collect();
    assert!(!rows.is_empty(), "{page} has no column {heading}");
    rows
}

fn last_column(page: &str, heading: &str) -> Vec<String> {
    rows(page, heading).into_iter().filter_map(|mut it| it.pop()).collect()
}

#[test]
fn every_documented_failure_names_a_scenario_or_a_test() {
    let tests = files(&root().join("tests/end-to-end"));
    let tests: String = tests.iter().map(|it| read_to_string(it).unwrap()).collect();
    for cell in last_column("docs/concepts/guarantees.md", "Checked by") {
        assert!(cell.contains('`'), "{cell} names nothing");
        for name in cell.split('`').skip(1).step_by(2) {
            let history = root().join(format!("tests/simulation/histories/{name}.txt"));
            assert!(history.exists() || tests.contains(&format!("fn {name}()")), "{name}");
        }
    }
}

#[test]
fn every_exemption_quotes_the_manual_or_a_comment() {
    let page = "tests/simulation/exemptions.md";
    assert_quotes_the_manual(page);
    assert_quotes(page, "The code says", ".rs");
}

pub(super) fn assert_quotes_the_manual(page: &str) {
    assert_quotes(page, "The manual says", ".md");
}

/// Checks the quotes in the column `heading`, which must be from files with this `extension`.
fn assert_quotes(page: &str, heading: &str, extension: &str) {
    for cell in last_column(page, heading) {
        assert!(cell.contains("[\""), "{cell} quotes nothing");
        for link in cell.split("[\"").skip(1) {
            let (quote, target) = link.split_once("\"](").unwrap();
            let target = target.split(['#', ')']).next().unwrap();
            assert!(target.ends_with(extension), "{heading}: {target} is no {extension} file");
            let text = read_to_string(root().join(page).with_file_name(target)).unwrap();
            let words = text.split_whitespace().filter(|it| !matches!(*it, "//" | "///" | "//!"));
            let text = words.collect::<Vec<_>>().join(" ");
            assert!(text.contains(quote), "{target} does not say: {quote}");
        }
    }
}
