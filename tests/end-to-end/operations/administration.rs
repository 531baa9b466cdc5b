//! Random administrative commands while a broker and a controller are down. A model predicts which
//! of them succeed.

use std::collections::{BTreeMap, BTreeSet};

use admin_client::{Bootstrap, Client};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tests::{Cluster, eventually, with_cluster};
use tokio::runtime::Runtime;

const SEED: u64 = 1;
const COMMANDS: usize = 200;
const RUNNING: [i32; 4] = [1, 2, 3, 4];
const DEAD: i32 = 5;
const UNKNOWN: i32 = 77;

type Assignment = BTreeMap<(String, i32), Vec<i32>>;

struct ExpectedClusterState {
    random: StdRng,
    assignment: Assignment,
    cordoned: BTreeSet<i32>,
    /// The id and the endpoint of each controller.
    controllers: Vec<(i64, String)>,
    dead_controller: i64,
}

impl ExpectedClusterState {
    fn accepts_replicas(&self, id: i32) -> bool {
        RUNNING.contains(&id) && !self.cordoned.contains(&id)
    }

    /// Picks a random admin command, and predicts whether it succeeds. Broker removals that would
    /// succeed are left for the end of the test.
    fn random_command(&mut self, step: usize) -> Option<(String, bool)> {
        let mut ids = [1, 2, 3, 4, DEAD, UNKNOWN];
        ids.shuffle(&mut self.random);
        let (id, exists) = (ids[0], ids[0] != UNKNOWN);
        let dry_run = if self.random.random_bool(0.3) { " --dry-run" } else { "" };
        let hosted: Vec<Vec<i32>> =
            self.assignment.values().filter(|it| it.contains(&id)).cloned().collect();
        Some(match self.random.random_range(0..12_u8) {
            0 => {
                self.cordoned.extend(exists.then_some(id));
                (format!("brokers cordon {id}"), exists)
            }
            1..=3 => {
                self.cordoned.remove(&id);
                (format!("brokers uncordon {id}"), exists)
            }
            4 | 5 => {
                let is_possible = hosted.iter().all(|replicas| {
                    RUNNING.iter().any(|it| self.accepts_replicas(*it) && !replicas.contains(it))
                });
                (format!("brokers drain {id}{dry_run}"), exists && is_possible)
            }
            6 | 7 => {
                let partition = self.random.random_range(0..4_i32);
                let current = &self.assignment[&("orders".to_owned(), partition)];
                let is_valid = ids[..3]
                    .iter()
                    .all(|it| self.accepts_replicas(*it) || (*it != DEAD && current.contains(it)));
                let to = format!("{id},{},{}", ids[1], ids[2]);
                (format!("topics move orders:{partition} --to {to}{dry_run}"), is_valid)
            }
            8 => (format!("topics move --balance{dry_run}"), true),
            9 => {
                let factor = self.random.random_range(3..=5_usize);
                // Delete the extra topic if it exists: with a replica on every running broker, it
                // would block all later `brokers drain` commands.
                match self.assignment.keys().find(|(topic, _)| topic.starts_with("extra")) {
                    Some((topic, _)) => (format!("topics delete {topic} --yes"), true),
                    None => (
                        format!(
                            "topics create extra{step} --partitions 1 --replication-factor {factor}"
                        ),
                        factor + self.cordoned.len() <= 5,
                    ),
                }
            }
            10 if exists && hosted.is_empty() => return None,
            10 => (format!("brokers remove {id} --yes"), false),
            _ => (self.invalid_quorum_command()?, false),
        })
    }

    fn invalid_quorum_command(&mut self) -> Option<String> {
        let (id, endpoint) = &self.controllers[self.random.random_range(0..3_usize)];
        let id = if self.random.random_bool(0.3) { i64::from(UNKNOWN) } else { *id };
        match self.random.random_range(0..3_u8) {
            0 => Some(format!("quorum add {id}@{endpoint}")),
            1 => Some(format!("quorum replace {id}")),
            _ => (id != self.dead_controller).then(|| format!("quorum remove {id}")),
        }
    }
}

/// Returns the replica assignment once all running brokers report the same one. Asserts that every
/// partition has a leader and its minimum ISR.
fn wait_for_agreed_assignment(runtime: &Runtime, clients: &mut [Client]) -> Assignment {
    eventually("the brokers agree on the assignment", || {
        let mut views = BTreeSet::new();
        for client in clients.iter_mut() {
            let mut view = Assignment::new();
            for topic in
                runtime.block_on(client.fetch_possibly_stale_metadata(None)).unwrap().topics
            {
                let name = topic.name.as_deref().unwrap().to_owned();
                for it in topic.partitions {
                    assert!(it.isr_nodes.len() >= 2 && it.leader_id >= 0, "{name}: {it:?}");
                    view.insert((name.clone(), it.partition_index), it.replica_nodes);
                }
            }
            views.insert(view);
        }
        views.pop_first().filter(|_| views.is_empty())
    })
}

fn voters(cluster: &Cluster) -> Vec<(i64, String)> {
    let status =
        cluster.wait_for_status("a controller is active", |it| !it["controller"].is_null());
    let voters = status["controllers"].as_array().unwrap().iter().filter(|it| it["voter"] == true);
    let describe =
        |it: &Value| (it["id"].as_i64().unwrap(), it["endpoint"].as_str().unwrap().to_owned());
    voters.map(describe).collect()
}

#[test]
#[ignore = "slow"]
fn soak_random_commands_keep_the_quorum_and_the_minimum_isr() {
    with_cluster(&["--brokers 5"], |cluster| {
        cluster.create_topic("orders", 4, &["min.insync.replicas=2"]);
        cluster.janus_json("topics move orders:0 --to 1,2,5");
        cluster.janus("produce orders --partition 0").input("before\n").run_successfully();
        let controllers =
            eventually("three voters", || Some(voters(cluster)).filter(|it| it.len() == 3));
        let dead_controller = if cluster.wait_for_active_controller() == 102 { 103 } else { 102 };
        cluster.kill(&format!("controller {dead_controller}"));
        cluster.kill(&format!("broker {DEAD}"));
        cluster.wait_for_status("the broker is fenced", |it| {
            it["under_replicated"].as_u64() > Some(0)
        });
        cluster.wait_for_metadata();

        let runtime = Runtime::new().unwrap();
        let addresses = cluster.bootstrap.split(',').take(RUNNING.len());
        let mut clients: Vec<Client> = addresses
            .map(|it| runtime.block_on(Client::connect(&Bootstrap::plaintext(it))).unwrap())
            .collect();
        let error = runtime.block_on(clients[0].unregister_broker(2)).unwrap_err().to_string();
        assert!(error.contains("1 of 3 in sync"), "{error}");
        let balanced = cluster.janus("topics move --balance --dry-run").run().assert_success();
        assert!(balanced.stderr.contains("janus brokers drain 5"), "{balanced}");
        cluster.janus("quorum remove 101").run().expect_failure(1);

        let mut model = ExpectedClusterState {
            random: StdRng::seed_from_u64(SEED),
            assignment: wait_for_agreed_assignment(&runtime, &mut clients),
            cordoned: BTreeSet::new(),
            controllers,
            dead_controller,
        };
        for step in 0..COMMANDS {
            let (command, is_safe) =
                std::iter::repeat_with(|| model.random_command(step)).flatten().next().unwrap();
            println!("{step}: {command}");
            let finished = cluster.janus(&command).run();
            assert_eq!(finished.status.code(), Some(i32::from(!is_safe)), "{finished}");
            let after = wait_for_agreed_assignment(&runtime, &mut clients);
            if !is_safe || command.ends_with("--dry-run") {
                assert_eq!(after, model.assignment, "{finished}");
            } else if let Some(id) = command.strip_prefix("brokers drain ") {
                let id: i32 = id.parse().unwrap();
                assert!(after.values().all(|it| !it.contains(&id)), "{finished}");
            }
            if command.starts_with("quorum") {
                assert_eq!(voters(cluster), model.controllers, "{finished}");
            }
            model.assignment = after;
        }

        for (topic, _) in model.assignment.keys().filter(|(topic, _)| topic.starts_with("extra")) {
            cluster.janus_json(&format!("topics delete {topic} --yes"));
        }
        for id in model.cordoned {
            cluster.janus_json(&format!("brokers uncordon {id}"));
        }
        cluster.janus_json(&format!("quorum remove {dead_controller}"));
        for command in ["cordon", "drain", "remove --yes"] {
            cluster.janus_json(&format!("brokers {command} {DEAD}"));
        }
        cluster.wait_until_in_sync();
        cluster.janus("produce orders --partition 0").input("after\n").run_successfully();
        assert_eq!(
            cluster.kcat("-C -t orders -p 0 -o beginning -c 2").run_successfully(),
            "before\nafter\n"
        );
    });
}
