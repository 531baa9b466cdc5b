//! Follows the runbooks of the manual, and compares the output that they show.

use tests::manual::{Example, examples};
use tests::{BackgroundProcess, Program, binaries};

use super::sites::{Mirror, produce, read, sorted, with_small_sites};

const PAGE: &str = "docs/operations/mirroring.md";

/// Runs the examples under `heading`, and returns the copier that one of them has started.
fn follow(sites: Mirror<'_>, heading: &str) -> Option<BackgroundProcess> {
    let path = format!("{}:{}", binaries().display(), std::env::var("PATH").unwrap());
    let shell = || Program::new("bash").env("PATH", &path).env("JANUS_BOOTSTRAP", "");
    let mut steps: Vec<Example> = examples(PAGE);
    steps.retain(|it| it.heading == heading);
    assert!(!steps.is_empty(), "{PAGE} has no runbook {heading}");
    let mut copier = None;
    for mut step in steps {
        let (source, target) = (&sites.source.bootstrap, &sites.target.bootstrap);
        for (shown, real) in
            [("kafka1", source), ("primary1", source), ("janus1", target), ("standby1", target)]
        {
            step.commands = step.commands.replace(&format!("{shown}:9092"), real);
        }
        step.commands = format!("cd {}\n{}", sites.target.scratch_dir().display(), step.commands);
        if step.commands.contains("mirror run") {
            let commands = step.commands.replace("\njanus ", "\nexec janus ");
            copier = Some(shell().split_args("-ec").argument(commands).start());
        } else {
            step.run_and_check_output(shell);
        }
    }
    copier
}

#[test]
fn the_migration_runbook_works() {
    with_small_sites(|sites| {
        for topic in ["orders", "payments"] {
            sites.source.janus_json(&format!("topics create {topic} --partitions 1"));
            produce(sites.source, topic, 0, 0..100);
        }
        follow(sites, "Migrate from Kafka");
        produce(sites.target, "payments", 0, 100..110);
        assert_eq!(read(sites.target, "payments", "%s"), sorted(0..110));
    });
}

#[test]
fn the_runbooks_for_the_loss_of_a_site_work() {
    with_small_sites(|sites| {
        let (primary, standby) = (sites.source, sites.target);
        primary.janus_json("topics create orders --partitions 1");
        produce(primary, "orders", 0, 0..100);
        let copier = follow(sites, "Keep a standby");
        sites.wait_until_equal("orders");
        drop(copier);
        produce(primary, "orders", 0, 100..120);
        primary.kill("broker 1");

        follow(sites, "Fail over");
        produce(standby, "orders", 0, 200..210);
        primary.janus_json("start broker 1");
        follow(sites, "Fail back");
        produce(primary, "orders", 0, 210..220);
        assert_eq!(read(primary, "orders", "%s"), sorted((0..100).chain(200..220)));
        primary.janus_json("strays restore orders --as orders-lost");
        primary.wait_for_leader("orders-lost", 0);
        assert_eq!(read(primary, "orders-lost", "%s"), sorted(100..120));
    });
}
