//! The pages of the manual, for tests that run their examples or generate their tables.

use std::fs;
use std::path::Path;

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

const GENERATED: &str = "<!-- generated below this line; see CONTRIBUTING.md -->\n";

/// The root of the repository, as seen from a running test.
pub fn root() -> &'static Path {
    Path::new("..")
}

/// The text of a page, by its path in the repository.
pub fn read(page: &str) -> String {
    fs::read_to_string(root().join(page)).unwrap_or_else(|error| panic!("{page}: {error}"))
}

/// The fenced code blocks of one language, in order.
pub fn code_blocks(page: &str, language: &str) -> Vec<String> {
    let text = read(page);
    let (mut blocks, mut current) = (Vec::new(), None);
    for event in Parser::new_ext(&text, Options::ENABLE_TABLES) {
        match (event, &mut current) {
            (Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(name))), _)
                if &*name == language =>
            {
                current = Some(String::new());
            }
            (Event::Text(code), Some(block)) => block.push_str(&code),
            (Event::End(TagEnd::CodeBlock), _) => blocks.extend(current.take()),
            _ => {}
        }
    }
    assert!(!blocks.is_empty(), "{page} has no {language} blocks");
    blocks
}

/// A heading with a table, or nothing if there are no rows.
pub fn table<const N: usize>(
    title: &str,
    columns: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let escape = |cell: String| cell.replace('|', "\\|").replace('<', "&lt;");
    let rows: String = rows.map(|row| format!("| {} |\n", row.map(escape).join(" | "))).collect();
    if rows.is_empty() {
        return rows;
    }
    format!("\n## {title}\n\n| {} |\n|{}\n{rows}", columns.join(" | "), "---|".repeat(N))
}

/// Checks the generated part of a page, or rewrites it if `UPDATE` is set.
pub fn assert_generated(page: &str, expected: &str) {
    let text = read(page);
    let (introduction, found) =
        text.split_once(GENERATED).unwrap_or_else(|| panic!("{page} lacks {GENERATED}"));
    if std::env::var_os("UPDATE").is_some() {
        return fs::write(root().join(page), [introduction, GENERATED, expected].concat()).unwrap();
    }
    let difference = found.lines().zip(expected.lines()).find(|(old, new)| old != new);
    assert!(found == expected, "{page} is stale; run this test with UPDATE=1\n{difference:#?}");
}
