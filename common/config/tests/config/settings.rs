//! Tests of loading `server.properties`: precedence, error locations and suggested fixes.

use config::{KeySupport, Scope, Settings, Source, server_keys, setting, topic_keys};

fn load_error_text(text: &str, overrides: &[&str]) -> String {
    let overrides: Vec<String> = overrides.iter().map(ToString::to_string).collect();
    Settings::from_text(text, "server.properties", &overrides).unwrap_err().to_string()
}

fn load(text: &str, overrides: &[&str], environment: &[(&str, &str)]) -> Settings {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    let overrides: Vec<String> = overrides.iter().map(ToString::to_string).collect();
    let environment = environment.iter().map(|(key, value)| (key.to_string(), value.to_string()));
    Settings::load(file.path(), &overrides, environment).unwrap()
}

#[test]
fn log_directories_are_normalized() {
    let settings = load("node.id=1\nlog.dirs=/a/,//b//c,./d/./e/.,./,/f/../g", &[], &[]);
    let paths = Vec::from_iter(settings.log_dirs().iter().map(|it| it.display().to_string()));
    assert_eq!(paths, ["/a", "/b/c", "d/e", ".", "/f/../g"]);
}

#[test]
fn precedence_is_override_then_environment_then_file() {
    let text = "# ours\nnode.id=1\nlog.dirs=/a, /b\nnum.partitions=2\nmin.insync.replicas=2";
    let environment = [
        ("KAFKA_NUM_PARTITIONS", "3"),
        ("KAFKA_CFG_NUM_PARTITIONS", "9"),
        ("KAFKA_CFG_MIN_INSYNC_REPLICAS", "3"),
        ("KAFKA_BROKER_RACK", "a=b"),
        ("KAFKA_HEAP_OPTS", "-Xmx1G"),
        ("NUM_PARTITIONS", "8"),
    ];
    let settings = load(text, &["min.insync.replicas=4"], &environment);
    assert_eq!(settings.node_id(), 1);
    assert_eq!(settings.get(setting!("broker.id")), 1, "the older name follows");
    assert_eq!(settings.get(setting!("log.dirs")), ["/a", "/b"]);
    assert_eq!(settings.log_dirs().len(), 2);
    assert_eq!(settings.get(setting!("num.partitions")), 3);
    assert_eq!(settings.get(setting!("min.insync.replicas").allow_static()), 4);
    assert_eq!(settings.get(setting!("broker.rack")), Some("a=b"));
    assert_eq!(settings.source(setting!("node.id")), Source::File { line: 2 });
    assert_eq!(settings.source(setting!("num.partitions")), Source::Environment);
    assert_eq!(settings.source(setting!("min.insync.replicas")), Source::Override);
    assert_eq!(settings.source(setting!("log.retention.hours")), Source::Default);
    assert!(settings.warnings().is_empty(), "{:?}", settings.warnings());
    assert!(settings.get(setting!("janus.self.fencing")));
    assert_eq!(settings.get(setting!("log.retention.hours").widen_to_i64()), 168);
    assert_eq!(settings.get(setting!("log.cleaner.min.cleanable.ratio").allow_static()), 0.5);
}

#[test]
fn an_unknown_kafka_cfg_variable_gets_a_warning() {
    let environment = [("KAFKA_CFG_LOG_RETENTON_HOURS", "1"), ("KAFKA_HEAP_OPTS", "-Xmx1G")];
    assert_eq!(
        load("node.id=1", &[], &environment).warnings(),
        ["environment variable KAFKA_CFG_LOG_RETENTON_HOURS: unknown key \
          'log.retenton.hours'; did you mean log.retention.hours?"]
    );
}

#[test]
fn misspelled_and_quoted_variables_get_a_warning() {
    for (name, value, expected) in [
        ("KAFKA_LOG_RETENTION_HOUR", "-1", "did you mean log.retention.hours?"),
        ("KAFKA_MIN_IN_SYNC_REPLICAS", "2", "did you mean min.insync.replicas?"),
        ("KAFKA_AUTO_CREATE_TOPICS_ENABLED", "false", "did you mean auto.create.topics.enable?"),
        ("KAFKA_BROKER_RACK", "\"a\"", "includes its quotes"),
    ] {
        let warnings = load("node.id=1", &[], &[(name, value)]).warnings().concat();
        assert!(warnings.contains(name) && warnings.contains(expected), "{warnings}");
    }
    for name in ["HOME", "OPTS", "VERSION", "CLUSTER_ID", "JMX_PORT", "BROKERS", "SERVICE_HOST"] {
        assert_eq!(load("node.id=1", &[], &[(&format!("KAFKA_{name}"), "1")]).warnings(), [""; 0]);
    }
}

#[test]
fn a_variable_is_parsed_as_the_value_of_a_property() {
    for (text, value) in [
        (r"one \ two", "one  two"),
        ("one \\\n    two\n", "one two"),
        ("one\\\r\n\ttwo\\\n", "onetwo"),
        (r"one\\two", r"one\two"),
        ("one\\\\\n two", "one\\\n two"),
        (r"one\ntwo\u00e9\:", "one\ntwo\u{e9}:"),
        (r"one\", "one"),
    ] {
        for variable in ["KAFKA_SSL_KEY_PASSWORD", "KAFKA_CFG_SSL_KEY_PASSWORD"] {
            let settings = load("node.id=1", &[], &[(variable, text)]);
            assert_eq!(
                settings.get(setting!("ssl.key.password").allow_static()),
                Some(value),
                "{text:?}"
            );
            let [warning] = settings.warnings() else { panic!("{:?}", settings.warnings()) };
            assert!(
                warning.contains(variable) && warning.contains("starts an escape"),
                "{warning}"
            );
            assert!(!warning.contains("one"), "the value is not shown: {warning}");
        }
    }
}

#[test]
fn a_variable_without_escapes_is_unchanged_and_gets_no_warning() {
    let literal = ("JANUS_LITERAL_VARIABLES", "KAFKA_BROKER_RACK, KAFKA_SSL_KEY_PASSWORD");
    for (text, more) in [
        ("=one", None),
        ("#one # two", None),
        ("one\r\n  two\n!three", None),
        (r"one\users\", Some(literal)),
    ] {
        let environment: Vec<_> =
            [("KAFKA_SSL_KEY_PASSWORD", text)].into_iter().chain(more).collect();
        let settings = load("node.id=1", &[], &environment);
        assert_eq!(settings.get(setting!("ssl.key.password").allow_static()), Some(text));
        assert!(settings.warnings().is_empty(), "{:?}", settings.warnings());
    }
}

#[test]
fn an_error_caused_by_an_escape_names_the_variable_and_the_remedy() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (variable, text) in
        [("KAFKA_SSL_KEY_PASSWORD", r"secret\user"), ("KAFKA_NUM_PARTITIONS", r"1\n2")]
    {
        let environment = [(variable.to_owned(), text.to_owned())].into_iter();
        let errors = Settings::load(file.path(), &["node.id=1".into()], environment);
        let error = errors.unwrap_err().to_string();
        assert!(error.contains(variable) && error.contains(r"write \\ for"), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
}

#[test]
fn all_errors_are_reported_together_with_their_locations() {
    let text = "node.id=1\nlistner=PLAINTEXT://:1\n\nlog.segment.bytes=1\nnum.partitions=many";
    assert_eq!(
        load_error_text(text, &["auto.create.topics.enable=perhaps", "nonsense"]),
        "server.properties:2: unknown key 'listner'; did you mean 'listeners'?\n\
         server.properties:4: Invalid value 1 for configuration log.segment.bytes: Value must be \
         at least 1048576; valid range: at least 1048576; the default is 1073741824\n\
         server.properties:5: Invalid value many for configuration num.partitions: Not a number of \
         type INT; valid range: at least 1; the default is 1\n\
         --override auto.create.topics.enable=perhaps: Invalid value perhaps for configuration \
         auto.create.topics.enable: Expected value to be either true or false; use true or \
         false; the default is true\n\
         --override nonsense: missing '='; use --override key=value"
    );
}

#[test]
fn conflicting_keys_are_rejected() {
    for (text, expected) in [
        ("", "server.properties: node.id is not set; set a unique ID for this server"),
        ("node.id=1\nbroker.id=2", "server.properties:2: broker.id is 2, but node.id is 1"),
        ("broker.id=-1", "server.properties:1: node.id (-1) must be at least 0"),
        (
            "node.id=1\nreplica.lag.time.max.ms=100",
            "server.properties:2: replica.fetch.wait.max.ms (500) must not exceed \
             replica.lag.time.max.ms (100)",
        ),
        ("node.id=1\nlog.dirs=,", "log.dirs is empty"),
        ("node.id=1\nzzzzzz=1", "unknown key 'zzzzzz'; remove it"),
        ("node.id=1\ncontroller.quorum.voters=1@h:1,h:2", "'h:2' is not in the form ID@HOST:PORT"),
        ("node.id=1\ncontroller.quorum.bootstrap.servers=h", "'h' is not in the form HOST:PORT"),
        (
            "node.id=1\njanus.peer.address.map=1=[::1]:x",
            "'1=[::1]:x' is not in the form ID=HOST:PORT",
        ),
        (
            "node.id=1\njanus.zookeeper.address.map=a:1=b",
            "'a:1=b' is not in the form HOST:PORT=HOST:PORT",
        ),
    ] {
        let errors = load_error_text(text, &[]);
        assert!(errors.contains(expected), "{text}: {errors}");
    }
}

#[test]
fn peer_and_zookeeper_address_maps_are_parsed() {
    let text = "node.id=1\njanus.peer.address.map=2=proxy:1, 101 = [::1]:2\n\
                janus.zookeeper.address.map=zk1:2181=proxy:3";
    let settings = Settings::from_text(text, "f", &[]).unwrap();
    let peers = settings.peer_address_overrides();
    assert_eq!(peers, [(2, "proxy:1".into()), (101, "[::1]:2".into())].into());
    let servers = settings.zookeeper_address_overrides();
    assert_eq!(servers, [("zk1:2181".into(), "proxy:3".into())].into());
}

#[test]
fn ignored_kafka_keys_get_one_warning_each() {
    let text = "node.id=1\nbackground.threads=8\nzookeeper.sync.time.ms=1\nlistener.name.a.ssl.x=1\n\
                num.partitions=2\nnum.partitions=2\ninter.broker.protocol.version=3.9";
    let settings = Settings::from_text(text, "f", &[]).unwrap();
    let warnings = settings.warnings().join("\n");
    assert_eq!(settings.warnings().len(), 5, "{warnings}");
    assert!(warnings.contains("f:2: 'background.threads' has no effect in Janus"), "{warnings}");
    assert!(warnings.contains("f:6: duplicate key 'num.partitions'; line 5 has no effect"));
    assert_eq!(settings.get(setting!("num.partitions")), 2);
}

#[test]
fn secrets_do_not_reach_the_log() {
    let settings = Settings::from_text("node.id=1\nssl.key.password=hunter2", "f", &[]).unwrap();
    assert!(!format!("{settings:?}").contains("hunter2"));
    assert_eq!(settings.get(setting!("ssl.key.password").allow_static()), Some("hunter2"));
}

#[test]
fn an_unreadable_file_is_an_error_that_names_it() {
    let error = Settings::load("/nowhere/x".as_ref(), &[], std::iter::empty()).unwrap_err();
    assert!(error.to_string().starts_with("/nowhere/x: cannot read the file"), "{error}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), b"\xff\xfe#\0\n\0a").unwrap();
    let error = Settings::load(file.path(), &[], std::iter::empty()).unwrap_err().to_string();
    assert!(error.contains("line 2, column 1 is not valid UTF-16"), "{error}");
}

#[test]
fn server_and_client_properties_are_read_as_editors_save_them() {
    let text = "node.id=1\n# Grüße\nbroker.rack=S\\\n  üd\n";
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let saved: [Vec<u8>; 4] = [
        text.replace('\n', "\r").into(),
        b"node.id=1\n# Gr\xfc\xdfe\nbroker.rack=S\\\n  \xc3\xbcd\n".into(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.into(),
    ];
    let file = tempfile::NamedTempFile::new().unwrap();
    for bytes in saved {
        std::fs::write(file.path(), bytes).unwrap();
        let settings = Settings::load(file.path(), &[], std::iter::empty()).unwrap();
        assert_eq!((settings.node_id(), settings.get(setting!("broker.rack"))), (1, Some("Süd")));
        assert_eq!(settings.source(setting!("broker.rack")), Source::File { line: 3 });
        let client = config::client_properties::read(file.path()).unwrap();
        assert_eq!((&*client["node.id"], &*client["broker.rack"]), ("1", "Süd"));
    }
}

#[test]
fn a_byte_that_is_not_utf8_is_rejected_outside_of_comments() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (bytes, position) in [
        (&b"# \xfc\\\nbroker.rack=S\xfcd"[..], "line 2, column 14"),
        (b"node.id=1\nbroker.rack=a # \xfc", "line 2, column 17"),
        (b"broker.rack=a\\\n# \xfc", "line 2, column 3"),
    ] {
        std::fs::write(file.path(), bytes).unwrap();
        let server = Settings::load(file.path(), &[], std::iter::empty()).unwrap_err().to_string();
        let client = config::client_properties::read(file.path()).unwrap_err().to_string();
        let expected = format!("{position} is not valid UTF-8; save the file as UTF-8");
        assert!(server.contains(&expected) && client.contains(&expected), "{server}\n{client}");
    }
}

#[test]
fn quotes_and_comments_are_named_as_the_cause_without_showing_a_password() {
    let error = load_error_text("node.id=1 # the first", &[]);
    assert!(error.contains("move the comment to its own line"), "{error}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "node.id=1\nssl.key.password=\"hunter2\"").unwrap();
    let server = Settings::load(file.path(), &[], std::iter::empty()).unwrap();
    for warnings in
        [server.warnings(), &config::client_properties::quote_and_comment_warnings(file.path())]
    {
        let [warning] = warnings else { panic!("{warnings:?}") };
        assert!(warning.contains(":2: ") && warning.contains("includes its quotes"), "{warning}");
        assert!(!warning.contains("hunter2"), "{warning}");
    }
}

#[test]
#[should_panic(expected = "key 'no.such.key' is not in the table of keys")]
fn looking_up_an_undefined_key_panics() {
    Settings::default().raw_value_by_name("no.such.key");
}

#[test]
#[should_panic(expected = "an ignored key is read")]
fn an_ignored_key_cannot_be_read_by_name() {
    Settings::default().raw_value_by_name("request.timeout.ms");
}

#[test]
fn an_ignored_key_is_neither_compared_nor_given_to_a_listener() {
    let text = "node.id=1\nsocket.connection.setup.timeout.max.ms=1\nssl.provider=any";
    let settings = Settings::from_text(text, "f", &[]).unwrap();
    assert!(!settings.listener_security_properties("SSL", None).contains_key("ssl.provider"));
}

#[test]
fn no_ignored_key_supplies_the_default_of_a_used_one() {
    let keys = topic_keys().chain(config::group_keys()).filter(|it| it.usage == KeySupport::Used);
    for key in keys {
        let of_groups = (key.scope == Scope::Group).then(|| format!("group.{}", key.name));
        for name in key.synonyms.iter().copied().chain(of_groups.as_deref()) {
            assert!(config::server_key(name).is_none_or(|it| !it.usage.is_ignored()), "{name}");
        }
    }
}

#[test]
fn key_definitions_are_unique_and_have_valid_defaults() {
    let mut names = std::collections::BTreeSet::new();
    for key in server_keys() {
        assert!(names.insert(key.name), "{} stands twice", key.name);
        assert!(!key.doc.is_empty() && !matches!(key.scope, Scope::Topic), "{}", key.name);
        if let Some(default) = key.default.filter(|it| !it.is_empty()) {
            assert_eq!(key.validate(default), Ok(()), "{}", key.name);
        }
        // Files that earlier releases wrote have this key.
        let is_own =
            key.name.starts_with("janus.") && key.name != "janus.fetch.check.expiration.ms";
        assert!(is_own <= (key.usage == KeySupport::Used), "{}", key.name);
    }
    for key in topic_keys() {
        assert_eq!(key.scope, Scope::Topic);
        let default = key.default.unwrap_or_default();
        assert!(default.is_empty() || key.validate(default).is_ok(), "{}", key.name);
        for synonym in key.synonyms {
            assert!(names.contains(synonym), "{synonym}");
        }
    }
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(64))]

    #[test]
    fn no_text_makes_the_loader_panic(
        text in "(?s).{0,200}",
        key in proptest::sample::select(server_keys().collect::<Vec<_>>()),
        value in "[-=:, /\\[\\]a-z0-9.*]{0,20}",
    ) {
        let _ = Settings::from_text(&text, "f", std::slice::from_ref(&text));
        let one = format!("node.id=1\n{}={value}", key.name);
        if let Ok(settings) = Settings::from_text(&one, "f", &[]) {
            let _ = config::Listeners::of_broker(&settings, "h");
            let _ = config::Listeners::of_controller(&settings, "h");
            config::TopicSettings::resolve(&settings, &Default::default());
            settings.describe_broker();
        }
    }
}
