//! A ZooKeeper server of a test, from Debian's package; and a cable to it that can be cut.

use std::io::Write;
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

/// Nothing here takes as long, however slow the machine.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

const JAR: &str = "/usr/share/java/zookeeper.jar";

/// One server process. Its end is the end of the value, or of the test's process.
pub(crate) struct Server {
    pub(crate) port: u16,
    directory: TempDir,
    java_options: &'static str,
    process: Option<(Child, ChildStdin)>,
}

/// Below those that the kernel gives out: nobody else gets it while Java starts.
fn free_port() -> u16 {
    static TRIED: AtomicU16 = AtomicU16::new(0);
    let first = std::process::id() as u16 % 1000;
    let next = || 31_000 + (first + TRIED.fetch_add(1, Ordering::Relaxed)) % 1000;
    std::iter::repeat_with(next)
        .take(1000)
        .find(|port| StdListener::bind(("127.0.0.1", *port)).is_ok())
        .expect("a free port")
}

impl Server {
    /// The server that the tests of this program share, each with a chroot of its own.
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
        // A disk that is slow because everybody uses it is not what is tested.
        writeln!(config, "forceSync=no\nmaxClientCnxns=0").unwrap();
        let mut server = Self { port, directory, java_options, process: None };
        server.restart();
        server
    }

    /// Starts the process again on its data.
    pub(crate) fn restart(&mut self) {
        self.kill();
        let log = std::fs::File::create(self.directory.path().join("log")).unwrap();
        // The shell notices when this process ends, however it does, and kills what is still ours.
        let directory = self.directory.path().display();
        let options = self.java_options;
        let script = format!(
            "java -Xmx128m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 \
             -Dzookeeper.forceSync=no -cp /etc/zookeeper/conf:{JAR} \
             {options} org.apache.zookeeper.server.quorum.QuorumPeerMain {directory}/zoo.cfg & \
             read -r never; grep -q {directory}/zoo.cfg /proc/$!/cmdline && kill -9 $!"
        );
        let mut process = Command::new("sh")
            .args(["-c", &script])
            .stdin(Stdio::piped())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .expect("run sh and java");
        let stdin = process.stdin.take().unwrap();
        self.process = Some((process, stdin));
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while StdStream::connect(("127.0.0.1", self.port)).is_err() {
            let log = || std::fs::read_to_string(self.directory.path().join("log"));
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

/// Connections to a port, over which nothing gets through while they are cut.
pub(crate) struct Cable {
    pub(crate) port: u16,
    state: watch::Sender<State>,
    _listening: JoinSet<()>,
}

#[derive(Clone, Default)]
struct State {
    /// The port that new connections lead to.
    target: u16,
    requests_cut: bool,
    answers_cut: bool,
    /// How much the server can say in a millisecond; 0: as much as it likes.
    answer_bytes_per_ms: u64,
    /// Connections that were opened before it rose are broken.
    generation: u32,
    /// How often somebody connected.
    connections: u32,
    /// What the server was sent since its answers were cut.
    unanswered: Vec<u8>,
}

impl Cable {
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

    /// Everything that is sent from now on waits, in both directions.
    pub(crate) fn cut(&self) {
        self.state.send_modify(|state| (state.requests_cut, state.answers_cut) = (true, true));
    }

    /// What the server sends from now on waits.
    pub(crate) fn cut_answers(&self) {
        self.state.send_modify(|state| state.answers_cut = true);
    }

    /// Returns when the server has been sent this text since its answers were cut.
    pub(crate) async fn has_passed(&self, text: &str) {
        let text = text.as_bytes();
        let mut state = self.state.subscribe();
        let passed = |state: &State| state.unanswered.windows(text.len()).any(|it| it == text);
        state.wait_for(passed).await.unwrap();
    }

    /// What the server sends from now on takes its time.
    pub(crate) fn slow_answers(&self, bytes_per_ms: u64) {
        self.state.send_modify(|state| state.answer_bytes_per_ms = bytes_per_ms);
    }

    /// What waited arrives.
    pub(crate) fn mend(&self) {
        self.state.send_modify(|state| (state.requests_cut, state.answers_cut) = (false, false));
    }

    /// What waited is lost with its connection. New ones work.
    pub(crate) fn replace(&self) {
        self.state.send_modify(|state| {
            state.generation += 1;
            (state.requests_cut, state.answers_cut) = (false, false);
        });
    }

    /// Closes all connections and leads new ones to another port, as a changed DNS record would.
    pub(crate) fn redirect(&self, target: u16) {
        self.redirect_new_connections(target);
        self.replace();
    }

    pub(crate) fn redirect_new_connections(&self, target: u16) {
        self.state.send_modify(|state| state.target = target);
    }

    /// Somebody gives a connection up and opens another one.
    pub(crate) async fn reconnected(&self) {
        let before = self.state.borrow().connections;
        let mut state = self.state.subscribe();
        state.wait_for(|state| state.connections > before).await.unwrap();
    }
}

async fn connect_through(near: TcpStream, target: u16, states: watch::Sender<State>) {
    let mut state = states.subscribe();
    let opened = state.borrow().generation;
    let Ok(far) = TcpStream::connect(("127.0.0.1", target)).await else { return };
    near.set_nodelay(true).unwrap();
    far.set_nodelay(true).unwrap();
    let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
    let note = |sent: &[u8]| {
        states.send_if_modified(|state| {
            if state.answers_cut {
                state.unanswered.extend(sent);
            }
            state.answers_cut
        });
    };
    let requests = carry(near_in, far_out, state.clone(), |state| (state.requests_cut, 0), note);
    let answers = carry(
        far_in,
        near_out,
        state.clone(),
        |state| (state.answers_cut, state.answer_bytes_per_ms),
        |_| {},
    );
    tokio::select! {
        biased;
        _ = state.wait_for(|state| state.generation > opened) => {}
        () = requests => {}
        () = answers => {}
    }
}

async fn carry(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut state: watch::Receiver<State>,
    // Whether this direction is cut, and how many bytes it carries in a millisecond (0: any).
    condition: fn(&State) -> (bool, u64),
    // Is told what has been carried.
    note: impl Fn(&[u8]),
) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(len @ 1..) = from.read(&mut buffer).await {
        let (_, bytes_per_ms) = condition(&state.borrow());
        if let Some(ms) = (len as u64).checked_div(bytes_per_ms) {
            tokio::time::sleep(Duration::from_millis(ms)).await;
        }
        if state.wait_for(|state| !condition(state).0).await.is_err()
            || to.write_all(&buffer[..len]).await.is_err()
        {
            return;
        }
        note(&buffer[..len]);
    }
}
