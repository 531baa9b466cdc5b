//! Finds panics, errors and loops in a server's log. The lab and all tests end with this check.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, Read};

/// A server that logs the same message more often than this is assumed to be stuck in a loop.
const REPETITIONS_MAX: u32 = 1000;
const MESSAGES_COUNTED_MAX: usize = 1 << 20;
const LINE_BYTES_MAX: u64 = 64 << 10;
const FINDINGS_MAX: usize = 10;

/// Returns the first lines that must not be in a log. A line that contains an `expected` text may be an
/// error and may repeat, but no panic is expected.
pub fn check_log(mut log: impl BufRead, expected: &[impl AsRef<str>]) -> io::Result<Vec<String>> {
    let (mut findings, mut bytes) = (Vec::new(), Vec::new());
    let (mut counts, hasher) = (HashMap::<u64, u32>::new(), RandomState::new());
    while findings.len() < FINDINGS_MAX {
        bytes.clear();
        if log.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes)? == 0 {
            break;
        }
        let text = String::from_utf8_lossy(&bytes);
        let line = text.trim_end();
        let is_expected = expected.iter().any(|it| line.contains(it.as_ref()));
        if is_panic(line) || (is_error(line) && !is_expected) {
            findings.push(line.to_owned());
        } else if let Some((_, message)) = line.split_once("] ").filter(|_| !is_expected) {
            if counts.len() == MESSAGES_COUNTED_MAX {
                counts.retain(|_, count| *count > 1);
            }
            let count = counts.entry(hasher.hash_one(message)).or_default();
            *count += 1;
            if *count == REPETITIONS_MAX + 1 {
                findings.push(format!("logged over {REPETITIONS_MAX} times: {message}"));
            }
        }
    }
    Ok(findings)
}

fn is_panic(line: &str) -> bool {
    let is_reported = line.contains("thread '") || is_error(line);
    (is_reported && line.contains(" panicked at ")) || line.contains("fatal runtime error")
}

fn is_error(line: &str) -> bool {
    line.split_once("] ").is_some_and(|(_, rest)| rest.starts_with("ERROR "))
        || line.contains(r#""level":"ERROR""#)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_and_loops_can_be_expected_but_panics_cannot() {
        let count =
            |log: &str, expected: &[&str]| check_log(log.as_bytes(), expected).unwrap().len();
        let looping =
            "[2026-11-24 07:01:02,961] INFO disk retry (janus_broker::run)\n".repeat(1500);
        for (log, always, unless_expected) in [
            ("thread 'main' (71) panicked at broker/src/disk.rs:1:1:", 1, 1),
            (
                "[2026-11-24 07:01:02,961] ERROR its task panicked at disk.rs:1:1: x (telemetry)",
                1,
                1,
            ),
            ("[2026-11-24 07:01:02,961] ERROR disk full (janus_broker::run)", 0, 1),
            (r#"{"level":"ERROR","message":"disk full"}"#, 0, 1),
            (&looping, 0, 1),
            ("[2026-11-24 07:01:02,961] INFO no ERROR here (janus_broker::run)", 0, 0),
            ("ERROR is only a word", 0, 0),
        ] {
            assert_eq!(
                (count(log, &["disk"]), count(log, &[])),
                (always, unless_expected),
                "{log}"
            );
        }
    }
}
