//! Tests that new controllers, which no other server's configuration lists, can join a running
//! quorum and replace the initial voters.

use std::fs;
use std::net::TcpListener;

use tests::{BackgroundProcess, Cluster, Mode, Program, print_uncaptured, with_cluster_in};

use crate::support::load::{assert_no_violations, under_load, wait_for_acknowledgements};

/// Starts a controller with a new node ID, and returns its process and endpoint.
fn start_new_controller(cluster: &Cluster, id: i32) -> (BackgroundProcess, String) {
    let ports = [0; 2].map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
    let [endpoint, metrics] = ports.each_ref().map(|it| it.local_addr().unwrap().to_string());
    drop(ports);
    let sibling = cluster.data_dir().join("controller-101/server.properties");
    let folder = cluster.scratch_dir().join(format!("controller-{id}"));
    fs::create_dir(&folder).unwrap();
    let own = |line: &str| match line.split_once('=') {
        Some(("node.id", _)) => format!("node.id={id}"),
        Some(("listeners", _)) => format!("listeners=CONTROLLER://{endpoint}"),
        Some(("log.dirs", _)) => format!("log.dirs={}", folder.join("data").display()),
        Some(("janus.metrics.listener", _)) => format!("janus.metrics.listener={metrics}"),
        // Drop `controller.quorum.voters`, which only the initial voters set. A later controller is
        // added to the running quorum instead.
        Some(("controller.quorum.voters", _)) => String::new(),
        _ => line.to_owned(),
    };
    let text = fs::read_to_string(sibling).unwrap();
    let text: String = text.lines().map(|line| own(line) + "\n").collect();
    let file = folder.join("server.properties");
    fs::write(&file, text).unwrap();
    let cluster_id = cluster.status()["cluster_id"].as_str().unwrap().to_owned();
    let format = cluster.janus("format --config").argument(&file);
    format.argument(format!("--cluster-id={cluster_id}")).run_successfully();
    let binaries = std::env::var_os("JANUS_BIN_DIR").unwrap();
    let program = Program::new(std::path::Path::new(&binaries).join("janus-controller"));
    let mut controller = program.argument(&file).start();
    controller.wait_for_line("start", |line| line.contains("Started controller"));
    (controller, endpoint)
}

#[test]
fn a_quorum_is_replaced_member_by_member_while_clients_write() {
    with_cluster_in(Mode::Raft, &[], |cluster| {
        let load = under_load(cluster, |load| {
            let mut newcomers = Vec::new();
            for (new, old) in [(104, 101), (105, 102), (106, 103)] {
                load.start_phase(&format!("{new} for {old}"));
                let (process, endpoint) = start_new_controller(cluster, new);
                cluster.janus_json(&format!("quorum add {new}@{endpoint}"));
                cluster.janus_json(&format!("quorum remove {old}"));
                cluster.janus_json(&format!("kill controller {old}"));
                newcomers.push(process);
                cluster.create_topic(&format!("led-without-{old}"), 3, &[]);
                wait_for_acknowledgements(load);
            }
            print_uncaptured("  no controller is left that a file names");
            // Check that failover works although no broker's config file lists the new controllers.
            cluster.kill("broker 1");
            cluster.wait_for_status("it leads nothing", |it| it["brokers"][0]["leaders"] == 0);
            cluster.create_topic("afterwards", 3, &[]);
            // Remove the original controllers from the quorum once more: the active one among them
            // may have registered again before it was killed.
            for old in 101..=103 {
                cluster.janus(&format!("quorum remove {old}")).run();
            }
            cluster.janus_json("mode plan --to zookeeper");
            newcomers.iter().for_each(BackgroundProcess::terminate);
        });
        assert_no_violations(&load);
    });
}
