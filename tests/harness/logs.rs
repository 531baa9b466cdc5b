//! Checks and prints the servers' logs, which come as each server's name and text.

/// How many of the last lines of each server's log a failed test prints.
const TAIL_LINES: usize = 10;

/// Panics if a server panicked, logged an error, or repeated a message too often. A line that contains an
/// `expected` text may be an error, and may repeat.
pub fn assert_no_errors_or_loops(logs: &[(String, String)], expected: &[&str]) {
    let mut unexpected = Vec::new();
    for (server, log) in logs {
        let found = telemetry::check_log(log.as_bytes(), expected).unwrap();
        unexpected.extend(found.iter().map(|it| format!("{server}: {it}")));
    }
    assert!(unexpected.is_empty(), "servers logged errors:\n{}", unexpected.join("\n"));
}

/// Prints the end of every log.
pub(crate) fn show_tails(logs: &[(String, String)]) {
    for (server, log) in logs {
        let lines: Vec<&str> = log.lines().collect();
        let tail = &lines[lines.len().saturating_sub(TAIL_LINES)..];
        eprintln!("--- {server}\n{}", tail.join("\n"));
    }
}
