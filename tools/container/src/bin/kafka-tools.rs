//! A multi-call binary that replaces Kafka's shell tools. `kafka-topics.sh` and the others link to
//! it.

use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Client, Credentials};
use anyhow::{Context, Result, bail};
use clap::Parser;
use container::tools::{
    JanusInvocation, OutputHandling, translate_to_invocations, with_two_dashes,
};
use kafka::ApiKey;
use kafka::messages::ApiVersionsRequest;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The polling interval while waiting for the cluster to be ready.
const READY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Parser)]
struct DirectToolArgs {
    #[command(subcommand)]
    direct: DirectTool,
    /// Client properties with TLS and SASL settings
    #[arg(
        short,
        long,
        alias = "config",
        global = true,
        value_name = "FILE",
        env = "JANUS_COMMAND_CONFIG"
    )]
    command_config: Option<PathBuf>,
}

/// Kafka tools that have no `janus` equivalent and query the cluster directly.
#[derive(Debug, Parser)]
enum DirectTool {
    /// Print the API versions that each broker supports
    KafkaBrokerApiVersions {
        /// Bootstrap servers to connect to
        #[arg(long, value_name = "HOST:PORT,...")]
        bootstrap_server: String,
    },
    /// Print the cluster ID
    #[command(subcommand)]
    KafkaCluster(KafkaCluster),
    /// Wait until the cluster has the given number of brokers
    #[command(subcommand)]
    Cub(Cub),
}

#[derive(Debug, Parser)]
enum KafkaCluster {
    ClusterId {
        /// Bootstrap servers to connect to
        #[arg(long, value_name = "HOST:PORT,...")]
        bootstrap_server: String,
    },
}

#[derive(Debug, Parser)]
enum Cub {
    KafkaReady {
        /// Bootstrap servers to connect to
        #[arg(short, long, value_name = "HOST:PORT,...")]
        bootstrap_servers: String,
        /// Number of brokers to wait for
        brokers: usize,
        /// Maximum time to wait, in seconds
        timeout_s: u64,
    },
}

fn main() -> ExitCode {
    let mut arguments: Vec<String> = std::env::args().collect();
    let called = arguments.first().map(Path::new).and_then(Path::file_name).unwrap_or_default();
    let tool = called.to_string_lossy().trim_end_matches(".sh").to_owned();
    if let Some(first) = arguments.first_mut() {
        first.clone_from(&tool);
    }
    if tool == "kafka-storage" && arguments.get(1).is_some_and(|it| it == "format") {
        // Delegate formatting to `janus-server`, which implements the directory layout of the data
        // volume.
        let error = Command::new("janus-server").args(&arguments[1..]).exec();
        eprintln!("{tool}: cannot start janus-server: {error}");
        return ExitCode::FAILURE;
    }
    let outcome = match translate_to_invocations(&tool, &arguments) {
        Some(Ok(steps)) => steps.into_iter().try_for_each(run_or_exec_janus),
        Some(Err(error)) => return print_usage_error(&error),
        None if ["kafka-broker-api-versions", "kafka-cluster", "cub"].contains(&&*tool) => {
            let arguments = with_two_dashes::<DirectToolArgs>(&arguments);
            match DirectToolArgs::try_parse_from([String::new()].into_iter().chain(arguments)) {
                Ok(query) => run_direct_tool(query),
                Err(error) => return print_usage_error(&error),
            }
        }
        None => {
            eprintln!(
                "{tool}: not available in this image; see `janus --help` for alternatives, or run \
                 Apache Kafka's {tool}.sh against this cluster"
            );
            return ExitCode::FAILURE;
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<OutputClosed>() => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{tool}: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// The reader of the output has seen enough, as in `... | head -1`.
#[derive(Debug, thiserror::Error)]
#[error("the output was closed")]
struct OutputClosed;

fn print(bytes: impl AsRef<[u8]>) -> Result<()> {
    let mut stdout = io::stdout();
    match stdout.write_all(bytes.as_ref()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(OutputClosed.into()),
        written => written.context("cannot write to stdout"),
    }
}

/// Prints a usage error or the help. Usage errors exit with status 1, as in Kafka's tools.
fn print_usage_error(error: &clap::Error) -> ExitCode {
    let _ = error.print();
    if error.use_stderr() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Runs one `janus` command, with `exec` if its output needs no translation.
fn run_or_exec_janus(step: JanusInvocation) -> Result<()> {
    let mut janus = Command::new("janus");
    janus.args(&step.arguments);
    let words = match step.answer {
        OutputHandling::AsItIs => return Err(janus.exec()).context("cannot start janus"),
        OutputHandling::Silent => {
            return Err(janus.stdout(Stdio::null()).exec()).context("cannot start janus");
        }
        OutputHandling::UntilIdle(idle) => return forward_until_idle(janus, idle),
        OutputHandling::Then(next) => {
            let steps = next.next_steps(&janus_json_or_exit(&step.arguments)?);
            return steps.map_err(anyhow::Error::msg)?.into_iter().try_for_each(run_or_exec_janus);
        }
        OutputHandling::Words(words) => words,
    };
    print(words.format(&janus_json_or_exit(&step.arguments)?))
}

/// Runs `janus` and parses its JSON output. Exits if it fails, as it has already printed the error.
fn janus_json_or_exit(arguments: &[String]) -> Result<Value> {
    let mut janus = Command::new("janus");
    let output =
        janus.args(arguments).stderr(Stdio::inherit()).output().context("cannot start janus")?;
    if !output.status.success() {
        std::process::exit(1);
    }
    serde_json::from_slice(&output.stdout).context("cannot parse the output of janus")
}

/// Forwards the output of the `janus` consumer process. Stops the process gracefully once it has
/// printed nothing for the duration `idle`.
fn forward_until_idle(mut janus: Command, idle: Duration) -> Result<()> {
    let mut janus = janus.stdout(Stdio::piped()).spawn().context("cannot start janus")?;
    let mut records = janus.stdout.take().context("cannot read the output of janus")?;
    let (sender, received) = channel();
    std::thread::spawn(move || {
        let mut buffer = [0; 64 << 10];
        while let Ok(length @ 1..) = records.read(&mut buffer) {
            if sender.send(buffer[..length].to_vec()).is_err() {
                return;
            }
        }
    });
    loop {
        match received.recv_timeout(idle) {
            Ok(records) => print(records)?,
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {
                if let Some(id) = Pid::from_raw(janus.id().cast_signed()) {
                    kill_process(id, Signal::INT).context("cannot stop the consumer")?;
                }
                break;
            }
        }
    }
    let status = janus.wait().context("cannot wait for janus")?;
    if status.success() { Ok(()) } else { bail!("janus failed with {status}") }
}

#[tokio::main(flavor = "current_thread")]
async fn run_direct_tool(DirectToolArgs { direct, command_config }: DirectToolArgs) -> Result<()> {
    let credentials =
        command_config.as_deref().map(Credentials::read).transpose()?.unwrap_or_default();
    let connect =
        async |servers: &str| Client::connect(&Bootstrap::new(servers, &credentials)).await;
    match direct {
        DirectTool::KafkaBrokerApiVersions { bootstrap_server } => {
            let mut client = connect(&bootstrap_server).await?;
            let metadata = client.metadata(Some(&[])).await?;
            // Brokers reject an ApiVersions request without a client software name.
            let request = ApiVersionsRequest {
                client_software_name: "kafka-tools".into(),
                client_software_version: env!("CARGO_PKG_VERSION").into(),
                ..Default::default()
            };
            for broker in &metadata.brokers {
                let served = client.call_broker(broker.node_id, &request).await?;
                let rack = broker.rack.as_deref().unwrap_or("null");
                let (host, port, id) = (&broker.host, broker.port, broker.node_id);
                print(format!("{host}:{port} (id: {id} rack: {rack} isFenced: false) -> (\n"))?;
                let apis = served.api_keys.iter().map(|api| {
                    let name = ApiKey::try_from(api.api_key).map_or("UNKNOWN", ApiKey::name);
                    format!("\t{name}({}): {} to {}", api.api_key, api.min_version, api.max_version)
                });
                print(format!("{}\n)\n", apis.collect::<Vec<_>>().join(",\n")))?;
            }
            Ok(())
        }
        DirectTool::KafkaCluster(KafkaCluster::ClusterId { bootstrap_server }) => {
            let client = connect(&bootstrap_server).await?;
            print(format!("Cluster ID: {}\n", client.cluster_id.as_deref().unwrap_or("null")))
        }
        DirectTool::Cub(Cub::KafkaReady { bootstrap_servers, brokers, timeout_s }) => {
            let deadline = Instant::now() + Duration::from_secs(timeout_s);
            loop {
                let found = match connect(&bootstrap_servers).await {
                    Ok(client) => client.broker_ids().count(),
                    Err(_) => 0,
                };
                match found {
                    found if found >= brokers => return Ok(()),
                    found if Instant::now() >= deadline => {
                        bail!(
                            "timed out after {timeout_s} s waiting for brokers: {found} of \
                               {brokers} available"
                        )
                    }
                    _ => tokio::time::sleep(READY_INTERVAL).await,
                }
            }
        }
    }
}
