//! Checks, without containers, that the compose files give each server the right settings.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use config::{Role, ServerConfig, Settings, setting};
use container::plan::{
    ContainerInfo, DefaultId, ServerAuthentication, StartupPlan, default_id, plan,
};
use container::quorum::{FORMAT_ARGUMENTS, InitialQuorum};
use serde_yaml_ng::Value;

type Variables = BTreeMap<String, String>;

/// A path relative to `deploy/docker`.
fn docker_path(name: &str) -> PathBuf {
    Path::new("../../deploy/docker").join(name)
}

/// The environment of each Janus service, after merging the compose `files`.
fn service_environments(files: &[&str]) -> BTreeMap<String, Variables> {
    let mut services: BTreeMap<String, Variables> = BTreeMap::new();
    for file in files {
        let text = std::fs::read_to_string(docker_path(file)).unwrap();
        let document: Value = serde_yaml_ng::from_str(&text).unwrap();
        for (name, service) in document["services"].as_mapping().unwrap() {
            let name = name.as_str().unwrap();
            let service = expand_merge_keys(service);
            if service["image"] == "janus" && service.get("command").is_none() {
                services.insert(name.to_owned(), BTreeMap::new());
            }
            if let Some(variables) = services.get_mut(name) {
                variables.extend(variables_of(&service["environment"]));
            }
        }
    }
    services
}

fn expand_merge_keys(value: &Value) -> Value {
    let Some(mapping) = value.as_mapping() else { return value.clone() };
    let inherited = mapping.get("<<").map(expand_merge_keys);
    let mut all = inherited.and_then(|it| it.as_mapping().cloned()).unwrap_or_default();
    let own = mapping.iter().filter(|(key, _)| *key != "<<");
    all.extend(own.map(|(key, value)| (key.clone(), expand_merge_keys(value))));
    Value::Mapping(all)
}

/// Parses a compose `environment`, in list or map form.
fn variables_of(environment: &Value) -> Variables {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        other => serde_yaml_ng::to_string(other).unwrap().trim().to_owned(),
    };
    let lines = environment.as_sequence().into_iter().flatten().filter_map(Value::as_str);
    let lines = lines.filter_map(|line| line.split_once('='));
    let lines = lines.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let pairs = environment.as_mapping().into_iter().flatten();
    lines.chain(pairs.map(|(name, value)| (text(name), text(value)))).collect()
}

fn container_info(variables: &Variables) -> ContainerInfo {
    let format_arguments = variables.get(FORMAT_ARGUMENTS).map_or("", String::as_str);
    ContainerInfo {
        initial_quorum: InitialQuorum::parse("", format_arguments).unwrap().0,
        bitnami: variables.keys().any(|name| name.starts_with("KAFKA_CFG_")),
        host_name: "container".into(),
        data: PathBuf::from("/data"),
        ..ContainerInfo::default()
    }
}

/// Returns which servers a container starts for these environment variables, and each server's
/// parsed config.
fn plan_and_load_configs(mut variables: Variables) -> (StartupPlan, Vec<ServerConfig>) {
    let secret = tempfile::NamedTempFile::new().unwrap();
    if let Some(path) = variables.get_mut("KAFKA_JANUS_CLUSTER_SECRET_FILE") {
        *path = secret.path().display().to_string();
    }
    let has_id = variables.keys().any(|it| it.ends_with("NODE_ID") || it.ends_with("BROKER_ID"));
    let number = if has_id { Vec::new() } else { vec!["node.id=1".to_owned()] };
    let file = &docker_path("server.properties");
    let settings = Settings::load(file, &number, variables.clone().into_iter()).unwrap();
    let plan = plan(&settings, &container_info(&variables));
    let read = plan.programs.iter().map(|program| {
        let mut overrides = number.clone();
        overrides.extend(program.settings.iter().map(|(key, value)| format!("{key}={value}")));
        if plan.trust != ServerAuthentication::Given {
            overrides.push("janus.insecure=true".to_owned());
        }
        ServerConfig::load(program.role, file, &overrides, variables.clone().into_iter())
            .unwrap_or_else(|error| panic!("{error}"))
    });
    let read = read.collect();
    (plan, read)
}

#[test]
fn the_bundled_compose_files_have_no_ignored_settings() {
    for files in [&["compose.yaml"][..], &["compose.yaml", "zookeeper.yaml"]] {
        let services = service_environments(files);
        assert_eq!(services.len(), 6, "three brokers and three controllers");
        for (name, variables) in services {
            let (plan, servers) = plan_and_load_configs(variables);
            let [program] = &plan.programs[..] else { panic!("{name}: {plan:?}") };
            let role = if name.starts_with("broker") { Role::Broker } else { Role::Controller };
            assert_eq!((program.role, plan.trust), (role, ServerAuthentication::Given), "{name}");
            let settings = &servers[0].settings;
            assert!(settings.warnings().is_empty(), "{name}: {:?}", settings.warnings());
            assert!(name.ends_with(&format!("-{}", settings.node_id())), "{name}");
            let listener = &servers[0].listeners.listeners[0];
            assert_eq!(listener.advertised_host, name);
            let ensemble = role == Role::Controller && files.len() == 2;
            assert_eq!(settings.get(setting!("zookeeper.connect")).is_some(), ensemble, "{name}");
        }
    }
}

#[test]
fn a_file_for_bitnamis_image_starts_both_programs() {
    let services = service_environments(&["examples/bitnami.yaml"]);
    assert_eq!(services.len(), 3);
    for (name, variables) in services {
        let (plan, servers) = plan_and_load_configs(variables);
        assert_eq!(plan.trust, ServerAuthentication::Anybody);
        let [controller, broker] = &servers[..] else { panic!("{name}: {plan:?}") };
        let listener = &controller.listeners.listeners[0];
        assert_eq!((listener.advertised_host.as_str(), listener.advertised_port), (&*name, 9093));
        let names: Vec<&str> = broker.listeners.listeners.iter().map(|it| &*it.name).collect();
        assert_eq!(names, ["PLAINTEXT", "EXTERNAL"]);
        assert_eq!(broker.listeners.inter_broker, "PLAINTEXT");
        assert_eq!(broker.settings.get(setting!("offsets.topic.replication.factor")), 3);
    }
}

#[test]
fn the_image_leaves_replication_to_the_defaults() {
    let mut services = service_environments(&["compose.yaml"]);
    services.extend(service_environments(&["examples/bitnami.yaml"]));
    services.insert("single".into(), Variables::new());
    for (name, mut variables) in services {
        variables.remove("KAFKA_CFG_OFFSETS_TOPIC_REPLICATION_FACTOR");
        for server in plan_and_load_configs(variables).1 {
            for (key, ..) in server.settings.loggable_entries() {
                assert!(
                    !key.contains("replication.factor") && !key.contains("min.i"),
                    "{name}: {key}"
                );
            }
        }
    }
}

#[test]
fn a_file_for_apaches_image_starts_a_single_node_cluster() {
    let (_, variables) = service_environments(&["examples/apache.yaml"]).pop_first().unwrap();
    let (plan, servers) = plan_and_load_configs(variables);
    assert_eq!((plan.trust, servers.len()), (ServerAuthentication::OwnSecret, 2));
    assert_eq!(plan.programs[1].data, [Path::new("/var/lib/kafka/data")]);
    assert_eq!(servers[0].listeners.listeners[0].advertised_host, "broker");
}

#[test]
fn in_zookeeper_mode_each_broker_starts_and_uses_a_local_controller() {
    let services = service_environments(&["examples/confluent-zookeeper.yaml"]);
    assert_eq!(services.len(), 3);
    for (name, variables) in services {
        let (_, servers) = plan_and_load_configs(variables);
        let [controller, broker] = &servers[..] else { panic!("{name}") };
        let listener = &controller.listeners.listeners[0];
        assert_eq!((&*listener.name, &*listener.advertised_host), ("CONTROLLER", &*name));
        let found = broker.settings.get(setting!("controller.quorum.bootstrap.servers"));
        assert_eq!(found, [format!("127.0.0.1:{}", listener.port)]);
        // As in Confluent's image, the broker listens on the advertised ports on every interface.
        let ports: Vec<u16> = broker.listeners.listeners.iter().map(|it| it.port).collect();
        assert_eq!(ports[0], 9092);
        assert_eq!(broker.listeners.listeners[0].host, "");
    }
}

#[test]
fn a_variable_of_a_single_node_changes_only_its_own_key() {
    for (given, host) in [
        (Variables::new(), "localhost"),
        (variables([("KAFKA_NUM_PARTITIONS", "3")]), "localhost"),
        (variables([("KAFKA_NODE_ID", "7")]), "localhost"),
        (variables([("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://kafka:9092")]), "kafka"),
    ] {
        let (plan, servers) = plan_and_load_configs(given);
        assert_eq!(plan.trust, ServerAuthentication::OwnSecret);
        let listener = &servers[1].listeners.listeners[0];
        assert_eq!((&*listener.advertised_host, listener.advertised_port), (host, 9092));
        assert!(!servers[1].settings.is_set(setting!("offsets.topic.replication.factor")));
        let warnings = servers[0].settings.warnings();
        assert!(warnings.iter().all(|it| !it.contains("--override")), "{warnings:?}");
    }
}

#[test]
fn containers_that_may_have_the_same_settings_get_no_fixed_id() {
    for (line, expected) in [
        ("", DefaultId::Fixed(1)),
        ("controller.quorum.voters=5@a:9093", DefaultId::Fixed(5)),
        ("controller.quorum.voters=1@a:9093,2@b:9093", DefaultId::Required),
        ("controller.quorum.voters=1@a:9093\nprocess.roles=broker", DefaultId::Generated),
        ("zookeeper.connect=z:2181", DefaultId::Generated),
    ] {
        let settings = Settings::from_text(&format!("node.id=1\n{line}"), "test", &[]).unwrap();
        assert_eq!(default_id(&settings, &ContainerInfo::default()), expected, "{line}");
    }
}

fn variables<const N: usize>(variables: [(&str, &str); N]) -> Variables {
    variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// Most KRaft compose files bind the client listener to every interface. The controller must not
/// inherit that listener, which only the broker advertises.
#[test]
fn the_controller_does_not_inherit_wildcard_client_listeners() {
    let (plan, servers) = plan_and_load_configs(variables([
        ("KAFKA_NODE_ID", "1"),
        ("KAFKA_PROCESS_ROLES", "broker,controller"),
        ("KAFKA_LISTENERS", "PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093"),
        ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://kafka-1:9092"),
        ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@kafka-1:9093"),
    ]));
    let listener = &servers[0].listeners.listeners[0];
    assert_eq!((&*listener.advertised_host, listener.port), ("kafka-1", 9093));
    assert_eq!(servers[0].listeners.listeners.len(), 1);
    // Expect no generated cluster secret. The internal topics have three replicas, so the cluster
    // must include brokers in other containers.
    assert_eq!(plan.trust, ServerAuthentication::Anybody);
}

/// In ZooKeeper mode the controller must advertise its container's address, because its port is not
/// published on the Docker host.
#[test]
fn in_zookeeper_mode_a_controller_advertises_its_container_address() {
    let variables = variables([
        ("KAFKA_BROKER_ID", "1"),
        ("KAFKA_ZOOKEEPER_CONNECT", "zookeeper:2181"),
        ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://192.168.1.5:9092"),
    ]);
    let file = &docker_path("server.properties");
    let settings = Settings::load(file, &[], variables.clone().into_iter()).unwrap();
    let advertised = |is_here: fn(&str) -> bool| {
        let address = Some("172.18.0.3".to_owned());
        let facts = ContainerInfo { address, is_here: Some(is_here), ..container_info(&variables) };
        let controller = plan(&settings, &facts).programs.remove(0);
        controller.settings.into_iter().find(|it| it.0 == "advertised.listeners").unwrap().1
    };
    assert_eq!(advertised(|_| false), "CONTROLLER://172.18.0.3:9093");
    assert_eq!(advertised(|_| true), "CONTROLLER://192.168.1.5:9093");
}

#[test]
fn the_controller_gets_a_port_that_no_listener_uses() {
    let (_, servers) = plan_and_load_configs(variables([
        ("KAFKA_CFG_BROKER_ID", "1"),
        ("KAFKA_CFG_ZOOKEEPER_CONNECT", "zookeeper:2181"),
        ("KAFKA_CFG_LISTENERS", "CLIENT://:9092,EXTERNAL://:9093"),
        ("KAFKA_CFG_ADVERTISED_LISTENERS", "CLIENT://kafka:9092,EXTERNAL://localhost:9093"),
        ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "CLIENT:PLAINTEXT,EXTERNAL:PLAINTEXT"),
        ("KAFKA_CFG_INTER_BROKER_LISTENER_NAME", "CLIENT"),
    ]));
    let listener = &servers[0].listeners.listeners[0];
    assert_eq!((listener.port, &*listener.advertised_host), (9094, "kafka"));
}

#[test]
fn a_secured_broker_on_zookeeper_gets_no_unauthenticated_controller() {
    for (listener, trust) in [
        ("PLAINTEXT://a:9092", ServerAuthentication::Anybody),
        ("SASL_SSL://a:9092", ServerAuthentication::MissingSecret),
    ] {
        let text = format!("node.id=1\nzookeeper.connect=z:2181\nadvertised.listeners={listener}");
        let settings = Settings::from_text(&text, "test", &[]).unwrap();
        assert_eq!(plan(&settings, &ContainerInfo::default()).trust, trust);
    }
}

#[test]
fn a_secured_container_needs_a_secret_in_every_role() {
    let map = "listener.security.protocol.map=A:PLAINTEXT,B:SASL_PLAINTEXT,CONTROLLER";
    for (role, lines, is_secured) in [
        ("broker", format!("listeners=A://:1\n{map}:PLAINTEXT"), false),
        ("broker", format!("listeners=A://:1,B://:2\n{map}:PLAINTEXT"), true),
        ("broker", format!("listeners=A://:1\n{map}:SSL"), true),
        ("broker,controller", "advertised.listeners=SSL://a:1".into(), true),
        ("controller", format!("listeners=CONTROLLER://:1\n{map}:SSL"), true),
        ("controller", format!("inter.broker.listener.name=B\n{map}:PLAINTEXT"), true),
        ("controller", format!("authorizer.class.name={}", config::STANDARD_AUTHORIZER), true),
    ] {
        let text = format!("node.id=1\nprocess.roles={role}\ncontroller.quorum.voters=1@a:9,2@b:9");
        let settings = Settings::from_text(&format!("{text}\n{lines}"), "test", &[]).unwrap();
        let trust = plan(&settings, &ContainerInfo::default()).trust;
        assert_eq!(trust == ServerAuthentication::MissingSecret, is_secured, "{role}: {lines}");
    }
}

#[test]
fn the_format_arguments_choose_the_initial_voters() {
    let voters = |arguments: &str, bootstrap: &str| {
        let mut variables =
            service_environments(&["examples/dynamic-quorum.yaml"]).remove("kafka-2").unwrap();
        if !arguments.is_empty() {
            variables.insert(FORMAT_ARGUMENTS.into(), arguments.into());
            variables.insert("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS".into(), bootstrap.into());
            variables.insert("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR".into(), "1".into());
        }
        let (plan, servers) = plan_and_load_configs(variables);
        assert_eq!(
            plan.trust,
            ServerAuthentication::Anybody,
            "other controllers must be able to join"
        );
        servers[0].settings.get(setting!("controller.quorum.voters")).join(",")
    };
    assert_eq!(voters("", ""), "1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093");
    assert_eq!(voters("--standalone", "kafka-1:9093,kafka-2:9093"), "2@kafka-2:9093");
    assert_eq!(voters("--no-initial-controllers", "kafka-1:9093"), "");
}

#[test]
fn the_image_and_the_chart_have_the_version_of_the_programs() {
    let version = env!("CARGO_PKG_VERSION");
    for (file, text) in [
        ("Dockerfile", format!("org.opencontainers.image.version={version} ")),
        ("../helm/Chart.yaml", format!("\nversion: {version}\nappVersion: \"{version}\"\n")),
    ] {
        assert!(
            std::fs::read_to_string(docker_path(file)).unwrap().contains(&text),
            "{file} lacks {text}"
        );
    }
}
