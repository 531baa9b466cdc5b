//! Reads the last lines of a server's log file, to show them when the server fails.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

const LINES_SHOWN: usize = 15;
const BYTES_READ: u64 = 16 << 10;

/// The path and the last lines of a log file.
pub fn log_excerpt(path: &Path) -> String {
    let tail =
        read_last_lines(path).unwrap_or_else(|error| format!("(cannot read the log: {error})"));
    format!("last lines of {}:\n{tail}", path.display())
}

fn read_last_lines(path: &Path) -> std::io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(BYTES_READ)))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    let shown = &lines[lines.len().saturating_sub(LINES_SHOWN)..];
    Ok(shown.iter().map(|line| format!("  {line}\n")).collect())
}
