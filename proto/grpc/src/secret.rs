//! The cluster secret, which can be rotated while servers run.
//!
//! Tokens are signed with the primary secret in `FILE`. Those signed with `FILE.next` or `FILE.previous`
//! are accepted too, so no step of a rotation has to change two files at once.
//!
//! The key of an ASCII secret is its text, so a byte order mark and line ends do not matter. The key
//! of any other secret is its bytes.

use std::path::Path;
use std::sync::{Arc, RwLock, RwLockReadGuard, Weak};
use std::{fmt, io};

use sha2::{Digest, Sha256};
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

    pub fn is_required(&self) -> bool {
        self.is_required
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

    /// A key for another `purpose` from each accepted secret, beginning with the primary one. None of
    /// them reveals its secret.
    pub fn derive_keys(&self, purpose: &str) -> Vec<[u8; 32]> {
        let derive = |key: &Key| Sha256::digest([purpose.as_bytes(), b":", key].concat()).into();
        self.keys().iter().map(derive).collect()
    }

    /// The bearer tokens of the metrics listener. The Helm chart computes the first one too.
    pub fn metrics_tokens(&self) -> Vec<String> {
        self.derive_keys("janus-metrics").iter().map(hex::encode).collect()
    }

    pub fn metrics_token(&self) -> String {
        self.metrics_tokens().swap_remove(0)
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
        match read_file(&path.with_added_extension(extension)) {
            Err(SecretError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => {}
            read => keys.extend(read?),
        }
    }
    // Read the primary secret file after `FILE.next`. In the opposite order, renaming `FILE.next`
    // to `FILE` between the two reads would make both miss the new secret.
    Ok([read_file(path)?, keys].concat())
}

/// The keys of one file, beginning with the one that signs.
fn read_file(path: &Path) -> Result<Vec<Key>, SecretError> {
    let name = path.display().to_string();
    let unreadable = |source| SecretError::Read { path: name.clone(), source };
    if std::fs::metadata(path).map_err(unreadable)?.len() > SECRET_BYTES_MAX {
        return Err(SecretError::Length(name));
    }
    let bytes = std::fs::read(path).map_err(unreadable)?;
    let exact = parse_key(&bytes).ok_or(SecretError::Length(name))?;
    let is_text = |byte: u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    let text = text::decode(&bytes).ok().filter(|it| it.bytes().all(is_text));
    let text = text.and_then(|it| parse_key(it.as_bytes())).filter(|it| *it != exact);
    // A server of 0.5.0 accepts the text, but signs with the exact bytes.
    Ok(text.into_iter().chain([exact]).collect())
}

fn parse_key(bytes: &[u8]) -> Option<Key> {
    Some(bytes.trim_ascii()).filter(|it| it.len() >= SECRET_BYTES_MIN).map(Key::from)
}
