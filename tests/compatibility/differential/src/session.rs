//! Executes the test steps generated from one seed against one broker.
//!
//! Wherever a broker completes work after it has responded, a step waits for that work, so that no
//! response depends on timing.

use std::collections::HashMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kafka::{Decoder, Encoder, ErrorCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::codec::{JsonMessageCodec, items, text};
use crate::normalize::Normalizer;

const TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// A topic whose config the test changes and reads back, to wait until the broker has applied all
/// earlier metadata changes.
const BARRIER: &str = "barrier";

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) api: String,
    pub(crate) version: i16,
    pub(crate) body: Value,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum TestStep {
    Call(Request),
    /// Sends a request as the given SASL/PLAIN user, whose password equals its name. The SASL
    /// listener's port is one above the plaintext port.
    CallAs(String, Request),
    /// Runs the shell command in `DIFFERENTIAL_SWITCH`, if that is set.
    SwitchMode,
    /// Starts a JoinGroup request on a second connection. The step's result is whether the request
    /// blocks, waiting for the group's other member to rejoin.
    BeginJoin(Request),
    FinishJoin(Request),
    AwaitMetadata,
    AwaitMarkers,
}

impl TestStep {
    /// The request whose response is the result of this step.
    pub(crate) fn completed_request(&self) -> Option<&Request> {
        match self {
            Self::Call(request) | Self::CallAs(_, request) | Self::FinishJoin(request) => {
                Some(request)
            }
            _ => None,
        }
    }
}

/// One test case: the steps generated from one seed, each with its normalized result.
#[derive(Serialize, Deserialize)]
pub(crate) struct TestCase {
    pub(crate) seed: u64,
    pub(crate) steps: Vec<(TestStep, Value)>,
}

impl TestCase {
    pub(crate) fn request_count(&self) -> usize {
        self.steps.iter().filter_map(|(step, _)| step.completed_request()).count()
    }
}

pub(crate) struct Session {
    pub(crate) codec: JsonMessageCodec,
    pub(crate) normalizer: Normalizer,
    address: String,
    idle: Vec<TcpStream>,
    /// The authenticated connection of each user, by user name. They stay open while the ACLs
    /// change.
    users: HashMap<String, TcpStream>,
    joining: Option<TcpStream>,
    barriers: u64,
}

impl Session {
    /// Opens a test session with a new cluster, and waits until its coordinators are ready.
    pub(crate) fn open(codec: JsonMessageCodec, address: &str) -> Result<Self> {
        let (normalizer, address) = (Normalizer::default(), address.to_owned());
        let mut session = Self {
            codec,
            normalizer,
            address,
            idle: Vec::new(),
            users: HashMap::new(),
            joining: None,
            barriers: 0,
        };
        let topic = json!({"Name": BARRIER, "NumPartitions": 1, "ReplicationFactor": 1});
        let created = session.call("CreateTopics", 4, json!({"Topics": [topic]}))?;
        ensure!(created["Topics"][0]["ErrorCode"] == 0, "expected a new cluster: {created}");
        for (api, body) in [
            ("FindCoordinator", json!({"Key": BARRIER, "KeyType": 0})),
            ("FindCoordinator", json!({"Key": BARRIER, "KeyType": 1})),
            ("OffsetFetch", json!({"GroupId": BARRIER})),
            ("InitProducerId", json!({"TransactionalId": BARRIER, "TransactionTimeoutMs": 1000})),
        ] {
            session.call_until(api, 2, &body, |it| it["ErrorCode"] == 0)?;
        }
        let key = format!("{BARRIER}:AAAAAAAAAAAAAAAAAAAAAw:0");
        let find = json!({"CoordinatorKeys": [key], "KeyType": 2});
        session.call_until("FindCoordinator", 6, &find, |it| {
            it["Coordinators"][0]["ErrorCode"] == 0
        })?;
        Ok(session)
    }

    /// Resets the session for a new seed, and deletes the topics that earlier seeds created.
    pub(crate) fn begin_case(&mut self, seed: u64) -> Result<()> {
        self.joining = None;
        self.normalizer = Normalizer::new(seed);
        let metadata = self.call("Metadata", 4, json!({}))?;
        let names = items(&metadata["Topics"]).iter().map(|it| text(&it["Name"]));
        let names: Vec<&str> = names.filter(|it| it.starts_with("seed")).collect();
        self.call("DeleteTopics", 4, json!({"TopicNames": names, "TimeoutMs": 30_000}))?;
        self.await_metadata()
    }

    pub(crate) fn execute(&mut self, step: &TestStep) -> Result<Value> {
        let mut result = match step {
            TestStep::Call(request) => self.call_retrying_concurrent_transactions(request)?,
            TestStep::CallAs(user, request) => self.call_as(user, request)?,
            TestStep::SwitchMode => switch_mode()?.into(),
            TestStep::BeginJoin(request) => json!({"Waits": self.begin_join(request)?}),
            TestStep::FinishJoin(request) => {
                let stream = self.joining.take().context("no JoinGroup request is in flight")?;
                self.receive(stream, request)?
            }
            TestStep::AwaitMetadata => self.await_metadata()?.into(),
            TestStep::AwaitMarkers => self.await_markers()?.into(),
        };
        self.normalizer.normalize("", &mut result);
        Ok(result)
    }

    /// Sends a request, and retries once after CONCURRENT_TRANSACTIONS, as clients do.
    /// InitProducerId returns that error while it aborts an open transaction.
    fn call_retrying_concurrent_transactions(&mut self, request: &Request) -> Result<Value> {
        let response = self.call(&request.api, request.version, request.body.clone())?;
        if response["ErrorCode"] != ErrorCode::ConcurrentTransactions.code() {
            return Ok(response);
        }
        self.await_markers()?;
        self.call(&request.api, request.version, request.body.clone())
    }

    fn call_as(&mut self, user: &str, request: &Request) -> Result<Value> {
        let anonymous = std::mem::replace(&mut self.idle, Vec::from_iter(self.users.remove(user)));
        let response = self
            .log_in(user)
            .and_then(|()| self.call(&request.api, request.version, request.body.clone()));
        let stream = std::mem::replace(&mut self.idle, anonymous).pop();
        self.users.extend(stream.map(|it| (user.to_owned(), it)));
        response
    }

    fn log_in(&mut self, user: &str) -> Result<()> {
        if self.idle.is_empty() {
            let address: SocketAddr = self.address.parse()?;
            let stream = TcpStream::connect((address.ip(), address.port() + 1))?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            self.idle.push(stream);
            self.call("SaslHandshake", 1, json!({"Mechanism": "PLAIN"}))?;
            let response = self.call(
                "SaslAuthenticate",
                1,
                json!({"AuthBytes": format!("\0{user}\0{user}")}),
            )?;
            ensure!(response["ErrorCode"] == 0, "cannot log in as {user}: {response}");
        }
        Ok(())
    }

    fn await_markers(&mut self) -> Result<()> {
        let body = json!({
            "StateFilters": ["PrepareCommit", "PrepareAbort"],
            "TransactionalIdPattern": format!("{}.*", self.normalizer.prefix),
        });
        self.call_until("ListTransactions", 2, &body, |it| {
            items(&it["TransactionStates"]).is_empty()
        })
    }

    fn begin_join(&mut self, request: &Request) -> Result<bool> {
        let stream = self.send(request)?;
        stream.set_nonblocking(true)?;
        let mut waits = false;
        self.call_until(
            "DescribeGroups",
            0,
            &json!({"Groups": [request.body["GroupId"]]}),
            |it| {
                let group = &it["Groups"][0];
                waits = group["GroupState"] == "PreparingRebalance"
                    && items(&group["Members"]).len() > 1;
                waits || stream.peek(&mut [0]).is_ok()
            },
        )?;
        stream.set_nonblocking(false)?;
        self.joining = Some(stream);
        Ok(waits)
    }

    /// Waits until the broker has applied all earlier metadata changes, by twice changing a topic
    /// config and reading it back. Once is not enough: a change can be visible before it is fully
    /// applied, but by then the previous change has been applied.
    fn await_metadata(&mut self) -> Result<()> {
        let key = "delete.retention.ms";
        for _ in 0..2 {
            self.barriers += 1;
            let value = self.barriers.to_string();
            let change = json!({"ResourceType": 2, "ResourceName": BARRIER, "Configs": [{"Name": key, "Value": value}]});
            self.call("IncrementalAlterConfigs", 0, json!({"Resources": [change]}))?;
            let query =
                json!({"ResourceType": 2, "ResourceName": BARRIER, "ConfigurationKeys": [key]});
            self.call_until("DescribeConfigs", 1, &json!({"Resources": [query]}), |it| {
                it["Results"][0]["Configs"][0]["Value"] == value
            })?;
        }
        Ok(())
    }

    fn call_until(
        &mut self,
        api: &str,
        version: i16,
        body: &Value,
        mut done: impl FnMut(&Value) -> bool,
    ) -> Result<()> {
        let start = Instant::now();
        loop {
            let response = self.call(api, version, body.clone())?;
            if done(&response) {
                return Ok(());
            }
            if start.elapsed() > TIMEOUT {
                return Err(std::io::Error::from(ErrorKind::TimedOut))
                    .context(format!("{api} still returns {response}"));
            }
            std::thread::sleep(Duration::from_millis(2) + start.elapsed() / 4);
        }
    }

    fn call(&mut self, api: &str, version: i16, body: Value) -> Result<Value> {
        let request = Request { api: api.into(), version, body };
        let stream = self.send(&request)?;
        self.receive(stream, &request)
    }

    fn connect(&self) -> Result<TcpStream> {
        let stream = TcpStream::connect(&self.address)
            .with_context(|| format!("cannot connect to {}", self.address))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(stream)
    }

    fn send(&mut self, request: &Request) -> Result<TcpStream> {
        let mut stream = self.idle.pop().map_or_else(|| self.connect(), Ok)?;
        let layout = self.codec.layout(&format!("{}Request", request.api), request.version)?;
        let mut e = Encoder::new();
        e.i16(layout.message.key);
        e.i16(request.version);
        e.i32(0);
        e.string("differential", false)?;
        if layout.flexible {
            e.no_tags();
        }
        let mut body = request.body.clone();
        self.normalizer.resolve_aliases(&mut body);
        layout.encode(&mut e, &body)?;
        let frame = e.finish().to_bytes();
        stream.write_all(&[&(frame.len() as u32).to_be_bytes()[..], &frame[..]].concat())?;
        Ok(stream)
    }

    fn receive(&mut self, mut stream: TcpStream, request: &Request) -> Result<Value> {
        let mut length = [0; 4];
        match stream.read_exact(&mut length).map_err(|it| it.kind()) {
            Ok(()) => {}
            Err(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                return Ok("disconnected".into());
            }
            Err(kind) => {
                let context = format!("no response to {} {}", request.api, request.body);
                return Err(std::io::Error::from(kind)).context(context);
            }
        }
        let length = u32::from_be_bytes(length) as usize;
        ensure!(length <= RESPONSE_BYTES_MAX, "a response of {length} bytes is too large");
        let mut frame = vec![0; length];
        stream.read_exact(&mut frame)?;
        self.idle.push(stream);
        let layout = self.codec.layout(&format!("{}Response", request.api), request.version)?;
        let mut d = Decoder::new(frame.into());
        d.i32()?;
        if layout.flexible {
            d.skip_tags()?;
        }
        layout.decode(&mut d)
    }
}

fn switch_mode() -> Result<()> {
    if let Some(command) = std::env::var_os("DIFFERENTIAL_SWITCH") {
        ensure!(
            Command::new("sh").arg("-c").arg(command).status()?.success(),
            "the mode switch failed"
        );
    }
    Ok(())
}
