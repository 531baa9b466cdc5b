//! What nothing runs decays unseen, so CI or `make release-check` must run every test target.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::read_to_string;

use tests::manual::root;

const CHECKS: &str = "tests/release/checks.toml";

fn read(path: &str) -> String {
    read_to_string(root().join(path)).unwrap().replace("\\\n", " ")
}

/// Each target of the Makefile, with its prerequisites and the arguments of the makes that it starts.
fn rules() -> BTreeMap<String, Vec<String>> {
    let makefile = read("Makefile");
    let included = makefile.lines().find_map(|it| it.strip_prefix("include ")).unwrap();
    let text = makefile.clone() + &String::from_iter(included.split_whitespace().map(read));
    let (mut rules, mut target) = (BTreeMap::<String, Vec<String>>::new(), "");
    for line in text.lines() {
        let is_name = |it: &str| it.chars().all(|it| matches!(it, 'a'..='z' | '0'..='9' | '-'));
        let words = if let Some((name, rest)) = line.split_once(':').filter(|it| is_name(it.0)) {
            target = name;
            rest.split("##").next()
        } else if line.starts_with('\t') {
            line.split_once("$(STAGES)").or(line.split_once("$(MAKE)")).map(|it| it.1)
        } else {
            None
        };
        if let Some(words) = words {
            let words = words.split([' ', ')']).map(str::to_owned);
            rules.entry(target.into()).or_default().extend(words);
        }
    }
    rules
}

#[test]
fn ci_or_the_release_check_runs_every_test_target() {
    let (rules, list, ci) = (rules(), read(CHECKS), read(".ci/run"));
    let (checks, others) = list.split_once("[others]").unwrap();
    let checks = checks.lines().filter_map(|it| it.split_once(" = {")).map(|(name, fields)| {
        fields.split_once("make = \"").map_or(name, |it| it.1.split([' ', '"']).next().unwrap())
    });
    let stages = ci.split("'make ").skip(1).map(|it| it.split('\'').next().unwrap());
    let mut pending = Vec::from_iter(checks.chain(stages));
    let unknown = Vec::from_iter(pending.iter().filter(|it| !rules.contains_key(**it)));
    assert!(unknown.is_empty(), "these are no targets: {unknown:?}");
    let mut run = BTreeSet::new();
    while let Some(target) = pending.pop() {
        if let Some(words) = rules.get(target).filter(|_| run.insert(target)) {
            pending.extend(words.iter().map(String::as_str));
        }
    }
    assert!(run.contains("lint-quick") && run.contains("lifetime"), "{run:?}");

    let names = others.lines().filter_map(|it| Some(it.split_once(" = [")?.1));
    let excused = BTreeSet::from_iter(names.flat_map(|it| it.split('"').skip(1).step_by(2)));
    let unrun =
        BTreeSet::from_iter(rules.keys().map(String::as_str).filter(|it| !run.contains(it)));
    let differences = Vec::from_iter(unrun.symmetric_difference(&excused));
    assert!(
        differences.is_empty(),
        "{CHECKS} must have a check or a reason for each target that CI does not run, and no other \
         reason: {differences:?}"
    );
}
