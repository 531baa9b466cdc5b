//! The report section that breaks an outage down by failover phase and compares the systems.

use client::words::list;
use critical_path::Phase;
use maud::{Markup, html};

use super::gap_of;
use crate::report::charts::ms;
use crate::report::data::{Report, SystemReport};
use crate::report::figures;
use crate::report::page::{figure, lead, section, who};
use crate::run::CriticalPath;

type Explained<'a> = (&'a SystemReport, &'a CriticalPath);

pub(super) fn section_of(report: &Report) -> Markup {
    let systems = report.systems.iter();
    let systems: Vec<Explained<'_>> =
        systems.filter_map(|it| Some((it, it.median.as_ref()?.critical_path.as_ref()?))).collect();
    if systems.is_empty() {
        return html! {};
    }
    let detail = format!("the repeat with the median {}", gap_of(report.measure));
    let body = html! {
        @if let [one, other] = systems[..] { @if let Some(it) = difference(one, other) { (lead(it)) } }
        ul.plain { @for (system, path) in &systems {
            li { b { (who(&system.id, &system.name)) "." } " " (longest(system, path)) }
        } }
        (figure("Phases after the fault", &detail, figures::phases(&systems)))
    };
    section("phases", "Failover phases", body)
}

fn longest(system: &SystemReport, path: &CriticalPath) -> String {
    let total = ms(path.steps.total_us() as f64 / 1000.0);
    let Some(step) = path
        .steps
        .steps
        .iter()
        .max_by_key(|it| it.length_us())
        .filter(|_| path.steps.steps.len() > 1)
    else {
        return format!(
            "The longest stall took {total}. No recorded leader or ISR change ended it."
        );
    };
    format!(
        "The longest step was {}, with {} of {total}: until {} {}.{}",
        step.phase.label().0,
        ms(step.length_us() as f64 / 1000.0),
        step.server,
        step.event,
        bounds(system, &step.settings)
            .map(|it| format!(" It is bounded by {it}."))
            .unwrap_or_default()
    )
}

fn difference(one: Explained<'_>, other: Explained<'_>) -> Option<String> {
    let distance = |phase: &Phase| one.1.steps.us(*phase).abs_diff(other.1.steps.us(*phase));
    let phase = Phase::ALL
        .into_iter()
        .max_by_key(distance)
        .filter(|it| distance(it) > 0 && *it != Phase::Unexplained)?;
    let [one, other] = [one, other].map(|(system, path)| {
        let step = path.steps.of(phase).max_by_key(|it| it.length_us());
        let bounds = step.and_then(|it| bounds(system, &it.settings));
        let bounds = bounds.map(|it| format!(" (bounded by {it})")).unwrap_or_default();
        format!("{} with {}{bounds}", ms(path.ms(phase)), system.name)
    });
    Some(format!("These two repeats differ most in {}: {one}, and {other}.", phase.label().0))
}

/// Formats the settings that limit a step's duration, with their values where known.
pub(super) fn bounds(system: &SystemReport, settings: &[String]) -> Option<String> {
    let value = |key: &String| {
        let conditions = system.conditions.as_ref()?;
        let timeout = conditions.timeouts.iter().find(|it| it.setting == *key);
        let others = [&conditions.producer, &system.setup.topic_config];
        timeout
            .map(|it| it.ms.to_string())
            .or_else(|| others.iter().find_map(|it| it.get(key).cloned()))
            .or_else(|| conditions.workload.get(key).map(u32::to_string))
    };
    let shown = |key: &String| {
        value(key).map_or_else(|| format!("the default {key}"), |it| format!("{key}={it}"))
    };
    (!settings.is_empty()).then(|| list(settings.iter().map(shown)))
}
