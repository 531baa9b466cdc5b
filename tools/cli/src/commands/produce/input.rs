//! Splits the input of `janus produce` into lines: decoded as text, or as exact bytes.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use clap::ValueEnum;
use util::text::{self, Lines};

/// The maximum line length, far above the brokers' default record limit of 1 MiB.
pub(super) const LINE_BYTES_MAX: u64 = 64 << 20;

/// Whether input lines are decoded as text or produced as exact bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum ReadAs {
    /// Convert to UTF-8, drop byte order marks, and end lines at LF, CRLF or CR
    Text,
    /// Keep every byte, and end lines at LF only
    Bytes,
}

/// The lines of a file or of stdin.
pub(super) struct Input {
    source: Source,
    /// Whether to warn if the input seems to need `--read-as`. The warning is printed at most once.
    may_warn: bool,
    warn: Box<dyn Fn(String)>,
}

enum Source {
    Text(Box<Lines<Box<dyn Read>>>),
    Bytes(BufReader<Box<dyn Read>>),
}

impl Input {
    /// Opens the input. Without `read_as`, a regular file is read as text, and any other input as
    /// bytes.
    pub(super) fn open(
        path: Option<&Path>,
        read_as: Option<ReadAs>,
        warn: impl Fn(String) + 'static,
    ) -> Result<Self> {
        let Some(path) = path else { return Ok(Self::new(Box::new(io::stdin()), read_as, warn)) };
        let context = || format!("cannot read {}", path.display());
        let mut file = File::open(path).with_context(context)?;
        if read_as == Some(ReadAs::Bytes) || !file.metadata().with_context(context)?.is_file() {
            return Ok(Self::new(Box::new(file), read_as, warn));
        }
        // Validate the whole file first, so that no record is produced if its last line is invalid.
        let mut lines = Lines::new(&file, LINE_BYTES_MAX as usize);
        while lines.next_line().map_err(add_read_as_hint).with_context(context)?.is_some() {}
        file.rewind().with_context(context)?;
        Ok(Self::new(Box::new(file), Some(ReadAs::Text), warn))
    }

    fn new(
        reader: Box<dyn Read>,
        read_as: Option<ReadAs>,
        warn: impl Fn(String) + 'static,
    ) -> Self {
        let source = match read_as {
            Some(ReadAs::Text) => Source::Text(Lines::new(reader, LINE_BYTES_MAX as usize).into()),
            Some(ReadAs::Bytes) | None => Source::Bytes(BufReader::new(reader)),
        };
        Self { source, may_warn: read_as.is_none(), warn: Box::new(warn) }
    }

    /// Reads one line without its end; false at the end of the input.
    pub(super) fn read_line(&mut self, line: &mut Vec<u8>) -> Result<bool> {
        line.clear();
        match &mut self.source {
            Source::Text(lines) => {
                let next =
                    lines.next_line().map_err(add_read_as_hint).context("cannot read the input")?;
                let Some(text) = next else { return Ok(false) };
                line.extend_from_slice(text.as_bytes());
                Ok(true)
            }
            Source::Bytes(reader) => {
                let read = reader.take(LINE_BYTES_MAX).read_until(b'\n', line);
                let read = read.context("cannot read the input")?;
                if line.pop_if(|last| *last == b'\n').is_none() && read as u64 == LINE_BYTES_MAX {
                    bail!(
                        "an input line is longer than {LINE_BYTES_MAX} bytes; the input must have \
                         one record per line"
                    );
                }
                if std::mem::take(&mut self.may_warn)
                    && let Some(sign) = detect_bom_or_crlf(line)
                {
                    (self.warn)(format!(
                        "the input has {sign}, but piped input is produced as exact bytes; add \
                         --read-as text to convert it"
                    ));
                }
                Ok(read > 0)
            }
        }
    }
}

fn detect_bom_or_crlf(first_line: &[u8]) -> Option<&'static str> {
    match first_line {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Some("a UTF-16 byte order mark"),
        [0xef, 0xbb, 0xbf, ..] => Some("a byte order mark"),
        [.., b'\r'] => Some("CRLF line ends"),
        _ => None,
    }
}

fn add_read_as_hint(error: text::Error) -> anyhow::Error {
    match error {
        text::Error::Io(_) | text::Error::LineTooLong { .. } => error.into(),
        _ => anyhow!("{error} (--read-as bytes produces the exact bytes)"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Reads `bytes` as producer input. Returns the lines joined by `|`, and any warnings.
    fn read(bytes: &[u8], is_piped: bool, read_as: Option<ReadAs>) -> Result<(Vec<u8>, String)> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), bytes)?;
        let (sender, warnings) = mpsc::channel();
        let warn = move |warning| sender.send(warning).unwrap();
        let mut input = match is_piped {
            true => Input::new(Box::new(file.reopen()?), read_as, warn),
            false => Input::open(Some(file.path()), read_as, warn)?,
        };
        let (mut lines, mut line) = (Vec::new(), Vec::new());
        while input.read_line(&mut line)? {
            lines.push(line.clone());
        }
        Ok((lines.join(&b'|'), warnings.try_iter().collect()))
    }

    fn joined_lines(bytes: &[u8]) -> Vec<u8> {
        let lines = bytes.strip_suffix(b"\n").unwrap_or(bytes);
        lines.iter().map(|byte| if *byte == b'\n' { b'|' } else { *byte }).collect()
    }

    #[test]
    fn every_line_is_one_record_even_an_empty_or_unfinished_one() {
        for is_piped in [false, true] {
            assert_eq!(read(b"a\n\nlast", is_piped, None).unwrap(), ("a||last".into(), "".into()));
        }
    }

    #[test]
    fn a_text_file_is_decoded_and_a_pipe_only_on_request() {
        let utf16 = "\u{feff}k1:a\r\nk2:ü\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let saved: [(Vec<u8>, &str); 3] = [
            ("k1:a\r\nk2:ü\r\n".into(), "CRLF"),
            ("\u{feff}k1:a\nk2:ü\n".into(), "byte order mark"),
            (utf16, "UTF-16"),
        ];
        for (bytes, cause) in saved {
            let decoded = ("k1:a|k2:ü".into(), String::new());
            assert_eq!(read(&bytes, false, None).unwrap(), decoded);
            assert_eq!(read(&bytes, true, Some(ReadAs::Text)).unwrap(), decoded);
            let unchanged = read(&bytes, false, Some(ReadAs::Bytes)).unwrap();
            assert_eq!(unchanged, (joined_lines(&bytes), String::new()));
            let (piped, warning) = read(&bytes, true, None).unwrap();
            assert!(piped == joined_lines(&bytes) && warning.contains(cause), "{warning}");
        }
        assert_eq!(read(b"k\x01a\r\n", false, None).unwrap().0, b"k\x01a");
    }

    #[test]
    fn a_file_that_is_not_text_is_rejected_before_its_first_line_unless_read_as_bytes() {
        for (bytes, cause) in [
            (&b"a\r\n\0\r\n\xff\r"[..], "line 2, column 1 has a zero byte"),
            (b"a\r\n\x08\x96\r\n", "line 2, column 2 is not valid UTF-8"),
            (b"\xff\xfea\0\n\0b", "line 2, column 1 is not valid UTF-16"),
        ] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), bytes).unwrap();
            let error = format!("{:#}", Input::open(Some(file.path()), None, drop).err().unwrap());
            assert!(error.contains(cause) && error.contains("--read-as bytes"), "{error}");
            assert_eq!(read(bytes, false, Some(ReadAs::Bytes)).unwrap().0, joined_lines(bytes));
            assert_eq!(read(bytes, true, None).unwrap().0, joined_lines(bytes));
        }
    }
}
