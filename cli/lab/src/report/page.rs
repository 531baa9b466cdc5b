//! What every page shares: the frame, the marks, tables, the small script. A page is one file and opens
//! without a network.

use client::words::thousands;

use super::charts::{escape, ms};
use crate::history::Judgement;

// The console has the same sheet and marks.
const STYLE: &str = include_str!("../../../style/style.css");
const SCRIPT: &str = include_str!("page.js");
/// Marks of systems and signs of verdicts.
const MARKS: &str = include_str!("../../../style/marks.svg");

/// The sign of a verdict: never a colour alone.
pub(super) fn sign_of(verdict: Judgement) -> &'static str {
    match verdict {
        Judgement::Pass => "yes",
        Judgement::Fail => "no",
        Judgement::Unknown => "open",
    }
}

/// The class, and the name of the mark, of a system.
pub(super) fn style_of(system: &str) -> &'static str {
    match system {
        "raft" => "raft",
        "zookeeper" => "zk",
        "kafka-3.9" | "zookeeper-2" => "k39",
        _ => "k43",
    }
}

pub(super) fn sign(id: &str) -> String {
    format!("<svg viewBox=\"-12 -12 24 24\" aria-hidden=\"true\"><use href=\"#{id}\"/></svg>")
}

/// A system's mark and name.
pub(super) fn who(style: &str, name: &str) -> String {
    format!(
        "<span class=\"who {style}\"><svg viewBox=\"-6 -6 12 12\" aria-hidden=\"true\"><use \
         href=\"#{style}\" fill=\"currentColor\"/></svg>{name}</span>"
    )
}

/// A heading in the margin and the matter beside it.
pub(super) fn section(id: &str, title: &str, body: &str) -> String {
    format!(
        "\n<section id=\"{id}\" aria-labelledby=\"{id}-h\">\n<h2 id=\"{id}-h\">{title}</h2>\n<div \
         class=\"body\">\n{body}\n</div>\n</section>\n"
    )
}

/// The one sentence with the finding.
pub(super) fn lead(text: &str) -> String {
    format!("<p class=\"lead\">{text}</p>")
}

pub(super) fn paragraph(text: &str) -> String {
    format!("<p>{text}</p>")
}

pub(super) fn note(text: &str) -> String {
    format!("<p class=\"note\">{text}</p>")
}

pub(super) fn figure(caption: &str, body: &str) -> String {
    format!("<figure>\n<figcaption>{caption}</figcaption>\n{body}\n</figure>")
}

pub(super) fn facts(rows: &[(&str, String)]) -> String {
    let rows: Vec<String> =
        rows.iter().map(|(term, words)| format!("<dt>{term}</dt><dd>{words}</dd>")).collect();
    format!("<dl class=\"facts\">\n{}\n</dl>", rows.join("\n"))
}

/// A command to copy. Flags stay together with their values.
pub(super) fn command(line: &str) -> String {
    let mut text = String::new();
    for (index, part) in line.split(" --").enumerate() {
        match index {
            0 => text.push_str(&escape(part)),
            _ => text.push_str(&format!(" <span>--{}</span>", escape(part))),
        }
    }
    format!("<pre class=\"cmd\" data-copy>{text}</pre>")
}

/// Large figures in a row: who, how long, what that is.
pub(super) fn figures(rows: &[(String, f64, String)]) -> String {
    let row = |(name, value, words): &(String, f64, String)| {
        let duration = ms(*value);
        let (figure, unit) = duration.split_once(' ').unwrap_or((&duration, ""));
        format!(
            "<div><dt>{name}</dt><dd class=\"n\">{figure}<span>{unit}</span></dd><dd>{words}</dd></div>"
        )
    };
    let rows: Vec<String> = rows.iter().map(row).collect();
    format!("<dl class=\"figures\">\n{}\n</dl>", rows.join("\n"))
}

/// A cell of a table; numbers stand to the right.
#[derive(Debug, Clone)]
pub(super) enum Cell {
    Text(String),
    Number(String),
}

/// A number that is usually nothing: pale then.
pub(super) fn found(count: u64) -> Cell {
    Cell::Number(thousands(count))
}

/// A row, and whether it holds what is wrong.
pub(super) type Row = (bool, Vec<Cell>);

pub(super) fn table(head: &[Cell], rows: &[Row], caption: &str, classes: &str) -> String {
    let cell = |tag: &str, scope: &str, cell: &Cell| match cell {
        Cell::Text(text) => format!("<{tag}{scope}>{text}</{tag}>"),
        Cell::Number(text) => {
            let pale = if text == "0" { " z" } else { "" };
            format!("<{tag}{scope} class=\"r{pale}\">{text}</{tag}>")
        }
    };
    let head: String = head.iter().map(|it| cell("th", " scope=\"col\"", it)).collect();
    let rows = rows.iter().map(|(bad, cells)| {
        let first = cells.first().map(|it| cell("th", " scope=\"row\"", it)).unwrap_or_default();
        let rest: String = cells.iter().skip(1).map(|it| cell("td", "", it)).collect();
        format!("<tr{}>{first}{rest}</tr>\n", if *bad { " class=\"bad\"" } else { "" })
    });
    let rows: String = rows.collect();
    let caption = match caption {
        "" => String::new(),
        caption => format!("<caption>{caption}</caption>"),
    };
    let classes = if classes.is_empty() { String::new() } else { format!(" class=\"{classes}\"") };
    format!(
        "<div class=\"scroll\"><table{classes}>{caption}\n<thead><tr>{head}</tr></thead>\n<tbody>\n{rows}\
         </tbody></table></div>"
    )
}

/// What stands around the matter of a page.
pub(super) struct Frame {
    /// Of the window.
    pub title: String,
    /// The line on top: what this is, and when it was made.
    pub top: [String; 2],
    /// What the script shows under the pointer.
    pub data: Option<serde_json::Value>,
}

impl Frame {
    /// The whole page.
    pub(super) fn around(&self, main: &str) -> String {
        let data = self.data.as_ref().map(|data| {
            // `</` would end the element.
            let data = data.to_string().replace("</", "<\\/");
            format!("<script type=\"application/json\" id=\"data\">\n{data}\n</script>\n")
        });
        let (title, [what, when]) = (escape(&self.title), &self.top);
        let (version, main) = (env!("CARGO_PKG_VERSION"), tight(main));
        format!(
            "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n<meta \
             name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
             <title>{title}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n{MARKS}<header \
             class=\"top\"><span><b>Janus \
             lab</b>&ensp;{what}</span><span>{when}</span></header>\n<main>\n{main}\n</main>\n\
             <footer class=\"foot\">Generated by <code>janus lab</code> {version}. This page is \
             self-contained and works offline.</footer>\n{}<script>\n{SCRIPT}</script>\n</body>\n\
             </html>\n",
            data.unwrap_or_default()
        )
    }
}

/// No line ends between a number and its unit.
fn tight(html: &str) -> String {
    const UNITS: [&str; 8] = ["ms", "s", "MB", "GB", "M", "k", "%", "cores"];
    let mut text = String::with_capacity(html.len());
    for (at, letter) in html.char_indices() {
        let rest = &html[at + letter.len_utf8()..];
        let unit = || rest.split(|it: char| !it.is_alphabetic() && it != '%').next().unwrap_or("");
        let is_bound = letter == ' ' && text.ends_with(|it: char| it.is_ascii_digit());
        text.push(if is_bound && UNITS.contains(&unit()) { '\u{a0}' } else { letter });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_keeps_its_unit() {
        assert_eq!(tight("in 12 ms, 3 sets of 4 %"), "in 12\u{a0}ms, 3 sets of 4\u{a0}%");
    }

    #[test]
    fn a_flag_keeps_its_value() {
        let line = command("janus lab run x --seed 7");
        assert_eq!(
            line,
            "<pre class=\"cmd\" data-copy>janus lab run x <span>--seed 7</span></pre>"
        );
    }
}
