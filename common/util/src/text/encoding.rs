//! Detects the encoding of a file from its first bytes.

use std::fmt;

/// An encoding that can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
    /// Windows-1252, a superset of the printable characters of Latin-1.
    Windows1252,
}

/// How many bytes [`detect_utf16`] looks at.
pub(crate) const PREFIX_BYTES: usize = 4;

/// Detects UTF-16 and its byte order from a file's first bytes. Fails with the format's name if
/// they show an unsupported format.
pub(crate) fn detect_utf16(start: &[u8]) -> Result<Option<Encoding>, &'static str> {
    let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    match start {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err("UTF-32"),
        [b'P', b'K', 3, 4, ..] => Err("a ZIP archive or an Office document"),
        [0xd0, 0xcf, 0x11, 0xe0, ..] => Err("an Office document"),
        [0x1f, 0x8b, ..] => Err("compressed with gzip (gunzip unpacks it)"),
        [0xff, 0xfe, ..] => Ok(Some(Encoding::Utf16Le)),
        [0xfe, 0xff, ..] => Ok(Some(Encoding::Utf16Be)),
        [a, 0, b, 0, ..] if is_text(a) && is_text(b) => Ok(Some(Encoding::Utf16Le)),
        [0, a, 0, b, ..] if is_text(a) && is_text(b) => Ok(Some(Encoding::Utf16Be)),
        _ => Ok(None),
    }
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Utf8 => "UTF-8",
            Self::Utf16Le | Self::Utf16Be => "UTF-16",
            Self::Windows1252 => "Windows-1252",
        })
    }
}
