//! What a backup does with keys if its storage cannot protect them: it omits the files that may have one,
//! and encrypts the users' SCRAM credentials with the cluster secret.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use config::secrets::{PUBLIC_BYTES_MAX, first_written_secret, is_public_file};
use config::{Settings, setting};
use grpc::auth::Secret;
use metadata::{Record, codec};
use util::text;
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::manifest::Manifest;
use crate::set::BackupSet;
use crate::settings::{ServerFile, Servers};

const PURPOSE: &str = "janus-backup";

/// Takes the files that may hold a secret out of `files`, and returns them.
pub(crate) fn take_private_files(files: &mut BTreeSet<PathBuf>, servers: &Servers) -> Vec<PathBuf> {
    let configs = Vec::from_iter(servers.files().flat_map(|it| std::path::absolute(&it.path)));
    let is_public = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        text::read_at_most(path, PUBLIC_BYTES_MAX).is_ok_and(|text| {
            is_public_file(&name, &text)
                || (configs.contains(path) && first_written_secret(&text).is_none())
        })
    };
    files.extract_if(.., |it| !is_public(it)).collect()
}

fn keys_of(settings: &Settings) -> Vec<RandomizedNonceKey> {
    let path = settings.get(setting!("janus.cluster.secret.file"));
    let secret = path.and_then(|it| Secret::read(Path::new(it)).ok());
    let keys = secret.iter().flat_map(|it| it.derive_keys(PURPOSE));
    keys.flat_map(|it| RandomizedNonceKey::new(&AES_256_GCM, &it)).collect()
}

/// Takes the SCRAM credentials out of `records`, and returns them encrypted, if there are any. Without a
/// cluster secret the result is empty, and the users are lost.
pub(crate) fn seal_users(records: &mut Vec<Record>, settings: &Settings) -> Option<String> {
    let users =
        Vec::from_iter(records.extract_if(.., |it| matches!(it, Record::UserCredential(_))));
    let seal = |key: &RandomizedNonceKey| {
        let mut bytes = codec::encode_records(&users);
        let nonce = key.seal_in_place_append_tag(Aad::empty(), &mut bytes).ok()?;
        Some(hex::encode([&nonce.as_ref()[..], &bytes].concat()))
    };
    (!users.is_empty()).then(|| keys_of(settings).first().and_then(seal).unwrap_or_default())
}

fn unseal_users(sealed: &str, key: &RandomizedNonceKey) -> Option<Vec<Record>> {
    let mut bytes = hex::decode(sealed).ok()?;
    let (nonce, rest) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
    let opened = key.open_in_place(Nonce::from(&*nonce), Aad::empty(), rest).ok()?;
    codec::decode_records(opened).ok()
}

impl Manifest {
    /// Says what a restore needs besides this run, if anything.
    pub(crate) fn describe_omissions(&self) -> Option<String> {
        let files = util::words::list(self.omitted_files.iter().map(|it| it.display()));
        let needs = [
            (!files.is_empty()).then(|| format!("your own copies of {files}")),
            self.broker.as_ref().and_then(|it| it.sealed_users.as_deref()).map(|it| match it {
                "" => "new passwords for all SCRAM users".into(),
                _ => "the cluster secret of that time, which decrypts the SCRAM users".into(),
            }),
        ];
        let needs = Vec::from_iter(needs.into_iter().flatten()).join("; and ");
        (!needs.is_empty()).then(|| {
            format!(
                "the storage cannot protect keys, so this run has none. A restore needs {needs}"
            )
        })
    }
}

impl BackupSet {
    /// Decrypts the SCRAM users, if they are encrypted, with the cluster secret of `servers`. If that
    /// fails, continues without them only if `accepts_loss`.
    pub fn with_users(mut self, servers: &Servers, accepts_loss: bool) -> Result<Self> {
        let Some(sealed) = self.sealed_users.take() else { return Ok(self) };
        let settings = servers.files().map(ServerFile::load).collect::<Result<Vec<_>>>()?;
        match settings.iter().flat_map(keys_of).find_map(|key| unseal_users(&sealed, &key)) {
            Some(users) => users.iter().for_each(|it| self.image.apply(it)),
            None if accepts_loss => {
                self.id = Uuid::new_v5(&self.id, b"without users");
                let warning = "the cluster will have no SCRAM user; see \"Locked out\" in \
                               docs/security/users.md";
                self.warnings.push(warning.into());
            }
            None => {
                return Err(Error::Usage(
                    "the SCRAM users of this backup need the cluster secret of that time; put it into \
                     janus.cluster.secret.file, or beside that as FILE.previous. To restore without \
                     users, pass --accept-data-loss on every machine"
                        .into(),
                ));
            }
        }
        Ok(self)
    }
}
