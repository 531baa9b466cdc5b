//! `bootstrap-users`: the SCRAM credentials that a new cluster starts with (`janus format --add-scram`).
//!
//! Each line has a mechanism, a user name in base64, and a credential.

use std::io;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use security::{ScramCredential, ScramMechanism};
use util::{atomic_file, text};

pub const FILE: &str = "bootstrap-users";

pub type InitialUser = (String, ScramMechanism, ScramCredential);

#[derive(Debug, thiserror::Error)]
pub enum InitialUsersError {
    #[error("cannot access {}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    #[error(
        "{}, line {line}: invalid credential; copy the file from another controller, or delete it \
         if the cluster has already started once",
        path.display()
    )]
    Malformed { path: PathBuf, line: usize },
}

/// Reads a new cluster's initial SCRAM users. Returns none if the file does not exist.
pub fn read(directory: &Path) -> Result<Vec<InitialUser>, InitialUsersError> {
    let path = directory.join(FILE);
    let text = match text::read(&path).map_err(io::Error::from) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(InitialUsersError::Io { path, error }),
    };
    (1..)
        .zip(text.lines())
        .filter(|(_, text)| !text.trim().is_empty())
        .map(|(line, text)| {
            parse(text).ok_or_else(|| InitialUsersError::Malformed { path: path.clone(), line })
        })
        .collect()
}

fn parse(line: &str) -> Option<InitialUser> {
    let [mechanism, name, credential] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    let mechanism = ScramMechanism::from_name(mechanism)?;
    let name = String::from_utf8(STANDARD.decode(name).ok()?).ok()?;
    let credential = ScramCredential::decode(credential).ok()?;
    credential.validate(&name, mechanism).ok()?;
    Some((name, mechanism, credential))
}

/// Writes the `bootstrap-users` file, unless there are no users.
pub fn write(directory: &Path, users: &[InitialUser]) -> Result<(), InitialUsersError> {
    if users.is_empty() {
        return Ok(());
    }
    let line = |(name, mechanism, credential): &InitialUser| {
        format!("{mechanism} {} {}\n", STANDARD.encode(name), credential.encode())
    };
    let (path, text) = (directory.join(FILE), users.iter().map(line).collect::<String>());
    atomic_file::write_private(&path, text.as_bytes())
        .map_err(|error| InitialUsersError::Io { path, error })
}
