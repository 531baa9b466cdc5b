//! The streaming line reader, through which all text is decoded.

use std::io::{ErrorKind, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_16BE, UTF_16LE, WINDOWS_1252};

use super::encoding::{self, Encoding, PREFIX_BYTES};
use super::error::{Error, Position};

const CHUNK_BYTES: usize = 16 << 10;

/// Reads lines in bounded memory.
///
/// Unless the first bytes show UTF-16, a line that is not valid UTF-8 is Windows-1252. That is
/// decided per line, because a file that several editors changed often has both.
pub struct Lines<R> {
    reader: R,
    line_bytes_max: usize,
    is_started: bool,
    is_exhausted: bool,
    declared: Option<Encoding>,
    utf16: Option<Decoder>,
    /// Whether the UTF-16 decoder found invalid input right after the data in `buffer`.
    is_malformed: bool,
    /// Buffered input, with UTF-16 already converted to UTF-8. The unread part begins at `start`.
    buffer: Vec<u8>,
    start: usize,
    line: String,
    line_end: Option<u8>,
    line_encoding: Encoding,
    number: u64,
}

impl<R: Read> Lines<R> {
    pub fn new(reader: R, line_bytes_max: usize) -> Self {
        Self {
            reader,
            line_bytes_max,
            is_started: false,
            is_exhausted: false,
            declared: None,
            utf16: None,
            is_malformed: false,
            buffer: Vec::new(),
            start: 0,
            line: String::new(),
            line_end: None,
            line_encoding: Encoding::Utf8,
            number: 0,
        }
    }

    /// The next line without its line end, or `None` at the end of the input.
    pub fn next_line(&mut self) -> Result<Option<&str>, Error> {
        if self.line_end == Some(b'\r') {
            while self.start == self.buffer.len() && self.fill()? {}
            self.start += usize::from(self.buffer.get(self.start) == Some(&b'\n'));
        }
        let mut length = 0;
        self.line_end = loop {
            let unseen = &self.buffer[self.start + length..];
            let found = unseen.iter().position(|byte| matches!(byte, b'\n' | b'\r' | 0));
            length += found.unwrap_or(unseen.len());
            if length > self.line_bytes_max {
                let bytes_max = self.line_bytes_max;
                return Err(Error::LineTooLong { line: self.number + 1, bytes_max });
            }
            if found.is_some() {
                break Some(self.buffer[self.start + length]);
            }
            if !self.fill()? {
                break None;
            }
        };
        let bytes = &self.buffer[self.start..][..length];
        let line = self.number + 1;
        let end = || {
            let characters = String::from_utf8_lossy(bytes).chars().count();
            Position { line, column: characters as u64 + 1 }
        };
        match (self.line_end, self.declared) {
            (Some(0), _) => return Err(Error::Binary { at: end() }),
            (None, Some(encoding)) if self.is_malformed => {
                return Err(Error::Malformed { at: end(), encoding });
            }
            _ => {}
        }
        self.line.clear();
        // Strip a byte order mark from every line, because concatenated files can have several.
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        self.line_encoding = match str::from_utf8(bytes) {
            Ok(text) => {
                self.line.push_str(text);
                self.declared.unwrap_or(Encoding::Utf8)
            }
            Err(_) => {
                self.line.push_str(&WINDOWS_1252.decode_without_bom_handling(bytes).0);
                Encoding::Windows1252
            }
        };
        self.start += length + usize::from(self.line_end.is_some());
        if self.line_end.is_none() && self.line.is_empty() {
            return Ok(None);
        }
        self.number = line;
        Ok(Some(&self.line))
    }

    /// The number of the line that was returned last, from 1.
    pub fn line_number(&self) -> u64 {
        self.number
    }

    /// The encoding of the line that was returned last.
    pub fn encoding(&self) -> Encoding {
        self.line_encoding
    }

    /// False if the input ended within the line that was returned last.
    pub fn has_line_end(&self) -> bool {
        self.line_end.is_some()
    }

    /// Appends to the buffer. Returns false if no input is left.
    fn fill(&mut self) -> Result<bool, Error> {
        if self.is_exhausted || self.is_malformed {
            return Ok(false);
        }
        self.buffer.drain(..self.start);
        self.start = 0;
        let mut chunk = [0; CHUNK_BYTES];
        let mut length = self.read(&mut chunk)?;
        if !self.is_started {
            while length < PREFIX_BYTES && !self.is_exhausted {
                length += self.read(&mut chunk[length..])?;
            }
            self.is_started = true;
            self.declared = encoding::detect_utf16(&chunk[..length])
                .map_err(|format| Error::Unsupported { format })?;
            self.utf16 = match self.declared {
                Some(Encoding::Utf16Le) => Some(UTF_16LE.new_decoder_with_bom_removal()),
                Some(Encoding::Utf16Be) => Some(UTF_16BE.new_decoder_with_bom_removal()),
                _ => None,
            };
        }
        let Some(decoder) = &mut self.utf16 else {
            self.buffer.extend_from_slice(&chunk[..length]);
            return Ok(true);
        };
        // Twice the chunk size is enough for the output, because two bytes of UTF-16 decode to at
        // most three bytes of UTF-8.
        let mut decoded = [0; 2 * CHUNK_BYTES];
        let (result, _, written) = decoder.decode_to_utf8_without_replacement(
            &chunk[..length],
            &mut decoded,
            self.is_exhausted,
        );
        self.is_malformed = result != DecoderResult::InputEmpty;
        self.buffer.extend_from_slice(&decoded[..written]);
        Ok(true)
    }

    fn read(&mut self, chunk: &mut [u8]) -> Result<usize, Error> {
        loop {
            match self.reader.read(chunk) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => {
                    let length = result.map_err(Error::Io)?;
                    self.is_exhausted = length == 0;
                    return Ok(length);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits every character and line end across reads.
    struct OneByteReader<'a>(&'a [u8]);

    impl Read for OneByteReader<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    fn collect(reader: impl Read) -> Result<Vec<String>, String> {
        let (mut lines, mut all) = (Lines::new(reader, 100), Vec::new());
        while let Some(line) = lines.next_line().map_err(|error| error.to_string())? {
            all.push(line.to_owned());
            assert_eq!(lines.line_number(), all.len() as u64);
        }
        Ok(all)
    }

    fn lines(bytes: &[u8]) -> Result<Vec<String>, String> {
        let lines = collect(bytes);
        assert_eq!(lines, collect(OneByteReader(bytes)));
        lines
    }

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_lines() {
        let expected = ["k1:Grüße €", "", " 😀\u{10a}\t", "last"].repeat(1000);
        for mark in ["", "\u{feff}"] {
            for end in ["\n", "\r\n", "\r"] {
                for last in ["", end] {
                    let text = format!("{mark}{}{last}", expected.join(end));
                    let little = utf16(&text, u16::to_le_bytes);
                    for bytes in [little, utf16(&text, u16::to_be_bytes), text.into_bytes()] {
                        assert_eq!(lines(&bytes).unwrap(), expected, "{mark:?} {end:?} {last:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_line_that_is_not_utf8_is_windows_1252() {
        assert_eq!(lines(b"it\x92s \x80\n\xc3\xbc\n\xfc").unwrap(), ["it’s €", "ü", "ü"]);
        assert_eq!(lines(b"\xef\xbb\xbf\xfc").unwrap(), ["ü"]);
    }

    #[test]
    fn concatenated_files_lose_every_byte_order_mark() {
        assert_eq!(lines("\u{feff}a\n\u{feff}b\n".as_bytes()).unwrap(), ["a", "b"]);
    }

    #[test]
    fn errors_name_the_cause_and_the_position() {
        let long = [b"a\n".as_slice(), &[b'x'; 101], b"\n"].concat();
        for (bytes, expected) in [
            (&b"a\n\xc3\xbcb\0"[..], "line 2, column 3 has a zero byte"),
            (b"\xff\xfea\0\r\0b\0c", "line 2, column 2 is not valid UTF-16"),
            (b"\xff\xfea\0\r\0\0\xd8b\0\n\0", "line 2, column 1 is not valid UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0", "the input is UTF-32"),
            (b"PK\x03\x04\x14\0", "the input is a ZIP archive"),
            (&long, "line 2 is longer than 100 bytes"),
        ] {
            let error = lines(bytes).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
        assert!(collect(std::io::repeat(b'x')).unwrap_err().contains("longer than"));
    }
}
