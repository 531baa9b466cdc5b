//! Tests of experiment parsing: syntax variants, overrides and sweeps.

use super::*;

const FAULT: &str = "[[fault]]\nat_s = 1\nkill = 'leader 0'\nfor_s = 1\n";

fn parse(settings: &str, overrides: &[(&str, &str)]) -> Result<Experiment, String> {
    let overrides: Vec<_> = overrides.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
    let text = format!("about = 'x'\n{settings}\n{FAULT}");
    Experiment::parse_with_overrides("x.toml", &text, &overrides).map_err(|error| error.to_string())
}

#[test]
fn properties_need_no_quotes() {
    let expected = [("min.insync.replicas".to_owned(), "1".to_owned())];
    for set in [
        "[cluster]\nset = { 'min.insync.replicas' = '1' }",
        "[cluster]\nset = { 'min.insync.replicas' = 1 }",
        "[cluster]\nset = { min.insync.replicas = 1 }",
        "[cluster.set]\nmin.insync.replicas = 1",
    ] {
        assert_eq!(parse(set, &[]).unwrap().cluster.set.pairs(), expected, "{set}");
    }
    let twice = parse("[cluster]\nset = { 'a.b' = 1, a.b = 2 }", &[]).unwrap_err();
    assert_eq!(twice, "x.toml, line 3: a.b is set twice");
}

#[test]
fn acks_and_idempotence_are_fields_or_properties() {
    let guarantees = |load: &str| {
        let load = parse(&format!("[load]\n{load}"), &[])?.load;
        Ok::<_, String>((load.acks(), load.is_idempotent()))
    };
    assert_eq!(guarantees(""), Ok((Acks::All, true)));
    assert_eq!(guarantees("acks = 1"), Ok((Acks::Leader, false)));
    assert_eq!(guarantees("acks = -1\nidempotence = false"), Ok((Acks::All, false)));
    assert_eq!(guarantees("producer = { acks = '0' }"), Ok((Acks::None, false)));
    assert_eq!(guarantees("client = { enable.idempotence = false }"), Ok((Acks::All, false)));
    for (load, error) in [
        ("acks = 2", "line 3: acks must be 0, 1 or"),
        ("acks = 1\nidempotence = true", "line 4: idempotence requires acks"),
        ("acks = 1\ntransaction_ms = 100", "line 4: transactions require"),
        ("acks = 1\nproducer = { acks = 'all' }", "acks is set twice"),
        ("client = { lingr.ms = 5 }", "line 3: No such configuration property: \"lingr.ms\""),
        ("consumer = { group.id = 'mine' }", "the lab sets group.id itself"),
    ] {
        let found = guarantees(load).unwrap_err();
        assert!(found.contains(error), "{found}");
    }
}

#[test]
fn an_override_replaces_any_setting() {
    let overrides = [
        ("load.acks", "1"),
        ("load.producer.linger.ms", "50"),
        ("cluster.set.log.segment.bytes", "4096"),
        ("cluster.brokers", "5"),
        ("timeouts", "equal"),
        ("fault.for_s", "2.5"),
    ];
    let it = parse("[load]\nproducer = { linger.ms = 5 }", &overrides).unwrap();
    assert_eq!((it.load.acks(), it.cluster.brokers), (Acks::Leader, 5));
    assert_eq!(it.load.producer.0["linger.ms"], "50");
    assert_eq!(it.cluster.set.0["log.segment.bytes"], "4096");
    assert_eq!(
        (it.timeouts, it.faults[0].duration),
        (TimeoutPreset::Equal, FaultDuration::Seconds(2.5))
    );
    let error = parse("", &[("load.ack", "1")]).unwrap_err();
    assert!(error.contains("load.ack=1") && error.contains("did you mean `acks`?"), "{error}");
    let unlimited = parse("[limits]\nwrite_gap_ms = 1", &[("limits", "none")]).unwrap();
    assert_eq!(unlimited.limits, Limits::default());
    assert!(parse("", &[("about.more", "1")]).is_err());
}

#[test]
fn overriding_the_swept_setting_removes_the_sweep() {
    let sweep = "[sweep]\nsetting = 'load.acks'\nvalues = [1, 'all']";
    assert_eq!(parse(sweep, &[]).unwrap().sweep.unwrap().values, ["1", "all"]);
    assert_eq!(parse(sweep, &[("load.acks", "1")]).unwrap().sweep, None);
    assert!(Sweep::parse("load.rate=1,1").unwrap_err().contains("listed twice"));
}

#[test]
fn a_file_from_a_windows_editor_is_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("my test.toml");
    let text = format!("\u{feff}about = 'caf\u{e9}'\n{FAULT}").replace('\n', "\r\n");
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.into_bytes(), utf16] {
        std::fs::write(&path, bytes).unwrap();
        let (experiment, _) = Experiment::read(&path).unwrap();
        assert_eq!((experiment.name.as_str(), experiment.about.as_str()), ("my test", "caf\u{e9}"));
    }
}

#[test]
fn a_byte_that_is_not_utf8_is_accepted_only_in_a_comment() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |start: &[u8]| {
        std::fs::write(file.path(), [start, FAULT.as_bytes()].concat()).unwrap();
        Experiment::read(file.path()).map(|(it, _)| it.about).map_err(|it| it.to_string())
    };
    assert_eq!(read(b"# caf\xe9\nabout = 'a' # caf\xe9\n").unwrap(), "a");
    let error = read(b"about = \"\"\"\n# caf\xe9\"\"\"\n").unwrap_err();
    assert!(error.contains("line 2, column 6 is not valid UTF-8"), "{error}");
}

#[test]
fn settings_that_would_make_a_report_wrong_are_rejected_by_name() {
    let prefixed = parse("", &[("load.client.topic.acks", "0")]).unwrap();
    assert_eq!(prefixed.load.acks(), Acks::None);
    let session = "[cluster]\nsession_timeout_ms = 2000";
    for (file, setting, reason) in [
        (session, ("cluster.set.broker.session.timeout.ms", "8000"), "contradicts"),
        ("", ("load.client.sasl.password", "hunter2"), "--command-config"),
        ("", ("load.producer.delivery.report.only.error", "true"), "every acknowledgement"),
        ("", ("load.readers", "0"), "in `load.readers`: 0 is not between"),
        ("[load]\nacks =\u{a0}1", ("load.rate", "1"), "U+00A0"),
    ] {
        let error = parse(file, &[setting]).unwrap_err();
        assert!(error.contains(reason) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn overriding_for_sessions_replaces_a_duration_in_seconds() {
    let experiment = parse("", &[("fault.for_sessions", "2")]).unwrap();
    assert_eq!(experiment.faults[0].duration.seconds(3000), 6.0);
}

#[test]
fn a_beginners_mistake_is_answered_with_what_to_write() {
    let in_file = |from: &str, to: &str| {
        let text = format!("about = 'x'\n{}", FAULT.replace(from, to));
        Experiment::parse("x.toml", &text).unwrap_err().to_string()
    };
    for (error, advice) in [
        (in_file("[[fault]]", "[fault]"), "line 2: [fault] is a list of sections; write [[fault]]"),
        (in_file("for_s = 1", "for_s = '2s'"), "write a number of seconds"),
        (
            in_file("for_s = 1", "for_s = 1\nrepeats = 2"),
            "line 6: unknown field `repeats`; move it above the first section",
        ),
        (in_file("for_s = 1", "for_s = 1\nwrite_gap_ms = 2"), "move it below [limits]"),
        (in_file("leader 0", "controller"), "controller active, controller standby, controller N"),
        (in_file("leader 0", "receiver"), "requires a request"),
        (in_file("for_s = 1", "for_s = 1\ntopic = 'a'"), "only valid with before"),
        (parse("", &[("acks", "1")]).unwrap_err(), "did you mean `load.acks`?"),
        (parse("", &[("for_s", "1")]).unwrap_err(), "did you mean `fault.for_s`?"),
        (
            parse("", &[("limits.write_gap_ms", "2s")]).unwrap_err(),
            "a whole number of milliseconds",
        ),
        (parse("", &[("application.allow", "skiped:a")]).unwrap_err(), "did you mean `skipped`?"),
    ] {
        assert!(error.contains(advice), "{error}");
    }
}

#[test]
fn a_target_may_be_written_as_reports_and_other_commands_name_it() {
    for (text, meant) in [
        ("controller 101", "controller 101"),
        ("zookeeper 2", "ZooKeeper server 2"),
        ("leader orders 0", "the leader of orders-0"),
        ("follower new-orders-12", "a follower of new-orders-12"),
    ] {
        assert_eq!(text.parse::<FaultTarget>().unwrap().to_string(), meant);
    }
    assert!("leader -1".parse::<FaultTarget>().is_err());
}
