//! `janus console` and `janus top`: live views of a cluster, in the browser and in the terminal.

use std::io::{self, IsTerminal, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Result, bail};
use clap::Args;
use console::{ClusterMonitor, ConsoleListener, Screen, View};
use local_cluster::LocalCluster;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::arguments::GlobalOptions;
use crate::commands::up::ShutdownSignals;
use crate::output::{Format, Output, print_escaped, print_exact};

const PORT_DEFAULT: u16 = 8080;
const OPENER: &str = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// How many throughput samples `janus top` collects before it prints a snapshot. One is too few,
/// because the first sample may cover a time before monitoring began.
const RATES_MIN: usize = 2;
/// Columns and rows of a terminal that does not report its size.
const SCREEN_DEFAULT: (usize, usize) = (120, 1000);

/// Start the web console for a cluster
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus console --open\n  \
    janus console --bootstrap kafka1:9092 --port 8081")]
pub(crate) struct Console {
    /// Port to listen on; 0 selects a free port
    #[arg(long, default_value_t = PORT_DEFAULT)]
    port: u16,
    /// Address to listen on. Remote access requires the token in the printed URL
    #[arg(long, value_name = "IP", default_value_t = HERE)]
    listen: IpAddr,
    /// Open the console in a browser
    #[arg(long)]
    open: bool,
    /// Allow console users to modify the cluster and, for a local cluster, inject faults
    #[arg(long)]
    allow_changes: bool,
}

/// Monitor a cluster in the terminal; prints one snapshot if stdout is not a terminal
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus top\n  janus top -o json | jq .headlines")]
pub(crate) struct Top {}

impl Console {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let mut interrupts = ShutdownSignals::new()?;
        let observer = create_monitor(common).await?;
        let address = ConsoleListener::bind(self.listen, self.port, &common.credentials()).await?;
        print_url(&address, &common.output())?;
        let opened = self.open.then(|| open_browser(&address.url));
        if let Some(Err(error)) = &opened {
            common
                .output()
                .note(format!("cannot run {OPENER}: {error}; open the URL in a browser"));
        }
        common.output().note("Press Ctrl-C to stop");
        tokio::select! {
            () = observer.run() => {}
            () = console::serve(address, observer.clone(), self.allow_changes) => {}
            () = interrupts.next() => {}
        }
        Ok(())
    }
}

/// Serves the web console for `janus up --console`. It is never read-only.
pub(crate) async fn serve_local(cluster: &LocalCluster, output: &Output) -> Result<()> {
    let address = bind_default_or_free_port(cluster.client_credentials()).await?;
    print_url(&address, output)?;
    output.note(
        "anyone who can open this console can modify the cluster and kill servers; `janus console` \
         is read-only",
    );
    let observer = ClusterMonitor::new(cluster.bootstrap()?, Some(cluster.clone()));
    tokio::select! {
        () = observer.run() => {}
        () = console::serve(address, observer.clone(), true) => {}
    }
    Ok(())
}

pub(crate) async fn bind_default_or_free_port(
    credentials: &admin_client::Credentials,
) -> Result<ConsoleListener> {
    match ConsoleListener::bind(HERE, PORT_DEFAULT, credentials).await {
        Ok(address) => Ok(address),
        Err(_) => ConsoleListener::bind(HERE, 0, credentials).await,
    }
}

async fn create_monitor(common: &GlobalOptions) -> Result<Arc<ClusterMonitor>> {
    let (local, bootstrap) = (common.selected_local_cluster()?, common.bootstrap()?);
    let mut probe = super::status::create_probe(common)?;
    // Fail if a remote cluster is unreachable, which suggests a wrong address or secret. A local
    // cluster may just not have started yet.
    if local.is_none()
        && let Some(problem) = probe.status().await?.unreachable_error()
    {
        bail!("{problem}");
    }
    Ok(ClusterMonitor::with_probe(bootstrap, local, probe))
}

fn print_url(address: &ConsoleListener, output: &Output) -> Result<()> {
    Ok(output.print_json_or_message(&json!({ "url": address.url }), || address.url.clone())?)
}

/// Opens `url` in a browser. Any local user can read the browser's command line, so a URL with a
/// token is passed through a private temporary HTML file that redirects to it. Dropping the result
/// deletes that file.
fn open_browser(url: &str) -> io::Result<Option<NamedTempFile>> {
    let mut command = Command::new(OPENER);
    let page = if url.contains("?token=") {
        let mut page = NamedTempFile::with_suffix("-janus-console.html")?;
        writeln!(page, r#"<!doctype html><meta http-equiv="refresh" content="0;url={url}">"#)?;
        command.arg(page.path());
        Some(page)
    } else {
        command.arg(url);
        None
    };
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    Ok(page)
}

impl Top {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let mut interrupts = ShutdownSignals::new()?;
        let (observer, output) = (create_monitor(common).await?, common.output());
        tokio::select! {
            () = observer.run() => Ok(()),
            shown = show_top(&observer, &output) => shown,
            () = interrupts.next() => Ok(()),
        }
    }
}

async fn show_top(observer: &ClusterMonitor, output: &Output) -> Result<()> {
    let mut views = observer.subscribe();
    let is_live = io::stdout().is_terminal() && output.format == Format::Table;
    if !is_live {
        let view = views.wait_for(|view| is_ready_to_print(view)).await?.clone();
        let (columns, rows) = SCREEN_DEFAULT;
        let screen = Screen { columns, rows, color: false };
        match output.format {
            Format::Json => output.print_json_or_message(&*view, String::new)?,
            _ => print_escaped(&screen.render(&view))?,
        }
        return Ok(());
    }
    // Draw on the terminal's alternate screen, so that the previous contents are restored on exit.
    let _screen = AlternateScreen::enter()?;
    loop {
        let view = views.borrow_and_update().clone();
        let (columns, rows) = terminal_size();
        let picture = Screen { columns, rows: rows - 1, color: output.uses_color() }.render(&view);
        let picture = picture.replace('\n', "\x1b[K\n");
        print_exact(&format!("\x1b[H{picture}\x1b[J"))?;
        if views.changed().await.is_err() {
            bail!("cluster monitoring stopped unexpectedly");
        }
    }
}

/// Whether `janus top` has enough data to print a snapshot. The health check must have finished.
/// Throughput rates are also required, unless the cluster is failing or a broker is unresponsive.
fn is_ready_to_print(view: &View) -> bool {
    let is_known = |status: &health::Status| {
        let hangs = status.brokers.iter().any(|it| it.contact == health::Reachability::Silent);
        let has_layout = view.cluster_id.is_some() || status.topics.is_none();
        view.rates.at_ms.len() >= RATES_MIN
            || (has_layout && (hangs || status.health == health::Health::Failing))
    };
    view.is_checked && (view.silent || view.status.as_deref().is_none_or(is_known))
}

fn terminal_size() -> (usize, usize) {
    match rustix::termios::tcgetwinsize(io::stdout()) {
        Ok(size) if size.ws_row > 1 => (size.ws_col.into(), size.ws_row.into()),
        _ => SCREEN_DEFAULT,
    }
}

/// Switches to the terminal's alternate screen until it is dropped.
struct AlternateScreen;

impl AlternateScreen {
    fn enter() -> Result<Self> {
        print_exact("\x1b[?1049h\x1b[?25l")?;
        Ok(Self)
    }
}

impl Drop for AlternateScreen {
    fn drop(&mut self) {
        // Ignore a write error, because the terminal may be closed.
        let _ = print_exact("\x1b[?25h\x1b[?1049l");
    }
}
