//! Reads text files, and writes untrusted text safely.
//!
//! [`read`], [`decode`] and [`Lines`] accept UTF-8, or UTF-16 with a byte order mark, and LF, CRLF
//! or CR line ends. They never guess an encoding. [`escape`] and [`csv_row`] keep a terminal or a
//! spreadsheet from interpreting text.

mod error;
mod lines;
mod spreadsheet;
mod terminal;

use std::borrow::Cow;
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::Path;

use encoding_rs::UTF_8;
pub use error::{Error, FileError, Position};
pub use lines::Lines;
pub use spreadsheet::{csv_cell, csv_row};
pub use terminal::{escape, escape_bytes, escape_json, escape_lines};

/// The largest file that [`read`] accepts. Stream larger ones with [`Lines`].
pub const FILE_BYTES_MAX: u64 = 16 << 20;

/// Finds the comments of a file format: their byte ranges, in ascending order.
pub type FindComments = fn(&str) -> Vec<Range<usize>>;

/// Reads a whole text file. The result has no byte order mark, and its lines end with `\n`.
pub fn read(path: impl AsRef<Path>) -> Result<String, FileError> {
    read_at_most(path, FILE_BYTES_MAX)
}

/// Like [`read`], with another size limit.
pub fn read_at_most(path: impl AsRef<Path>, bytes_max: u64) -> Result<String, FileError> {
    read_file(path.as_ref(), bytes_max, decode)
}

/// Like [`read_at_most`], but accepts invalid bytes in comments, where they become U+FFFD.
pub fn read_with_comments(
    path: impl AsRef<Path>,
    bytes_max: u64,
    comments: FindComments,
) -> Result<String, FileError> {
    read_file(path.as_ref(), bytes_max, |bytes| decode_with_comments(bytes, comments))
}

/// Like [`read_at_most`], for a file that a Java program reads as Latin-1.
pub fn read_latin1(path: impl AsRef<Path>, bytes_max: u64) -> Result<String, FileError> {
    read_file(path.as_ref(), bytes_max, |bytes| {
        reject_binary(normalize_lines(encoding_rs::mem::decode_latin1(bytes)))
    })
}

/// Like [`read_at_most`], for any reader.
pub fn read_from(reader: impl Read, bytes_max: u64) -> Result<String, Error> {
    decode(&read_bytes(reader, bytes_max)?)
}

/// Decodes the content of a text file, as [`read`] does.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    decode_with_comments(bytes, |_| Vec::new())
}

/// Like [`decode`], for text that is only shown or compared. Invalid bytes become U+FFFD.
pub fn decode_lossy(bytes: &[u8]) -> String {
    normalize_lines(UTF_8.decode(bytes).0)
}

fn decode_with_comments(bytes: &[u8], comments: FindComments) -> Result<String, Error> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let text = reject_binary(normalize_lines(text))?;
    if is_malformed {
        let comments = comments(&text);
        for (offset, _) in text.match_indices(char::REPLACEMENT_CHARACTER) {
            let next = comments.get(comments.partition_point(|it| it.end <= offset));
            if !next.is_some_and(|it| it.contains(&offset)) {
                let at = Position::after(&text[..offset], 1);
                return Err(Error::Malformed { at, encoding: encoding.name() });
            }
        }
    }
    Ok(text)
}

/// Ends all lines with `\n`. Also drops a byte order mark that follows a line end, because
/// concatenated files can have several.
fn normalize_lines(text: Cow<'_, str>) -> String {
    let replace =
        |text: String, end| if text.contains(end) { text.replace(end, "\n") } else { text };
    ["\r\n", "\r", "\n\u{feff}"].into_iter().fold(text.into_owned(), replace)
}

fn reject_binary(text: String) -> Result<String, Error> {
    match text.find('\0') {
        Some(offset) => Err(Error::Binary { at: Position::after(&text[..offset], 1) }),
        None => Ok(text),
    }
}

fn read_file(
    path: &Path,
    bytes_max: u64,
    decode: impl Fn(&[u8]) -> Result<String, Error>,
) -> Result<String, FileError> {
    let bytes = File::open(path).map_err(Error::Io).and_then(|file| read_bytes(file, bytes_max));
    bytes.and_then(|it| decode(&it)).map_err(|error| FileError { path: path.to_owned(), error })
}

fn read_bytes(reader: impl Read, bytes_max: u64) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    reader.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes).map_err(Error::Io)?;
    if bytes.len() as u64 > bytes_max { Err(Error::TooLarge { bytes_max }) } else { Ok(bytes) }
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
    fn invalid_bytes_are_accepted_only_in_comments() {
        let first_line: FindComments = |text| Vec::from_iter(text.find('\n').map(|end| 0..end));
        let decode = |bytes| decode_with_comments(bytes, first_line).map_err(|it| it.to_string());
        assert_eq!(decode(b"\xfc \xe9\r\n\xc3\xbc").unwrap(), "\u{fffd} \u{fffd}\nü");
        let error = decode(b"\xfc\na\xfc").unwrap_err();
        assert_eq!(error, "line 2, column 2 is not valid UTF-8; save the file as UTF-8 text");
        assert!(decode(b"\xfc\0\n").unwrap_err().contains("zero byte"));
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
