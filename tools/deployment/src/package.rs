//! The Debian package or tarball that a deployment installs on its hosts.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use sha2::{Digest, Sha256};
use util::{UsageError, atomic_file};

/// The name in the deployment's directory, and the first bytes, of each kind.
const KINDS: [(&str, &[u8]); 2] = [("package.deb", b"!<arch>\n"), ("package.tar.gz", b"\x1f\x8b")];
const BYTES_MAX: u64 = 1 << 30;

#[derive(Clone)]
pub struct Package {
    pub(crate) name: &'static str,
    pub(crate) contents: Arc<[u8]>,
    /// SHA-256, in hexadecimal.
    pub(crate) checksum: String,
}

impl Package {
    pub fn read(path: &Path) -> Result<Self, UsageError> {
        let (mut contents, shown) = (Vec::new(), path.display());
        let read = File::open(path).and_then(|it| it.take(BYTES_MAX).read_to_end(&mut contents));
        let size = read.map_err(|it| UsageError::new(format!("cannot read {shown}: {it}")))?;
        match KINDS.iter().find(|(_, magic)| contents.starts_with(magic)) {
            Some((name, _)) if (size as u64) < BYTES_MAX => {
                let checksum = hex::encode(Sha256::digest(&contents));
                Ok(Self { name, checksum, contents: contents.into() })
            }
            _ => Err(UsageError::new(format!(
                "{shown} is neither the Debian package nor the tarball of Janus"
            ))),
        }
    }

    pub(crate) fn of_deployment(directory: &Path) -> Result<Option<Self>> {
        let paths = KINDS.iter().map(|(name, _)| directory.join(name)).filter(|it| it.exists());
        match &Vec::from_iter(paths)[..] {
            [] => Ok(None),
            [path] => Ok(Some(Self::read(path)?)),
            _ => bail!("{} has a package and a tarball; delete one", directory.display()),
        }
    }

    /// Makes `package` the one of the deployment. With `None`, the deployment has none.
    pub fn store(package: Option<&Self>, directory: &Path) -> Result<()> {
        for (name, _) in KINDS {
            let path = directory.join(name);
            match package.filter(|it| it.name == name) {
                Some(package) => atomic_file::write_private(&path, &package.contents),
                None if path.exists() => fs::remove_file(&path),
                None => Ok(()),
            }
            .with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }
}
