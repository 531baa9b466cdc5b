//! A ZooKeeper server for tests, from Debian's package, and a TCP proxy that injects faults.

use std::io::{Read, Write};
use std::net::{TcpListener as StdListener, TcpStream as StdStream};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The timeout of every wait, longer than any operation takes even on a slow machine.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

const JAR: &str = "/usr/share/java/zookeeper.jar";

/// One server process. It is killed when this value is dropped or the test process exits.
pub(crate) struct Server {
    pub(crate) port: u16,
    directory: TempDir,
    java_options: &'static str,
    process: Option<(Child, ChildStdin)>,
}

/// Picks a port below the ephemeral range, so that the kernel does not assign it to another socket
/// while Java starts.
fn free_port() -> u16 {
    static TRIED: AtomicU16 = AtomicU16::new(0);
    let first = std::process::id() as u16 % 1000;
    let next = || 31_000 + (first + TRIED.fetch_add(1, Ordering::Relaxed)) % 1000;
    std::iter::repeat_with(next)
        .take(1000)
        .find(|port| StdListener::bind(("127.0.0.1", *port)).is_ok())
        .expect("a free port")
}

/// Whether ZooKeeper serves requests. It opens its port earlier, on a busy machine by more than a
/// short session timeout. This sends `srvr`, because opening a session would consume zxids.
fn is_serving(port: u16) -> bool {
    let Ok(mut stream) = StdStream::connect(("127.0.0.1", port)) else { return false };
    // ZooKeeper may never respond on a connection that was opened during its startup.
    stream.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    let mut response = String::new();
    let read = stream.write_all(b"srvr").and_then(|()| stream.read_to_string(&mut response));
    read.is_ok() && response.contains("Mode: ")
}

impl Server {
    /// The server that all tests in this binary share. Each test uses its own chroot.
    pub(crate) fn shared() -> &'static Server {
        static SERVER: OnceLock<Server> = OnceLock::new();
        SERVER.get_or_init(Server::start)
    }

    pub(crate) fn start() -> Self {
        Self::start_with("")
    }

    pub(crate) fn start_with(java_options: &'static str) -> Self {
        mutants::enable_from_environment();
        assert!(
            Path::new(JAR).exists(),
            "{JAR} is missing: these tests start a ZooKeeper server; install one with \
             `apt-get install zookeeper`"
        );
        let port = free_port();
        let directory = tempfile::tempdir().unwrap();
        let mut config = std::fs::File::create(directory.path().join("zoo.cfg")).unwrap();
        writeln!(config, "tickTime=500\nclientPort={port}\nclientPortAddress=127.0.0.1").unwrap();
        writeln!(config, "dataDir={}\nadmin.enableServer=false", directory.path().display())
            .unwrap();
        // Disable fsync, so that a busy disk does not affect the tests.
        writeln!(config, "forceSync=no\nmaxClientCnxns=0").unwrap();
        let mut server = Self { port, directory, java_options, process: None };
        server.restart();
        server
    }

    /// Restarts the process on its existing data, and waits until it serves requests.
    pub(crate) fn restart(&mut self) {
        self.kill();
        let log = std::fs::File::create(self.directory.path().join("log")).unwrap();
        // The subshell's input closes when this process exits for any reason. It then kills the
        // server, after checking that the pid has not been reused.
        let directory = self.directory.path().display();
        let options = self.java_options;
        let script = format!(
            "exec 3<&0; \
             (read -r never <&3; grep -q {directory}/zoo.cfg /proc/$$/cmdline && kill -9 $$) & \
             exec java -Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData \
             -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote \
             -Dzookeeper.jmx.log4j.disable=true \
             -Dzookeeper.forceSync=no -cp /etc/zookeeper/conf:{JAR} \
             {options} org.apache.zookeeper.server.quorum.QuorumPeerMain {directory}/zoo.cfg"
        );
        let mut process = Command::new("sh")
            .args(["-c", &script])
            .stdin(Stdio::piped())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .expect("run sh and java");
        let stdin = process.stdin.take().unwrap();
        let (process, _) = self.process.insert((process, stdin));
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !is_serving(self.port) {
            let log = || std::fs::read_to_string(self.directory.path().join("log"));
            assert!(process.try_wait().unwrap().is_none(), "ZooKeeper has exited: {:?}", log());
            assert!(Instant::now() < deadline, "ZooKeeper does not start: {:?}", log());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub(crate) fn kill(&mut self) {
        if let Some((mut process, stdin)) = self.process.take() {
            drop(stdin);
            process.wait().unwrap();
        }
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A TCP proxy to a port. It can pause, throttle, drop and redirect connections.
pub(crate) struct Proxy {
    pub(crate) port: u16,
    state: watch::Sender<State>,
    _listening: JoinSet<()>,
}

#[derive(Clone, Default)]
struct State {
    /// The port to which the proxy forwards new connections.
    target: u16,
    requests_paused: bool,
    responses_paused: bool,
    /// If set, the proxy stops forwarding requests as soon as one contains this text.
    pause_before: Option<&'static str>,
    /// Bandwidth limit for requests, or 0 for no limit.
    request_bytes_per_ms: u64,
    /// Bandwidth limit for responses, or 0 for no limit.
    response_bytes_per_ms: u64,
    /// A counter that the test increments to make the proxy close all existing connections.
    generation: u32,
    /// The number of connections accepted so far.
    connections: u32,
    /// The request bytes forwarded to the server while responses were paused.
    forwarded_while_paused: Vec<u8>,
}

impl Proxy {
    pub(crate) async fn to(target: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let state = watch::Sender::new(State { target, ..State::default() });
        let mut listening = JoinSet::new();
        let states = state.clone();
        listening.spawn(async move {
            loop {
                let (near, _) = listener.accept().await.unwrap();
                states.send_modify(|state| state.connections += 1);
                let target = states.borrow().target;
                tokio::spawn(connect_through(near, target, states.clone()));
            }
        });
        Self { port, state, _listening: listening }
    }

    /// Holds back all traffic in both directions.
    pub(crate) fn pause(&self) {
        self.state
            .send_modify(|state| (state.requests_paused, state.responses_paused) = (true, true));
    }

    /// Holds back the server's responses.
    pub(crate) fn pause_responses(&self) {
        self.state.send_modify(|state| state.responses_paused = true);
    }

    /// Holds back the next request that contains `text`, and all later ones. The returned future
    /// resolves when that request has reached the proxy.
    pub(crate) fn pause_before_request(&self, text: &'static str) -> impl Future<Output = ()> {
        self.state.send_modify(|state| state.pause_before = Some(text));
        let mut state = self.state.subscribe();
        async move {
            state.wait_for(|state| state.requests_paused).await.unwrap();
        }
    }

    /// Waits until a request that contains `text` is forwarded while responses are paused.
    pub(crate) async fn wait_for_request_while_paused(&self, text: &str) {
        let mut state = self.state.subscribe();
        state.wait_for(|state| contains(&state.forwarded_while_paused, text)).await.unwrap();
    }

    /// Limits the bandwidth of the client's requests.
    pub(crate) fn throttle_requests(&self, bytes_per_ms: u64) {
        self.state.send_modify(|state| state.request_bytes_per_ms = bytes_per_ms);
    }

    /// Limits the bandwidth of the server's responses.
    pub(crate) fn throttle_responses(&self, bytes_per_ms: u64) {
        self.state.send_modify(|state| state.response_bytes_per_ms = bytes_per_ms);
    }

    /// Resumes forwarding, and delivers the data that was held back.
    pub(crate) fn resume(&self) {
        self.state
            .send_modify(|state| (state.requests_paused, state.responses_paused) = (false, false));
    }

    /// Closes all connections and discards the data that was held back. New connections work.
    pub(crate) fn drop_connections(&self) {
        self.state.send_modify(|state| {
            state.generation += 1;
            (state.requests_paused, state.responses_paused) = (false, false);
        });
    }

    /// Closes all connections and forwards new ones to another port, to simulate a changed DNS
    /// record.
    pub(crate) fn redirect_and_drop_connections(&self, target: u16) {
        self.redirect_new_connections(target);
        self.drop_connections();
    }

    pub(crate) fn redirect_new_connections(&self, target: u16) {
        self.state.send_modify(|state| state.target = target);
    }

    /// Waits until a client opens a new connection.
    pub(crate) async fn wait_for_reconnect(&self) {
        let before = self.state.borrow().connections;
        let mut state = self.state.subscribe();
        state.wait_for(|state| state.connections > before).await.unwrap();
    }
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

async fn connect_through(near: TcpStream, target: u16, states: watch::Sender<State>) {
    let mut state = states.subscribe();
    let opened = state.borrow().generation;
    let Ok(far) = TcpStream::connect(("127.0.0.1", target)).await else { return };
    near.set_nodelay(true).unwrap();
    far.set_nodelay(true).unwrap();
    let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
    let on_received = |request: &[u8]| {
        states.send_if_modified(|state| {
            let matched = state.pause_before.take_if(|text| contains(request, text)).is_some();
            state.requests_paused |= matched;
            matched
        });
    };
    let on_forwarded = |sent: &[u8]| {
        states.send_if_modified(|state| {
            if state.responses_paused {
                state.forwarded_while_paused.extend(sent);
            }
            state.responses_paused
        });
    };
    let requests = forward(
        near_in,
        far_out,
        state.clone(),
        |state| (state.requests_paused, state.request_bytes_per_ms),
        on_received,
        on_forwarded,
    );
    let responses = forward(
        far_in,
        near_out,
        state.clone(),
        |state| (state.responses_paused, state.response_bytes_per_ms),
        |_| {},
        |_| {},
    );
    tokio::select! {
        biased;
        _ = state.wait_for(|state| state.generation > opened) => {}
        () = requests => {}
        () = responses => {}
    }
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut state: watch::Receiver<State>,
    // Returns whether this direction is paused, and its limit in bytes per millisecond (0: none).
    condition: fn(&State) -> (bool, u64),
    // Called with the bytes that were read, before they are held back or forwarded.
    on_received: impl Fn(&[u8]),
    // Called with the bytes that were forwarded.
    on_forwarded: impl Fn(&[u8]),
) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(len @ 1..) = from.read(&mut buffer).await {
        on_received(&buffer[..len]);
        let (_, bytes_per_ms) = condition(&state.borrow());
        if let Some(ms) = (len as u64).checked_div(bytes_per_ms) {
            tokio::time::sleep(Duration::from_millis(ms)).await;
        }
        if state.wait_for(|state| !condition(state).0).await.is_err()
            || to.write_all(&buffer[..len]).await.is_err()
        {
            return;
        }
        on_forwarded(&buffer[..len]);
    }
}
