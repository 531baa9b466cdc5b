//! The figures of a benchmark page are of one build, so that they can be compared.

use std::collections::BTreeSet;

use tests::manual::{read, root};

/// The git commit hashes in those sentences of a benchmark page that contain `build` or `commit`.
fn builds(page: &str) -> BTreeSet<&str> {
    let is_hash = |word: &&str| {
        (7..=40).contains(&word.len()) && word.chars().all(|it| it.is_ascii_hexdigit())
    };
    let sentences = page.split('.').filter(|it| it.contains("build") || it.contains("commit"));
    sentences
        .flat_map(|it| it.split(|it: char| !it.is_ascii_alphanumeric()))
        .filter(is_hash)
        .collect()
}

#[test]
fn a_page_with_figures_of_two_builds_is_recognized() {
    let page = "All figures are of Janus 0.4.0 (build 8f9472f4).\nThe last row is of commit 210b25d, and 7d3ee32.";
    assert_eq!(builds(page), ["210b25d", "7d3ee32", "8f9472f4"].into());
}

#[test]
fn every_benchmark_page_has_the_figures_of_one_build() {
    for entry in std::fs::read_dir(root().join("docs/benchmarks")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if !name.ends_with(".md") {
            continue;
        }
        let page = read(&format!("docs/benchmarks/{name}"));
        let builds = builds(&page);
        match &*name {
            "README.md" => assert!(builds.is_empty(), "the method names the builds {builds:?}"),
            // Its figures are the times of making a build.
            "development.md" => {}
            _ => assert_eq!(builds.len(), 1, "{name} must name one build, but names {builds:?}"),
        }
    }
}
