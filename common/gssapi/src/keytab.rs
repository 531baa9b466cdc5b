//! The keys of a server's principal, which follow their keytab for as long as that is usable.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use authentication::kerberos::{AcceptedToken, Acceptor, SecurityContext};
use rustix::fs::{MemfdFlags, memfd_create};
use util::locks;

use crate::calls::{Context, Functions, LibraryError};

const KEYTAB_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug, thiserror::Error)]
pub enum KeytabError {
    #[error(transparent)]
    Library(#[from] LibraryError),
    #[error("cannot read the keytab {}: {source}", .path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("invalid principal {principal:?}: {reason}")]
    InvalidPrincipal { principal: String, reason: String },
    #[error("the keytab {} has no usable key for {principal}: {reason}", .path.display())]
    NoKey { path: PathBuf, principal: String, reason: String },
    #[error("every Kerberos login fails, because krb5.conf is unusable: {0}")]
    Configuration(String),
    #[error("cannot create a file in memory: {0}")]
    Memory(io::Error),
}

pub struct Keytab {
    functions: &'static Functions,
    path: PathBuf,
    principal: String,
    current: Mutex<Option<Arc<Keys>>>,
    /// Whether the keys have changed since [`Self::reload`] last returned.
    has_changed: AtomicBool,
}

/// One version of a keytab.
struct Keys {
    contents: Vec<u8>,
    copy: File,
}

impl Keytab {
    /// Loads the library and the keytab, and checks that it has a key for `principal`. Blocks.
    pub fn open(path: &Path, principal: &str) -> Result<Self, KeytabError> {
        let functions = Functions::get()?;
        let invalid =
            |reason| KeytabError::InvalidPrincipal { principal: principal.into(), reason };
        let keytab = Self {
            functions,
            path: path.into(),
            principal: functions.qualify(principal).map_err(invalid)?,
            current: Mutex::default(),
            has_changed: AtomicBool::default(),
        };
        keytab.reload().map(|_| keytab)
    }

    /// The default realm of `krb5.conf`, or else the realm of this keytab's principal.
    pub fn default_realm(&self) -> String {
        let principal = self.functions.qualify("any").unwrap_or_else(|_| self.principal.clone());
        principal.rsplit_once('@').map_or("", |(_, realm)| realm).into()
    }

    /// Returns whether the keys have changed. After an error, the previous ones stay in use. Blocks.
    pub fn reload(&self) -> Result<bool, KeytabError> {
        // The library reads its configuration again for every login.
        self.functions.qualify(&self.principal).map_err(KeytabError::Configuration)?;
        self.follow_file()?;
        Ok(self.has_changed.swap(false, Ordering::Relaxed))
    }

    fn follow_file(&self) -> Result<(), KeytabError> {
        let unreadable = |source| KeytabError::Unreadable { path: self.path.clone(), source };
        let contents = read_regular_file(&self.path).map_err(unreadable)?;
        if locks::lock(&self.current).as_ref().is_some_and(|it| it.contents == contents) {
            return Ok(());
        }
        let mut copy = file_in_memory("keytab")?;
        copy.write_all(&contents).map_err(KeytabError::Memory)?;
        let keys = Keys { contents, copy };
        self.context_with(&keys)?;
        *locks::lock(&self.current) = Some(Arc::new(keys));
        self.has_changed.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn context_with(&self, keys: &Keys) -> Result<Context, KeytabError> {
        let (keytab, replay_cache) =
            (name_of("FILE", &keys.copy), name_of("file2", replay_cache()?));
        self.functions.new_context(&self.principal, &keytab, &replay_cache).map_err(|reason| {
            let (path, principal) = (self.path.clone(), self.principal.clone());
            match self.functions.qualify(&principal) {
                Ok(_) => KeytabError::NoKey { path, principal, reason },
                Err(reason) => KeytabError::Configuration(reason),
            }
        })
    }
}

impl Acceptor for Keytab {
    /// Reads the keytab first, because the KDC issues tickets for a new key at once.
    fn new_context(&self) -> Result<Box<dyn SecurityContext>, String> {
        // `reload` reports an unusable keytab.
        self.follow_file().ok();
        let keys = locks::lock(&self.current).clone().ok_or("the keytab is not loaded")?;
        let context = self.context_with(&keys).map_err(|error| error.to_string())?;
        Ok(Box::new(Login { context, _keys: keys }))
    }
}

/// A context, and the keys whose file it opens by the number of its descriptor.
struct Login {
    context: Context,
    _keys: Arc<Keys>,
}

impl SecurityContext for Login {
    fn accept(&mut self, token: &[u8]) -> Result<AcceptedToken, String> {
        self.context.accept(token)
    }

    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        self.context.wrap(message)
    }

    fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, String> {
        self.context.unwrap(token)
    }
}

/// Opening a named pipe would block forever.
fn read_regular_file(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = path.metadata()?;
    if !metadata.is_file() || metadata.len() > KEYTAB_BYTES_MAX {
        return Err(io::Error::other("not a regular file of at most 16 MiB"));
    }
    let mut contents = Vec::new();
    File::open(path)?.take(KEYTAB_BYTES_MAX).read_to_end(&mut contents)?;
    Ok(contents)
}

/// All listeners share it, because they may share a principal. The library locks it, and reuses the
/// entries that are older than the allowed clock skew.
fn replay_cache() -> Result<&'static File, KeytabError> {
    static CACHE: OnceLock<File> = OnceLock::new();
    match CACHE.get() {
        Some(file) => Ok(file),
        None => file_in_memory("replay-cache").map(|file| CACHE.get_or_init(|| file)),
    }
}

fn file_in_memory(name: &str) -> Result<File, KeytabError> {
    let created = memfd_create(name, MemfdFlags::CLOEXEC);
    created.map(File::from).map_err(|error| KeytabError::Memory(error.into()))
}

fn name_of(kind: &str, file: &File) -> CString {
    CString::new(format!("{kind}:/proc/self/fd/{}", file.as_raw_fd())).expect("it has no NUL")
}
