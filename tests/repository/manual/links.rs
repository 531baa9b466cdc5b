//! Links, anchors and repository paths. External URLs are not fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use tests::manual::root;

/// Inline code that starts with one of these is a path in the repository.
const SOURCE_DIRECTORIES: [&str; 9] = [
    "broker/",
    "common/",
    "controller/",
    "deploy/",
    "metadata/",
    "proto/",
    "startup/",
    "tests/",
    "tools/",
];

#[derive(Default)]
struct Page {
    anchors: BTreeSet<String>,
    links: Vec<String>,
    code: Vec<String>,
}

#[test]
fn every_link_and_anchor_resolves() {
    let pages = pages(root());
    let broken = broken_links(&pages);
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn broken_links_are_detected() {
    let directory = tempfile::tempdir().unwrap();
    let text = "# The `log.dirs` key?\n# A\n# A\n\n[ok](#the-logdirs-key) [ok](a.md#a-1) `[code](x)`\n\n\
                | t |\n|---|\n| [bad](b.md) ![bad](c.png) [bad](a.md#a-2) |\n";
    fs::write(directory.path().join("a.md"), text).unwrap();
    let pages = pages(directory.path());
    let broken: Vec<&str> = broken_links(&pages).into_iter().map(|(_, link)| link).collect();
    assert_eq!(broken, ["b.md", "c.png", "a.md#a-2"]);
}

#[test]
fn every_page_is_listed_in_an_index() {
    let pages = pages(&root().join("docs"));
    let indexes = pages.iter().filter(|(path, _)| path.ends_with("README.md"));
    let listed: BTreeSet<PathBuf> = indexes
        .flat_map(|(path, page)| page.links.iter().filter_map(move |link| resolve(path, link)))
        .collect();
    let missing: Vec<&PathBuf> = pages
        .keys()
        .filter(|it| !listed.contains(*it) && !it.ends_with("docs/README.md"))
        .collect();
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn decision_numbers_are_unique() {
    let mut numbers = BTreeSet::new();
    for path in files(&root().join("docs/internals/decisions")) {
        let name = path.file_name().unwrap().to_string_lossy();
        assert!(numbers.insert(name[..3].to_owned()), "{name} reuses a number");
    }
}

#[test]
fn source_paths_in_the_manual_exist() {
    let mut missing = Vec::new();
    for (path, page) in pages(root()) {
        for code in page.code {
            let is_path = SOURCE_DIRECTORIES.iter().any(|it| code.starts_with(it))
                && code.chars().all(is_path_character);
            if is_path && !root().join(&code).exists() {
                missing.push(format!("{}: {code}", path.display()));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn manual_paths_in_sources_exist() {
    let mut missing = Vec::new();
    for path in files(root()) {
        let Ok(text) = fs::read_to_string(&path) else { continue };
        for word in text
            .lines()
            .filter(|it| it.contains("docs/"))
            .flat_map(|it| it.split(|c| !is_path_character(c)))
        {
            let named = word.trim_start_matches("../").trim_end_matches('.');
            if named.starts_with("docs/") && !root().join(named).exists() {
                missing.push(format!("{}: {named}", path.display()));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

fn broken_links(pages: &BTreeMap<PathBuf, Page>) -> Vec<(&Path, &str)> {
    let mut broken = Vec::new();
    for (path, page) in pages {
        for link in page.links.iter().filter(|it| !it.contains("://")) {
            let resolves = resolve(path, link).is_some_and(|target| match link.split_once('#') {
                Some((_, anchor)) => {
                    pages.get(&target).is_some_and(|it| it.anchors.contains(anchor))
                }
                None => true,
            });
            if !resolves {
                broken.push((path.as_path(), link.as_str()));
            }
        }
    }
    broken
}

fn resolve(page: &Path, link: &str) -> Option<PathBuf> {
    match link.split('#').next()? {
        "" => Some(page.to_owned()),
        file => page.parent()?.join(file).canonicalize().ok(),
    }
}

fn pages(directory: &Path) -> BTreeMap<PathBuf, Page> {
    let markdown =
        files(directory).into_iter().filter(|it| it.extension().is_some_and(|it| it == "md"));
    markdown
        .map(|it| (it.canonicalize().unwrap(), parse(&fs::read_to_string(&it).unwrap())))
        .collect()
}

fn parse(markdown: &str) -> Page {
    let (mut page, mut heading) = (Page::default(), String::new());
    for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                page.links.push(dest_url.into_string());
            }
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) => heading.push_str(&text),
            Event::Code(code) => {
                heading.push_str(&code);
                page.code.push(code.into_string());
            }
            Event::End(TagEnd::Heading(_)) => add_anchor(&mut page.anchors, &heading),
            _ => {}
        }
    }
    page
}

/// GitHub's rule: lowercase, hyphens for spaces, no punctuation, and a counter for repeats.
fn add_anchor(anchors: &mut BTreeSet<String>, heading: &str) {
    let mut name = heading.to_lowercase().replace(' ', "-");
    name.retain(|it| it.is_alphanumeric() || "-_".contains(it));
    let (mut anchor, mut repeats) = (name.clone(), 0);
    while !anchors.insert(anchor) {
        repeats += 1;
        anchor = format!("{name}-{repeats}");
    }
}

fn is_path_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "/._-".contains(character)
}

pub(crate) fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries
        .filter(|path| ![".git", "target", "janus-data"].iter().any(|it| path.ends_with(it)))
        .flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] })
        .collect()
}
