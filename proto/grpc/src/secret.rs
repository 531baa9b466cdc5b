//! The cluster secret, which can be rotated while servers run.
//!
//! Tokens are signed with the primary secret in `FILE`. Those signed with `FILE.next` or `FILE.previous`
//! are accepted too, so no step of a rotation has to change two files at once.
//!
//! The signing key is the file's bytes, including any byte order mark, because older servers accept
//! nothing else. Tokens signed with another encoding of the same text are accepted too.

use std::path::Path;
use std::sync::{Arc, RwLock, RwLockReadGuard, Weak};
use std::{fmt, io};

use util::{locks, text};

/// The minimum length of the cluster secret. A shorter one could be guessed.
const SECRET_BYTES_MIN: usize = 16;
const SECRET_BYTES_MAX: u64 = 4096;

type Key = Arc<[u8]>;

/// The shared secret of a cluster (`janus.cluster.secret.file`). Clones share the keys, so a reload
/// affects all of them.
#[derive(Clone)]
pub struct Secret {
    /// The accepted keys. The first is the primary one, which signs tokens.
    keys: Arc<RwLock<Vec<Key>>>,
    pub(crate) is_required: bool,
}

/// Why a secret cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("cannot read the cluster secret {path}: {source}")]
    Read { path: String, source: io::Error },
    #[error(
        "the cluster secret {0} must contain between 16 and 4096 bytes; generate one with \
         'head -c 32 /dev/urandom | base64 > FILE' and copy it to every server"
    )]
    Length(String),
}

/// Identifies the secret that a peer authenticated with, so that its connection can be closed once
/// that secret is rotated out.
#[derive(Clone, Debug)]
pub struct SecretHandle(Weak<[u8]>);

impl SecretHandle {
    pub fn is_rotated_out(&self) -> bool {
        self.0.strong_count() == 0
    }
}

impl Secret {
    /// Reads the secret from a file. Surrounding white space is ignored.
    pub fn read(path: &Path) -> Result<Self, SecretError> {
        read_keys(path).map(Self::from_keys)
    }

    /// Creates a secret from these bytes, or returns `None` if they are too short.
    pub fn new(bytes: &[u8]) -> Option<Self> {
        parse_key(bytes).map(|key| Self::from_keys(vec![key]))
    }

    fn from_keys(keys: Vec<Key>) -> Self {
        Self { keys: Arc::new(RwLock::new(keys)), is_required: true }
    }

    /// Makes the secret optional, so that peers without a token are accepted too. This is used
    /// while a secret is first rolled out to a running cluster.
    pub fn optional(self) -> Self {
        Self { is_required: false, ..self }
    }

    /// Reads the files again and returns whether they changed. After an error the previous secrets stay in use.
    pub fn reload(&self, path: &Path) -> Result<bool, SecretError> {
        let next = read_keys(path)?;
        let mut keys = locks::write(&self.keys);
        let changed = *keys != next;
        // Keep the existing `Arc` of an unchanged key. Authenticated connections hold a weak
        // reference to their key (`SecretHandle`), and would be closed if it were dropped.
        *keys = next
            .iter()
            .map(|new| keys.iter().find(|old| *old == new).unwrap_or(new).clone())
            .collect();
        Ok(changed)
    }

    pub(crate) fn primary(&self) -> Key {
        self.keys()[0].clone()
    }

    pub(crate) fn find(&self, matches: impl Fn(&[u8]) -> bool) -> Option<SecretHandle> {
        self.keys().iter().find(|key| matches(key)).map(|key| SecretHandle(Arc::downgrade(key)))
    }

    fn keys(&self) -> RwLockReadGuard<'_, Vec<Key>> {
        locks::read(&self.keys)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(hidden)")
    }
}

fn read_keys(path: &Path) -> Result<Vec<Key>, SecretError> {
    let mut keys = Vec::new();
    for extension in ["next", "previous"] {
        match read_key(&path.with_added_extension(extension)) {
            Err(SecretError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => {}
            key => keys.push(key?),
        }
    }
    // Read the primary secret file after `FILE.next`. In the opposite order, renaming `FILE.next`
    // to `FILE` between the two reads would make both miss the new secret.
    keys.insert(0, read_key(path)?);
    for copy in keys.iter().flat_map(|key| encoding_variants(key)).collect::<Vec<_>>() {
        if !keys.contains(&copy) {
            keys.push(copy);
        }
    }
    Ok(keys)
}

/// The variants of a text secret as an editor or a shell may save it, with other encodings and line
/// endings. Empty for a binary secret.
fn encoding_variants(original: &[u8]) -> Vec<Key> {
    // Trimming ASCII white space from a UTF-16BE file removes only one byte of its final two-byte
    // newline. Ignore the leftover byte when decoding.
    let is_cut = original.starts_with(&[0xfe, 0xff]) && original.len() % 2 == 1;
    let text = text::decode(&original[..original.len() - usize::from(is_cut)]).unwrap_or_default();
    let text = text.trim_ascii();
    let is_text = text.bytes().all(|it| it.is_ascii_graphic() || it.is_ascii_whitespace());
    if !is_text || text.len() < SECRET_BYTES_MIN {
        return Vec::new();
    }
    let mut files: Vec<Vec<u8>> = Vec::new();
    for line_end in ["\n", "\r\n"] {
        for last in ["", line_end] {
            let plain = text.replace('\n', line_end) + last;
            let marked = format!("\u{feff}{plain}");
            let utf16 = [u16::to_le_bytes, u16::to_be_bytes]
                .map(|order| marked.encode_utf16().flat_map(order).collect());
            files.extend([plain.into_bytes(), marked.into_bytes()].into_iter().chain(utf16));
        }
    }
    files.iter().filter_map(|file| parse_key(file)).collect()
}

fn read_key(path: &Path) -> Result<Key, SecretError> {
    let name = path.display().to_string();
    let unreadable = |source| SecretError::Read { path: name.clone(), source };
    if std::fs::metadata(path).map_err(unreadable)?.len() > SECRET_BYTES_MAX {
        return Err(SecretError::Length(name));
    }
    parse_key(&std::fs::read(path).map_err(unreadable)?).ok_or(SecretError::Length(name))
}

fn parse_key(bytes: &[u8]) -> Option<Key> {
    Some(bytes.trim_ascii()).filter(|it| it.len() >= SECRET_BYTES_MIN).map(Key::from)
}
