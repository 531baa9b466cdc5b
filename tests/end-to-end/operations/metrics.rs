//! Checks the servers' monitoring output, and that the dashboard and alerts use only metrics that
//! exist.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use tests::manual::{assert_or_update_generated, table};
use tests::{
    Cluster, FULL_ENSEMBLE, Mode, SHORT_TIMEOUTS, eventually, with_cluster, with_cluster_in,
};

const RECORDS: usize = 1_000;

/// One server's samples, by name and labels.
type Samples = BTreeMap<String, f64>;

/// `/metrics` of one server, checked line by line.
struct Scrape {
    server: String,
    samples: Samples,
    /// The declared Prometheus type of each metric family.
    types: BTreeMap<String, String>,
}

impl Scrape {
    fn parse(server: String, text: &str) -> Self {
        let samples = parse_exposition(text).unwrap_or_else(|error| panic!("{server}: {error}"));
        let types = text.lines().filter_map(|it| it.strip_prefix("# TYPE ")?.split_once(' '));
        let types = types.map(|(family, kind)| (family.to_owned(), kind.to_owned())).collect();
        Self { server, samples, types }
    }

    /// Whether a sample is a counter, or counts the observations of a summary or histogram.
    fn is_cumulative(&self, name: &str) -> bool {
        let family = name.strip_suffix("_count").or(name.strip_suffix("_bucket"));
        match self.types.get(name) {
            Some(kind) => kind == "counter",
            None => family.is_some_and(|it| self.types.contains_key(it)),
        }
    }
}

/// Sends an HTTP GET, and returns the status and the body.
fn get(endpoint: &str, path: &str) -> (u16, String) {
    tests::http(endpoint, "GET", path, &[], "")
}

/// The name and metrics endpoint of every broker and controller.
fn metrics_endpoints(cluster: &Cluster) -> Vec<(String, String)> {
    let status = cluster.status();
    let named = |kind: &str| -> Vec<(String, String)> {
        let servers = status[format!("{kind}s")].as_array().unwrap().iter();
        servers
            .map(|it| (format!("{kind} {}", it["id"]), it["metrics"].as_str().unwrap().to_owned()))
            .collect()
    };
    [named("broker"), named("controller")].concat()
}

/// The samples of all servers, from pages that Prometheus would accept.
pub(super) fn all_samples(cluster: &Cluster) -> Vec<(String, f64)> {
    scrape(cluster).into_iter().flat_map(|it| it.samples).collect()
}

fn scrape(cluster: &Cluster) -> Vec<Scrape> {
    let scraped = metrics_endpoints(cluster).into_iter().map(|(server, endpoint)| {
        let (status, text) = get(&endpoint, "/metrics");
        assert_eq!(status, 200, "{server}: {text}");
        Scrape::parse(server, &text)
    });
    scraped.collect()
}

/// Strictly parses the Prometheus exposition format 0.0.4.
fn parse_exposition(text: &str) -> Result<Samples, String> {
    let mut samples = Samples::new();
    let mut types: BTreeMap<&str, &str> = BTreeMap::new();
    let (mut family, mut kind) = ("", "");
    if !text.ends_with('\n') {
        return Err("the last line does not end".into());
    }
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            family = rest.split_once(' ').filter(|(_, help)| !help.is_empty()).ok_or(line)?.0;
            kind = "";
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, of) = rest.split_once(' ').ok_or(line)?;
            let known = ["counter", "gauge", "summary", "histogram"].contains(&of);
            if name != family || !known || types.insert(name, of).is_some() {
                return Err(format!("out of place: {line}"));
            }
            kind = of;
        } else {
            let (series, value) = line.rsplit_once(' ').ok_or(line)?;
            let value: f64 = value.parse().map_err(|_| format!("no number: {line}"))?;
            let (name, labels) =
                parse_series(series).ok_or_else(|| format!("no sample: {line}"))?;
            let suffixes: &[&str] = match kind {
                "counter" | "gauge" => &[""],
                "summary" => &["", "_sum", "_count"],
                "histogram" => &["_bucket", "_sum", "_count"],
                _ => return Err(format!("before its type: {line}")),
            };
            let ours = suffixes.iter().any(|suffix| name.strip_suffix(suffix) == Some(family));
            if !ours || (kind == "counter") != name.ends_with("_total") {
                return Err(format!("in the family {family} of {kind}s: {line}"));
            }
            let quantiles = kind == "summary" && name == family;
            if quantiles != labels.contains_key("quantile")
                || (kind == "histogram" && name.ends_with("_bucket")) != labels.contains_key("le")
            {
                return Err(format!("wrong labels: {line}"));
            }
            if samples.insert(series.to_owned(), value).is_some() {
                return Err(format!("said twice: {line}"));
            }
        }
    }
    Ok(samples)
}

/// Parses `name{label="value",...}`.
fn parse_series(series: &str) -> Option<(&str, BTreeMap<String, String>)> {
    let word = |text: &str| {
        let first = text.chars().next().is_some_and(|it| it.is_ascii_alphabetic() || it == '_');
        first && text.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
    };
    let (name, mut rest) = match series.split_once('{') {
        None => (series, ""),
        Some((name, rest)) => (name, rest.strip_suffix('}')?),
    };
    let mut labels = BTreeMap::new();
    while !rest.is_empty() {
        let (label, quoted) = rest.split_once("=\"")?;
        let mut value = String::new();
        let mut characters = quoted.char_indices();
        let end = loop {
            match characters.next()? {
                (at, '"') => break at,
                (_, '\\') => value.push(match characters.next()?.1 {
                    'n' => '\n',
                    same @ ('\\' | '"') => same,
                    _ => return None,
                }),
                (_, other) => value.push(other),
            }
        };
        if !word(label) || labels.insert(label.to_owned(), value).is_some() {
            return None;
        }
        rest = match &quoted[end + 1..] {
            "" => "",
            more => more.strip_prefix(',')?,
        };
    }
    word(name).then_some((name, labels))
}

/// Sums a metric's samples that have the `wanted` labels, over all servers.
fn sum_samples(scrapes: &[Scrape], name: &str, wanted: &[(&str, &str)]) -> f64 {
    let samples = scrapes.iter().flat_map(|scrape| &scrape.samples);
    samples
        .filter(|(series, _)| {
            let (found, labels) = parse_series(series).unwrap();
            let has =
                |(label, value): &(&str, &str)| labels.get(*label).is_some_and(|it| it == value);
            found == name && wanted.iter().all(has)
        })
        .map(|(_, value)| value)
        .sum()
}

/// The metrics that a file of `deploy/` refers to.
fn metric_names_in(file: &str) -> BTreeSet<String> {
    let text = std::fs::read_to_string(Path::new("../deploy").join(file)).unwrap();
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    let ours = |word: &&str| {
        ["kafka_", "janus_", "process_"].iter().any(|prefix| word.starts_with(prefix))
    };
    words.filter(ours).map(str::to_owned).collect()
}

#[test]
fn every_server_exports_the_metrics_that_dashboards_and_alerts_use() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("orders", 3, &[]);
        cluster.wait_until_in_sync();
        let before = scrape(cluster);
        let lines: String = (0..RECORDS).map(|number| format!("order {number}\n")).collect();
        cluster.kcat("-P -t orders -X acks=all").input(lines.as_str()).run_successfully();
        let read = cluster
            .kcat("-G billing -X auto.offset.reset=earliest -e -q orders")
            .run_successfully();
        assert_eq!(read.lines().count(), RECORDS);
        // Cause an error response.
        cluster.kcat("-C -t orders -p 0 -o 1000000 -e -X auto.offset.reset=error").run();
        cluster
            .janus("groups reset-offsets workers --share --topic orders --to 0 --execute")
            .run_successfully();
        cluster.wait_until_in_sync();
        let after = eventually("followers and groups have caught up", || {
            let scrapes = scrape(cluster);
            let replicated =
                sum_samples(&scrapes, "kafka_log_log_logendoffset", &[("topic", "orders")]);
            let read =
                sum_samples(&scrapes, "kafka_consumergroup_current_offset", &[("topic", "orders")]);
            let active = "kafka_controller_kafkacontroller_activecontrollercount";
            let is_calm = [(active, 1.0), ("janus_broker_lease_valid", 3.0), ("janus_ready", 6.0)]
                .iter()
                .all(|(name, count)| sum_samples(&scrapes, name, &[]) == *count);
            let is_read = replicated == 3.0 * RECORDS as f64 && read == RECORDS as f64;
            (is_calm && is_read).then_some(scrapes)
        });

        let orders = [("topic", "orders")];
        let traffic = |name: &str, labels: &[(&str, &str)]| {
            sum_samples(&after, &format!("kafka_server_brokertopicmetrics_{name}_total"), labels)
        };
        assert_eq!(traffic("messagesin", &orders), RECORDS as f64);
        let bytes = traffic("bytesin", &orders);
        assert!(bytes >= lines.len() as f64, "{bytes} bytes came in");
        assert!(traffic("bytesout", &orders) >= bytes, "not all was sent to the consumer");
        assert!(traffic("replicationbytesin", &[]) >= 2.0 * bytes, "followers have all of it");
        assert!(traffic("replicationbytesout", &[]) >= traffic("replicationbytesin", &[]));
        assert!(traffic("totalproducerequests", &orders) > 0.0);
        assert_eq!(traffic("failedproducerequests", &orders), 0.0);
        let requests = "kafka_network_requestmetrics";
        for api in ["Produce", "FetchConsumer", "FetchFollower", "JoinGroup", "OffsetCommit"] {
            let api = [("request", api)];
            let arrived = sum_samples(&after, &format!("{requests}_requests_total"), &api);
            let answered = sum_samples(&after, &format!("{requests}_totaltimems_count"), &api);
            assert!(arrived > 0.0 && answered > 0.0 && answered <= arrived, "{api:?}");
            let timed = sum_samples(&after, "janus_network_request_seconds_count", &api);
            assert!(timed >= answered, "{api:?}: {timed} and {answered}");
        }
        let refused = [("request", "Fetch"), ("error", "OFFSET_OUT_OF_RANGE")];
        assert!(sum_samples(&after, &format!("{requests}_errors_total"), &refused) > 0.0);

        let status = cluster.status();
        let partitions = status["partitions"].as_f64().unwrap();
        let of_controllers = |name: &str| {
            sum_samples(&after, &format!("kafka_controller_kafkacontroller_{name}"), &[])
        };
        assert_eq!(of_controllers("activecontrollercount"), 1.0);
        assert_eq!(of_controllers("activebrokercount"), 3.0);
        assert_eq!(of_controllers("fencedbrokercount"), 0.0);
        assert_eq!(of_controllers("globalpartitioncount"), partitions);
        assert_eq!(of_controllers("offlinepartitionscount"), 0.0);
        let of_replicas =
            |name: &str| sum_samples(&after, &format!("kafka_server_replicamanager_{name}"), &[]);
        assert_eq!(of_replicas("leadercount"), partitions);
        assert_eq!(of_replicas("partitioncount"), 3.0 * partitions);
        assert_eq!(of_replicas("underreplicatedpartitions"), 0.0);
        assert_eq!(of_replicas("offlinereplicacount"), 0.0);
        let groups = "kafka_coordinator_group_groupmetadatamanager_numgroups";
        assert_eq!(sum_samples(&after, groups, &[]), 2.0);
        let shared = [("protocol", "share")];
        assert_eq!(
            sum_samples(&after, "kafka_server_group_coordinator_metrics_group_count", &shared),
            1.0
        );
        assert_eq!(sum_samples(&after, "janus_ready", &[]), 6.0);
        assert_eq!(sum_samples(&after, "janus_broker_lease_valid", &[]), 3.0);
        assert_eq!(sum_samples(&after, "kafka_server_kafkaserver_brokerstate", &[]), 3.0 * 3.0);

        for (before, after) in before.iter().zip(&after) {
            check_counters_are_monotonic(before, after);
            check_histograms(after);
        }
        let shown: BTreeSet<&str> = after
            .iter()
            .flat_map(|scrape| scrape.samples.keys())
            .map(|series| series.split('{').next().unwrap())
            // Count the certificate metric as present, although it has samples only with TLS. The
            // `authentication` tests check its value.
            .chain(["janus_certificate_expiry_timestamp_seconds"])
            .collect();
        for file in ["grafana/janus.json", "prometheus/alerts.yml"] {
            let asked = metric_names_in(file);
            assert!(asked.len() > 10, "{file} asks for {asked:?}");
            let missing: Vec<&String> =
                asked.iter().filter(|name| !shown.contains(name.as_str())).collect();
            assert!(missing.is_empty(), "{file} asks for what no server shows: {missing:?}");
        }
    });
}

#[test]
fn a_client_that_is_too_old_is_counted_and_named() {
    with_cluster_in(Mode::Raft, &[], |cluster| {
        let mut socket = TcpStream::connect(cluster.bootstrap.split(',').next().unwrap()).unwrap();
        // Send the request header of ListOffsets version 0, which is not supported.
        socket.write_all(b"\0\0\0\x11\0\x02\0\0\0\0\0\x01\0\x07burrow\n").unwrap();
        assert_eq!(socket.read(&mut [0]).unwrap(), 0);
        assert_eq!(sum_samples(&scrape(cluster), "janus_unsupported_requests_total", &[]), 1.0);
        let line = r#"ListOffsets version 0 is not supported (client ID "burrow\n")"#;
        eventually("the client is logged", || {
            cluster.logs().into_iter().find(|it| it.1.contains(line))
        });
    });
}

/// Checks that the metrics reference page is up to date. It uses raft mode, which exposes every
/// metric, and sends some traffic, because labels appear only on metrics that have samples.
#[test]
fn the_metrics_reference_is_current() {
    with_cluster_in(Mode::Raft, &["group.initial.rebalance.delay.ms=0"], |cluster| {
        cluster.create_topic("orders", 1, &[]);
        cluster.kcat("-P -t orders").input("order\n").run_successfully();
        cluster.kcat("-G billing -X auto.offset.reset=earliest -e -q orders").run_successfully();
        cluster.kcat("-C -t orders -p 0 -o 1000000 -e -X auto.offset.reset=error").run();
        cluster
            .janus("groups reset-offsets workers --share --topic orders --to 0 --execute")
            .run_successfully();
        cluster.wait_until_in_sync();
        eventually("the committed offset is exported", || {
            (sum_samples(&scrape(cluster), "kafka_consumergroup_current_offset", &[]) > 0.0)
                .then_some(())
        });
        let [brokers, controllers] = ["broker", "controller"].map(|role| {
            let servers =
                metrics_endpoints(cluster).into_iter().filter(|(name, _)| name.starts_with(role));
            reference_rows(
                &servers.map(|(_, address)| get(&address, "/metrics").1).collect::<String>(),
            )
        });
        let sections = [
            ("All servers", &brokers & &controllers),
            ("Brokers", &brokers - &controllers),
            ("Controllers", &controllers - &brokers),
        ];
        let columns = ["Metric", "Type", "Labels", "Description"];
        let page = sections.map(|(title, rows)| table(title, columns, rows.into_iter())).concat();
        assert_or_update_generated("docs/reference/metrics.md", &page);
    });
}

/// The name, type, labels and help of each metric in concatenated scrapes.
fn reference_rows(text: &str) -> BTreeSet<[String; 4]> {
    let mut families: BTreeMap<[&str; 3], BTreeSet<String>> = BTreeMap::new();
    for family in text.split("# HELP ").skip(1) {
        let mut lines = family.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let (_, kind) = lines.next().unwrap().rsplit_once(' ').unwrap();
        let names = lines
            .flat_map(|it| parse_series(it.rsplit_once(' ').unwrap().0).unwrap().1.into_keys());
        let names = names.filter(|it| it != "le" && it != "quantile").map(|it| format!("`{it}`"));
        families.entry([name, kind, help]).or_default().extend(names);
    }
    families
        .into_iter()
        .map(|([name, kind, help], labels)| {
            [format!("`{name}`"), kind.into(), Vec::from_iter(labels).join(", "), help.into()]
        })
        .collect()
}

/// Counters never decrease or disappear.
fn check_counters_are_monotonic(before: &Scrape, after: &Scrape) {
    for (series, value) in &before.samples {
        let name = series.split('{').next().unwrap();
        if before.is_cumulative(name) {
            let later = after.samples.get(series);
            assert!(later >= Some(value), "{}: {series}: {value}, {later:?}", after.server);
        }
    }
}

#[test]
fn only_the_metric_type_determines_whether_a_sample_may_decrease() {
    let may_shrink = |family: &str, kind: &str, series: &str| {
        let text = |value| format!("# HELP {family} a\n# TYPE {family} {kind}\n{series} {value}\n");
        let [before, after] = [3, 2].map(|value| Scrape::parse("server".into(), &text(value)));
        std::panic::catch_unwind(|| check_counters_are_monotonic(&before, &after)).is_ok()
    };
    assert!(may_shrink("connection_count", "gauge", "connection_count"));
    assert!(may_shrink("time", "summary", "time{quantile=\"0.5\"}"));
    assert!(!may_shrink("requests_total", "counter", "requests_total"));
    assert!(!may_shrink("time", "summary", "time_count"));
    assert!(!may_shrink("time", "histogram", "time_bucket{le=\"1\"}"));
}

/// Checks that histogram buckets are cumulative, and that the last one counts all observations.
fn check_histograms(scrape: &Scrape) {
    let mut buckets: BTreeMap<String, Vec<(f64, f64)>> = BTreeMap::new();
    for (series, count) in &scrape.samples {
        let (name, mut labels) = parse_series(series).unwrap();
        if let Some(name) = name.strip_suffix("_bucket") {
            let end = labels.remove("le").unwrap().parse().unwrap();
            buckets.entry(format!("{name} {labels:?}")).or_default().push((end, *count));
        }
    }
    assert!(!buckets.is_empty(), "{} has no histogram", scrape.server);
    for (series, mut ends) in buckets {
        ends.sort_by(|a, b| a.0.total_cmp(&b.0));
        assert!(ends.is_sorted_by_key(|(_, count)| *count), "{series}: {ends:?}");
        assert_eq!(ends.last().unwrap().0, f64::INFINITY, "{series}");
    }
}

#[test]
fn a_broker_with_an_expired_lease_is_healthy_but_not_ready() {
    with_cluster(&[SHORT_TIMEOUTS, FULL_ENSEMBLE], |cluster| {
        let servers = metrics_endpoints(cluster);
        let ready = |endpoint: &str| {
            let (status, body) = get(endpoint, "/readyz");
            assert!([200, 503].contains(&status), "{status}: {body}");
            (status == 200, body)
        };
        for (server, endpoint) in &servers {
            eventually("the server is ready", || ready(endpoint).0.then_some(()));
            assert_eq!(get(endpoint, "/healthz"), (200, "ok\n".to_owned()), "{server}");
            assert_eq!(get(endpoint, "/else").0, 404, "{server}");
        }
        let status = cluster.status();
        let ensemble = status["zookeeper"]["servers"].as_array().into_iter().flatten();
        let ensemble = ensemble.map(|it| format!("zookeeper {}", it["id"]));
        let controllers = status["controllers"].as_array().unwrap().iter();
        let controllers = controllers.map(|it| format!("controller {}", it["id"]));
        let coordinators: Vec<String> = ensemble.chain(controllers).collect();
        for coordinator in &coordinators {
            cluster.janus_json(&format!("pause {coordinator}"));
        }
        let brokers = servers.iter().filter(|(server, _)| server.starts_with("broker"));
        for (server, endpoint) in brokers {
            let reason = eventually("the broker's lease runs out", || {
                let (ready, reason) = ready(endpoint);
                (!ready).then_some(reason)
            });
            assert!(reason.contains("lease has expired"), "{server}: {reason}");
            assert_eq!(get(endpoint, "/healthz").0, 200, "{server}");
            let samples = parse_exposition(&get(endpoint, "/metrics").1).unwrap();
            assert_eq!(samples["janus_broker_lease_valid"], 0.0, "{server}");
        }
        for coordinator in &coordinators {
            cluster.janus_json(&format!("resume {coordinator}"));
        }
        for (_, endpoint) in &servers {
            eventually("the server is ready again", || ready(endpoint).0.then_some(()));
        }
        cluster.wait_until_in_sync();
    });
}

#[test]
fn logs_go_to_files_of_a_bounded_size_and_number() {
    let folder = tempfile::tempdir().unwrap();
    let directory = format!("janus.log.dir={}", folder.path().join("logs").display());
    let bounds = ["janus.log.format=json", "janus.log.file.bytes=1024", "janus.log.files=3"];
    let settings = [&bounds[..], &[&directory]].concat();
    with_cluster_in(Mode::Raft, &settings, |cluster| {
        // Generate log output.
        let broker = cluster.kill("broker 1");
        cluster.janus_json(&format!("start broker {broker}"));
        cluster.wait_until_in_sync();
        cluster.janus_json("down");
        let mut files: BTreeMap<String, usize> = BTreeMap::new();
        for entry in std::fs::read_dir(folder.path().join("logs")).unwrap() {
            let path = entry.unwrap().path();
            let text = std::fs::read_to_string(&path).unwrap();
            for line in text.lines() {
                let line: serde_json::Value = serde_json::from_str(line).unwrap();
                for field in ["timestamp", "level", "logger", "message"] {
                    assert!(line[field].is_string(), "{line}");
                }
                assert_ne!(line["level"], "ERROR", "{line}");
            }
            // Allow a log file to exceed the size limit only if it holds a single line.
            assert!(text.len() <= 1024 || text.lines().count() == 1, "{}", path.display());
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            let server = name.split_once(".log").unwrap().0.to_owned();
            *files.entry(server).or_default() += 1;
        }
        let servers: Vec<&str> = files.keys().map(String::as_str).collect();
        let controllers = ["controller-101", "controller-102", "controller-103"];
        assert_eq!(servers, [&["broker-1", "broker-2", "broker-3"], &controllers[..]].concat());
        assert_eq!(files.values().max(), Some(&3), "{files:?}");
    });
}

#[test]
fn invalid_exposition_text_is_rejected() {
    let family = "# HELP a_total b\n# TYPE a_total counter\n";
    assert_eq!(
        parse_exposition(&format!("{family}a_total{{b=\"c\\\"}}\"}} 1\na_total 2\n"))
            .unwrap()
            .len(),
        2
    );
    for line in [
        "a_total{b=\"c\"} 1\na_total{b=\"c\"} 2",
        "a_total{b=c} 1",
        "a_total{b=\"c\"",
        "a_total{b=\"c\",} 1,",
        "a_total",
        "a_total x",
        "b_total 1",
        "# TYPE a_total counter",
        "# HELP c d\nc 1",
        "# HELP c d\n# TYPE c counter\nc 1",
        "# HELP c d\n# TYPE c gauge\nc_total 1",
        "# HELP c d\n# TYPE c histogram\nc_bucket 1",
    ] {
        assert!(parse_exposition(&format!("{family}{line}\n")).is_err(), "{line}");
    }
}
