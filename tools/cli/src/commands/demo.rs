//! `janus demo`: runs the online shop on a temporary cluster, while servers are killed and
//! restarted and the mode is switched back and forth.

use std::io::{IsTerminal, Stderr};
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use admin_client::Bootstrap;
use anyhow::{Context, Result, anyhow};
use clap::Args;
use demo::{
    FaultFuture, Options, ProgressEvent, ProgressPrinter, Report, ScheduledFault, Topic, input,
};
use futures::FutureExt;
use health::{Mode, ServerId};
use history::VerdictKind;
use local_cluster::{
    LocalCluster, ServerSelector, ServerTarget, UpOptions, find_binaries_directory,
};
use util::wait_limit;
use util::{UsageError, locks, text};

use crate::Inconclusive;
use crate::arguments::GlobalOptions;
use crate::commands::mode;
use crate::commands::shop_page::{Page, bind_and_print_url, heal_faults_forever};
use crate::commands::up::ShutdownSignals;
use crate::commands::voters::Controllers;
use crate::output::{Format, Output, print_escaped};

/// The broker session timeouts that the demo assumes: that of `janus up` for a cluster it creates,
/// and Kafka's default for an existing cluster.
const LOCAL_SESSION_TIMEOUT_MS: u32 = 3_000;
const OTHER_SESSION_TIMEOUT_MS: u32 = 9_000;
const SWITCHED_WITHIN: Duration = Duration::from_secs(30);

/// Run an online shop through faults and mode switches, and verify every record
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  janus demo\n  janus demo --page\n  janus demo --seconds 60 -o json\n  \
    janus demo --bootstrap localhost:9092 --seconds 10\n  \
    janus demo --input sales.csv --map customer=CustomerID,time=InvoiceDate,product=Description"
)]
pub(crate) struct Demo {
    /// Initial coordination mode of the cluster
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// Duration of the workload, extended until all faults finish [default: 30, or until the end of
    /// the input file]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    /// Events per second
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Random seed for the simulated shoppers
    #[arg(long, value_name = "S", default_value_t = 7)]
    seed: u64,
    /// Replay sales from a CSV or NDJSON file instead of simulating shoppers
    #[arg(long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Column mapping for the input file: customer=COL,time=COL,product=COL,quantity=COL,amount=COL
    #[arg(long, value_name = "MAP", requires = "input")]
    map: Option<String>,
    /// Decimal mark of the numbers in the input file: point or comma [default: detected per column]
    #[arg(long, value_name = "MARK", requires = "input")]
    decimal_mark: Option<input::DecimalMark>,
    /// Order of day and month in dates such as 3/1/2024: dmy or mdy [default: detected]
    #[arg(long, value_name = "ORDER", requires = "input")]
    date_order: Option<input::DateOrder>,
    /// Keep the cluster running after the demo
    #[arg(long)]
    keep: bool,
    /// Show the demo in a browser, with fault injection controls. On a terminal, the demo keeps
    /// running after verification until you press Ctrl-C
    #[arg(long)]
    page: bool,
    /// Use TLS, SCRAM and ACLs in the cluster that the demo creates
    #[arg(long, conflicts_with_all = ["bootstrap", "context", "command_config"])]
    secure: bool,
}

impl Demo {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        let hints = input::FormatHints {
            map: self.map.as_deref(),
            decimal_mark: self.decimal_mark,
            date_order: self.date_order,
        };
        let plan = self
            .input
            .as_ref()
            .map(|path| input::validate_and_detect_formats(path, hints))
            .transpose();
        let plan = plan.map_err(|error| UsageError::new(text::escape(&error.to_string())))?;
        let mut interrupts = ShutdownSignals::new()?;
        let announced = async |credentials| match self.page {
            true => bind_and_print_url(&credentials, &output).await.map(Some),
            false => Ok(None),
        };
        if common.is_bootstrap_specified() && !self.secure {
            common.load_workload_credentials()?;
            let address = announced(common.credentials()).await?;
            let bootstrap = common.bootstrap()?;
            let page = address.map(|it| Page::spawn(it, &bootstrap, None));
            // Fail early, with a clear error, if the cluster is unreachable.
            drop(common.connect().await?);
            output.note("fault injection is disabled because the demo did not create this cluster");
            let mut options = self.options(bootstrap, plan, OTHER_SESSION_TIMEOUT_MS, interrupts);
            options.on_snapshot = page.as_ref().map(Page::snapshot_callback);
            let report = run_workload(options, Vec::new(), &output).await?;
            return report_verdict(&report, &output);
        }
        let folder = tempfile::Builder::new()
            .prefix("janus-demo-")
            .tempdir()
            .context("cannot create a temporary directory")?;
        let mut cluster =
            LocalCluster::new(&folder.path().join("cluster"), find_binaries_directory()?)?;
        if self.page && !self.keep {
            cluster = cluster.with_network_faults();
        }
        // Disable the initial rebalance delay, because all of the demo's consumers join their
        // groups at once.
        let set = vec![("group.initial.rebalance.delay.ms".to_owned(), "0".to_owned())];
        let security = self.secure.then(|| cluster.create_security_files()).transpose()?;
        // Print the demo page's URL before the cluster starts. A browser that connects early waits
        // until the page is served.
        let address = announced(cluster.client_credentials().clone()).await?;
        let up = UpOptions { mode: self.mode, set, security, ..UpOptions::default() };
        let shop = async {
            let progress = output.start_spinner("starting three controllers and three brokers");
            let started = tokio::select! {
                started = cluster.up(&up) => started?,
                () = interrupts.next() => return Err(anyhow!("interrupted")),
            };
            progress.finish_and_clear();
            started.notes.iter().for_each(|note| output.note(note));
            let bootstrap = cluster.bootstrap()?;
            let page = address.map(|it| Page::spawn(it, &bootstrap, Some(&cluster)));
            let faults = fault_schedule(&cluster, self.seconds_or_default(), &output)?;
            let mut options = self.options(bootstrap, plan, LOCAL_SESSION_TIMEOUT_MS, interrupts);
            options.on_snapshot = page.as_ref().map(Page::snapshot_callback);
            let report = tokio::select! {
                report = run_workload(options, faults, &output) => report?,
                () = second_interrupt(&output)? => return Err(anyhow!("interrupted")),
            };
            match page {
                Some(page) if is_interactive(&output) && report.verdict == VerdictKind::Pass => {
                    self.run_until_interrupted(&page, &cluster, report, &output).await
                }
                _ => Ok(report),
            }
        };
        // Catch panics, so that the servers are always stopped.
        let report = AssertUnwindSafe(shop).catch_unwind().await;
        if self.keep && matches!(report, Ok(Ok(_))) {
            let kept = folder.keep();
            let data = kept.join("cluster");
            output.note(format!(
                "the cluster is still running; remove it with `janus down --wipe --data {}`",
                data.display()
            ));
        } else {
            cluster.down().await?;
        }
        report_verdict(&report.map_err(|_| anyhow!("the demo task panicked"))??, &output)
    }

    /// Keeps the demo's shop workload running until Ctrl-C. The only faults are those that users
    /// inject from the page. Killed servers restart automatically.
    async fn run_until_interrupted(
        &self,
        page: &Page,
        cluster: &LocalCluster,
        report: Report,
        output: &Output,
    ) -> Result<Report> {
        if report.cancelled {
            return Ok(report);
        }
        print_escaped(&report.to_string())?;
        output.note(format!("\nThe demo is still running at {}\nPress Ctrl-C to stop.", page.url));
        let bootstrap = cluster.bootstrap()?;
        let mut options =
            self.options(bootstrap, None, LOCAL_SESSION_TIMEOUT_MS, ShutdownSignals::new()?);
        options.seconds = None;
        options.on_snapshot = Some(page.snapshot_callback());
        tokio::select! {
            report = demo::run(options, Vec::new(), |_| {}) => report,
            () = heal_faults_forever(cluster) => Ok(report),
        }
    }

    fn seconds_or_default(&self) -> u64 {
        self.seconds.unwrap_or(30)
    }

    fn options(
        &self,
        bootstrap: Bootstrap,
        plan: Option<input::ValidatedInputFile>,
        session_timeout_ms: u32,
        mut interrupts: ShutdownSignals,
    ) -> Options {
        let endless = plan.is_some() && self.seconds.is_none();
        Options {
            bootstrap,
            seconds: (!endless).then(|| self.seconds_or_default()),
            input: plan,
            seed: self.seed,
            rate: self.rate,
            session_timeout_ms,
            cancelled: Box::pin(async move { interrupts.next().await }),
            on_snapshot: None,
        }
    }
}

/// Resolves at the second Ctrl-C. The first one stops the workload and starts the verification.
fn second_interrupt(output: &Output) -> Result<impl Future<Output = ()>> {
    let mut interrupts = ShutdownSignals::new()?;
    Ok(async move {
        interrupts.next().await;
        output.note("verifying the results; press Ctrl-C again to exit immediately");
        interrupts.next().await;
    })
}

/// Whether the run is interactive: table output, with stdout and stderr on a terminal.
fn is_interactive(output: &Output) -> bool {
    output.format == Format::Table
        && std::io::stdout().is_terminal()
        && std::io::stderr().is_terminal()
}

async fn run_workload(
    options: Options,
    faults: Vec<ScheduledFault>,
    output: &Output,
) -> Result<Report> {
    let mut screen = progress_printer(output);
    let show = move |moment: &ProgressEvent| {
        if let Some(screen) = &mut screen {
            screen.show(moment);
        }
    };
    demo::run(options, faults, show).await
}

/// The demo's faults: kill a busy partition's leader, then the active controller, restart both,
/// then switch the mode and switch back.
fn fault_schedule(
    cluster: &LocalCluster,
    seconds: u64,
    output: &Output,
) -> Result<Vec<ScheduledFault>> {
    let dead: Arc<Mutex<Vec<ServerId>>> = Arc::default();
    let at = |share: f64| share * seconds as f64;
    let kill = |name: &str, share: f64, target: ServerTarget| {
        let (cluster, dead) = (cluster.clone(), dead.clone());
        fault(name, at(share), move || Box::pin(kill_and_record(cluster, target, dead)))
    };
    let topic = Topic::Transactions.name();
    let leader = ServerTarget::Leader { topic: topic.to_owned(), partition: 0 };
    let active = ServerTarget::Controller { which: ServerSelector::Leading };
    let mut faults =
        vec![kill("leader killed", 0.15, leader), kill("active controller killed", 0.3, active)];
    let (mended, here) = (cluster.clone(), cluster.state()?.mode);
    faults.push(fault("both back", at(0.45), move || Box::pin(restart_killed(mended, dead))));
    if !local_cluster::can_start_zookeeper() {
        output.note(
            "skipping the mode switch because ZooKeeper is not installed, or has no Java; run \
             `apt-get install zookeeper`, or set ZOOKEEPER_HOME and JAVA_HOME",
        );
        return Ok(faults);
    }
    for (share, to) in [(0.6, here.other()), (0.8, here)] {
        let cluster = cluster.clone();
        let name = format!("switched to {to}");
        faults.push(fault(&name, at(share), move || Box::pin(switch_mode(cluster, to))));
    }
    Ok(faults)
}

fn fault(
    name: &str,
    at_second: f64,
    run: impl FnOnce() -> FaultFuture + Send + 'static,
) -> ScheduledFault {
    ScheduledFault { name: name.to_owned(), at_second, run: Box::new(run) }
}

async fn kill_and_record(
    cluster: LocalCluster,
    target: ServerTarget,
    dead: Arc<Mutex<Vec<ServerId>>>,
) -> Result<String> {
    let ids = cluster.resolve(&target).await?;
    for id in &ids {
        cluster.kill(*id).await?;
    }
    let names: Vec<String> = ids.iter().map(ServerId::to_string).collect();
    locks::lock(&dead).extend(ids);
    Ok(format!("killed {} (SIGKILL)", names.join(", ")))
}

async fn restart_killed(cluster: LocalCluster, dead: Arc<Mutex<Vec<ServerId>>>) -> Result<String> {
    let ids = std::mem::take(&mut *locks::lock(&dead));
    for id in &ids {
        cluster.start(*id).await?;
    }
    cluster.wait_until_serving(&ids).await?;
    let names: Vec<String> = ids.iter().map(ServerId::to_string).collect();
    Ok(format!("restarted {}", names.join(" and ")))
}

/// Switches the running cluster to metadata mode `to` (ZooKeeper or raft), without restarts.
async fn switch_mode(cluster: LocalCluster, to: Mode) -> Result<String> {
    let connect = match to {
        Mode::Raft => String::new(),
        Mode::ZooKeeper => cluster.start_ensemble().await?,
    };
    let controllers = Controllers::of_local_cluster(&cluster).await?;
    let switched =
        mode::switch(&controllers, to, &connect, wait_limit(SWITCHED_WITHIN), |_| {}).await?;
    Ok(switched.to_string())
}

/// Progress output on stderr, unless `--quiet` is given.
fn progress_printer(output: &Output) -> Option<ProgressPrinter<Stderr>> {
    let stderr = std::io::stderr();
    let columns = stderr.is_terminal().then(|| {
        rustix::termios::tcgetwinsize(&stderr).map_or(80, |size| usize::from(size.ws_col))
    });
    output.wants_notes().then(|| ProgressPrinter::new(stderr, columns))
}

/// Prints the demo's report. Returns an error, and so a nonzero exit status, unless verification
/// passed.
fn report_verdict(report: &Report, output: &Output) -> Result<()> {
    match output.format {
        Format::Json => output.print_json_or_table(report, Default::default)?,
        _ => print_escaped(&report.to_string())?,
    }
    match report.verdict {
        VerdictKind::Pass => Ok(()),
        VerdictKind::Fail => Err(anyhow!("verification failed: {}", report.reasons.join("; "))),
        VerdictKind::Unknown => Err(Inconclusive(format!(
            "verification was inconclusive: {}",
            report.reasons.join("; ")
        ))
        .into()),
    }
}
