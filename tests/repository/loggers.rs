//! The servers' logger names are a released interface: operators set levels and filter logs by them.
//!
//! A logger's name is the path of the module that logs, unless the call names a `target`. So code
//! that moves to another module must name its old logger as the target.

use std::collections::BTreeSet;
use std::fs;

use tests::manual::{read, root};

use crate::sources::{cargo, sources};

const LIST: &str = "tests/repository/loggers.txt";
const MACROS: [&str; 6] = ["trace!(", "debug!(", "info!(", "warn!(", "error!(", "event!("];

#[test]
fn logger_names_are_those_listed() {
    let found = loggers_of_servers();
    let listed = BTreeSet::from_iter(read(LIST).lines().map(str::to_owned));
    let gone = Vec::from_iter(listed.difference(&found));
    assert!(gone.is_empty(), "nothing logs under these names; keep them with `target:`: {gone:#?}");
    if std::env::var_os("UPDATE").is_some() {
        let text: String = found.iter().flat_map(|name| [name, "\n"]).collect();
        return fs::write(root().join(LIST), text).unwrap();
    }
    let new = Vec::from_iter(found.difference(&listed));
    assert!(new.is_empty(), "new loggers; run this test with UPDATE=1 to list them: {new:#?}");
}

#[test]
fn a_target_replaces_the_module_path() {
    let loggers = |code| Vec::from_iter(loggers_of_module("a::b", code, code));
    assert_eq!(loggers(r#"tracing::warn!("x"); info!(target: "c", "y")"#), ["a::b", "c"]);
    assert_eq!(loggers("const OLD: &str = \"d::e\";\nwarn!(\n target: OLD, \"x\")"), ["d::e"]);
    assert!(loggers("// warn!(\"x\")\ncompile_error!(\"y\")").is_empty());
}

fn loggers_of_servers() -> BTreeSet<String> {
    let clone = format!("{}/", root().canonicalize().unwrap().display());
    let tree = cargo("tree --edges normal --prefix none -p janus-broker -p janus-controller");
    let crates = BTreeSet::from_iter(tree.lines().filter_map(|line| {
        let directory = line.split_once(&clone)?.1.split(')').next()?;
        Some((line.split(' ').next()?.replace('-', "_"), format!("{directory}/src/")))
    }));
    let all: String = crates.iter().flat_map(|(_, it)| sources(it)).map(|(_, text)| text).collect();
    let mut loggers = BTreeSet::new();
    for (name, directory) in crates {
        for (path, text) in sources(&directory) {
            let parts = path[directory.len()..].trim_end_matches(".rs").split('/');
            let parts = parts.filter(|it| !["lib", "main", "mod"].contains(it));
            let module = Vec::from_iter([name.as_str()].into_iter().chain(parts));
            if !module.contains(&"tests") {
                loggers.extend(loggers_of_module(&module.join("::"), &text, &all));
            }
        }
    }
    loggers
}

/// A target that is a constant is looked up in `definitions`.
fn loggers_of_module(module: &str, text: &str, definitions: &str) -> BTreeSet<String> {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code: String = code.lines().filter(|it| !it.trim_start().starts_with("//")).collect();
    let calls = MACROS.iter().flat_map(|name| code.match_indices(name));
    let calls = calls.filter(|(at, _)| !code[..*at].ends_with('_'));
    let logger = |(at, name): (usize, &str)| {
        let Some(target) = code[at + name.len()..].trim_start().strip_prefix("target: ") else {
            return module.to_owned();
        };
        let target = target.split(',').next().unwrap_or_default();
        let name = target.rsplit("::").next().unwrap_or_default();
        let constant = definitions.split_once(&format!("const {name}: &str = "));
        let literal = constant.map_or(target, |(_, value)| value).split('"').nth(1);
        literal.unwrap_or_else(|| panic!("{module}: {target} is no string constant")).to_owned()
    };
    calls.map(logger).collect()
}
