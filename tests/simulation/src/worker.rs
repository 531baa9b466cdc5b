//! A process that plays one history after another, each in a fork of itself.
//!
//! Every history needs a process of its own, and starting one took a third of the time of a short history: libraries
//! are loaded, and tables computed. A worker has done that once, before it forks.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

/// Begins the line that follows the output of a history: its exit code.
const END: u8 = 4;
/// Between the parts of a request.
const SEPARATOR: char = '\t';

/// A history that takes more CPU time computes without end. Others take a hundredth of this.
const CPU_SECONDS_MAX: u64 = 60;

/// The process, as a campaign sees it.
pub struct Worker {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl Worker {
    pub fn start() -> Result<Self, String> {
        let program = std::env::current_exe().map_err(|error| error.to_string())?;
        let mut command = Command::new(program);
        let command = command.arg("work").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().map_err(|error| error.to_string())?;
        let output = process.stdout.take().ok_or("a worker without output")?;
        Ok(Self { process, output: BufReader::new(output) })
    }

    /// Runs this program with these arguments, with `mutant` enabled. Returns whether it ended well, and what it said.
    pub fn run(&mut self, arguments: &[&str], mutant: &str) -> Result<(bool, String), String> {
        let request = [&[mutant], arguments].concat().join(&SEPARATOR.to_string());
        self.exchange(&request).map_err(|error| format!("a worker exited: {error}"))
    }

    fn exchange(&mut self, request: &str) -> std::io::Result<(bool, String)> {
        let requests = self.process.stdin.as_mut().expect("it is piped");
        writeln!(requests, "{request}")?;
        let (mut said, mut code) = (Vec::new(), String::new());
        self.output.read_until(END, &mut said)?;
        self.output.read_line(&mut code)?;
        said.pop();
        Ok((code.trim() == "0", String::from_utf8_lossy(&said).into_owned()))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // It ends with its input.
        drop(self.process.stdin.take());
        self.process.wait().ok();
    }
}

/// The life of a worker. `perform` does what a command line says, and returns the exit code.
pub fn work(perform: impl Fn(Vec<String>) -> i32) -> Result<bool, String> {
    // Openraft's statistics compute large tables at first use.
    let _tables: base2histogram::Histogram = base2histogram::Histogram::new();
    let (mut input, mut output) = (std::io::stdin().lock(), std::io::stdout());
    loop {
        let mut request = String::new();
        let length = input.read_line(&mut request).map_err(|error| error.to_string())?;
        if length == 0 {
            return Ok(true);
        }
        let mut parts = request.trim_end_matches('\n').split(SEPARATOR).map(str::to_owned);
        let mutant = parts.next().unwrap_or_default();
        // SAFETY: a worker has one thread.
        let code = match unsafe { libc::fork() } {
            0 => {
                // SAFETY: as above. Standard error goes to standard output, so that panics are part of the result.
                unsafe {
                    std::env::set_var("JANUS_MISTAKE", mutant);
                    libc::dup2(1, 2);
                    let limit =
                        libc::rlimit { rlim_cur: CPU_SECONDS_MAX, rlim_max: CPU_SECONDS_MAX };
                    libc::setrlimit(libc::RLIMIT_CPU, &limit);
                }
                std::process::exit(perform(parts.collect()));
            }
            child => wait_for(child),
        };
        let end = [&[END], code.to_string().as_bytes(), b"\n"].concat();
        output.write_all(&end).and_then(|()| output.flush()).map_err(|error| error.to_string())?;
    }
}

fn wait_for(child: libc::pid_t) -> i32 {
    let mut status = 0;
    // SAFETY: `status` is a place for the answer.
    match unsafe { libc::waitpid(child, &mut status, 0) } {
        pid if pid == child && libc::WIFEXITED(status) => libc::WEXITSTATUS(status),
        pid if pid == child && [libc::SIGXCPU, libc::SIGKILL].contains(&libc::WTERMSIG(status)) => {
            println!("history: FAILED timeout: stopped after {CPU_SECONDS_MAX} s of CPU time");
            1
        }
        _ => 255,
    }
}
