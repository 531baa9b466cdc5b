//! HTML components shared by all reports. Each page is a single file that works offline.
//!
//! Templates escape all text. Only the built-in scripts and styles, and the JSON data, bypass that.

use history::VerdictKind;
use maud::{DOCTYPE, Html, ToHtml, html};
use util::text;

use super::data::Caveat;

// The stylesheet and the icons are shared with the console.
const STYLE: Html = Html::from_already_escaped_const(include_str!("../../../style/style.css"));
const SCRIPT: Html = Html::from_already_escaped_const(include_str!("page.js"));
/// The SVG definitions of the systems' plot markers and of the pass, fail and unknown icons.
pub(super) const MARKS: Html =
    Html::from_already_escaped_const(include_str!("../../../style/marks.svg"));
/// The stylesheet of standalone SVG plots.
pub(super) const PLOT_STYLE: Html = Html::from_already_escaped_const(include_str!("plot.css"));

/// A system's CSS class, which is also the ID of its marker.
pub(super) fn system_css_class(system: &str) -> &'static str {
    match system {
        "raft" => "raft",
        "zookeeper" => "zk",
        "kafka-3.9" | "zookeeper-2" => "k39",
        _ => "k43",
    }
}

/// The icon of a verdict, so that colour is never the only indicator.
pub(super) fn verdict_icon(verdict: VerdictKind) -> Html {
    let id = match verdict {
        VerdictKind::Pass => "#yes",
        VerdictKind::Fail => "#no",
        VerdictKind::Unknown => "#open",
    };
    html! { svg viewBox="-12 -12 24 24" aria-hidden="true" { use href=(id) {} } }
}

/// Renders the report's header: the overall result with its `detail` text, the main `finding`, and
/// the extra markup `more`.
pub(super) fn report_header(verdict: VerdictKind, detail: &str, finding: &str, more: Html) -> Html {
    let (class, word) = match verdict {
        VerdictKind::Pass => ("verdict pass", "Pass"),
        VerdictKind::Fail => ("verdict fail", "Fail"),
        VerdictKind::Unknown => ("verdict", "Unknown"),
    };
    html! { div.hero { p class=(class) { (verdict_icon(verdict)) (word) (detail) } h1 { (finding) } (more) } }
}

/// A legend entry: the system's plot marker and name.
pub(super) fn legend_entry(id: &str, name: &str) -> Html {
    let style = system_css_class(id);
    html! {
        span class={ "who " (style) } {
            svg viewBox="-6 -6 12 12" aria-hidden="true" { use href={ "#" (style) } fill="currentColor" {} }
            (name)
        }
    }
}

/// A section with its heading in the margin.
pub(super) fn section(id: &str, title: &str, body: Html) -> Html {
    html! {
        section id=(id) aria-labelledby={ (id) "-h" } {
            h2 id={ (id) "-h" } { (title) }
            div.body { (body) }
        }
    }
}

/// The lead paragraph of a section, which states its main finding.
pub(super) fn lead_paragraph(text: impl ToHtml) -> Html {
    html! { p.lead { (text) } }
}

pub(super) fn note(text: impl ToHtml) -> Html {
    html! { p.note { (text) } }
}

pub(super) fn figure(title: impl ToHtml, detail: &str, body: Html) -> Html {
    html! { figure { figcaption { b { (title) } " " span { (detail) } } (body) } }
}

pub(super) fn definition_list(rows: &[(&str, Html)]) -> Html {
    html! { dl.facts { @for (term, words) in rows { dt { (term) } dd { (words) } } } }
}

/// Renders a copyable command line that wraps between flags, keeping each flag with its value.
pub(super) fn copyable_command(line: &str) -> Html {
    html! {
        pre.cmd data-copy {
            @for (index, part) in line.split(" --").enumerate() {
                @if index == 0 { (part) } @else { " " span { "--" (part) } }
            }
        }
    }
}

/// Renders the "Not covered by this run" section.
pub(super) fn caveats_section(items: &[Caveat]) -> Html {
    let list =
        html! { ul.plain { @for it in items { li { b { (it.what) "." } " " (it.why) "." } } } };
    html! { @if !items.is_empty() { (section("limits", "Not covered by this run", list)) } }
}

#[derive(Debug, Clone)]
pub(super) struct Cell {
    content: Html,
    class: Option<&'static str>,
}

impl Cell {
    pub(super) fn text(content: impl ToHtml) -> Self {
        Self { content: content.to_html(), class: None }
    }

    /// A numeric cell: right-aligned, and dimmed if it is 0.
    pub(super) fn number(content: impl ToHtml) -> Self {
        let content = content.to_html();
        Self {
            class: Some(if content.clone().into_string() == "0" { "r z" } else { "r" }),
            content,
        }
    }
}

/// A table row: whether it is highlighted as a failure, and its cells.
pub(super) type Row = (bool, Vec<Cell>);

/// Builds the cells of a table row: the title cell, followed by `rest`.
pub(super) fn row_cells(title: impl ToHtml, rest: impl IntoIterator<Item = Cell>) -> Vec<Cell> {
    [Cell::text(title)].into_iter().chain(rest).collect()
}

pub(super) fn table(head: &[Cell], rows: &[Row], class: Option<&str>) -> Html {
    html! {
        div.scroll { table class=[class] {
            thead { tr { @for cell in head { th scope="col" class=[cell.class] { (cell.content) } } } }
            tbody { @for (bad, cells) in rows {
                tr class=[bad.then_some("bad")] { @for (index, cell) in cells.iter().enumerate() {
                    @if index == 0 {
                        th scope="row" class=[cell.class] { (cell.content) }
                    } @else {
                        td class=[cell.class] { (cell.content) }
                    }
                } }
            } }
        } }
    }
}

/// An element from which a script can read `data`.
pub(super) fn json_script(id: &str, data: &serde_json::Value) -> Html {
    // Escape `<`: a script element does not decode entities, and `</script>` ends it even inside a
    // string.
    let json = text::escape_json(&data.to_string()).replace('<', "\\u003c");
    html! { script type="application/json" id=(id) { (Html::from_already_escaped(json)) } }
}

/// The HTML frame around a page's content.
pub(super) struct PageFrame {
    /// The window title.
    pub title: String,
    /// The page header: the experiment's name and the time of the run.
    pub top: [String; 2],
    /// The JSON data from which the page's script builds the chart tooltips.
    pub data: Option<serde_json::Value>,
}

impl PageFrame {
    /// Wraps `main` in a complete HTML document.
    pub(super) fn wrap(&self, main: Html) -> String {
        self.wrap_as("lab", main)
    }

    /// Like [`Self::wrap`], for a page of another `command` of `janus`.
    pub(super) fn wrap_as(&self, command: &str, main: Html) -> String {
        let [what, when] = &self.top;
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (self.title) }
                    style { (STYLE) }
                }
                body {
                    (MARKS)
                    header.top { span { b { "Janus " (command) } "\u{2002}" (what) } span { (when) } }
                    main { (main) }
                    footer.foot {
                        "Generated by " code { "janus " (command) } " " (env!("CARGO_PKG_VERSION"))
                        ". This page is self-contained and works offline."
                    }
                    @if let Some(data) = &self.data { (json_script("data", data)) }
                    script { (SCRIPT) }
                }
            }
        };
        text::escape_lines(&page.into_string()).into_owned()
    }
}

pub(super) fn format_start_and_duration(began: &str, seconds: u64) -> String {
    match seconds {
        ..120 => format!("{began}, {seconds} s"),
        _ => format!("{began}, {} min", (seconds + 30) / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let frame = PageFrame { title: "a\u{202e}b".into(), top: Default::default(), data: None };
        let page = frame.wrap(html! { "c\u{1b}d" });
        assert!(!page.contains(['\u{202e}', '\u{1b}']), "{page}");
    }

    #[test]
    fn a_command_line_never_wraps_between_a_flag_and_its_value() {
        assert_eq!(
            copyable_command("janus lab run x --seed 7").into_string(),
            "<pre class=\"cmd\" data-copy>janus lab run x <span>--seed 7</span></pre>"
        );
    }
}
