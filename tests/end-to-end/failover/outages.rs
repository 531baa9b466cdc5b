//! Brokers keep serving during a complete outage of the controller quorum or the ensemble.

use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::time::Duration;

use kafka::messages::MetadataRequest;
use tests::{
    Cluster, FULL_ENSEMBLE, Mode, SHORT_TIMEOUTS, eventually, print_uncaptured, with_cluster,
    with_cluster_in,
};

use crate::support::load::{assert_no_violations, under_load, wait_for_acknowledgements};
use crate::support::wire;

const ENSEMBLE_KILLS: usize = 3;

/// The number of records to produce during an outage. Producing them takes longer than any session
/// timeout.
const OUTAGE_RECORDS: u64 = 5_000;

/// A version in which a null topic list requests all topics.
const METADATA_VERSION: i16 = 7;
/// How long to wait before concluding that a broker does not respond.
const SILENCE: Duration = Duration::from_secs(1);

/// The servers that metadata changes depend on.
fn control_plane_servers(cluster: &Cluster) -> Vec<String> {
    let status = cluster.status();
    let (servers, name) = match cluster.mode {
        Mode::Raft => (&status["controllers"], "controller"),
        Mode::ZooKeeper => (&status["zookeeper"]["servers"], "zookeeper"),
    };
    servers.as_array().unwrap().iter().map(|it| format!("{name} {}", it["id"])).collect()
}

#[test]
#[ignore = "slow"]
fn soak_leaders_keep_serving_during_a_control_plane_outage() {
    with_cluster(&[SHORT_TIMEOUTS, FULL_ENSEMBLE], |cluster| {
        let report_of_load = under_load(cluster, |load| {
            let coordinators = control_plane_servers(cluster);
            assert_eq!(coordinators.len(), 3);
            load.start_phase("coordination is lost");
            for server in &coordinators {
                cluster.janus_json(&format!("kill {server}"));
            }
            let before = load.acknowledged_count();
            eventually("records are acknowledged for longer than a session", || {
                (load.acknowledged_count() > before + OUTAGE_RECORDS).then_some(())
            });
            load.start_phase("coordination is back");
            for server in &coordinators {
                cluster.janus_json(&format!("start --no-wait {server}"));
            }
            cluster.wait_for_status("a controller is active", |it| !it["controller"].is_null());
            cluster.create_topic("afterwards", 3, &[]);
            cluster.wait_until_in_sync();
            wait_for_acknowledgements(load);
        });
        assert_no_violations(&report_of_load);
    });
}

#[test]
#[ignore = "slow"]
fn soak_servers_of_the_ensemble_die_one_after_the_other() {
    with_cluster_in(Mode::ZooKeeper, &[SHORT_TIMEOUTS, FULL_ENSEMBLE], |cluster| {
        let report_of_load = under_load(cluster, |load| {
            for number in 0..ENSEMBLE_KILLS {
                load.start_phase(&format!("{}. ensemble's leader dies", number + 1));
                let server = cluster.kill("zookeeper leader");
                cluster.create_topic(&format!("meanwhile-{number}"), 3, &[]);
                cluster.wait_until_in_sync();
                cluster.janus_json(&format!("start zookeeper {server}"));
                wait_for_acknowledgements(load);
            }
        });
        assert_no_violations(&report_of_load);
        print_uncaptured(format!("  {ENSEMBLE_KILLS} servers of the ensemble were killed"));
    });
}

#[test]
fn a_broker_without_metadata_withholds_its_responses() {
    with_cluster(&[SHORT_TIMEOUTS, FULL_ENSEMBLE], |cluster| {
        cluster.create_topic("orders", 1, &[]);
        cluster.janus_json("kill all");
        cluster.janus_json("start --no-wait broker 1");
        let first = cluster.bootstrap.split(',').next().unwrap();
        let mut client = eventually("the broker listens", || TcpStream::connect(first).ok());
        let everything = MetadataRequest { topics: None, ..Default::default() };
        client.write_all(&wire::frame(&everything, METADATA_VERSION)).unwrap();
        // Check that the broker withholds its response instead of returning empty metadata, which
        // clients would trust.
        client.set_read_timeout(Some(SILENCE)).unwrap();
        assert_eq!(client.peek(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        cluster.janus_json("start all");
        client.set_read_timeout(None).unwrap();
        let answer = wire::read_response::<MetadataRequest>(&mut client, METADATA_VERSION);
        assert_eq!((answer.brokers.len(), answer.topics.len()), (3, 1), "{answer:?}");
        cluster.wait_until_in_sync();
    });
}

#[test]
fn a_starting_broker_responds_only_once_it_is_unfenced() {
    with_cluster(&[SHORT_TIMEOUTS], |cluster| {
        cluster.create_topic("orders", 1, &[]);
        for broker in 1..=3 {
            cluster.janus_json(&format!("stop broker {broker}"));
        }
        // Pause the metadata servers, so that the request reaches the broker before it has any
        // metadata.
        let coordinators = control_plane_servers(cluster);
        coordinators.iter().for_each(|it| drop(cluster.janus_json(&format!("pause {it}"))));
        cluster.janus_json("start --no-wait broker 1");
        let first = cluster.bootstrap.split(',').next().unwrap();
        let mut client = eventually("the broker listens", || TcpStream::connect(first).ok());
        client.write_all(&wire::frame(&MetadataRequest::default(), METADATA_VERSION)).unwrap();
        coordinators.iter().for_each(|it| drop(cluster.janus_json(&format!("resume {it}"))));
        let response = wire::read_response::<MetadataRequest>(&mut client, METADATA_VERSION);
        assert_eq!(response.controller_id, 1, "{response:?}");
    });
}
