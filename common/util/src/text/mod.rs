//! Reads text files as editors and spreadsheets save them, and writes untrusted text safely.
//!
//! [`read`], [`decode`] and [`Lines`] accept UTF-8, UTF-16 and Windows-1252, with or without a byte
//! order mark, and with LF, CRLF or CR line ends. [`escape`] and [`csv_row`] keep a terminal or a
//! spreadsheet from interpreting text.

mod encoding;
mod error;
mod lines;
mod spreadsheet;
mod terminal;

use std::fs::File;
use std::io::Read;
use std::path::Path;

pub use encoding::Encoding;
pub use error::{Error, FileError, Position};
pub use lines::Lines;
pub use spreadsheet::{csv_cell, csv_row};
pub use terminal::{escape, escape_bytes, escape_json, escape_lines};

/// The largest file that [`read`] accepts. Stream larger ones with [`Lines`].
pub const FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads a whole text file. The result has no byte order mark, and its lines end with `\n`.
pub fn read(path: impl AsRef<Path>) -> Result<String, FileError> {
    read_at_most(path, FILE_BYTES_MAX)
}

/// Like [`read`], with another size limit.
pub fn read_at_most(path: impl AsRef<Path>, bytes_max: u64) -> Result<String, FileError> {
    let path = path.as_ref();
    let text = File::open(path).map_err(Error::Io).and_then(|file| read_from(file, bytes_max));
    text.map_err(|error| FileError { path: path.to_owned(), error })
}

/// Like [`read_at_most`], for any reader.
pub fn read_from(reader: impl Read, bytes_max: u64) -> Result<String, Error> {
    let mut bytes = Vec::new();
    reader.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes).map_err(Error::Io)?;
    if bytes.len() as u64 > bytes_max {
        return Err(Error::TooLarge { bytes_max });
    }
    decode(&bytes)
}

/// Decodes the content of a text file, as [`read`] does.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    let mut text = String::with_capacity(bytes.len());
    let mut lines = Lines::new(bytes, usize::MAX);
    while let Some(line) = lines.next_line()? {
        text.push_str(line);
        if lines.has_line_end() {
            text.push('\n');
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_line_ends_and_byte_order_marks_change() {
        assert_eq!(decode(b"\xef\xbb\xbfa \r\n\r\n\tb\rc").unwrap(), "a \n\n\tb\nc");
        assert_eq!(decode(b"a\r").unwrap(), "a\n");
        assert_eq!(decode(b"").unwrap(), "");
        assert_eq!(decode(b"\xff\xfe").unwrap(), "");
    }

    #[test]
    fn endless_input_is_rejected() {
        assert_eq!(read_from(&b"abc"[..], 3).unwrap(), "abc");
        let endless = read_from(std::io::repeat(b'a'), 3);
        assert!(matches!(endless, Err(Error::TooLarge { bytes_max: 3 })));
    }

    #[test]
    fn an_error_names_the_file() {
        let error = read("no-such-file").unwrap_err();
        assert!(error.is_not_found());
        assert!(error.to_string().starts_with("cannot read no-such-file: No such file"));
    }
}
