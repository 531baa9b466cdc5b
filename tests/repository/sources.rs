//! Reads the repository's files and packages, for the checks of its structure.

use std::path::PathBuf;
use std::process::Command;

use tests::manual::root;

/// The relative path of every file in the repository, excluding build and run artifacts.
pub(crate) fn files() -> impl Iterator<Item = String> {
    fn walk(folder: PathBuf, found: &mut Vec<PathBuf>) {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy();
            match path.is_dir() {
                true if name == "target" || name == "janus-data" || name == "__pycache__" => {}
                true if name.starts_with('.') && name != ".cargo" => {}
                true => walk(path, found),
                // Skip `.git`, which is a file in a linked worktree.
                false if name == ".git" => {}
                false => found.push(path),
            }
        }
    }
    let mut found = Vec::new();
    walk(root().to_owned(), &mut found);
    found.sort();
    let relative = |path: PathBuf| path.strip_prefix(root()).unwrap().display().to_string();
    found.into_iter().map(relative)
}

/// The path and text of every Rust file below a directory.
pub(crate) fn sources(below: &str) -> impl Iterator<Item = (String, String)> {
    let below = below.to_owned();
    let sources = files().filter(move |path| path.starts_with(&below) && path.ends_with(".rs"));
    sources.map(|path| {
        let text = std::fs::read_to_string(root().join(&path)).unwrap();
        (path, text)
    })
}

/// The location and text of every line of Rust code below a directory, excluding comments.
pub(crate) fn code_lines(below: &str) -> impl Iterator<Item = (String, String)> {
    sources(below).flat_map(|(path, text)| {
        let lines: Vec<(String, String)> = text
            .lines()
            .enumerate()
            .filter(|(_, line)| !line.trim_start().starts_with("//"))
            .map(|(number, line)| (format!("{path}:{}", number + 1), line.to_owned()))
            .collect();
        lines
    })
}

/// Whether a line contains a word, and not only as a part of a longer one.
pub(crate) fn contains_word(line: &str, word: &str) -> bool {
    let part = |it: char| it.is_alphanumeric() || it == '_';
    line.match_indices(word)
        .any(|(at, _)| !line[..at].ends_with(part) && !line[at + word.len()..].starts_with(part))
}

/// Asserts that `found` is empty. The failure lists every violation of `rule`.
pub(crate) fn assert_no_violations(rule: &str, found: impl Iterator<Item = (String, String)>) {
    let found: Vec<String> =
        found.map(|(place, line)| format!("{place}: {}", line.trim())).collect();
    assert!(found.is_empty(), "{rule}:\n{}", found.join("\n"));
}

pub(crate) fn cargo(words: &str) -> String {
    let mut command = Command::new(env!("CARGO"));
    let output =
        command.args(words.split(' ')).arg("--offline").current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
