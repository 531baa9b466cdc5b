//! The pages of the manual, for tests that run their examples or generate their tables.

use std::fs;
use std::path::Path;

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

use crate::{Program, eventually};

const GENERATED: &str = "<!-- generated below this line; see CONTRIBUTING.md -->\n";

/// A shell prelude that makes the manual's commands print as they would on a terminal, with stderr
/// redirected to stdout.
const TERMINAL: &str = r#"
janus() { command janus --output table "$@"; }
exec 2>&1
set -euo pipefail
"#;

/// The time and size units that are masked together with their numbers when outputs are compared,
/// because the unit depends on the value.
const UNITS: [&str; 7] = ["ms", "s", "B", "KiB", "MiB", "GiB", "TiB"];

/// The length of a cluster, topic or directory id.
const ID_LENGTH: usize = 22;

/// The root of the repository, as seen from a running test.
pub fn root() -> &'static Path {
    Path::new("..")
}

/// The text of a page, by its path in the repository.
pub fn read(page: &str) -> String {
    fs::read_to_string(root().join(page)).unwrap_or_else(|error| panic!("{page}: {error}"))
}

/// A fenced code block.
struct CodeBlock {
    /// The nearest Markdown heading above the code block.
    heading: String,
    /// The text after the opening fence, such as the language.
    info: String,
    code: String,
}

fn blocks(markdown: &str) -> Vec<CodeBlock> {
    let (mut blocks, mut heading, mut text) = (Vec::new(), String::new(), String::new());
    let mut fence = None;
    for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Heading { .. }) => text.clear(),
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) => {
                text.clear();
                fence = Some(info.into_string());
            }
            Event::Text(part) | Event::Code(part) => text.push_str(&part),
            Event::End(TagEnd::Heading(_)) => heading.clone_from(&text),
            Event::End(TagEnd::CodeBlock) => {
                let block = |info| CodeBlock { heading: heading.clone(), info, code: text.clone() };
                blocks.extend(fence.take().map(block));
            }
            _ => {}
        }
    }
    blocks
}

/// The fenced code blocks of one language, in order.
pub fn code_blocks(page: &str, language: &str) -> Vec<String> {
    let blocks = blocks(&read(page)).into_iter().filter(|it| it.info == language);
    let blocks: Vec<String> = blocks.map(|it| it.code).collect();
    assert!(!blocks.is_empty(), "{page} has no {language} blocks");
    blocks
}

/// A shell example in the manual: an `sh` code block, and its expected output from the `text` block
/// after it.
///
/// Every expected line must occur in the real output, in any order, ignoring numbers, ids and
/// paths. `...` stands for omitted text. The commands must fail if the expected output starts with
/// `error:` or `failing:`, and succeed otherwise.
///
/// A block that is fenced as `sh eventually` is safe to repeat, and is retried until these checks
/// pass.
#[derive(Debug)]
pub struct Example {
    /// The nearest Markdown heading above the example.
    pub heading: String,
    /// The shell commands.
    pub commands: String,
    /// Whether the code fence is tagged `machine`: it runs as root on a deployed server's machine.
    pub is_for_machine: bool,
    /// Whether the code fence is tagged `local`, meaning only for a `janus up` cluster. A block
    /// with neither `local` nor `machine` applies to local and deployed clusters.
    pub is_for_local: bool,
    /// The output that the page shows.
    pub shown: String,
    is_repeatable: bool,
}

/// The examples of a page, in order.
pub fn examples(page: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    for CodeBlock { heading, info, code } in blocks(&read(page)) {
        let has = |word| info.split(' ').any(|it| it == word);
        match (info.split(' ').next().unwrap_or_default(), examples.last_mut()) {
            ("sh", _) => examples.push(Example {
                heading,
                commands: code,
                shown: String::new(),
                is_for_machine: has("machine"),
                is_for_local: has("local"),
                is_repeatable: has("eventually"),
            }),
            ("text", Some(last)) if last.heading == heading => last.shown += &code,
            _ => {}
        }
    }
    assert!(!examples.is_empty(), "{page} has no examples");
    examples
}

impl Example {
    /// Runs the example in a `bash` from `shell`, and checks the shown output. Returns the real
    /// output.
    pub fn run_and_check_output(&self, shell: impl Fn() -> Program) -> String {
        self.run_expecting_output(shell, &self.shown)
    }

    /// Runs the example without checking its output. Use it when the cluster's metadata mode
    /// differs from the one in the manual's sample output.
    pub fn run_unless_failure_expected(&self, shell: impl Fn() -> Program) -> String {
        if self.expects_failure() { String::new() } else { self.run_expecting_output(shell, "") }
    }

    fn expects_failure(&self) -> bool {
        self.shown.starts_with("error:") || self.shown.starts_with("failing:")
    }

    fn run_expecting_output(&self, shell: impl Fn() -> Program, shown: &str) -> String {
        let script = format!("{TERMINAL}{}", self.commands);
        let mut reported = String::new();
        eventually(&format!("`{}` prints:\n{shown}", self.commands.trim()), || {
            let finished = shell().split_args("-c").argument(&script).run();
            let missing = missing_lines(shown, &finished.stdout);
            if missing.is_empty() && finished.status.success() != self.expects_failure() {
                return Some(finished.stdout);
            }
            let difference = format!("{finished}\nshown but not printed: {missing:#?}");
            assert!(self.is_repeatable, "{difference}");
            if mask_variable_text(&difference) != reported {
                eprintln!("{difference}");
                reported = mask_variable_text(&difference);
            }
            None
        })
    }
}

/// The lines of `shown` that `output` lacks, by the rules of [`Example`].
pub fn missing_lines<'a>(shown: &'a str, output: &str) -> Vec<&'a str> {
    let output: Vec<String> = output.lines().map(mask_variable_text).collect();
    let occurs = |line: &str| {
        let parts: Vec<String> = line.split("...").map(mask_variable_text).collect();
        output.iter().any(|it| matches(&parts, it))
    };
    shown.lines().filter(|line| !line.is_empty() && !occurs(line)).collect()
}

/// Whether a line consists of these parts, with any text between them.
fn matches(parts: &[String], line: &str) -> bool {
    let [first, middle @ .., last] = parts else { return parts[0] == line };
    let inner = line.strip_prefix(first.as_str()).and_then(|it| it.strip_suffix(last.as_str()));
    inner
        .and_then(|it| {
            middle.iter().try_fold(it, |rest, part| Some(rest.split_once(part.as_str())?.1))
        })
        .is_some()
}

/// Removes what differs between two runs: alignment, numbers with their units, ids and paths.
fn mask_variable_text(text: &str) -> String {
    let words = text.split_whitespace().filter(|word| !UNITS.contains(word));
    Vec::from_iter(words.map(mask_word)).join(" ")
}

fn mask_word(word: &str) -> String {
    let is_separator = |it: char| !it.is_ascii_alphanumeric() && !"-_".contains(it);
    if word.starts_with('/') || word.split(is_separator).any(|it| it.len() >= ID_LENGTH) {
        return "*".to_owned();
    }
    let mut masked = String::new();
    for character in word.chars() {
        match character {
            '0'..='9' | '.' if masked.ends_with('#') => {}
            '0'..='9' => masked.push('#'),
            _ => masked.push(character),
        }
    }
    masked
}

/// Formats a Markdown heading and table. Returns an empty string if there are no rows.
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
pub fn assert_or_update_generated(page: &str, expected: &str) {
    let text = read(page);
    let (introduction, found) =
        text.split_once(GENERATED).unwrap_or_else(|| panic!("{page} lacks {GENERATED}"));
    if std::env::var_os("UPDATE").is_some() {
        return fs::write(root().join(page), [introduction, GENERATED, expected].concat()).unwrap();
    }
    let difference = found.lines().zip(expected.lines()).find(|(old, new)| old != new);
    assert!(found == expected, "{page} is stale; run this test with UPDATE=1\n{difference:#?}");
}
