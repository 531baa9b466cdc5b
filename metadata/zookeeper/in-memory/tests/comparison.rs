//! Runs the same random scripts against the fake ensemble and real ZooKeeper. Everything that a
//! client sees must match: responses, errors, versions, zxids and the order of watch events.
//!
//! `PROPTEST_CASES` runs more scripts. A failure is shrunk to a short script.

#[allow(dead_code, reason = "shared with the tests of the crate metadata-zookeeper")]
#[path = "../../tests/ensemble/server.rs"]
mod server;

use std::io::{Read, Write};
use std::net::TcpStream;

use in_memory_zookeeper::Server as Ensemble;
use in_memory_zookeeper::protocol::{
    ConnectRequest, ConnectResponse, EventKind, Operation, Request, Response, ServerPacket,
    WatchKind,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, TestRunner};

const SESSIONS: usize = 3;
/// The znode paths that a script uses, relative to its root.
const PATHS: [&str; 6] = ["", "/a", "/b", "/a/c", "/a/d", "/a/c/e"];
const TIMEOUT_MS: i32 = 10_000;
const TICK_MS: u32 = 500;

/// One step of a client session in a script.
#[derive(Clone, Debug)]
enum Action {
    Ask(Request),
    /// The client reconnects, and restores these watches.
    Reconnect {
        data: Vec<String>,
        exist: Vec<String>,
        child: Vec<String>,
    },
    /// The client closes its session and opens a new one.
    Close,
}

fn operation() -> impl Strategy<Value = Operation> {
    let version = || select(vec![-1, -1, -1, 0, 1, 2]);
    let data = || vec(any::<u8>(), 0..3);
    prop_oneof![
        4 => (path(), data(), any::<bool>())
            .prop_map(|(path, data, ephemeral)| Operation::Create { path, data, ephemeral }),
        2 => (path(), version()).prop_map(|(path, version)| Operation::Delete { path, version }),
        2 => (path(), data(), version())
            .prop_map(|(path, data, version)| Operation::Set { path, data, version }),
    ]
}

fn path() -> impl Strategy<Value = String> {
    select(&PATHS[..]).prop_map(str::to_owned)
}

fn action() -> impl Strategy<Value = Action> {
    let paths = || vec(path(), 0..3);
    let part = prop_oneof![
        4 => operation(),
        1 => (path(), select(vec![-1, 0, 1]))
            .prop_map(|(path, version)| Operation::Check { path, version }),
    ];
    let request = prop_oneof![
        8 => operation().prop_map(Request::Write),
        4 => vec(part, 1..4).prop_map(Request::Multi),
        3 => (path(), any::<bool>()).prop_map(|(path, watch)| Request::Exists { path, watch }),
        2 => (path(), any::<bool>()).prop_map(|(path, watch)| Request::GetData { path, watch }),
        3 => (path(), any::<bool>()).prop_map(|(path, watch)| Request::GetChildren { path, watch }),
        1 => paths().prop_map(Request::MultiRead),
        1 => path().prop_map(|path| Request::Sync { path }),
        1 => (path(), select(vec![WatchKind::Child, WatchKind::Data, WatchKind::Any]))
            .prop_map(|(path, kind)| Request::RemoveWatches { path, kind }),
    ];
    prop_oneof![
        30 => request.prop_map(Action::Ask),
        1 => (paths(), paths(), paths())
            .prop_map(|(data, exist, child)| Action::Reconnect { data, exist, child }),
        1 => Just(Action::Close),
    ]
}

#[test]
fn the_fake_ensemble_responds_like_real_zookeeper() {
    let real = server::Server::start();
    let twin = start_fake_ensemble();
    // Use fixed scripts unless `PROPTEST_CASES` is set, so that only a code change can fail the
    // test.
    let config = Config { failure_persistence: None, max_shrink_iters: 2000, ..Config::default() };
    let mut runner = match std::env::var_os("PROPTEST_CASES") {
        Some(_) => TestRunner::new(config),
        None => TestRunner::new_with_rng(
            config,
            proptest::test_runner::TestRng::deterministic_rng(Default::default()),
        ),
    };
    let scripts = std::cell::Cell::new(0);
    let script = vec((0..SESSIONS, action()), 1..60);
    let compared = runner.run(&script, |script| {
        scripts.set(scripts.get() + 1);
        let root = format!("/script-{}", scripts.get());
        let (real, twin) =
            (run_script(real.port, &root, &script), run_script(twin, &root, &script));
        let alike = real.iter().zip(&twin).take_while(|(real, twin)| real == twin).count();
        let lines = |all: &[String]| all[..all.len().min(alike + 2)].join("\n");
        prop_assert!(real == twin, "\nZooKeeper:\n{}\n\nhere:\n{}\n", lines(&real), lines(&twin));
        Ok(())
    });
    if let Err(difference) = compared {
        panic!("{difference}");
    }
}

/// Starts the ensemble in memory and returns its port.
fn start_fake_ensemble() -> u16 {
    let (tell, port) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            tell.send(listener.local_addr().unwrap().port()).unwrap();
            Ensemble::new(TICK_MS).serve(listener).await;
        });
    });
    port.recv().unwrap()
}

/// Runs a test script under the znode `root` of the server at `port`. Returns a transcript of the
/// responses and watch events that the sessions received.
fn run_script(port: u16, root: &str, script: &[(usize, Action)]) -> Vec<String> {
    let mut clients: Vec<Client> = (0..SESSIONS).map(|_| Client::with_new_session(port)).collect();
    let create = |path: &str| {
        let path = path.to_owned();
        Request::Write(Operation::Create { path, data: Vec::new(), ephemeral: false })
    };
    clients[0].call(&create(root));
    let first_zxid = clients[0].zxid;
    let mut seen = Transcript { first_zxid, any_order: false, lines: Vec::new() };
    for (number, action) in script {
        seen.lines.push(format!("{number}: {action:?}"));
        // Ignore the event order on close: ephemeral znodes are deleted in an unspecified order.
        seen.any_order = matches!(action, Action::Close);
        match action {
            Action::Ask(request) => {
                let heard = clients[*number].call(&with_root_path(root, request));
                seen.append(*number, heard);
            }
            Action::Reconnect { data, exist, child } => {
                let client = &mut clients[*number];
                client.reconnect(port);
                let seen_zxid = client.zxid;
                let (data, exist, child) = (data.clone(), exist.clone(), child.clone());
                let request = Request::SetWatches { seen_zxid, data, exist, child };
                let heard = client.call(&with_root_path(root, &request));
                seen.append(*number, heard);
            }
            Action::Close => {
                clients[*number].call(&Request::CloseSession);
                clients[*number] = Client::with_new_session(port);
            }
        }
        // Ping every client to collect this action's watch events, which precede the ping response.
        for (number, client) in clients.iter_mut().enumerate() {
            let heard = client.call(&Request::Ping);
            seen.append(number, heard);
        }
    }
    for client in &mut clients {
        client.call(&Request::CloseSession);
    }
    seen.lines
}

/// The watch events and the response that a session received after one request.
struct ResponseAndEvents {
    events: Vec<(EventKind, String)>,
    response: String,
}

struct Transcript {
    first_zxid: i64,
    any_order: bool,
    lines: Vec<String>,
}

impl Transcript {
    fn append(
        &mut self,
        number: usize,
        ResponseAndEvents { mut events, response }: ResponseAndEvents,
    ) {
        if self.any_order {
            events.sort_by(|one, other| one.1.cmp(&other.1));
        }
        for (kind, path) in events {
            self.lines.push(format!("   {number} hears: {kind:?} {path}"));
        }
        if !response.is_empty() {
            self.lines.push(format!("   {}", normalize_response(&response, self.first_zxid)));
        }
    }
}

/// Normalizes a response: makes zxids relative to `first_zxid`, and omits times and owners.
fn normalize_response(response: &str, first_zxid: i64) -> String {
    let mut text = String::new();
    for field in response.split_inclusive([',', '}', ' ']) {
        match field.trim_end_matches([',', '}', ' ']).parse::<i64>() {
            Ok(number) if text.ends_with("zxid: ") => {
                text += &format!("{}{}", number - first_zxid, &field[field.len() - 1..]);
            }
            Ok(_) if text.ends_with("time: ") => text += "?,",
            Ok(number) if text.ends_with("owner: ") => {
                text += if number == 0 { "no," } else { "yes," }
            }
            _ => text += field,
        }
    }
    text
}

/// Returns the request with `root` prepended to every path.
fn with_root_path(root: &str, request: &Request) -> Request {
    let at = |path: &String| format!("{root}{path}");
    let all = |paths: &Vec<String>| paths.iter().map(at).collect();
    let operation = |operation: &Operation| {
        let mut operation = operation.clone();
        let (Operation::Create { path, .. }
        | Operation::Delete { path, .. }
        | Operation::Set { path, .. }
        | Operation::Check { path, .. }) = &mut operation;
        *path = at(path);
        operation
    };
    let mut request = request.clone();
    match &mut request {
        Request::Exists { path, .. }
        | Request::GetData { path, .. }
        | Request::GetChildren { path, .. }
        | Request::Sync { path }
        | Request::RemoveWatches { path, .. } => *path = at(path),
        Request::Write(one) => *one = operation(one),
        Request::Multi(many) => many.iter_mut().for_each(|it| *it = operation(it)),
        Request::MultiRead(paths) => *paths = all(paths),
        Request::SetWatches { data, exist, child, .. } => {
            [data, exist, child].into_iter().for_each(|paths| *paths = all(paths));
        }
        Request::Ping | Request::CloseSession => {}
    }
    request
}

struct Client {
    stream: TcpStream,
    session: ConnectResponse,
    xid: i32,
    /// The highest zxid that this client has seen.
    zxid: i64,
}

impl Client {
    fn new(port: u16) -> Self {
        let session = ConnectResponse { timeout_ms: 0, session: 0, password: vec![0; 16] };
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, session, xid: 0, zxid: 0 }
    }

    fn with_new_session(port: u16) -> Self {
        let mut client = Self::new(port);
        client.begin_session();
        client
    }

    /// Resumes the session on a new connection.
    fn reconnect(&mut self, port: u16) {
        self.stream = Self::new(port).stream;
        self.begin_session();
    }

    fn request_session(&mut self) {
        let ConnectResponse { session, password, .. } = self.session.clone();
        let request =
            ConnectRequest { seen_zxid: self.zxid, timeout_ms: TIMEOUT_MS, session, password };
        self.send(&request.encode());
    }

    fn begin_session(&mut self) {
        let session = self.session.session;
        self.request_session();
        self.session = ConnectResponse::decode(&self.receive()).unwrap();
        assert_eq!(self.session.timeout_ms, TIMEOUT_MS);
        assert!(session == 0 || session == self.session.session);
    }

    fn call(&mut self, request: &Request) -> ResponseAndEvents {
        self.xid += 1;
        self.send(&request.encode(self.xid));
        let mut events = Vec::new();
        loop {
            let packet = self.receive();
            match ServerPacket::decode(&packet).unwrap() {
                ServerPacket::Event(event) => events.push((event.kind, event.path)),
                ServerPacket::Reply { zxid, error: 0, body, .. } => {
                    self.zxid = zxid;
                    let response = Response::decode_to_text(request, body).unwrap();
                    return ResponseAndEvents { events, response };
                }
                ServerPacket::Reply { error, .. } => {
                    return ResponseAndEvents { events, response: format!("refused: {error}") };
                }
            }
        }
    }

    fn send(&mut self, packet: &[u8]) {
        let length = (packet.len() as i32).to_be_bytes();
        self.stream.write_all(&[&length, packet].concat()).unwrap();
    }

    fn receive(&mut self) -> Vec<u8> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).unwrap();
        let mut packet = vec![0; i32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut packet).unwrap();
        packet
    }
}
