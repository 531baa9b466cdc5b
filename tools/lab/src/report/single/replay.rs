//! The report section that plays back one repeat of each system.

use critical_path::Story;
use maud::{Html, html};

use super::phases::format_limiting_settings;
use crate::report::data::SystemReport;
use crate::report::page::{section, system_css_class};
use crate::report::replay::{self, Panel};

pub(super) fn render_section(systems: &[SystemReport]) -> Html {
    let switches = systems.iter().filter_map(switch_panel);
    let panels = Vec::from_iter(switches.chain(systems.iter().filter_map(panel)));
    html! { @if !panels.is_empty() { (section("replay", "Replay", replay::render(&panels))) } }
}

fn switch_panel(system: &SystemReport) -> Option<Panel> {
    let replayed = system.replayed.as_ref()?;
    let switch = replayed.switch.as_ref()?;
    Some(Panel {
        title: switch.title.clone(),
        detail: format!("repeat {}", replayed.repeat),
        class_name: system_css_class(&system.id),
        story: Story::of_switch(switch),
    })
}

fn panel(system: &SystemReport) -> Option<Panel> {
    let replayed = system.replayed.as_ref()?;
    if replayed.switch.is_some() && replayed.replay.lanes.values().all(|it| it.faults.is_empty()) {
        return None;
    }
    let (lead_in, steps) =
        replayed.critical_path.clone().map(|it| (it.lead_in, it.steps)).unwrap_or_default();
    let describe = |settings: &[String]| format_limiting_settings(system, settings);
    let starts_at_fault =
        replayed.replay.lanes.values().flat_map(|it| &it.faults).any(|it| it.0.abs() <= 20.0);
    let origin = if starts_at_fault { "the fault" } else { "the start of the outage" };
    let mut story = Story::new(origin, &replayed.replay, &lead_in, &steps, describe);
    story.missing.extend(
        replayed.critical_path.is_none().then(|| "No recorded events explain this repeat.".into()),
    );
    Some(Panel {
        title: system.name.clone(),
        detail: format!("repeat {}, partition {}", replayed.repeat, replayed.replay.partition),
        class_name: system_css_class(&system.id),
        story,
    })
}
