//! The report section that breaks an outage down by failover phase and compares the systems.

use critical_path::{OutagePhase, SYNC_LIMIT};
use maud::{Html, html};
use util::words::list;

use crate::report::charts::format_duration;
use crate::report::data::{Report, SystemReport};
use crate::report::figures;
use crate::report::page::{figure, lead_paragraph, legend_entry, section};
use crate::run::CriticalPath;

type SystemCriticalPath<'a> = (&'a SystemReport, &'a CriticalPath);

pub(super) fn render_section(report: &Report) -> Html {
    let systems = report.systems.iter();
    let systems: Vec<SystemCriticalPath<'_>> =
        systems.filter_map(|it| Some((it, it.median.as_ref()?.critical_path.as_ref()?))).collect();
    if systems.is_empty() {
        return html! {};
    }
    let body = html! {
        @if let [one, other] = systems[..] { @if let Some(it) = describe_largest_difference(one, other) { (lead_paragraph(it)) } }
        ul.plain { @for (system, path) in &systems {
            li { b { (legend_entry(&system.id, &system.name)) "." } " " (describe_longest_step(system, path)) }
        } }
        (figure("Phases after the fault", "the repeat with the median outage", figures::plot_failover_phases(&systems)))
    };
    section("phases", "Failover phases", body)
}

fn describe_longest_step(system: &SystemReport, path: &CriticalPath) -> String {
    let total = format_duration(path.steps.total_us() as f64 / 1000.0);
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
        step.phase.name_and_explanation().0,
        format_duration(step.length_us() as f64 / 1000.0),
        step.server,
        step.event,
        format_limiting_settings(system, &step.settings)
            .map(|it| format!(" It is bounded by {it}."))
            .unwrap_or_default()
    )
}

fn describe_largest_difference(
    one: SystemCriticalPath<'_>,
    other: SystemCriticalPath<'_>,
) -> Option<String> {
    let distance =
        |phase: &OutagePhase| one.1.steps.phase_us(*phase).abs_diff(other.1.steps.phase_us(*phase));
    let phase = OutagePhase::ALL
        .into_iter()
        .max_by_key(distance)
        .filter(|it| distance(it) > 0 && *it != OutagePhase::Unexplained)?;
    let [one, other] = [one, other].map(|(system, path)| {
        let step = path.steps.steps_in(phase).max_by_key(|it| it.length_us());
        let bounds = step.and_then(|it| format_limiting_settings(system, &it.settings));
        let bounds = bounds.map(|it| format!(" (bounded by {it})")).unwrap_or_default();
        format!("{} with {}{bounds}", format_duration(path.phase_ms(phase)), system.name)
    });
    Some(format!(
        "These two repeats differ most in {}: {one}, and {other}.",
        phase.name_and_explanation().0
    ))
}

/// Formats the settings that limit a step's duration, with their values where known.
pub(super) fn format_limiting_settings(
    system: &SystemReport,
    settings: &[String],
) -> Option<String> {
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
        if key == SYNC_LIMIT {
            return format!(
                "ZooKeeper's {key}, the ticks for which a follower waits for its leader"
            );
        }
        value(key).map_or_else(|| format!("the default {key}"), |it| format!("{key}={it}"))
    };
    (!settings.is_empty()).then(|| list(settings.iter().map(shown)))
}
