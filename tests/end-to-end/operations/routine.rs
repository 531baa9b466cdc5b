//! Routine cluster operations with `janus` alone, with a status check after each step.

use serde_json::{Value, json};
use tests::{Cluster, eventually, with_cluster};

fn broker_ids(status: &Value) -> Vec<i64> {
    let brokers = status["brokers"].as_array().unwrap();
    brokers.iter().map(|broker| broker["id"].as_i64().unwrap()).collect()
}

/// How many replicas a broker holds.
fn replica_count(status: &Value, id: i64) -> &Value {
    let brokers = status["brokers"].as_array().unwrap();
    &brokers.iter().find(|broker| broker["id"] == id).unwrap()["replicas"]
}

fn wait_until_healthy(cluster: &Cluster) -> Value {
    cluster.wait_for_status("all is well", |status| status["health"] == "healthy")
}

/// Waits for a status with a problem that starts with `begin`.
fn wait_for_problem(cluster: &Cluster, begin: &str) -> Value {
    cluster.wait_for_status(begin, |status| {
        let problems = status["problems"].as_array().unwrap().iter();
        problems.filter_map(Value::as_str).any(|problem| problem.starts_with(begin))
    })
}

#[test]
fn routine_operations_work_in_sequence() {
    with_cluster(&[], |cluster| {
        cluster.janus_json("topics create orders --partitions 4");
        cluster.janus("produce orders").input("a\nb\nc\n").run_successfully();
        cluster.janus("consume orders --group billing --from-beginning --max 3").run_successfully();
        assert_eq!(broker_ids(&wait_until_healthy(cluster)), [1, 2, 3]);

        assert_eq!(cluster.janus_json("brokers add")["id"], 4);
        let status = wait_until_healthy(cluster);
        assert_eq!((broker_ids(&status), replica_count(&status, 4)), (vec![1, 2, 3, 4], &json!(0)));

        cluster.janus_json("topics move orders --to 4,2,3");
        let status = wait_until_healthy(cluster);
        assert_eq!(replica_count(&status, 4), 4);
        let topic = &cluster.janus_json("topics describe orders")[0];
        for partition in topic["partitions"].as_array().unwrap() {
            assert_eq!(partition["leader"], partition["replicas"][0], "{partition}");
            assert!(!partition["replicas"].as_array().unwrap().contains(&json!(1)), "{partition}");
        }

        // Expect the removal to fail: broker 1 still has replicas of `__consumer_offsets`.
        let refused = cluster.janus("brokers remove 1").run().expect_failure(1);
        assert!(refused.contains("janus brokers drain 1"), "{refused}");
        let mistyped = cluster.janus("brokers drain 11").run().expect_failure(1);
        assert!(mistyped.contains("broker 11 does not exist"), "{mistyped}");
        cluster.janus_json("brokers drain 1");
        assert_eq!(cluster.janus_json("brokers drain 1")["moved"], 0);
        assert_eq!(replica_count(&wait_until_healthy(cluster), 1), 0);
        cluster.janus_json("brokers remove 1");
        assert_eq!(broker_ids(&wait_until_healthy(cluster)), [2, 3, 4]);

        assert_eq!(cluster.janus_json("groups describe billing")["lag"], 0);
        cluster.janus_json("groups reset-offsets billing --topic orders --to -1h --execute");
        assert_eq!(cluster.janus_json("groups describe billing")["lag"], 3);

        cluster.kill("broker 2");
        // Poll, because the broker is reported as down before its partitions have new leaders.
        eventually("the cluster is only degraded", || {
            let status = wait_for_problem(cluster, "broker 2 is down; `janus start broker 2`");
            (status["health"] == "degraded" && status["offline"] == 0).then_some(())
        });
        cluster.kill("broker 3");
        let status = wait_for_problem(cluster, "54 partitions have fewer in-sync replicas");
        assert_eq!(status["health"], "failing");
        let refused =
            cluster.janus("produce orders --timeout 4").input("d\n").run().expect_failure(1);
        assert!(
            refused.contains("has 1 in-sync replica, but min.insync.replicas is 2"),
            "{refused}"
        );
        cluster.janus_json("start all");
        wait_until_healthy(cluster);

        cluster.janus_json("down");
        let status = cluster.status();
        assert_eq!(
            status["problems"],
            json!(["no server is running; start the cluster with `janus up --detach`"])
        );
        assert_eq!((&status["health"], &status["topics"]), (&json!("failing"), &Value::Null));
    });
}
