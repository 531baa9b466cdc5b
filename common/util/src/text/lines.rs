//! Reads the lines of a text of any size.

use std::io::{BufRead, BufReader, ErrorKind, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

use super::error::{Error, Position};

/// Reads lines in bounded memory, by the rules of [`decode`](super::decode).
pub struct Lines<R> {
    reader: BufReader<R>,
    decoder: Decoder,
    line_bytes_max: usize,
    /// Decoded input. The unread part begins at `start`.
    buffer: String,
    start: usize,
    /// Whether the input ends, or turns invalid, right after the text in `buffer`.
    is_exhausted: bool,
    is_malformed: bool,
    line_end: Option<u8>,
    number: u64,
}

impl<R: Read> Lines<R> {
    pub fn new(reader: R, line_bytes_max: usize) -> Self {
        Self {
            reader: BufReader::new(reader),
            decoder: UTF_8.new_decoder(),
            line_bytes_max,
            buffer: String::new(),
            start: 0,
            is_exhausted: false,
            is_malformed: false,
            line_end: None,
            number: 0,
        }
    }

    /// The next line without its line end, or `None` at the end of the input.
    pub fn next_line(&mut self) -> Result<Option<&str>, Error> {
        if self.line_end == Some(b'\r') {
            while self.start == self.buffer.len() && self.fill()? {}
            self.start += usize::from(self.buffer[self.start..].starts_with('\n'));
        }
        let (line, mut length) = (self.number + 1, 0);
        self.line_end = loop {
            let unseen = &self.buffer.as_bytes()[self.start + length..];
            let found = unseen.iter().position(|byte| matches!(byte, b'\n' | b'\r' | 0));
            length += found.unwrap_or(unseen.len());
            if length > self.line_bytes_max {
                return Err(Error::LineTooLong { line, bytes_max: self.line_bytes_max });
            }
            if let Some(found) = found {
                break Some(unseen[found]);
            }
            if !self.fill()? {
                break None;
            }
        };
        let text = &self.buffer[self.start..][..length];
        match self.line_end {
            Some(0) => return Err(Error::Binary { at: Position::after(text, line) }),
            None if self.is_malformed => {
                let encoding = self.decoder.encoding().name();
                return Err(Error::Malformed { at: Position::after(text, line), encoding });
            }
            None if text.is_empty() => return Ok(None),
            _ => {}
        }
        self.start += length + usize::from(self.line_end.is_some());
        self.number = line;
        Ok(Some(text.strip_prefix('\u{feff}').unwrap_or(text)))
    }

    /// The number of the line that was returned last, from 1.
    pub fn line_number(&self) -> u64 {
        self.number
    }

    /// Appends to the buffer. Returns false if no valid input is left.
    fn fill(&mut self) -> Result<bool, Error> {
        if self.is_exhausted || self.is_malformed {
            return Ok(false);
        }
        let chunk = match self.reader.fill_buf() {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(true),
            chunk => chunk.map_err(Error::Io)?,
        };
        let capacity = self.decoder.max_utf8_buffer_length_without_replacement(chunk.len());
        let mut text = String::with_capacity(capacity.expect("a chunk is small"));
        self.is_exhausted = chunk.is_empty();
        let (result, read) =
            self.decoder.decode_to_string_without_replacement(chunk, &mut text, self.is_exhausted);
        self.is_malformed = matches!(result, DecoderResult::Malformed(..));
        self.reader.consume(read);
        self.buffer.drain(..std::mem::take(&mut self.start));
        self.buffer.push_str(&text);
        Ok(true)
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
        let whole = crate::text::decode(bytes).map_err(|error| error.to_string());
        assert_eq!(lines, whole.map(|text| text.lines().map(str::to_owned).collect()));
        lines
    }

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_lines() {
        let expected = ["k1:Grüße €", "", " 😀\u{10a}\u{fffd}\t", "last"].repeat(1000);
        for end in ["\n", "\r\n", "\r"] {
            for last in ["", end] {
                let plain = expected.join(end) + last;
                let marked = format!("\u{feff}{plain}");
                let [little, big] =
                    [u16::to_le_bytes, u16::to_be_bytes].map(|it| utf16(&marked, it));
                for bytes in [little, big, marked.into(), plain.into()] {
                    assert_eq!(lines(&bytes).unwrap(), expected, "{end:?} {last:?}");
                }
            }
        }
    }

    #[test]
    fn concatenated_files_lose_every_byte_order_mark() {
        assert_eq!(lines("\u{feff}a\n\u{feff}b\n".as_bytes()).unwrap(), ["a", "b"]);
    }

    #[test]
    fn errors_name_the_cause_and_the_position() {
        for (bytes, expected) in [
            (&b"a\n\xc3\xbcb\0"[..], "line 2, column 3 has a zero byte"),
            (b"a\0\n\0", "line 1, column 2 has a zero byte"),
            (b"\xff\xfe\0\0a\0\0\0", "line 1, column 1 has a zero byte"),
            (b"PK\x03\x04\x14\0", "line 1, column 6 has a zero byte"),
            (b"\xc3\xbc\r\nit\x92s\n", "line 2, column 3 is not valid UTF-8"),
            (b"a\n\xc3", "line 2, column 1 is not valid UTF-8"),
            (b"\xef\xbb", "line 1, column 1 is not valid UTF-8"),
            (b"\xff\xfea\0\r\0b\0c", "line 2, column 2 is not valid UTF-16LE"),
            (b"\xff\xfea\0\r\0\0\xd8b\0\n\0", "line 2, column 1 is not valid UTF-16LE"),
        ] {
            let error = lines(bytes).unwrap_err();
            assert!(error.starts_with(expected) && error.ends_with("as UTF-8 text"), "{error}");
        }
        let endless = collect(b"a\n".chain(std::io::repeat(b'x'))).unwrap_err();
        assert!(endless.starts_with("line 2 is longer than 100 bytes"), "{endless}");
    }
}
