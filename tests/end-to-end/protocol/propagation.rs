//! Tests that an admin command sees the result of the previous command, whichever broker it
//! connects to.

use std::fs;
use std::time::Duration;

use fault_injection::{LinkFaults, Network};
use serde_json::{Value, json};
use tests::{Cluster, with_cluster};

const LAGGING: i64 = 3;

/// Configures a broker to reach the controllers through proxies.
async fn proxy_controller_connections(network: &Network<i64>, cluster: &Cluster) {
    let path = cluster.data_dir().join(format!("broker-{LAGGING}/server.properties"));
    let mut text = fs::read_to_string(&path).unwrap();
    let key = "controller.quorum.bootstrap.servers=";
    let controllers = text.lines().find_map(|line| line.strip_prefix(key)).unwrap().to_owned();
    let mut map = Vec::new();
    for (id, address) in (101..).zip(controllers.split(',')) {
        let port = network.start_proxy(&LAGGING, &id, address.parse().unwrap()).await.unwrap();
        text = text.replace(address, &format!("127.0.0.1:{port}"));
        map.push(format!("{id}=127.0.0.1:{port}"));
    }
    fs::write(path, format!("{text}\njanus.peer.address.map={}\n", map.join(","))).unwrap();
}

#[test]
fn changes_to_topics_return_once_a_lagging_broker_has_them() {
    // Create the proxies outside the cluster's scope, because the cluster needs them for its
    // graceful shutdown.
    let (runtime, network) = (tokio::runtime::Runtime::new().unwrap(), Network::default());
    with_cluster(&[], |cluster| {
        runtime.block_on(proxy_controller_connections(&network, cluster));
        cluster.janus_json(&format!("restart broker {LAGGING}"));
        let delay = LinkFaults { delay: Duration::from_millis(400), ..LinkFaults::default() };
        (101..=103).for_each(|controller| network.set_faults(&controller, &LAGGING, delay));

        let brokers: Vec<&str> = cluster.bootstrap.split(',').collect();
        let replicas_after = |command: &str| -> Value {
            cluster.janus_json(&format!("{command} --bootstrap {}", brokers[0]));
            let topics = cluster.janus_json(&format!("topics describe --bootstrap {}", brokers[2]));
            let partitions = topics[0]["partitions"].as_array().into_iter().flatten();
            partitions.map(|it| it["replicas"].clone()).collect()
        };
        let count_after = |command| replicas_after(command).as_array().unwrap().len();
        assert_eq!(count_after("topics create orders --partitions 1 --replication-factor 1"), 1);
        assert_eq!(count_after("topics alter orders --partitions 2"), 2);
        assert_eq!(replicas_after("topics move orders --to 1"), json!([[1], [1]]));
        cluster.janus_json("brokers cordon 3");
        assert_eq!(replicas_after("brokers drain 1"), json!([[2], [2]]));

        // Pause a broker, to check that admin commands do not wait for an unresponsive one.
        cluster.janus_json("pause broker 2");
        cluster.janus_json(&format!("topics delete orders --yes --bootstrap {}", brokers[0]));
        assert_eq!(
            cluster.janus_json(&format!("topics list --bootstrap {}", brokers[2])),
            json!([])
        );
        cluster.janus_json("resume broker 2");
        network.heal();
    });
}
