//! Command output: data on stdout in three formats, progress and advice on stderr.
//!
//! Clients choose many of the names that commands print, so all text is escaped here. Only
//! [`print_exact`] is not.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use comfy_table::{Cell, Color, ContentArrangement, presets};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use util::UsageError;
use util::text::{escape, escape_bytes, escape_json, escape_lines};

/// The format of data on stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Aligned columns with a header (default on a terminal)
    Table,
    /// Tab-separated fields, one row per line, without a header (default in pipes and files)
    Plain,
    /// One JSON document, or one object per line for streaming commands
    Json,
}

/// The output settings of one invocation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    pub format: Format,
    quiet: bool,
    color: bool,
    is_terminal: bool,
}

/// Tabular output, printed in the `table` or `plain` format.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    title: Option<String>,
    headers: Vec<&'static str>,
    rows: Vec<Vec<String>>,
    footer: Option<String>,
}

impl Output {
    pub(crate) fn new(format: Option<Format>, quiet: bool) -> Self {
        let terminal = io::stdout().is_terminal();
        let default = if terminal { Format::Table } else { Format::Plain };
        let color = terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        Self { format: format.unwrap_or(default), quiet, color, is_terminal: terminal }
    }

    pub(crate) fn print_json_or_table<T: Serialize>(
        &self,
        document: &T,
        table: impl FnOnce() -> Table,
    ) -> io::Result<()> {
        match self.format {
            Format::Json => self.print_json(document),
            Format::Plain => print_exact(&table().render_tab_separated()),
            Format::Table => print_exact(&table().render_aligned(self.color)),
        }
    }

    pub(crate) fn print_json_or_message<T: Serialize>(
        &self,
        document: &T,
        sentence: impl FnOnce() -> String,
    ) -> io::Result<()> {
        match self.format {
            Format::Json => self.print_json(document),
            _ => print_escaped(&format!("{}\n", sentence())),
        }
    }

    /// Prints a JSON document: indented for a terminal, on one line for pipes.
    fn print_json<T: Serialize>(&self, document: &T) -> io::Result<()> {
        let text = match self.is_terminal {
            true => escape_json(&serde_json::to_string_pretty(document)?),
            false => serde_json::to_string(document)?,
        };
        print_exact(&(text + "\n"))
    }

    /// Writes one JSON document of a streaming command's output, without a trailing newline.
    pub(crate) fn write_json(
        &self,
        out: &mut impl Write,
        document: &impl Serialize,
    ) -> io::Result<()> {
        match self.is_terminal {
            true => out.write_all(escape_json(&serde_json::to_string(document)?).as_bytes()),
            false => Ok(serde_json::to_writer(out, document)?),
        }
    }

    /// Writes a record's bytes: unchanged to a pipe or file, and with control characters escaped to
    /// a terminal.
    pub(crate) fn write_record_bytes(&self, out: &mut impl Write, data: &[u8]) -> io::Result<()> {
        match self.is_terminal {
            true => out.write_all(escape_bytes(data).as_bytes()),
            false => out.write_all(data),
        }
    }

    pub(crate) fn uses_color(&self) -> bool {
        self.color
    }

    /// Whether notes are printed. False with `--quiet`.
    pub(crate) fn wants_notes(&self) -> bool {
        !self.quiet
    }

    /// Prints a note to stderr, unless `--quiet` is given.
    pub(crate) fn note(&self, text: impl AsRef<str>) {
        if !self.quiet {
            print_stderr(text.as_ref());
        }
    }

    /// Prints a warning to stderr, unless `--quiet` is given.
    pub(crate) fn warn(&self, text: impl AsRef<str>) {
        self.note(format!("warning: {}", escape(text.as_ref())));
    }

    /// Creates a progress spinner, which is shown only on a terminal.
    pub(crate) fn start_spinner(&self, text: impl Into<String>) -> ProgressBar {
        if self.quiet || !io::stderr().is_terminal() {
            return ProgressBar::hidden();
        }
        let bar = ProgressBar::new_spinner().with_message(escape(&text.into()).into_owned());
        let template = if self.color { "{spinner:.cyan} {msg}" } else { "{spinner} {msg}" };
        bar.set_style(ProgressStyle::with_template(template).expect("the template is constant"));
        bar.enable_steady_tick(Duration::from_millis(80));
        bar
    }
}

impl Table {
    pub(crate) fn new<const N: usize>(headers: [&'static str; N]) -> Self {
        Self { headers: headers.into(), ..Self::default() }
    }

    /// Sets the text printed above the table. Only the `table` output format shows it.
    pub(crate) fn set_title(&mut self, title: String) {
        self.title = Some(escape_lines(&title).into_owned());
    }

    /// Sets the text printed below the table. Only the `table` output format shows it.
    pub(crate) fn set_footer(&mut self, footer: String) {
        self.footer = Some(escape_lines(&footer).into_owned());
    }

    pub(crate) fn add_row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows.push(cells.iter().map(|cell| escape(cell).into_owned()).collect());
    }

    fn render_tab_separated(&self) -> String {
        let lines = self.rows.iter().map(|row| row.join("\t") + "\n");
        lines.collect()
    }

    fn render_aligned(&self, color: bool) -> String {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
        table.set_header(self.headers.iter().map(|header| {
            let cell = Cell::new(header.to_uppercase());
            if color { cell.fg(Color::Cyan) } else { cell }
        }));
        table.add_rows(&self.rows);
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        if color {
            table.enforce_styling();
        }
        let title = self.title.iter().map(|title| format!("{title}\n\n"));
        let lines = table.lines().map(|line| line.trim_end().to_owned() + "\n");
        let footer = self.footer.iter().map(|footer| format!("\n{footer}\n"));
        title.chain(lines).chain(footer).collect()
    }
}

/// Whether stdin is a terminal, so that the user can be prompted.
pub(crate) fn can_prompt() -> bool {
    io::stdin().is_terminal()
}

/// Prompts for confirmation. Fails without a terminal.
pub(crate) fn confirm(question: &str) -> Result<()> {
    if !can_prompt() {
        return Err(UsageError::new(format!(
            "{question} Cannot prompt without a terminal; add --yes to confirm"
        ))
        .into());
    }
    write!(io::stderr(), "{} [y/N] ", escape_lines(question)).context("cannot write the prompt")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).context("cannot read the confirmation")?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => bail!("cancelled; no changes were made"),
    }
}

/// Writes lines to stderr, even with `--quiet`.
pub(crate) fn print_stderr(text: &str) {
    // Ignore a write error: with stderr closed, there is nowhere to report it.
    let _ = writeln!(io::stderr(), "{}", escape_lines(text));
}

/// Writes to stdout. On a broken pipe (`| head`), the program exits without reporting an error.
pub(crate) fn print_escaped(text: &str) -> io::Result<()> {
    print_exact(&escape_lines(text))
}

/// Like [`print_escaped`], for text that is already escaped or that a program will parse.
pub(crate) fn print_exact(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table = Table::new(["topic", "partitions"]);
        table.add_row(["orders".into(), "12".into()]);
        table.add_row(["a".into(), "3".into()]);
        table
    }

    #[test]
    fn plain_rows_are_separated_by_tabs() {
        assert_eq!(table().render_tab_separated(), "orders\t12\na\t3\n");
    }

    #[test]
    fn a_name_cannot_add_rows_fields_or_terminal_commands() {
        let (name, escaped) = ("a\x1b]0;x\x07\n\tb", r"a\u{1b}]0;x\u{7}\n\tb");
        let mut table = Table::new(["group"]);
        table.add_row([name.into()]);
        table.set_title("\x07".into());
        table.set_footer("a\x1b[31m\nb".into());
        assert_eq!(table.render_tab_separated(), format!("{escaped}\n"));
        let aligned = format!("\\u{{7}}\n\nGROUP\n{escaped}\n\na\\u{{1b}}[31m\nb\n");
        assert_eq!(table.render_aligned(false), aligned);
    }

    #[test]
    fn data_is_escaped_only_for_a_terminal_and_json_keeps_its_value() {
        let written = |is_terminal| {
            let output = Output { format: Format::Plain, quiet: false, color: false, is_terminal };
            let (mut data, mut json) = (Vec::new(), Vec::new());
            output.write_record_bytes(&mut data, b"\x1b[2J\xff\r").unwrap();
            output.write_json(&mut json, &"\x1b\u{9b}").unwrap();
            assert_eq!(serde_json::from_slice::<String>(&json).unwrap(), "\x1b\u{9b}");
            (data, json.is_ascii())
        };
        assert_eq!(written(false), (b"\x1b[2J\xff\r".into(), false));
        assert_eq!(written(true), (br"\u{1b}[2J\xff\r".into(), true));
    }

    #[test]
    fn tables_are_aligned_under_their_headers() {
        assert_eq!(table().render_aligned(false), "TOPIC   PARTITIONS\norders  12\na       3\n");
    }
}
