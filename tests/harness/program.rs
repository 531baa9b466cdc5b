//! Runs child processes, to completion with a timeout or in the background.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::AsyncWriteExt;

/// The default timeout of a test's waits. `JANUS_TEST_TIMEOUT` overrides it, in seconds.
const LIMIT_DEFAULT: Duration = Duration::from_secs(120);

/// Changes a limit on a hang in proportion to `JANUS_TEST_TIMEOUT`.
pub(crate) fn scaled(limit: Duration) -> Duration {
    let Ok(seconds) = std::env::var("JANUS_TEST_TIMEOUT") else { return limit };
    let seconds: u32 = seconds.parse().expect("JANUS_TEST_TIMEOUT is a number of seconds");
    limit.mul_f64(f64::from(seconds) / LIMIT_DEFAULT.as_secs_f64())
}

/// The maximum interval between two polls of a condition. Polling backs off to it, because most
/// polls start a process.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(200);
/// The first interval between two polls of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A builder for a child process.
#[derive(Debug)]
pub struct Program {
    command: Command,
    input: Vec<u8>,
    input_file: Option<PathBuf>,
    output_file: Option<PathBuf>,
    limit: Duration,
}

/// The exit status and output of a process.
#[derive(Debug)]
pub struct ProcessOutput {
    /// The command line.
    pub line: String,
    pub status: ExitStatus,
    /// Everything on stdout, unless that went to a file.
    pub stdout: String,
    pub stderr: String,
}

/// A background process. It is killed on drop.
#[derive(Debug)]
pub struct BackgroundProcess {
    line: String,
    child: Child,
    stdin: Option<ChildStdin>,
    lines: Receiver<String>,
    seen: Vec<String>,
}

impl Program {
    /// A program by its name or path.
    pub fn new(program: impl AsRef<OsStr>) -> Self {
        Self {
            command: Command::new(program),
            input: Vec::new(),
            input_file: None,
            output_file: None,
            limit: LIMIT_DEFAULT,
        }
    }

    /// Adds whitespace-separated arguments.
    pub fn split_args(mut self, line: &str) -> Self {
        self.command.args(line.split_whitespace());
        self
    }

    /// Adds one argument as it is.
    pub fn argument(mut self, argument: impl AsRef<OsStr>) -> Self {
        self.command.arg(argument);
        self
    }

    /// Sets or, with an empty value, removes a variable of the environment.
    pub fn env(mut self, name: &str, value: &str) -> Self {
        match value {
            "" => self.command.env_remove(name),
            value => self.command.env(name, value),
        };
        self
    }

    /// Sets stdin, which is empty by default.
    pub fn input(mut self, input: impl Into<Vec<u8>>) -> Self {
        self.input = input.into();
        self
    }

    /// Redirects stdin from a file.
    pub fn input_from(mut self, path: &Path) -> Self {
        self.input_file = Some(path.to_owned());
        self
    }

    /// Redirects stdout to a file.
    pub fn output_to(mut self, path: &Path) -> Self {
        self.output_file = Some(path.to_owned());
        self
    }

    pub fn timeout(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// The command line, for messages.
    fn command_line(&self) -> String {
        let words = std::iter::once(self.command.get_program()).chain(self.command.get_args());
        words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
    }

    fn configure_stdio(&mut self) {
        self.command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        if let Some(path) = &self.input_file {
            self.command.stdin(File::open(path).unwrap());
        }
        if let Some(path) = &self.output_file {
            self.command.stdout(File::create(path).unwrap());
        }
    }

    /// Runs the program to completion, with any exit status. Panics on a timeout.
    pub fn run(mut self) -> ProcessOutput {
        self.configure_stdio();
        let line = self.command_line();
        let limit = scaled(self.limit);
        let mut command = tokio::process::Command::from(self.command);
        command.kill_on_drop(true);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let output = runtime.block_on(async {
            let mut child = command.spawn().unwrap_or_else(|error| panic!("run {line}: {error}"));
            let stdin = child.stdin.take();
            let write = async {
                if let Some(mut stdin) = stdin {
                    // Ignore write errors: the process may exit without reading all input.
                    let _ = stdin.write_all(&self.input).await;
                }
            };
            let ended = async { tokio::join!(write, child.wait_with_output()).1 };
            tokio::time::timeout(limit, ended)
                .await
                .unwrap_or_else(|_| panic!("{line}: still runs after {} s", limit.as_secs()))
                .unwrap_or_else(|error| panic!("{line}: {error}"))
        });
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        let (stdout, stderr) = (text(output.stdout), text(output.stderr));
        ProcessOutput { line, status: output.status, stdout, stderr }
    }

    /// Runs the program, asserts that it succeeds, and returns its stdout.
    pub fn run_successfully(self) -> String {
        self.run().assert_success().stdout
    }

    /// Starts the program in the background, and streams the lines of its stdout and stderr.
    pub fn start(mut self) -> BackgroundProcess {
        self.configure_stdio();
        let line = self.command_line();
        let mut child = self.command.spawn().unwrap_or_else(|error| panic!("run {line}: {error}"));
        let mut stdin = child.stdin.take();
        if !self.input.is_empty()
            && let Some(stdin) = &mut stdin
        {
            stdin.write_all(&self.input).unwrap();
        }
        let (sender, lines) = channel();
        let stdout = child.stdout.take().map(|stream| Box::new(stream) as Box<dyn Read + Send>);
        let stderr = child.stderr.take().map(|stream| Box::new(stream) as Box<dyn Read + Send>);
        for stream in stdout.into_iter().chain(stderr) {
            let sender = sender.clone();
            std::thread::spawn(move || {
                let lines = BufReader::new(stream).split(b'\n').map_while(Result::ok);
                for line in lines {
                    if sender.send(String::from_utf8_lossy(&line).into_owned()).is_err() {
                        break;
                    }
                }
            });
        }
        BackgroundProcess { line, child, stdin, lines, seen: Vec::new() }
    }
}

impl ProcessOutput {
    /// Asserts exit status 0.
    pub fn assert_success(self) -> Self {
        assert!(self.status.success(), "{self}");
        self
    }

    /// Asserts this exit status and returns stderr.
    pub fn expect_failure(self, status: i32) -> String {
        assert_eq!(self.status.code(), Some(status), "{self}");
        self.stderr
    }
}

impl std::fmt::Display for ProcessOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}\n{}\n{}{}", self.line, self.status, self.stdout, self.stderr)
    }
}

impl BackgroundProcess {
    /// Waits for the next line that satisfies `wanted`, and returns it.
    pub fn wait_for_line(&mut self, what: &str, wanted: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + scaled(LIMIT_DEFAULT);
        loop {
            match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    self.seen.push(line.clone());
                    if wanted(&line) {
                        return line;
                    }
                }
                Err(error) => {
                    panic!("{}: no {what} ({error}); it said:\n{}", self.line, self.output_so_far())
                }
            }
        }
    }

    /// Writes to stdin. Blocks until the program has read all but at most one pipe buffer.
    pub fn write_stdin(&mut self, bytes: &[u8]) {
        let stdin = self.stdin.as_mut().expect("stdin is open until finish");
        stdin.write_all(bytes).unwrap_or_else(|error| panic!("{}: {error}", self.line));
    }

    /// The output lines consumed so far.
    pub fn output_so_far(&self) -> String {
        self.seen.join("\n")
    }

    /// Sends SIGINT, as Ctrl-C does.
    pub fn interrupt(&self) {
        self.signal(Signal::INT);
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    pub fn pid(&self) -> u64 {
        self.child.id().into()
    }

    /// Sends SIGKILL.
    pub fn kill(&self) {
        self.signal(Signal::KILL);
    }

    fn signal(&self, signal: Signal) {
        // The child has not been reaped, so its pid cannot have been reused.
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Closes stdin, waits for the exit, and returns the status and all output lines.
    pub fn close_stdin_and_wait(mut self) -> (ExitStatus, Vec<String>) {
        drop(self.stdin.take());
        let deadline = Instant::now() + scaled(LIMIT_DEFAULT);
        loop {
            match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => self.seen.push(line),
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => {
                    panic!("{}: does not end; it said:\n{}", self.line, self.output_so_far())
                }
            }
        }
        (self.child.wait().unwrap(), std::mem::take(&mut self.seen))
    }
}

impl Drop for BackgroundProcess {
    fn drop(&mut self) {
        // Ignore errors: the process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Polls `look` until it returns a value. Panics on a timeout.
pub fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + scaled(LIMIT_DEFAULT);
    let mut interval = POLL_INTERVAL;
    loop {
        if let Some(answer) = look() {
            return answer;
        }
        assert!(Instant::now() < deadline, "{what}: not within {:?}", scaled(LIMIT_DEFAULT));
        std::thread::sleep(interval);
        interval = (interval * 2).min(POLL_INTERVAL_MAX);
    }
}

/// Selects a test's size or repetition count: returns `soak` in the campaign `full-sizes`, and
/// `quick` otherwise.
pub fn quick_or_soak(quick: usize, soak: usize) -> usize {
    if std::env::var_os("JANUS_SOAK").is_some() { soak } else { quick }
}

/// Prints a message even if the test passes, bypassing the test runner's capture of `print!`.
pub fn print_uncaptured(text: impl AsRef<str>) {
    // Ignore write errors: if stderr is closed, there is nowhere to report them.
    let _ = writeln!(std::io::stderr(), "{}", text.as_ref());
}
