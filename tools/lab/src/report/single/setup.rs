//! The report section that lists the test conditions and the commands that reproduce the run.

use maud::{Html, html};
use util::words::{count_with_noun, plain_count_with_noun};

use super::ExperimentPage;
use crate::experiment::DeliveryGuarantee;
use crate::report::charts::format_duration;
use crate::report::data::SystemReport;
use crate::report::page::{copyable_command, definition_list, lead_paragraph, section};
use crate::run::{DURABILITY_KEYS, redact_secret};

/// Renders properties as comma-separated `key=value` pairs.
pub(super) fn render_properties<'a>(all: impl IntoIterator<Item = (&'a str, &'a str)>) -> Html {
    html! {
        @for (index, (key, value)) in all.into_iter().enumerate() {
            @if index > 0 { ", " }
            code { (key) "=" (redact_secret(key, value)) }
        }
    }
}

fn render_property_pairs(all: &[(String, String)]) -> Html {
    render_properties(all.iter().map(|(key, value)| (key.as_str(), value.as_str())))
}

/// The server counts and topic configuration that the cluster reported.
fn render_cluster_setup(system: &SystemReport) -> Html {
    let setup = &system.setup;
    if setup.brokers.is_none() {
        return html! { "topology and topic settings unknown" };
    }
    let known = |number: Option<usize>, noun: &str| {
        number
            .map_or_else(|| format!("an unknown number of {noun}s"), |it| count_with_noun(it, noun))
    };
    let config = setup.topic_config.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let missing = DURABILITY_KEYS.into_iter().filter(|key| !setup.topic_config.contains_key(*key));
    html! {
        (known(setup.brokers, "broker")) ", " (known(setup.controllers, "controller"))
        @if let Some(servers) = setup.zookeepers { ", " (count_with_noun(servers, "ZooKeeper server")) }
        @if let Some(all) = setup.cluster_partitions { ", " (count_with_noun(all, "partition")) " in total" }
        ". Test topic: " (known(setup.partitions, "partition")) ", replication factor "
        (setup.replication_factor.map_or("unknown".into(), |it| it.to_string()))
        @if !setup.topic_config.is_empty() { ", " (render_properties(config)) }
        @for key in missing { ", " code { (key) } " unknown" }
    }
}

impl ExperimentPage<'_> {
    pub(super) fn render_setup(&self) -> Html {
        let report = self.report;
        let each = |of: &dyn Fn(&SystemReport) -> String| {
            let all = report.systems.iter().map(|it| format!("{} with {}", of(it), it.name));
            html! { (all.collect::<Vec<_>>().join("; ")) }
        };
        let fault = self.median_repeats().first().map(|(_, repeat)| repeat.what.clone());
        let fault = fault.or_else(|| report.events.first().map(|it| it.text.clone()));
        let mut rows = vec![
            (
                "Repeats",
                each(&|it| report.runs.iter().filter(|run| run.ran_on(it)).count().to_string()),
            ),
            ("First fault", html! { (fault.unwrap_or("unknown".into())) }),
        ];
        rows.extend(report.systems.iter().map(|it| (it.name.as_str(), render_cluster_setup(it))));
        let session = |it: &SystemReport| {
            it.session_ms.map_or("unknown".into(), |it| format_duration(it.into()))
        };
        rows.extend(self.describe_clients());
        rows.extend([
            ("Broker session", html! { "as configured: " (each(&session)) }),
            ("Limits", self.render_limits()),
            ("Seed", html! { (report.seed) }),
        ]);
        if !self.experiment.overrides.is_empty() {
            rows.push(("Overrides", render_property_pairs(&self.experiment.overrides)));
        }
        let about = format!("{}, under steady load.", self.experiment.about);
        section("done", "Setup", html! { (lead_paragraph(about)) (definition_list(&rows)) })
    }

    fn describe_clients(&self) -> Vec<(&'static str, Html)> {
        let (load, application) = (&self.experiment.load, &self.experiment.application);
        if application.is_used() {
            let input = application.input.iter().map(|topic| {
                ("Input", html! { code { (topic) } ", " (count_with_noun(load.rate, "record")) " per second per partition" })
            });
            return [("Application", html! { code { (application.command.join(" ")) } })]
                .into_iter()
                .chain(input)
                .collect();
        }
        vec![
            (
                "Workload",
                html! {
                    (count_with_noun(load.rate, "record")) " per second per partition, " (count_with_noun(load.bytes, "byte"))
                    " each, sent on a fixed schedule without waiting for acknowledgements"
                },
            ),
            (
                "Producers",
                html! {
                    @if load.transaction_ms > 0 { "transactional, " } (render_property_pairs(&load.producer_properties()))
                },
            ),
            (
                "Consumers",
                html! {
                    (load.readers) " with manual assignment, " (plain_count_with_noun(load.members, "group member"))
                    @let set = load.consumer_properties();
                    @if !set.is_empty() { ", " (render_property_pairs(&set)) }
                },
            ),
        ]
    }

    fn render_limits(&self) -> Html {
        let limits = &self.report.limits;
        let gaps = [
            ("write gap", limits.write_gap_ms),
            ("read gap", limits.read_gap_ms),
            ("group gap", limits.group_gap_ms),
            ("admin gap", limits.admin_gap_ms),
            ("p99 write latency", limits.write_p99_ms),
            ("p99 admin latency", limits.admin_p99_ms),
        ];
        html! {
            "set before the run: no lost, "
            @if self.experiment.load.guarantee == DeliveryGuarantee::ExactlyOnce { "duplicated, " }
            "reordered or phantom records"
            @for (what, limit) in gaps { @if let Some(limit) = limit {
                "; " (what) " of at most " (format_duration(limit.into()))
                @if self.report.limits_only_janus { " for Janus" }
            } }
        }
    }

    pub(super) fn render_reproduction_steps(&self) -> Html {
        let report = self.report;
        let mut rows = vec![
            ("Janus", html! { (env!("CARGO_PKG_VERSION")) }),
            ("Host", html! { (report.host.to_string()) }),
        ];
        let settings = report.settings.iter().filter(|(_, settings)| !settings.is_empty());
        rows.extend(
            settings.map(|(name, settings)| (name.as_str(), render_property_pairs(settings))),
        );
        let one = report.runs.iter().find_map(|run| Some((run.repeat, run.command.as_ref()?)));
        let body = html! {
            @for line in &report.commands { (copyable_command(line)) }
            @if report.commands.is_empty() { p { "The release that saved these results did not record the command." } }
            @if let Some((repeat, line)) = one {
                p { "To run only repeat " (repeat) " with the same seed:" }
                (copyable_command(line))
            }
            p { "To verify the saved histories again, run this command in the directory of a run:" }
            (copyable_command("janus lab check histories"))
            details { summary { "Settings and versions" } (definition_list(&rows)) }
        };
        section("again", "Reproduce this run", body)
    }
}
