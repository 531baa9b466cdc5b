//! Single containers: what the image reports about itself, and how it reads its variables.

use tests::{Program, eventually};

use crate::project::podman;

/// A running container that is removed when it is dropped.
struct Container(String);

impl Container {
    /// Starts a container. `run` is a `podman run` command without the image.
    fn start(run: Program) -> Self {
        Self(run.split_args("--detach janus").run_successfully().trim().to_owned())
    }

    fn wait_for_log(&self, text: &str) -> String {
        eventually(text, || {
            let state =
                podman("inspect --format {{.State.Status}}").argument(&self.0).run_successfully();
            let log = podman("logs").argument(&self.0).run().assert_success();
            let log = log.stdout + &log.stderr;
            assert_eq!(state.trim(), "running", "{log}");
            log.contains(text).then_some(log)
        })
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let log = crate::project::read_log(self.0.clone());
        podman("rm --force --volumes --time 0").argument(&self.0).run();
        crate::project::check_or_print(&[log]);
    }
}

#[test]
fn the_labels_name_the_version_and_build_that_the_programs_report() {
    let label = |name: &str| {
        let format = format!("{{{{index .Labels \"org.opencontainers.image.{name}\"}}}}");
        podman("image inspect janus --format").argument(format).run_successfully().trim().to_owned()
    };
    let (version, build) = (label("version"), label("revision"));
    assert!(!["", "unknown"].contains(&&*build), "compile the programs with JANUS_BUILD set");
    for program in ["janus", "janus-broker", "janus-controller"] {
        let reported =
            podman("run --rm janus").argument(program).split_args("--version").run_successfully();
        assert!(reported.contains(&format!(" {version} (build {build},")), "{reported}");
    }
}

#[test]
fn the_image_has_the_licenses_of_janus_and_its_crates() {
    for (file, text) in [
        ("LICENSE", "Apache License"),
        ("NOTICE", "The Janus authors"),
        ("licenses/crates", "librdkafka/LICENSES.txt"),
    ] {
        let path = format!("/usr/share/doc/janus-streaming/{file}");
        podman("run --rm janus grep -q").argument(text).argument(path).run_successfully();
    }
}

#[test]
fn a_jaas_entry_continues_over_backslashes() {
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    // Test a backslash before a space and before a newline: YAML's plain scalars produce the first,
    // and block scalars the second.
    let entry = format!("{module} \\ user_a=\"first\" \\\n  user_b=\"second\";\n");
    let variable = "KAFKA_LISTENER_NAME_OUTSIDE_PLAIN_SASL_JAAS_CONFIG";
    let run = podman(
        "run --publish 127.0.0.1:29094:29094 \
         --env KAFKA_LISTENERS=INSIDE://:9092,OUTSIDE://:29094 \
         --env KAFKA_ADVERTISED_LISTENERS=INSIDE://localhost:9092,OUTSIDE://127.0.0.1:29094 \
         --env KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=INSIDE:PLAINTEXT,OUTSIDE:SASL_PLAINTEXT \
         --env KAFKA_INTER_BROKER_LISTENER_NAME=INSIDE \
         --env KAFKA_SASL_ENABLED_MECHANISMS=PLAIN \
         --env KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1 --env",
    );
    let container = Container::start(run.argument(format!("{variable}={entry}")));
    let log = container.wait_for_log("Kafka Server started");
    assert!(log.contains(&format!("{variable}: a backslash")) && !log.contains("user_b"), "{log}");
    for (user, password) in [("a", "first"), ("b", "second")] {
        let kcat = Program::new("kcat")
            .split_args("-L -b 127.0.0.1:29094 -X security.protocol=SASL_PLAINTEXT")
            .split_args(&format!("-X sasl.mechanism=PLAIN -X sasl.username={user}"))
            .split_args(&format!("-X sasl.password={password}"));
        assert!(kcat.run_successfully().contains("broker 1 at 127.0.0.1:29094"));
    }
}

#[test]
fn kafka_storage_format_sets_the_cluster_id_and_rejects_an_unread_file() {
    let id = "AQEBAQEBAQEBAQEBAQEBAQ";
    let format = format!("kafka-storage format --ignore-formatted -t {id} -c");
    let script = format!(
        "{format} /etc/kafka/kafka.properties && \
         {{ janus-server & cub kafka-ready -b localhost:9092 1 60; }} && \
         kafka-cluster cluster-id --bootstrap-server localhost:9092"
    );
    let output = podman("run --rm janus sh -c").argument(script).run_successfully();
    assert!(output.contains(&format!("Cluster ID: {id}\n")), "{output}");
    let error = podman("run --rm janus")
        .split_args(&format)
        .split_args("/tmp/other")
        .run()
        .expect_failure(2);
    assert!(error.contains("does not read /tmp/other"), "{error}");
}

/// A container start script that adds a SCRAM user the way Java's Testcontainers module does: it
/// appends to the image's `configure` script and then executes `run`.
fn start_script(user: &str) -> String {
    format!(
        "echo 'kafka-storage format --ignore-formatted -t AQEBAQEBAQEBAQEBAQEBAQ \
         --add-scram {user} -c /etc/kafka/kafka.properties' >> /etc/confluent/docker/configure && \
         exec /etc/confluent/docker/run"
    )
}

#[test]
fn scram_users_come_from_the_start_script_and_from_the_variable() {
    let run = podman(
        "run --detach --publish 127.0.0.1:29095:29095 \
         --env KAFKA_LISTENERS=INSIDE://:9092,OUTSIDE://:29095 \
         --env KAFKA_ADVERTISED_LISTENERS=INSIDE://localhost:9092,OUTSIDE://127.0.0.1:29095 \
         --env KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=INSIDE:PLAINTEXT,OUTSIDE:SASL_PLAINTEXT \
         --env KAFKA_INTER_BROKER_LISTENER_NAME=INSIDE \
         --env KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-256 \
         --env KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1 \
         --env STORAGE_FORMAT_ARGS=--add-scram=SCRAM-SHA-256=[name=a,password=hunter-a] \
         janus sh -c",
    );
    let id =
        run.argument(start_script("SCRAM-SHA-256=[name=b,password=hunter-b]")).run_successfully();
    let container = Container(id.trim().to_owned());
    let log = container.wait_for_log("Kafka Server started");
    assert!(!log.contains("hunter"), "{log}");
    for user in ["a", "b"] {
        let kcat = Program::new("kcat")
            .split_args("-L -b 127.0.0.1:29095 -X security.protocol=SASL_PLAINTEXT")
            .split_args(&format!("-X sasl.mechanism=SCRAM-SHA-256 -X sasl.username={user}"))
            .split_args(&format!("-X sasl.password=hunter-{user}"));
        assert!(kcat.run_successfully().contains("broker 1 at 127.0.0.1:29095"));
    }
}

#[test]
fn an_invalid_scram_user_stops_the_start() {
    let script = start_script("SCRAM-SHA-256=[password=hunter]");
    let error = podman("run --rm janus sh -c").argument(script).run().expect_failure(2);
    assert!(error.contains("--add-scram") && !error.contains("hunter"), "{error}");
}
