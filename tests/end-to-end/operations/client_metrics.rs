//! The metrics that Java and librdkafka push (KIP-714), on `/metrics` and on the console.

use std::net::TcpStream;

use kafka::ErrorCode;
use kafka::messages::{GetTelemetrySubscriptionsRequest, PushTelemetryRequest};
use tests::{Browser, Cluster, eventually, with_cluster};

use super::metrics::all_samples;
use crate::support::wire::call;
use crate::tools::console::{js_page_contains, start_console_with_args, wait_for_row};

const MARKUP: &str = "<img/src=x>\"";

fn subscribe(cluster: &Cluster, name: &str, config: &str) -> tests::Program {
    let words =
        format!("--alter --entity-type client-metrics --entity-name {name} --add-config {config}");
    cluster.kafka_tool("kafka-configs", &words)
}

fn wait_for_series(cluster: &Cluster, parts: &[&str], at_least: f64) {
    eventually(&parts.join(" "), || {
        let mut samples = all_samples(cluster).into_iter();
        samples.find(|(name, value)| parts.iter().all(|it| name.contains(it)) && *value >= at_least)
    });
}

#[test]
fn a_subscription_yields_the_series_of_java_and_librdkafka() {
    with_cluster(&["--brokers 1 --controllers 1", "telemetry.max.bytes=50000"], |cluster| {
        cluster.janus_json("topics create orders --partitions 1");
        let invalid = subscribe(cluster, "wrong", "match=[host=a]").run();
        assert!(invalid.to_string().contains("is not SELECTOR=PATTERN"), "{invalid}");
        let config =
            "metrics=org.apache.kafka.producer.,interval.ms=300,match=[client_id=(?!other).*]";
        subscribe(cluster, "producers", config).run_successfully();
        cluster.wait_for_metadata();

        let java = |id: &str| {
            let words = format!("--topic orders --command-property client.id={id}");
            let mut producer = cluster.kafka_tool("kafka-console-producer", &words).start();
            producer.write_stdin(b"a\nb\n");
            producer
        };
        let _producers = [java("other"), java(MARKUP)];
        let _librdkafka = cluster.python("idle_producer.py", "orders shop").start();
        let sent = "clients_org_apache_kafka_producer_record_send_total{";
        wait_for_series(cluster, &[sent, r#"client_id="<img/src=x>\"""#], 2.0);
        let connections = "clients_org_apache_kafka_producer_connection_creation_total{";
        wait_for_series(cluster, &[connections, r#"client_id="shop""#], 1.0);
        let samples = all_samples(cluster);
        assert!(samples.contains(&("janus_client_metrics_instances".into(), 2.0)));

        let (_console, url) = start_console_with_args(cluster, "--port 0");
        let browser = Browser::open(&format!("{url}#clients"));
        wait_for_row(&browser, &["shop", "1"]);
        wait_for_row(&browser, &[MARKUP, "1"]);
        browser.click("#list tbody a");
        browser.wait_for("the client", &js_page_contains(&format!("Client {MARKUP}")));
        wait_for_row(&browser, &[sent.trim_end_matches('{'), "2"]);
        assert_bad_pushes_get_kafka_s_errors(cluster);
    });
}

fn assert_bad_pushes_get_kafka_s_errors(cluster: &Cluster) {
    subscribe(cluster, "producers", "interval.ms=600000,match=[client_software_name=unknown]")
        .run_successfully();
    cluster.wait_for_metadata();
    let broker = &mut TcpStream::connect(&cluster.bootstrap).unwrap();
    let offer = call(broker, &GetTelemetrySubscriptionsRequest::default(), 0);
    assert_eq!((offer.push_interval_ms, offer.telemetry_max_bytes), (600_000, 50_000));
    let (client_instance_id, subscription_id) = (offer.client_instance_id, offer.subscription_id);
    let valid = PushTelemetryRequest { client_instance_id, subscription_id, ..Default::default() };
    let with = |compression_type, metrics| PushTelemetryRequest {
        compression_type,
        metrics,
        ..valid.clone()
    };
    for (request, expected) in [
        (PushTelemetryRequest::default(), ErrorCode::InvalidRequest),
        (
            PushTelemetryRequest { subscription_id: !subscription_id, ..valid.clone() },
            ErrorCode::UnknownSubscriptionId,
        ),
        (with(9, Default::default()), ErrorCode::UnsupportedCompressionType),
        (with(0, vec![255; 10].into()), ErrorCode::InvalidRecord),
        (
            with(4, records::compress(records::Codec::Zstd, &[0; 50_001])),
            ErrorCode::TelemetryTooLarge,
        ),
        (valid.clone(), ErrorCode::None),
        (valid.clone(), ErrorCode::ThrottlingQuotaExceeded),
    ] {
        assert_eq!(ErrorCode::from(call(broker, &request, 0).error_code), expected);
    }
}
