//! Moving data: throttles, cancelling, balancing and cordoning.

use std::time::Instant;

use serde_json::json;
use tests::{Cluster, eventually, print_uncaptured, with_cluster};

fn fill_partition(cluster: &Cluster, topic: &str, partition: usize, kilobytes: usize) {
    let mut state = partition as u64 + 1;
    let mut letter = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        b'!' + (state >> 58) as u8
    };
    let lines = (0..kilobytes * 1000).map(|at| if at % 1000 == 999 { b'\n' } else { letter() });
    let produce = cluster.janus(&format!("produce {topic} --partition {partition}"));
    produce.input(lines.collect::<Vec<u8>>()).run_successfully();
}

fn replicas(cluster: &Cluster, topic: &str) -> Vec<Vec<i64>> {
    let described = cluster.janus_json(&format!("topics describe {topic}"));
    let partitions = described[0]["partitions"].as_array().unwrap().iter();
    partitions.map(|it| serde_json::from_value(it["replicas"].clone()).unwrap()).collect()
}

fn bytes_per_broker(cluster: &Cluster) -> Vec<u64> {
    let status = cluster.status();
    status["brokers"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["size_bytes"].as_u64().unwrap())
        .collect()
}

fn has_throttles(cluster: &Cluster) -> bool {
    cluster.wait_for_metadata();
    ["topic orders", "broker 1", "broker 2"].iter().any(|entity| {
        let settings = cluster.janus_json(&format!("config get {entity}")).to_string();
        let settings: Vec<serde_json::Value> = serde_json::from_str(&settings).unwrap();
        settings.iter().any(|it| {
            it["key"].as_str().unwrap().contains("throttled") && it["source"] != "default"
        })
    })
}

#[test]
fn a_throttled_move_can_be_cancelled_or_resumed_and_leaves_no_throttle() {
    with_cluster(&[], |cluster| {
        cluster.janus_json("topics create orders --partitions 2 --replication-factor 1");
        cluster.janus_json("topics move orders --to 1");
        (0..2).for_each(|partition| fill_partition(cluster, "orders", partition, 3000));
        let start_slow_move = || {
            let command = cluster.janus("topics move orders --to 2 --throttle 1kB").start();
            eventually("the move starts", || {
                (replicas(cluster, "orders") == [[2, 1]; 2]).then_some(())
            });
            eventually("the first batch arrives", || {
                (bytes_per_broker(cluster)[1] > 0).then_some(())
            });
            command
        };
        start_slow_move().kill();
        assert!(has_throttles(cluster) && bytes_per_broker(cluster)[1] < 3_000_000);
        assert_eq!(
            cluster.janus_json("topics move --cancel")["cancelled"].as_array().unwrap().len(),
            2
        );
        assert!(!has_throttles(cluster));
        assert_eq!(replicas(cluster, "orders"), [[1]; 2]);

        cluster.janus_json("topics move orders --to 2 --throttle 1kB --dry-run");
        assert!(!has_throttles(cluster), "a dry run changes nothing");
        cluster
            .janus("topics move orders --to 2 --throttle 1kB --timeout 1")
            .run()
            .expect_failure(1);
        assert_eq!(
            cluster.janus_json("topics move orders --to 2 --throttle 1GB")["moved"]
                .as_array()
                .unwrap()
                .len(),
            2
        );
        assert!(!has_throttles(cluster));
        assert_eq!(replicas(cluster, "orders"), [[2]; 2]);

        // Add an empty partition, whose reassignment completes despite the throttle. The other
        // partitions' reassignments are cancelled below.
        cluster.janus_json("topics alter orders --partitions 3");
        cluster.janus_json("topics move orders:2 --to 2,1");
        let command = cluster.janus("topics move orders --to 1 --throttle 1kB").start();
        eventually("the new partition is no longer throttled", || {
            let lists = cluster.janus_json("config get topic orders").to_string();
            (lists.contains("1:1") && !lists.contains("2:1")).then_some(())
        });
        drop(command);
        cluster.janus_json("topics move --cancel");
        assert!(!has_throttles(cluster));
    });
}

#[test]
fn a_cordoned_broker_gets_no_replicas_and_a_new_one_gets_its_share_of_bytes() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("orders", 12, &[]);
        (0..12).for_each(|partition| {
            fill_partition(cluster, "orders", partition, 50 * (partition + 1))
        });
        cluster.janus_json("brokers add");
        cluster.janus_json("brokers cordon 4");
        cluster.create_topic("empty", 24, &[]);
        assert!(replicas(cluster, "empty").iter().all(|it| !it.contains(&4)));
        let rejected = cluster.janus("topics move orders --to 4,1,2").run().expect_failure(1);
        assert!(rejected.contains("cordoned"), "{rejected}");
        cluster.janus_json("topics move --balance");
        assert_eq!(bytes_per_broker(cluster)[3], 0);

        cluster.janus_json("brokers uncordon 4");
        cluster.janus_json("topics move --balance");
        cluster.wait_for_metadata();
        let sizes = bytes_per_broker(cluster);
        assert!(sizes.iter().max().unwrap() * 10 <= sizes.iter().min().unwrap() * 11, "{sizes:?}");
        assert_eq!(replicas(cluster, "orders").iter().filter(|it| it.contains(&4)).count(), 9);
        assert_eq!(cluster.janus_json("topics move --balance --dry-run")["moved"], json!([]));

        let warning = |to| cluster.janus("topics move orders --dry-run --to").split_args(to).run();
        assert!(warning("1").assert_success().stderr.contains("lowers the replication factor"));
        assert!(!warning("1,2,3").assert_success().stderr.contains("replication factor"));
    });
}

#[test]
fn a_cluster_starts_while_cordons_leave_too_few_brokers_for_a_topic() {
    with_cluster(&[], |cluster| {
        cluster.janus_json("brokers cordon 3");
        cluster.janus("down").run_successfully();
        cluster.janus("up --detach").run_successfully();
    });
}

#[test]
fn balancing_counts_the_rack_of_a_broker_that_is_cordoned_or_down() {
    with_cluster(&["--brokers 4"], |cluster| {
        for (id, rack) in (1..).zip(["a", "b", "c", "c"]) {
            let path = cluster.data_dir().join(format!("broker-{id}/server.properties"));
            let text = std::fs::read_to_string(&path).unwrap();
            std::fs::write(&path, format!("{text}\nbroker.rack={rack}\n")).unwrap();
            cluster.janus_json(&format!("restart broker {id}"));
        }
        cluster.create_topic("orders", 6, &[]);
        cluster.janus_json("topics move orders --to 1,2,3");
        for command in ["brokers cordon 3", "stop broker 3"] {
            cluster.janus_json(command);
            cluster.wait_for_metadata();
            cluster.janus_json("topics move --balance");
            let drain = cluster.janus("brokers drain 1 --dry-run").run().assert_success();
            assert!(drain.stderr.contains("6 partitions in fewer racks"), "{drain}");
            assert!(replicas(cluster, "orders").iter().all(|it| !it.contains(&4)), "{command}");
        }
    });
}

#[test]
#[ignore = "timed"]
fn timed_each_throttle_keeps_a_move_within_15_percent_of_its_rate() {
    const RATE: f64 = 8e6;
    with_cluster(&[], |cluster| {
        cluster.janus_json("topics create orders --partitions 8 --replication-factor 1");
        cluster.janus_json("topics move orders --to 1");
        (0..8).for_each(|partition| fill_partition(cluster, "orders", partition, 8000));
        let size = bytes_per_broker(cluster)[0] as f64;
        let measure = |name: &str, command: &str| {
            let start = Instant::now();
            cluster.janus_json(command);
            let ratio = size / start.elapsed().as_secs_f64() / RATE;
            print_uncaptured(format!("  {name}: {ratio:.3} of the rate"));
            assert!((0.85..=1.15).contains(&ratio), "{name}: {ratio}");
        };
        measure("--throttle", &format!("topics move orders --to 2 --throttle {RATE}"));
        for (side, target) in [("leader", 3), ("follower", 1)] {
            let rate = format!("{side}.replication.throttled.rate");
            cluster.janus_json(&format!("config set broker default {rate}={RATE}"));
            cluster.janus_json(&format!(
                "config set topic orders {side}.replication.throttled.replicas=*"
            ));
            measure(side, &format!("topics move orders --to {target}"));
            cluster.janus_json(&format!("config unset broker default {rate}"));
        }
    });
}
