//! Tests `flush.messages` with real threads, which the simulation lacks.

use std::fs;
use std::io::{ErrorKind, Write};
use std::net::TcpStream;

use kafka::ErrorCode;
use serde_json::Value;
use tests::{Mode, eventually, janus, with_cluster_in};

use crate::failover::zombies::{read_produce_error, single_record_request};
use crate::storage::disks::start_on_faulty_disk;

#[test]
fn a_slow_sync_delays_only_the_acknowledgements_of_its_partition() {
    with_cluster_in(Mode::Raft, &["num.network.threads=1"], |cluster| {
        let options = "--partitions 1 --replication-factor 1 --config retention.ms=-1";
        cluster.janus_json(&format!("topics create synced {options}"));
        let broker = cluster.wait_for_leader("synced", 0);
        let neighbour = (0..50).map(|number| format!("other-{number}")).find(|topic| {
            cluster.janus_json(&format!(
                "topics create {topic} {options} --config flush.messages=1000"
            ));
            cluster.wait_for_leader(topic, 0) == broker
        });
        let neighbour = neighbour.unwrap();
        cluster.janus_json(&format!("stop broker {broker}"));
        let fault = start_on_faulty_disk(cluster, broker, "");
        let port =
            cluster.status()["brokers"][broker as usize - 1]["port"].as_u64().unwrap() as u16;
        let connect = || TcpStream::connect(("127.0.0.1", port)).unwrap();
        let (mut synced, mut other) = (connect(), connect());
        let write = |stream: &mut TcpStream, topic: &str| {
            stream.write_all(&single_record_request(topic, b"value")).unwrap();
            read_produce_error(stream)
        };
        eventually("both topics accept writes", || {
            let codes = [write(&mut synced, "synced"), write(&mut other, &neighbour)];
            (codes == [ErrorCode::None; 2]).then_some(())
        });

        fs::write(&fault, "slow-sync 600000").unwrap();
        let segment = cluster.log_dir(broker).join("synced-0/00000000000000000000.log");
        let size = || segment.metadata().unwrap().len();
        let before = size();
        synced.write_all(&single_record_request("synced", b"value")).unwrap();
        eventually("the record is appended", || (size() > before).then_some(()));
        assert_eq!(write(&mut other, &neighbour), ErrorCode::None);
        synced.set_nonblocking(true).unwrap();
        assert_eq!(synced.peek(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        fs::write(&fault, "").unwrap();
        cluster.kill(&format!("broker {broker}"));
    });
}

#[test]
fn synced_records_survive_a_power_loss_of_all_brokers() {
    let out = tempfile::tempdir().unwrap();
    let run =
        janus("lab run power-loss-all --mode both --repeats 1 --set limits=none -o json --out");
    let report: Value =
        serde_json::from_str(&run.argument(out.path().join("out")).run_successfully()).unwrap();
    assert_eq!(report["verdict"], "pass", "{report:#}");
    for run in report["runs"].as_array().unwrap() {
        assert!(run["acknowledged"].as_u64() > Some(1000) && run["lost"] == 0, "{run:#}");
    }
}
