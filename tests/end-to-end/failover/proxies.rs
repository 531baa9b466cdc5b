//! `janus.peer.address.map` routes only the traffic between two brokers through a proxy.

use std::fs;
use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tests::{Cluster, SHORT_TIMEOUTS, eventually, with_cluster};

/// Forwards connections until it is disconnected.
struct Proxy {
    port: u16,
    bytes: Arc<AtomicU64>,
    /// The sockets of all proxied connections. `None` once the proxy is disconnected.
    open: Arc<Mutex<Option<Vec<TcpStream>>>>,
}

impl Proxy {
    fn to(target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let (bytes, open) = (Arc::<AtomicU64>::default(), Arc::new(Mutex::new(Some(Vec::new()))));
        let (counted, connections) = (bytes.clone(), open.clone());
        std::thread::spawn(move || {
            for near in listener.incoming().map_while(Result::ok) {
                let Ok(far) = TcpStream::connect(&target) else { continue };
                let ends = [near.try_clone().unwrap(), far.try_clone().unwrap()];
                match connections.lock().unwrap().as_mut() {
                    Some(connections) => connections.extend(ends),
                    None => return,
                }
                spawn_byte_copier(
                    near.try_clone().unwrap(),
                    far.try_clone().unwrap(),
                    counted.clone(),
                );
                spawn_byte_copier(far, near, counted.clone());
            }
        });
        Self { port, bytes, open }
    }

    fn disconnect(&self) {
        for end in self.open.lock().unwrap().take().into_iter().flatten() {
            // Ignore errors: the peer may have closed the connection.
            let _ = end.shutdown(Shutdown::Both);
        }
    }
}

fn spawn_byte_copier(mut from: TcpStream, mut to: TcpStream, bytes: Arc<AtomicU64>) {
    std::thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = io::Read::read(&mut from, &mut buffer) {
            bytes.fetch_add(length as u64, Ordering::Relaxed);
            if io::Write::write_all(&mut to, &buffer[..length]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// In-sync replicas of every partition that `leader` leads.
fn isrs_led_by(cluster: &Cluster, leader: i64) -> Vec<Vec<i64>> {
    let description = cluster.janus_json("topics describe numbers");
    let partitions = description[0]["partitions"].as_array().unwrap();
    let led = partitions.iter().filter(|it| it["leader"] == leader);
    led.map(|it| it["isr"].as_array().unwrap().iter().map(|id| id.as_i64().unwrap()).collect())
        .collect()
}

#[test]
fn a_disconnected_proxy_between_two_brokers_affects_only_those_two() {
    with_cluster(&[SHORT_TIMEOUTS, "replica.lag.time.max.ms=2000"], |cluster| {
        cluster.create_topic("numbers", 6, &[]);
        let properties = |broker: i64| {
            cluster.data_dir().join(format!("broker-{broker}")).join("server.properties")
        };
        let of_one = fs::read_to_string(properties(1)).unwrap();
        let (_, replication) = of_one.split_once("REPLICATION://").unwrap();
        let proxy = Proxy::to(replication.lines().next().unwrap().to_owned());
        let map = format!("\njanus.peer.address.map=1=127.0.0.1:{}\n", proxy.port);
        let of_two = fs::read_to_string(properties(2)).unwrap();
        fs::write(properties(2), of_two + &map).unwrap();
        cluster.janus_json("restart broker 2");
        cluster.wait_until_in_sync();
        eventually("every broker leads", || {
            [1, 3].iter().all(|leader| !isrs_led_by(cluster, *leader).is_empty()).then_some(())
        });

        let before = proxy.bytes.load(Ordering::Relaxed);
        let numbers: String = (0..10_000).map(|number| format!("{number}\n")).collect();
        let led_by_one =
            (0..6).find(|partition| cluster.wait_for_leader("numbers", *partition) == 1).unwrap();
        let words = format!("-P -t numbers -p {led_by_one} -X acks=all");
        let produce = || cluster.kcat(&words).input(&*numbers).run_successfully();
        produce();
        assert!(
            proxy.bytes.load(Ordering::Relaxed) > before + 10_000,
            "broker 2 follows through it"
        );

        proxy.disconnect();
        produce();
        eventually("broker 1 misses broker 2", || {
            isrs_led_by(cluster, 1).iter().any(|isr| !isr.contains(&2)).then_some(())
        });
        assert!(isrs_led_by(cluster, 3).iter().all(|isr| isr.contains(&2)), "broker 3 does not");
        assert_eq!(cluster.status()["brokers"][1]["state"], "running");
    });
}
