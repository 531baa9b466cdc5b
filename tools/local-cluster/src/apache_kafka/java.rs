//! The command lines of Apache Kafka's programs, without its scripts.
//!
//! Servers run with upstream defaults: the heap and GC flags of `kafka-server-start.sh` and
//! `zookeeper-server-start.sh`, default settings, logs at INFO. The scripts' GC log and JMX port
//! are omitted, because they would only add overhead.

use std::path::{Path, PathBuf};

use deployment::java::InstallationFinder;
use health::{Role, ServerId};

use super::KafkaOptions;
use crate::paths::ServerPaths;

/// The performance flags of Kafka's `kafka-run-class.sh`.
const SHIPPED: [&str; 6] = [
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true",
];
const STORAGE_TOOL: &str = "kafka.tools.StorageTool";
/// JVM flags for fast startup and low memory use.
const SMALL: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

/// Kafka's default logging, but only to stdout, as `(system property, file, content)`. Kafka 4
/// reads the first entry, Kafka 3 the second.
pub(super) const LOGGING: [(&str, &str, &str); 2] = [
    (
        "log4j2.configurationFile",
        "log4j2.properties",
        "rootLogger.level=INFO\n\
         rootLogger.appenderRef.out.ref=out\n\
         appender.out.type=Console\n\
         appender.out.name=out\n\
         appender.out.layout.type=PatternLayout\n\
         appender.out.layout.pattern=[%d] %p %m (%c)%n\n",
    ),
    (
        "log4j.configuration",
        "log4j.properties",
        "log4j.rootLogger=INFO, out\n\
         log4j.appender.out=org.apache.log4j.ConsoleAppender\n\
         log4j.appender.out.layout=org.apache.log4j.PatternLayout\n\
         log4j.appender.out.layout.ConversionPattern=[%d] %p %m (%c)%n\n",
    ),
];

/// A program and its arguments.
pub(super) type CommandLine = (PathBuf, Vec<String>);

pub(super) fn server_command(options: &KafkaOptions, id: ServerId, folder: &Path) -> CommandLine {
    let (class, shipped_mb, small_mb) = match id.role {
        Role::Broker | Role::Controller => ("kafka.Kafka", 1024, 256),
        Role::ZooKeeper => ("org.apache.zookeeper.server.quorum.QuorumPeerMain", 512, 128),
    };
    let heap = match options.small {
        true => vec![format!("-Xmx{small_mb}m")],
        false => vec![format!("-Xms{shipped_mb}m"), format!("-Xmx{shipped_mb}m")],
    };
    let flags: &[&str] = if options.small { &SMALL } else { &SHIPPED };
    let flags = heap.into_iter().chain(flags.iter().map(ToString::to_string)).collect();
    let file = id.properties_path(folder).display().to_string();
    java_command(options, flags, id, folder, &[class, &file])
}

/// The command line that formats a server's directory. The tool is short-lived, so it gets a small
/// JVM.
pub(super) fn format_command(
    options: &KafkaOptions,
    id: ServerId,
    folder: &Path,
    cluster_id: &str,
) -> CommandLine {
    let flags = ["-Xmx128m"].iter().chain(&SMALL).map(ToString::to_string).collect();
    let file = id.properties_path(folder).display().to_string();
    // Join the option and its value with `=`, because a cluster ID may begin with a dash.
    let id_option = format!("--cluster-id={cluster_id}");
    let words = [STORAGE_TOOL, "format", &id_option, "--config", &file];
    java_command(options, flags, id, folder, &words)
}

/// Moves the storage tool's arguments, built by [`format_command()`], into a private file, because every
/// local user can read a command line. The main class moves into the file too, because Java does
/// not expand an `@FILE` argument that follows it.
pub(super) fn move_arguments_to_private_file(
    arguments: &mut Vec<String>,
    file: &Path,
) -> anyhow::Result<()> {
    let class =
        arguments.iter().position(|it| it == STORAGE_TOOL).expect("the line runs this tool");
    let quote = |word: String| format!("\"{}\"\n", word.replace('\\', "\\\\").replace('"', "\\\""));
    deployment::secure::write_private(
        file,
        &arguments.drain(class..).map(quote).collect::<String>(),
    )?;
    arguments.push(format!("@{}", file.display()));
    Ok(())
}

fn java_command(
    options: &KafkaOptions,
    flags: Vec<String>,
    id: ServerId,
    folder: &Path,
    words: &[&str],
) -> CommandLine {
    let mut line = options.launcher.clone();
    // If no Java installation is found, use plain `java`, because the command that launches the
    // server may be able to resolve it.
    let java = InstallationFinder::of_this_process().java().unwrap_or_else(|_| "java".into());
    line.push(java.display().to_string());
    line.extend(flags);
    for (property, file, _) in LOGGING {
        line.push(format!("-D{property}=file:{}", id.directory(folder).join(file).display()));
    }
    line.extend(["-cp".to_owned(), options.home.join("libs/*").display().to_string()]);
    line.extend(words.iter().map(ToString::to_string));
    let program = line.remove(0).into();
    (program, line)
}

/// The version in the name of the broker's jar, `kafka_2.13-VERSION.jar`.
pub(super) fn version_of(libs: &Path) -> Option<String> {
    let files = std::fs::read_dir(libs).ok()?;
    let mut names = files.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.find_map(|name| {
        let version = name.strip_prefix("kafka_2.13-")?.strip_suffix(".jar")?;
        version.starts_with(|it: char| it.is_ascii_digit()).then(|| version.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KafkaRelease;

    #[test]
    fn the_version_comes_from_the_broker_jar_name() {
        let home = tempfile::tempdir().unwrap();
        let libs = home.path().join("libs");
        std::fs::create_dir(&libs).unwrap();
        let mut options = KafkaOptions::new(KafkaRelease::Kafka43);
        options.home = home.path().to_owned();
        let error = options.installed_version().unwrap_err().to_string();
        assert!(error.contains("make tools-test"), "{error}");
        for name in ["kafka-clients-9.9.9.jar", "kafka_2.13-4.3.0.jar", "scala.jar"] {
            std::fs::write(libs.join(name), "").unwrap();
        }
        assert_eq!(options.installed_version().unwrap(), "4.3.0");
        options.release = KafkaRelease::Kafka39;
        let error = options.installed_version().unwrap_err().to_string();
        assert!(error.contains("contains Apache Kafka 4.3.0, expected 3.9"), "{error}");
    }

    #[test]
    fn a_launcher_precedes_java_on_the_command_line() {
        let mut options = KafkaOptions::new(KafkaRelease::Kafka43);
        options.launcher = vec!["ip".into(), "netns".into()];
        let (program, arguments) = server_command(&options, ServerId::broker(1), Path::new("/f"));
        assert_eq!(program, Path::new("ip"));
        assert_eq!(arguments[0], "netns");
        assert!(arguments[1].ends_with("java"), "{arguments:?}");
        assert_eq!(arguments.last().unwrap(), "/f/broker-1/server.properties");
    }
}
