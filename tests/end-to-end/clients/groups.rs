//! Tests that consumer groups survive the failure of their coordinators, their members and the
//! whole cluster.

use std::time::Instant;

use serde_json::Value;
use tests::{BackgroundProcess, Cluster, eventually, print_uncaptured, with_cluster};

fn numbered_lines(from: usize, to: usize) -> String {
    (from..to).map(|number| format!("{number}\n")).collect()
}

fn produce(cluster: &Cluster, partition: i32, from: usize, to: usize) {
    let words = format!("-P -t orders -p {partition} -X acks=all -X enable.idempotence=true");
    cluster.kcat(&words).input(numbered_lines(from, to)).run_successfully();
}

fn wait_for_commit(reader: &mut BackgroundProcess, partition: i32, offset: usize) {
    let line = format!("committed {partition} {offset}");
    reader.wait_for_line(&line, |it| it == line);
}

/// The values that a reader printed so far.
fn consumed_values(said: &str) -> Vec<usize> {
    let values = said.lines().filter_map(|line| line.strip_prefix("read ")?.split(' ').nth(2));
    values.map(|value| value.parse().unwrap()).collect()
}

fn describe(cluster: &Cluster, group: &str) -> Value {
    cluster.janus_json(&format!("groups describe {group}"))
}

#[test]
fn a_group_continues_when_its_coordinator_is_killed() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("orders", 1, &[]);
        produce(cluster, 0, 0, 50);
        let mut first = cluster.python("reader.py", "orders billing").start();
        wait_for_commit(&mut first, 0, 50);
        let coordinator = describe(cluster, "billing")["coordinator"].as_i64().unwrap();
        let begin = Instant::now();
        assert_eq!(cluster.kill(&format!("broker {coordinator}")), coordinator);
        produce(cluster, 0, 50, 100);
        wait_for_commit(&mut first, 0, 100);
        print_uncaptured(format!(
            "  a commit after the coordinator's death: {} ms",
            begin.elapsed().as_millis()
        ));
        let after = describe(cluster, "billing");
        assert_ne!(after["coordinator"], coordinator);
        assert_eq!(after["offsets"][0]["committed"], 100);
        let read = consumed_values(&first.output_so_far());
        assert_eq!(read, (0..100).collect::<Vec<_>>(), "{}", first.output_so_far());

        // Kill the consumer, so that it sends no LeaveGroup. The next consumer takes over after the
        // session timeout.
        first.kill();
        produce(cluster, 0, 100, 120);
        let mut second = cluster.python("reader.py", "orders billing").start();
        wait_for_commit(&mut second, 0, 120);
        assert_eq!(consumed_values(&second.output_so_far()), (100..120).collect::<Vec<_>>());
        cluster.janus_json(&format!("start broker {coordinator}"));
        cluster.wait_until_in_sync();
        second.terminate();
        assert!(second.close_stdin_and_wait().0.success());
    });
}

pub(crate) fn a_static_member_comes_back_without_a_rebalance(cluster: &Cluster) {
    cluster.create_topic("orders", 2, &[]);
    let start =
        |instance: &str| cluster.python("reader.py", &format!("orders fixed {instance}")).start();
    let mut one = start("one");
    one.wait_for_line("an assignment", |line| line == "assigned 0,1");
    let mut two = start("two");
    let of_two = two.wait_for_line("an assignment", |line| line.starts_with("assigned "));
    one.wait_for_line("a smaller assignment", |line| line == "assigned 0" || line == "assigned 1");

    // Restart a static member. It exits without LeaveGroup, and must get the same assignment when
    // it rejoins within its session timeout.
    two.terminate();
    assert!(two.close_stdin_and_wait().0.success());
    let mut two = start("two");
    assert_eq!(two.wait_for_line("an assignment", |line| line.starts_with("assigned ")), of_two);
    let partition = of_two.trim_start_matches("assigned ").parse().unwrap();
    produce(cluster, partition, 0, 10);
    produce(cluster, 1 - partition, 10, 20);
    wait_for_commit(&mut two, partition, 10);
    wait_for_commit(&mut one, 1 - partition, 10);
    let assignments = one.output_so_far().matches("assigned").count();
    assert_eq!(assignments, 2, "the other member saw a rebalance:\n{}", one.output_so_far());

    let members = cluster
        .kafka_tool("kafka-consumer-groups", "--describe --group fixed --members --verbose")
        .run_successfully();
    for instance in ["one", "two"] {
        assert!(members.split_whitespace().any(|word| word == instance), "{members}");
    }
    let refused = cluster.janus("groups delete fixed").run().expect_failure(1);
    assert!(refused.contains("NON_EMPTY_GROUP") || refused.contains("members"), "{refused}");
}

#[test]
#[ignore = "slow"]
fn soak_offsets_survive_a_full_restart_and_are_deleted_with_their_group() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("orders", 2, &[]);
        produce(cluster, 0, 0, 30);
        produce(cluster, 1, 30, 50);
        let mut reader = cluster.python("reader.py", "orders billing").start();
        wait_for_commit(&mut reader, 0, 30);
        // Wait for zero lag instead of for the second partition's commit message, which the
        // previous wait may have consumed already.
        eventually("everything is committed", || {
            (describe(cluster, "billing")["lag"] == 0).then_some(())
        });
        reader.terminate();
        assert!(reader.close_stdin_and_wait().0.success());

        cluster.janus_json("down");
        cluster.janus_json("up --detach");
        let after = describe(cluster, "billing");
        let committed: Vec<i64> = after["offsets"]
            .as_array()
            .unwrap()
            .iter()
            .map(|offset| offset["committed"].as_i64().unwrap())
            .collect();
        assert_eq!(committed, [30, 20], "{after}");
        assert_eq!(after["state"], "Empty");

        cluster.janus_json("groups delete billing");
        assert_eq!(cluster.janus_json("groups list"), serde_json::json!([]));
        cluster.janus_json("restart all");
        cluster.wait_until_in_sync();
        assert_eq!(
            cluster.janus_json("groups list"),
            serde_json::json!([]),
            "a deleted group is back"
        );
    });
}
