//! Embeds the replay of a failover in a page. Its script is shared with the console.

use critical_path::Story;
use maud::{Html, html};
use serde::Serialize;

use super::page::json_script;

const SCRIPT: &str = include_str!("../../../style/replay.js");
/// A page is a single file, so this module takes the place of the line that imports it.
const STORES: (&str, &str) = (
    "import { drawStore, storesAt } from './stores.js';",
    include_str!("../../../style/stores.js"),
);
const STYLE: Html = Html::from_already_escaped_const(include_str!("../../../style/replay.css"));
const MOUNT: Html = Html::from_already_escaped_const(
    "\nmountReplay(document.getElementById('replay-root'), \
     JSON.parse(document.getElementById('replay-data').textContent));",
);

/// One failover. Several are shown side by side.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Panel {
    pub title: String,
    pub detail: String,
    pub class_name: &'static str,
    pub story: Story,
}

pub(super) fn render(panels: &[Panel]) -> Html {
    html! {
        style { (STYLE) }
        div #replay-root {}
        (json_script("replay-data", &serde_json::json!(panels)))
        script type="module" { (Html::from_already_escaped(SCRIPT.replacen(STORES.0, STORES.1, 1))) (MOUNT) }
        noscript { @for panel in panels {
            h3 { (panel.title) }
            ol { @for step in &panel.story.steps { li { (step.name) ": " (step.sentence) } } }
        } }
    }
}
