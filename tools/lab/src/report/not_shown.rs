//! The caveats of a report: what the run did not test.

use std::collections::BTreeSet;

use util::words::{list, plain_count_with_noun};

use super::data::{Caveat, Report};
use crate::experiment::{ClientProfile, Experiment, FaultKind, FaultTarget, Limits};
use crate::run::RunResults;
use crate::run::results::ApplicationResult;

impl Caveat {
    pub(super) fn unique_from_reports<'a>(
        reports: impl IntoIterator<Item = &'a Report>,
    ) -> Vec<Self> {
        let mut seen = BTreeSet::new();
        let all = reports.into_iter().flat_map(|report| &report.not_shown);
        all.filter(|it| seen.insert(&it.what)).cloned().collect()
    }
}

pub(super) fn caveats(experiment: &Experiment, results: &RunResults) -> Vec<Caveat> {
    let mut all = Vec::new();
    let mut add = |what: &str, why: String| all.push(Caveat { what: what.into(), why });
    for (name, why) in &results.left_out {
        add(name, why.clone());
    }
    if results.interrupted {
        add("Remaining repeats", "The run was interrupted".into());
    }
    if experiment.application.is_used() {
        let runs = Vec::from_iter(results.cycles.iter().filter_map(|it| it.application.as_ref()));
        all.extend(application_caveats(experiment, &runs));
        return all;
    }
    if experiment.load.profile == ClientProfile::Tuned {
        let why = "The clients were tuned to notice a failure quickly. With librdkafka's defaults, \
                   they wait up to 60 s for a broker that hangs. Use --set load.profile=default";
        add("Clients with default settings", why.into());
    }
    let kinds: Vec<FaultKind> = experiment.faults.iter().map(|fault| fault.kind).collect();
    if kinds.contains(&FaultKind::Kill) {
        let why = "A killed process is detected as soon as its connections close, but a failed \
                   host is only detected by a session timeout. Run leader-pause to test this";
        add("Host failure", why.into());
        let why =
            "Unflushed data in the page cache survives SIGKILL. Run power-loss to test losing it";
        add("Power loss", why.into());
    }
    if kinds.iter().any(|kind| kind.is_network_fault()) {
        let why = "Faults only affected traffic between servers. Clients could reach every broker";
        add("Network partitions between clients and brokers", why.into());
    }
    if !experiment.topology.regions.is_empty() {
        add(
            "Distant clients",
            "The latency between regions applied only to traffic between servers".into(),
        );
    }
    if experiment.switches_the_mode() {
        let why = "Each repeat starts in the mode that the previous repeat switched to. Systems \
                   are labelled with their initial mode";
        add("Results per mode", why.into());
    }
    if experiment.repeats < 10 {
        let why = format!(
            "Only large differences can be detected with {}. Use --repeats 20 for more precision",
            plain_count_with_noun(experiment.repeats, "repeat")
        );
        add("Small differences", why);
    }
    if results.cycles.iter().any(|cycle| cycle.mode.is_none()) {
        add(
            "Replicas of other systems",
            "Replicas are compared byte by byte only for Janus".into(),
        );
    }
    let builds = results.cycles.iter().map(|cycle| &cycle.build).filter(|it| !it.is_empty());
    let builds = builds.collect::<BTreeSet<_>>().len();
    if builds > 1 {
        let why =
            format!("The run was resumed, and its repeats used {builds} builds of the servers");
        add("A single build", why);
    }
    if results.host.was_busy() {
        let why = format!(
            "The load average was {:.1} on {} before the run. Times may be shorter on an idle \
             machine",
            results.host.load_before,
            plain_count_with_noun(results.host.cores, "core")
        );
        add("Performance on an idle machine", why);
    }
    all
}

fn application_caveats(experiment: &Experiment, runs: &[&ApplicationResult]) -> Vec<Caveat> {
    let Experiment { application, limits, .. } = experiment;
    let topics = runs.iter().filter(|it| !it.faults.is_empty()).flat_map(|it| &it.topics);
    let rare = topics.filter(|it| it.1.written.as_ref().is_some_and(|it| !it.recurring));
    let rare = BTreeSet::from_iter(rare.map(|it| it.0));
    let rare_why = format!(
        "The writes to {} did not recur before the fault, so they did not have to resume",
        list(&rare)
    );
    let kills = experiment.faults.iter().any(|it| it.targets.contains(&FaultTarget::Application));
    let is_traced = runs
        .iter()
        .flat_map(|it| it.topics.values())
        .any(|it| it.written.as_ref().is_some_and(|it| it.traced));
    let is_checked = is_traced || application.verify.is_some();
    let all = [
        (!rare.is_empty(), "Rare writes", rare_why.as_str()),
        (
            application.expire_sessions && kills,
            "The session timeout",
            "After a crash, the lab removed the dead consumers from their groups. Without that, their successors wait for up to session.timeout.ms",
        ),
        (
            !is_checked,
            "Records that were never sent",
            "The proxy cannot see what the application or its client dropped",
        ),
        (
            runs.iter().any(|it| it.unacknowledged > 0),
            "Failed writes",
            "Some records were never acknowledged. The proxy cannot see what the application told its callers",
        ),
        (
            !is_checked && runs.iter().any(|it| it.consumed > 0),
            "Processing",
            "A fetched record may not have been processed. Set application.output or application.verify to check that",
        ),
        (
            application.verify.is_none(),
            "Effects outside Kafka",
            "Set application.verify to a command that checks them",
        ),
        (
            *limits == Limits::default(),
            "Long waits",
            "No limit applied. Set limits.write_gap_ms or limits.read_gap_ms",
        ),
    ];
    all.into_iter()
        .filter(|it| it.0)
        .map(|(_, what, why)| Caveat { what: what.into(), why: why.into() })
        .collect()
}
