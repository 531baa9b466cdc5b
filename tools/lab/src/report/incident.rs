//! The page that `janus explain` saves: one outage of a running cluster.

use critical_path::Incident;
use maud::html;

use super::charts::format_duration;
use super::page::{PageFrame, lead_paragraph, section};
use super::replay::{self, Panel};

/// Renders a page that works offline. `began` is the start of the incident, as text.
pub fn incident_page(incident: &Incident, began: &str) -> String {
    let Incident { title, story, .. } = incident;
    let longest =
        story.steps.iter().filter(|it| !it.is_lead_in).max_by(|one, other| {
            (one.to_ms - one.from_ms).total_cmp(&(other.to_ms - other.from_ms))
        });
    let longest = longest.map(|it| {
        let bound = it.bounded_by.as_ref().map(|it| format!(" It is bounded by {it}."));
        let length = format_duration(it.to_ms - it.from_ms);
        format!(
            "The longest step was {}, with {length}. {}{}",
            it.name,
            it.sentence,
            bound.unwrap_or_default()
        )
    });
    let panel =
        Panel { title: title.clone(), detail: began.into(), class_name: "", story: story.clone() };
    let main = html! {
        div.hero {
            h1 { (title) ". " (incident.duration_phrase()) " " (format_duration(incident.duration_ms)) "." }
            @if let Some(it) = longest { (lead_paragraph(it)) }
        }
        (section("replay", "Replay", replay::render(&[panel])))
    };
    let frame = PageFrame {
        title: format!("{title}, {began}"),
        top: ["Incident".into(), began.into()],
        data: None,
    };
    frame.wrap_as("explain", main)
}
