//! Replaces the certificate authority of a deployment in three stages.
//!
//! The files of each stage are safe to install in any order, once all servers have loaded those of
//! the stage before. `janus deploy apply` advances to the next stage when it has seen that. Every
//! change here can be repeated after an interruption.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use tls::issue::CertificateAuthority;
use util::{UsageError, text};

use crate::secure::{CertificateOptions, NEXT_CA, SecurityFiles, generate_ca, write_private};
use crate::{INSTALL_DIRECTORY, MANIFEST};

const FILE: &str = "new-ca.json";
const END: &str = "-----END CERTIFICATE-----";

/// How far the replacement has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CaStage {
    /// The trust stores have both authorities. The next stage replaces the certificates.
    Trusted,
    /// All certificates are from the new authority. The next stage removes the old one.
    Signed,
}

/// A replacement of the authority that is under way.
#[derive(Serialize, Deserialize)]
pub struct NewCa {
    pub stage: CaStage,
    certificate: String,
    key: String,
    /// The certificate of the authority that is replaced.
    previous: String,
    /// The validity period of the certificates to issue.
    days: u32,
}

impl NewCa {
    /// Creates an authority, and adds it to the trust stores in `directory`.
    pub fn begin(directory: &Path, days: u32) -> Result<()> {
        let (trusted, shown) = (directory.join("ca.pem"), directory.display());
        if !directory.join(MANIFEST).exists() || !trusted.exists() {
            let reason = format!("--new-ca: {shown} is no secured deployment; name one with --out");
            return Err(UsageError::new(reason).into());
        }
        if Self::read(directory)?.is_some() {
            return Err(UsageError::new(format!(
                "{shown} already has a new CA; `janus deploy apply` completes the replacement"
            ))
            .into());
        }
        let trusted = text::read(&trusted)?;
        let previous = certificates(&trusted).next().context("ca.pem has no certificate")?.into();
        let CertificateAuthority { certificate, key } = generate_ca()?;
        let new = Self { stage: CaStage::Trusted, certificate, key, previous, days };
        new.write(directory)?;
        new.add_to_trust_stores(directory)
    }

    pub fn read(directory: &Path) -> Result<Option<Self>> {
        let path = directory.join(FILE);
        let Some(text) = path.exists().then(|| text::read(&path)).transpose()? else {
            return Ok(None);
        };
        // The parser's message could quote the key.
        let new = serde_json::from_str(&text).ok();
        new.map(Some).with_context(|| format!("{} is corrupt; restore it", path.display()))
    }

    pub(crate) fn add_to_trust_stores(&self, directory: &Path) -> Result<()> {
        let new = self.certificate.trim();
        edit_trust_stores(directory, |text| match text.contains(new) {
            true => text.to_owned(),
            false => format!("{}\n{new}\n", text.trim()),
        })
    }

    /// Changes the files to those of the next stage.
    pub fn advance(mut self, directory: &Path) -> Result<()> {
        if self.stage == CaStage::Signed {
            edit_trust_stores(directory, |text| self.without_old_authority(text))?;
            write_private(&directory.join("ca-key.pem"), &self.key)?;
            let paths = NEXT_CA.into_iter().chain([FILE]).map(|it| directory.join(it));
            return paths.filter(|it| it.exists()).try_for_each(|path| {
                fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))
            });
        }
        let [certificate, key] = NEXT_CA.map(|it| directory.join(it));
        write_private(&key, &self.key)?;
        write_private(&certificate, &self.certificate)?;
        let wanted = CertificateOptions {
            hosts: &SecurityFiles::default_hosts(directory)?,
            install_directory: Some(Path::new(INSTALL_DIRECTORY)),
            days: self.days,
            renew: true,
        };
        SecurityFiles::create_or_update(directory, &wanted)?;
        self.stage = CaStage::Signed;
        self.write(directory)
    }

    pub(crate) fn without_old_authority(&self, trust_store: &str) -> String {
        let (new, old) = (self.certificate.trim(), self.previous.trim());
        let others = certificates(trust_store).filter(|it| *it != new && *it != old);
        // The authority that signs comes first.
        [new].into_iter().chain(others).flat_map(|it| [it, "\n"]).collect()
    }

    fn write(&self, directory: &Path) -> Result<()> {
        write_private(&directory.join(FILE), &(serde_json::to_string_pretty(self)? + "\n"))
    }
}

/// The certificates in the text of a PEM file.
pub(crate) fn certificates(text: &str) -> impl Iterator<Item = &str> {
    let blocks = text.split_inclusive(END).filter(|it| it.ends_with(END));
    blocks.filter_map(|it| Some(&it[it.rfind("-----BEGIN CERTIFICATE-----")?..]))
}

fn edit_trust_stores(directory: &Path, edit: impl Fn(&str) -> String) -> Result<()> {
    let hosts = SecurityFiles::default_hosts(directory)?.into_iter();
    let hosts = hosts.map(|host| directory.join("hosts").join(host));
    for path in hosts.chain([directory.to_owned()]).map(|it| it.join("ca.pem")) {
        let before = text::read(&path)?;
        let after = edit(&before);
        if after != before {
            write_private(&path, &after)?;
        }
    }
    Ok(())
}
