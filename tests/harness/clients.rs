//! Third-party clients: kcat, Apache Kafka's tools, and Python clients.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::Program;

/// The classes behind the scripts in the `bin` directory of Apache Kafka.
const TOOLS: [(&str, &str); 22] = [
    ("kafka-broker-api-versions", "org.apache.kafka.tools.BrokerApiVersionsCommand"),
    ("kafka-cluster", "org.apache.kafka.tools.ClusterTool"),
    ("kafka-configs", "kafka.admin.ConfigCommand"),
    ("kafka-console-consumer", "org.apache.kafka.tools.consumer.ConsoleConsumer"),
    ("kafka-console-producer", "org.apache.kafka.tools.ConsoleProducer"),
    ("kafka-console-share-consumer", "org.apache.kafka.tools.consumer.ConsoleShareConsumer"),
    ("kafka-consumer-groups", "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"),
    ("kafka-delete-records", "org.apache.kafka.tools.DeleteRecordsCommand"),
    ("kafka-dump-log", "org.apache.kafka.tools.DumpLogSegments"),
    ("kafka-features", "org.apache.kafka.tools.FeatureCommand"),
    ("kafka-get-offsets", "org.apache.kafka.tools.GetOffsetShell"),
    ("kafka-groups", "org.apache.kafka.tools.GroupsCommand"),
    ("kafka-leader-election", "org.apache.kafka.tools.LeaderElectionCommand"),
    ("kafka-log-dirs", "org.apache.kafka.tools.LogDirsCommand"),
    ("kafka-metadata-quorum", "org.apache.kafka.tools.MetadataQuorumCommand"),
    ("kafka-producer-perf-test", "org.apache.kafka.tools.ProducerPerformance"),
    ("kafka-reassign-partitions", "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"),
    ("kafka-share-groups", "org.apache.kafka.tools.consumer.group.ShareGroupCommand"),
    ("kafka-streams-groups", "org.apache.kafka.tools.streams.StreamsGroupCommand"),
    ("kafka-topics", "org.apache.kafka.tools.TopicCommand"),
    ("kafka-verifiable-consumer", "org.apache.kafka.tools.VerifiableConsumer"),
    ("kafka-verifiable-producer", "org.apache.kafka.tools.VerifiableProducer"),
];

/// Options for every JVM of a test. Verifying the bytecode of released jars takes up to a third of
/// the CPU time of a short run.
pub const QUICK_JVM: &str = "-XX:+IgnoreUnrecognizedVMOptions -XX:+UnlockDiagnosticVMOptions \
                             -XX:-BytecodeVerificationRemote -XX:-UsePerfData";

/// Builds a `kcat` (librdkafka) command with these whitespace-separated arguments.
pub fn kcat(words: &str) -> Program {
    Program::new("kcat").split_args(words)
}

/// Builds the command for an Apache Kafka tool, given its script name. It runs from the jars in
/// `KAFKA_CLIENTS_LIBS`.
pub fn kafka_tool(script: &str, words: &str) -> Program {
    let (_, class) = TOOLS
        .iter()
        .find(|(name, _)| *name == script)
        .unwrap_or_else(|| panic!("{script} is no tool of Apache Kafka"));
    java(None).split_args(class).split_args(words)
}

/// `java FILE`, for a program in one source file that uses Kafka's jars.
pub fn java_source(file: &str) -> Program {
    java(None).argument(file)
}

/// Like [`java_source`], with the jars of the release that is the reference for settings.
pub fn reference_java_source(file: &str) -> Program {
    let libs = path_from_env("KAFKA_BENCH_HOME", "kafka-4.4.0").join("libs");
    java_with(&libs, None).argument(file)
}

/// A compiled program of `tests/clients/java`.
#[derive(Debug)]
pub struct JavaClient {
    class: &'static str,
    directory: TempDir,
}

impl JavaClient {
    /// Compiles `CLASS.java` with the JRE's compiler module.
    pub fn compile(class: &'static str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let compiler = java(None)
            .split_args("com.sun.tools.javac.Main -proc:none -d")
            .argument(directory.path());
        compiler.argument(format!("clients/java/{class}.java")).run_successfully();
        Self { class, directory }
    }

    /// Builds the `java` command that runs this class with the arguments in `words`.
    pub fn program(&self, words: &str) -> Program {
        java(Some(self.directory.path())).split_args(self.class).split_args(words)
    }
}

/// A JVM with Kafka's jars, and optionally a directory, on its class path.
fn java(directory: Option<&Path>) -> Program {
    java_with(&path_from_env("KAFKA_CLIENTS_LIBS", "kafka-4.3.0/libs"), directory)
}

fn java_with(libs: &Path, directory: Option<&Path>) -> Program {
    assert!(libs.is_dir(), "no jars of Apache Kafka in {}; run `make tools-test`", libs.display());
    // Use the JVM class data archive that `make tools-test` builds, for a faster startup. It is
    // optional, so JVM logging is disabled below to avoid a warning if it is missing.
    let classes = libs.with_file_name("classes.jsa");
    Program::new("java")
        // A tool runs for about a second, too short for optimizing JIT compilation to pay off.
        .split_args("-Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xlog:disable -Xshare:auto")
        .split_args(QUICK_JVM)
        .argument(format!("-XX:SharedArchiveFile={}", classes.display()))
        .split_args("-cp")
        .argument(std::env::join_paths([&*libs.join("*")].into_iter().chain(directory)).unwrap())
}

/// Builds the command that runs a script, by its path in `tests`, with the interpreter that `JANUS_PYTHON`
/// names.
pub fn python(script: &str, words: &str) -> Program {
    let python = path_from_env("JANUS_PYTHON", "python/bin/python");
    assert!(python.is_file(), "no Python in {}; run `make tools-test`", python.display());
    // -u disables output buffering; -B keeps bytecode files out of the repository.
    let harness = std::path::absolute("harness/python").unwrap();
    Program::new(python)
        .split_args("-u -B")
        .argument(script)
        .split_args(words)
        .env("PYTHONPATH", harness.to_str().unwrap())
}

/// The path in an environment variable, or else the location that `make tools-test` installs to.
fn path_from_env(variable: &str, default: &str) -> PathBuf {
    match std::env::var_os(variable) {
        Some(path) => path.into(),
        None => {
            let home = std::env::var_os("HOME").expect("a user has a HOME");
            PathBuf::from(home).join(".cache/janus").join(default)
        }
    }
}
