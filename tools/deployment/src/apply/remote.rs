//! A session with `agent.sh` on one host, which describes the protocol.
//!
//! The remote command gets the single argument `sh`, and everything else through its standard input.
//! So it does not matter whether a shell parses its arguments again, as ssh's does, and no secret
//! appears in an argument.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Split, Take};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

pub const DEFAULT_REMOTE_COMMAND: &str =
    "ssh -T -o ConnectTimeout=20 -o ServerAliveInterval=15 {host}";

const AGENT: &str = include_str!("agent.sh");
/// The agent ends a session after a minute of silence.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Long enough to type a passphrase, and for the last request of an interrupted run.
const START_TIMEOUT: Duration = Duration::from_secs(330);
/// Long enough to copy a package over a slow link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1800);
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const OUTPUT_BYTES_MAX: u64 = 256 << 20;
const ERROR_BYTES_MAX: u64 = 64 << 10;
const QUEUED_REQUESTS_MAX: usize = 16;

#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    #[error("{0:?} is not a plain host name")]
    InvalidHost(String),
    #[error("{host}: cannot start a session as root: {reason}")]
    NoSession { host: String, reason: String },
    #[error("{host}: the session was lost")]
    Lost { host: String },
    #[error("{host}: {reason}")]
    Failed { host: String, reason: String },
}

pub(super) struct Reply {
    is_success: bool,
    pub stdout: String,
    pub stderr: String,
}

struct Request {
    words: String,
    contents: Arc<[u8]>,
    reply: Option<oneshot::Sender<Reply>>,
}

pub(super) struct Session {
    pub host: String,
    requests: mpsc::Sender<Request>,
    task: JoinHandle<()>,
}

struct Process {
    child: Child,
    stdin: ChildStdin,
    lines: Split<BufReader<Take<ChildStdout>>>,
}

/// Replaces `{host}` in a shell command. Accepts only a name that a shell takes as one plain word.
pub fn insert_host(template: &str, host: &str) -> Result<String, RemoteError> {
    let is_plain = host.starts_with(|it: char| it != '-')
        && host.chars().all(|it| it.is_ascii_alphanumeric() || "-._:".contains(it));
    match is_plain || !template.contains("{host}") {
        true => Ok(template.replace("{host}", host)),
        false => Err(RemoteError::InvalidHost(host.into())),
    }
}

impl Session {
    /// Starts the agent, which locks the host.
    pub(super) async fn open(template: &str, host: &str) -> Result<Self, RemoteError> {
        let failed = |reason: String| RemoteError::NoSession { host: host.into(), reason };
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{} sh", insert_host(template, host)?)]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn().map_err(|it| failed(it.to_string()))?;
        let pipes = child.stdin.take().zip(child.stdout.take()).zip(child.stderr.take());
        let ((stdin, stdout), mut stderr) = pipes.expect("they were requested");
        let errors = tokio::spawn(async move {
            let mut errors = Vec::new();
            (&mut stderr).take(ERROR_BYTES_MAX).read_to_end(&mut errors).await.ok();
            tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await.ok();
            String::from_utf8_lossy(&errors).into_owned()
        });
        let lines = BufReader::new(stdout.take(OUTPUT_BYTES_MAX)).split(b'\n');
        let mut process = Process { child, stdin, lines };
        match timeout(START_TIMEOUT, process.start_agent()).await {
            Ok(Some(())) => {}
            Ok(None) => {
                let errors = timeout(EXIT_TIMEOUT, errors).await.ok().and_then(Result::ok);
                return Err(failed(last_lines(&errors.unwrap_or_default())));
            }
            Err(_) => return Err(failed("it does not respond".into())),
        }
        let (requests, received) = mpsc::channel(QUEUED_REQUESTS_MAX);
        Ok(Self { host: host.into(), requests, task: tokio::spawn(process.serve(received)) })
    }

    /// Copies a file into the agent's stage. The next call reports a failure.
    pub(super) async fn put(&self, path: &str, contents: Arc<[u8]>) -> Result<(), RemoteError> {
        let request = Request { words: format!("put {path}"), contents, reply: None };
        self.requests.send(request).await.map_err(|_| self.lost())
    }

    /// Runs a request, whose words a shell must take as they are.
    pub(super) async fn call(&self, words: String) -> Result<Reply, RemoteError> {
        let (sender, receiver) = oneshot::channel();
        let request = Request { words, contents: Arc::default(), reply: Some(sender) };
        let reply = timeout(REQUEST_TIMEOUT, async {
            self.requests.send(request).await.ok()?;
            receiver.await.ok()
        });
        let reply = reply.await.ok().flatten().ok_or_else(|| self.lost())?;
        match reply.is_success {
            true => Ok(reply),
            false => {
                let reason = last_lines(&reply.stderr);
                Err(RemoteError::Failed { host: self.host.clone(), reason })
            }
        }
    }

    /// Ends the session, and waits until the agent has deleted its copies of the files.
    pub(super) async fn close(self) {
        drop(self.requests);
        timeout(EXIT_TIMEOUT, self.task).await.ok();
    }

    fn lost(&self) -> RemoteError {
        RemoteError::Lost { host: self.host.clone() }
    }
}

impl Process {
    async fn start_agent(&mut self) -> Option<()> {
        // A shell may read ahead in its input, so the agent follows only once the shell is replaced.
        let launch = format!(
            "[ \"$(id -u)\" = 0 ] || set -- sudo -n; \
             exec \"$@\" bash -c 'echo; echo janus-root; eval \"$(head -c {})\"' janus-deploy\n",
            AGENT.len()
        );
        for (text, expected) in [(&*launch, "janus-root"), (AGENT, "janus-ready")] {
            self.stdin.write_all(text.as_bytes()).await.ok()?;
            while self.lines.next_segment().await.ok()?? != expected.as_bytes() {}
        }
        Some(())
    }

    async fn serve(mut self, mut requests: mpsc::Receiver<Request>) {
        let (mut waiting, mut id) = (BTreeMap::new(), 0_u64);
        let mut heartbeats = tokio::time::interval(HEARTBEAT_INTERVAL);
        loop {
            let written = tokio::select! {
                request = requests.recv() => {
                    let Some(Request { words, contents, reply }) = request else { break };
                    id += 1;
                    waiting.extend(reply.map(|it| (id, it)));
                    let line = format!("{id} {} {words}\n", contents.len());
                    let mut all = line.as_bytes().chain(&*contents);
                    tokio::io::copy(&mut all, &mut self.stdin).await.map(drop)
                }
                line = self.lines.next_segment() => {
                    let Ok(Some(line)) = line else { break };
                    if let Some((id, reply)) = parse_reply(&line) {
                        // The caller may have stopped waiting.
                        waiting.remove(&id).and_then(|it| it.send(reply).ok());
                    }
                    Ok(())
                }
                _ = heartbeats.tick() => self.stdin.write_all(b"\n").await,
            };
            if written.is_err() {
                break;
            }
        }
        drop((self.stdin, waiting, requests));
        self.child.wait().await.ok();
    }
}

fn parse_reply(line: &[u8]) -> Option<(u64, Reply)> {
    let mut fields = str::from_utf8(line).ok()?.strip_prefix("janus-reply ")?.split(' ');
    let (id, is_success) = (fields.next()?.parse().ok()?, fields.next()? == "0");
    let (stdout, stderr) = (decode(fields.next()?)?, decode(fields.next()?)?);
    Some((id, Reply { is_success, stdout, stderr }))
}

/// Decodes a field of the agent: a dot, so that it is never empty, and base64.
pub(super) fn decode(field: &str) -> Option<String> {
    let bytes = BASE64_STANDARD.decode(field.strip_prefix('.')?).ok()?;
    Some(util::text::decode_lossy(&bytes))
}

/// The end of a program's error output, where it says why it failed.
fn last_lines(errors: &str) -> String {
    let from_error = errors.find("error: ").filter(|at| errors[..*at].ends_with('\n') || *at == 0);
    let errors = from_error.map_or(errors, |at| &errors[at + "error: ".len()..]);
    let lines = Vec::from_iter(errors.lines().map(str::trim).filter(|it| !it.is_empty()));
    match lines.is_empty() {
        true => "the command failed without a message".into(),
        false => lines[lines.len().saturating_sub(5)..].join("\n  "),
    }
}
