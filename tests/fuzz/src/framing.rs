//! Splits one fuzz input into messages. Unlike a length prefix, a separator survives insertions and
//! deletions.

use bytes::Bytes;

const SEPARATOR: &[u8] = b"\xfe--\xfe";

pub(crate) fn join(parts: &[impl AsRef<[u8]>]) -> Vec<u8> {
    parts.iter().map(AsRef::as_ref).collect::<Vec<_>>().join(SEPARATOR)
}

pub(crate) fn split(mut input: &[u8]) -> Vec<Bytes> {
    let mut parts = Vec::new();
    while let Some(end) = input.windows(SEPARATOR.len()).position(|it| it == SEPARATOR) {
        parts.push(Bytes::copy_from_slice(&input[..end]));
        input = &input[end + SEPARATOR.len()..];
    }
    parts.push(Bytes::copy_from_slice(input));
    parts
}
