//! Subscriptions, pushes and the metrics page, through the crate's public interface.

use bytes::Bytes;
use client_metrics::otlp::*;
use client_metrics::{
    ClientIdentity, PushError, Reports, Selection, Subscriptions, decode, write_series,
};
use prost::Message;
use records::Codec;
use telemetry::MetricsPage;
use uuid::Uuid;

fn client(instance: u128, client_id: &str) -> ClientIdentity<'_> {
    ClientIdentity {
        instance_id: Uuid::from_u128(instance),
        client_id,
        software_name: "apache-kafka-java",
        software_version: "4.4.0",
        address: "10.0.0.7:5000".parse().unwrap(),
    }
}

fn subscriptions(all: &[[&str; 3]]) -> Subscriptions {
    let mut subscriptions = Subscriptions::default();
    for values in all {
        let config = ["metrics", "interval.ms", "match"].into_iter().zip(values);
        subscriptions.add(&config.map(|(key, value)| (key.into(), (*value).into())).collect()).ok();
    }
    subscriptions
}

fn everything() -> Selection {
    Selection { prefixes: ["*".into()].into(), interval_ms: 10_000 }
}

fn gauge(name: &str, labels: &[(&str, &str)], value: f64) -> Metric {
    let attributes = labels.iter().map(|(key, value)| KeyValue {
        key: (*key).into(),
        value: Some(AnyValue { scalar: Some(Scalar::Text((*value).into())) }),
    });
    let point = DataPoint { value: Some(Number::Double(value)), attributes: attributes.collect() };
    Metric {
        name: name.into(),
        data: Some(Data::Gauge(Points { data_points: vec![point], ..Default::default() })),
    }
}

fn encode(metrics: Vec<Metric>) -> Bytes {
    let resource = ResourceMetrics { scope_metrics: vec![ScopeMetrics { metrics }] };
    MetricsData { resource_metrics: vec![resource] }.encode_to_vec().into()
}

fn push(reports: &mut Reports, client: &ClientIdentity<'_>, metrics: Vec<Metric>, now_ms: i64) {
    let decoded = decode(&encode(metrics), 0, 1 << 20, &everything()).unwrap();
    reports.store(client, &everything(), decoded, false, now_ms);
}

fn page(reports: &mut Reports, now_ms: i64) -> String {
    let mut page = MetricsPage::default();
    write_series(&reports.current(now_ms), &mut page);
    page.finish()
}

#[test]
fn a_client_gets_the_union_of_the_subscriptions_that_match_it_whole() {
    let all = subscriptions(&[
        ["a., b.", "20000", "client_id=shop-.*"],
        ["c.", "5000", r"client_id=shop-1, client_source_address=10\.0\..*"],
        ["*", "100", "client_id=("],
        ["*", "100", "client_id=a)|(.*"],
        ["*", "100", "host=.*"],
        ["*", "9000", "client_software_name=apache-kafka-java,client_id=all"],
    ]);
    let select = |id| {
        let Selection { prefixes, interval_ms } = all.select(&client(5, id));
        (Vec::from_iter(prefixes).join(" "), interval_ms)
    };
    assert_eq!(select("shop-1"), ("a. b. c.".into(), 5_000));
    assert_eq!(select("shop-12"), ("a. b.".into(), 20_000));
    assert_eq!(select("all"), ("*".into(), 9_000));
    assert_eq!(select("my-shop-1"), (String::new(), 300_000));
}

#[test]
fn no_text_of_a_client_breaks_the_page() {
    let mut reports = Reports::new(1 << 20);
    let sum = |name: &str| {
        let data_points =
            vec![DataPoint { value: Some(Number::Integer(7)), attributes: Vec::new() }];
        let sum = Points { data_points, aggregation_temporality: CUMULATIVE, is_monotonic: true };
        Metric { name: name.into(), data: Some(Data::Sum(sum)) }
    };
    let metrics = vec![
        gauge("a.b", &[("__name__", "x\"\n\0"), ("9 z", "1"), ("client.id", "forged")], 1.5),
        gauge("lag", &[], 1e300),
        gauge("lag", &[("topic", "")], 2.0),
        gauge("a-b} 1\n", &[], f64::NAN),
        gauge("twice", &[("a.b", "1"), ("a-b", "2")], 1.0),
        gauge("", &[], 1.0),
        gauge(&"x".repeat(201), &[], 1.0),
        Metric { name: "histogram".into(), data: None },
        sum("sent"),
    ];
    push(&mut reports, &client(2, "a\"b"), metrics, 0);
    push(&mut reports, &client(3, ""), vec![gauge("sent.total", &[], 8.0)], 0);
    let text = page(&mut reports, 0).replace("AAAAAAAAAAAAAAAAAAAA", "");
    assert_eq!(
        Vec::from_iter(text.lines().filter(|it| !it.starts_with("# HELP"))),
        [
            "# TYPE clients_a_b gauge",
            r#"clients_a_b{client_id="a\"b",client_instance_id="Ag",name__="x\"??",z="1"} 1.5"#,
            "# TYPE clients_lag gauge",
            r#"clients_lag{client_id="a\"b",client_instance_id="Ag"} 1e300"#,
            "# TYPE clients_sent_total counter",
            r#"clients_sent_total{client_id="a\"b",client_instance_id="Ag"} 7.0"#,
            r#"clients_sent_total{client_id="",client_instance_id="Aw"} 8.0"#,
        ]
    );
    assert_eq!(reports.dropped_series(), 5);
}

#[test]
fn a_push_is_limited_before_and_after_decompression() {
    let metrics = encode(vec![gauge("lag", &[], 1.0); 100]);
    for codec in Codec::ALL {
        let (compressed, id) = (records::compress(codec, &metrics), codec.id().cast_signed());
        assert_eq!(decode(&compressed, id, metrics.len(), &everything()).unwrap().series.len(), 1);
        assert_eq!(
            decode(&compressed, id, metrics.len() - 1, &everything()),
            Err(PushError::TooLarge)
        );
        assert_eq!(
            decode(&vec![255; 40].into(), id, 1 << 20, &everything()).map_err(|_| ()),
            Err(())
        );
    }
    assert_eq!(decode(&metrics, 5, 1 << 20, &everything()), Err(PushError::UnknownCompression));
    assert_eq!(
        decode(&metrics.slice(..50), 0, 1 << 20, &everything()),
        Err(PushError::Undecodable)
    );
    let others = Selection { prefixes: ["other".into()].into(), ..everything() };
    assert_eq!(decode(&metrics, 0, 1 << 20, &others).unwrap().dropped, 100);
}

#[test]
fn a_push_needs_the_current_subscription_and_waits_for_its_interval() {
    let (mut reports, shop, selection) = (Reports::new(1 << 20), client(2, "shop"), everything());
    let (instance, id) = (shop.instance_id, selection.id(shop.instance_id));
    assert_eq!(reports.admit(Uuid::nil(), (&selection, id), false, 0), Err(PushError::ReservedId));
    assert_eq!(
        reports.admit(instance, (&selection, id ^ 1), false, 0),
        Err(PushError::UnknownSubscription)
    );
    push(&mut reports, &shop, Vec::new(), 0);
    assert_eq!(
        reports.admit(instance, (&selection, id), false, 5_000),
        Err(PushError::TooFrequent)
    );
    assert_eq!(reports.admit(instance, (&selection, id), false, 10_000), Ok(()));
    assert_eq!(reports.admit(instance, (&selection, id), true, 1), Ok(()));
    reports.store(&shop, &selection, Default::default(), true, 1);
    assert_eq!(
        reports.admit(instance, (&selection, id), false, 20_000),
        Err(PushError::Terminated)
    );
}

#[test]
fn reports_stay_within_the_memory_limit_and_expire() {
    const LIMIT: usize = 100_000;
    let mut reports = Reports::new(LIMIT);
    let metrics =
        || Vec::from_iter((0..20).map(|it| gauge(&format!("metric.{it}"), &[("topic", "t")], 1.0)));
    for instance in 2..1_000 {
        push(&mut reports, &client(instance, "shop"), metrics(), 0);
    }
    assert!(reports.bytes() <= LIMIT && page(&mut reports, 0).len() <= LIMIT);
    assert!(reports.dropped_series() > 19_000);
    push(&mut reports, &client(2, "shop"), metrics(), 30_000);
    assert_eq!(reports.current(60_000)[0].series.len(), 20);
    assert_eq!(
        (reports.current(60_000).len(), reports.current(90_000).len(), reports.bytes()),
        (1, 0, 0)
    );
    let nothing = Selection { prefixes: [].into(), ..everything() };
    reports.store(&client(2, "shop"), &nothing, Default::default(), false, 90_000);
    assert_eq!(reports.bytes(), 0, "a client without a subscription leaves no state");
}

#[test]
fn a_long_client_id_is_cut() {
    let mut reports = Reports::new(1 << 20);
    push(&mut reports, &client(5, &"€".repeat(1_000)), vec![gauge("a", &[], 1.0)], 0);
    assert!(page(&mut reports, 0).contains(&format!("client_id=\"{}\"", "€".repeat(170))));
}
