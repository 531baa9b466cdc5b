//! The report section that lists each system's faults, timeouts and settings, and how they differ.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::setup::render_properties;
use crate::experiment::ClientProfile;
use crate::report::charts::format_duration;
use crate::report::data::Report;
use crate::report::page::{
    Cell, Row, definition_list, lead_paragraph, legend_entry, row_cells, section, table,
};
use crate::run::TestConditions;

pub(super) fn render_section(report: &Report) -> Html {
    let systems = &report.systems;
    if systems.iter().all(|it| it.conditions.is_none()) {
        return html! {};
    }
    let head =
        row_cells("Condition", systems.iter().map(|it| Cell::text(legend_entry(&it.id, &it.name))));
    let value = |it: &Option<String>| Cell::text(it.as_deref().unwrap_or("default or unknown"));
    let rows: Vec<Row> = report
        .differences
        .iter()
        .map(|it| (false, row_cells(&it.condition, it.values.iter().map(value))))
        .collect();
    let body = html! {
        @if !rows.is_empty() {
            (lead_paragraph("The systems ran under different conditions. Any of these may explain a difference in the results."))
            (table(&head, &rows, None))
        } @else if systems.len() > 1 {
            (lead_paragraph("All systems had the same faults, timeouts and clients."))
        }
        @for system in systems {
            @if let Some(conditions) = &system.conditions {
                details open[systems.len() == 1] { summary { (system.name) } (render_conditions(conditions, report.has_application())) }
            }
        }
    };
    section("conditions", "Conditions", body)
}

fn render_conditions(conditions: &TestConditions, has_application: bool) -> Html {
    let map = |all: &BTreeMap<String, String>| {
        render_properties(all.iter().map(|(key, value)| (key.as_str(), value.as_str())))
    };
    let mut rows = vec![("Faults", html! { @for it in &conditions.faults { (it) br; } })];
    if !conditions.regions.is_empty() {
        rows.push(("Regions", html! { @for it in &conditions.regions { (it) br; } }));
    }
    for it in &conditions.timeouts {
        rows.push((
            &it.purpose,
            html! { (format_duration(it.ms.into())) ", " code { (it.setting) } },
        ));
    }
    if !conditions.servers.is_empty() {
        rows.push(("Server settings", map(&conditions.servers)));
    }
    if has_application {
        return definition_list(&rows);
    }
    let profile = match conditions.profile {
        ClientProfile::Tuned => "tuned",
        ClientProfile::Default => "default",
    };
    let profile = format!("{profile}. These properties differ from librdkafka's defaults:");
    rows.extend([
        ("Client profile", html! { (profile) }),
        ("Producers", map(&conditions.producer)),
        ("Consumers", map(&conditions.consumer)),
    ]);
    definition_list(&rows)
}
