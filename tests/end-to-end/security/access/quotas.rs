//! Tests that each quota type throttles clients, even those that ignore the throttle time in
//! responses.

use std::io::Write;
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use kafka::ErrorCode;
use kafka::messages::create_topics::CreatableTopic;
use kafka::messages::{CreateTopicsRequest, MetadataRequest};
use tests::{print_uncaptured, with_cluster};

use super::{FETCH_VERSION, SMALL, connect, fetch_request};
use crate::failover::zombies::{read_produce_error, single_record_request};
use crate::support::wire::call;

fn create_topic(
    stream: &mut TcpStream,
    name: &str,
    num_partitions: i32,
    version: i16,
) -> (ErrorCode, i32) {
    let topics = vec![CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: 1,
        ..Default::default()
    }];
    let response = call(stream, &CreateTopicsRequest { topics, ..Default::default() }, version);
    (response.topics[0].error_code.into(), response.throttle_time_ms)
}

#[test]
fn every_quota_throttles() {
    with_cluster(&[SMALL], |cluster| {
        let new = || connect(cluster);
        cluster.janus_json("quotas set --default-user controller_mutation_rate=0.01 producer_byte_rate=10 consumer_byte_rate=10");
        assert_eq!(
            create_topic(&mut new(), "not valid", 2, 7),
            (ErrorCode::InvalidTopicException, 0)
        );
        assert_eq!(create_topic(&mut new(), "orders", 2, 7), (ErrorCode::None, 0));
        assert!(matches!(
            create_topic(&mut new(), "prices", 2, 7),
            (ErrorCode::ThrottlingQuotaExceeded, 1..)
        ));
        assert!(matches!(create_topic(&mut new(), "prices", 2, 5), (ErrorCode::None, 1..)));

        let (producer, record) = (&mut new(), single_record_request("orders", &[0; 5000]));
        producer.write_all(&record.repeat(2)).unwrap();
        assert_eq!(read_produce_error(producer), ErrorCode::None);
        let fetched = call(&mut new(), &fetch_request("orders"), FETCH_VERSION);
        assert_eq!(
            fetched.responses[0].partitions[0].high_watermark, 1,
            "the second request is held back"
        );
        assert!(fetched.throttle_time_ms > 0);

        cluster.janus_json("quotas unset --default-user consumer_byte_rate");
        assert_eq!(call(&mut new(), &fetch_request("orders"), FETCH_VERSION).throttle_time_ms, 0);
        cluster.janus_json("quotas set --user ANONYMOUS request_percentage=0.00001");
        assert!(call(&mut new(), &MetadataRequest::default(), 12).throttle_time_ms > 0);
    });
}

#[test]
#[ignore = "timed"]
fn timed_quotas_hold_within_ten_percent_over_thirty_seconds() {
    const TIME: Duration = Duration::from_secs(30);
    type Work<'a> = &'a (dyn Fn(&mut TcpStream) -> usize + Sync);
    with_cluster(&[SMALL, "controller.quota.window.num=1"], |cluster| {
        cluster.janus_json("topics create orders");
        cluster.janus_json("quotas set --default-user producer_byte_rate=1000000 consumer_byte_rate=2000000 controller_mutation_rate=4");
        let record = single_record_request("orders", &[0; 50_000]);
        let produce: Work<'_> = &|stream| {
            stream.write_all(&record).unwrap();
            assert_eq!(read_produce_error(stream), ErrorCode::None);
            record.len()
        };
        let consume: Work<'_> = &|stream| {
            let response = call(stream, &fetch_request("orders"), FETCH_VERSION);
            response.responses[0].partitions[0].records.as_ref().unwrap().len()
        };
        let mutate: Work<'_> = &|stream| {
            (create_topic(stream, &metadata::Uuid::new_v4().to_string(), 1, 7).0 == ErrorCode::None)
                .into()
        };
        let started = Instant::now();
        thread::scope(|scope| {
            let quotas =
                [("produce", 1e6, produce), ("consume", 2e6, consume), ("mutations", 4.0, mutate)];
            let running = quotas.map(|(name, rate, work)| {
                let run = move |mut stream: TcpStream| {
                    std::iter::repeat_with(|| work(&mut stream))
                        .take_while(|_| started.elapsed() < TIME)
                        .sum::<usize>()
                };
                (
                    name,
                    rate,
                    [connect(cluster), connect(cluster)]
                        .map(|stream| scope.spawn(move || run(stream))),
                )
            });
            for (name, rate, connections) in running {
                let total: usize = connections.into_iter().map(|it| it.join().unwrap()).sum();
                let share = total as f64 / (rate * TIME.as_secs_f64());
                print_uncaptured(format!("  {name}: {:.1} % of the quota", share * 100.0));
                assert!((0.9..=1.1).contains(&share), "{name}");
            }
        });
    });
}
