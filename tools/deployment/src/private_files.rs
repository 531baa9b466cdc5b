//! Keeps a deployment's secrets out of git, and notices a copy of the directory that lacks them.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use config::secrets::{PUBLIC_BYTES_MAX, first_written_secret, is_public_file};
use util::words::list;
use util::{UsageError, text};

use crate::Deployment;
use crate::edits::SHARED_FILE;
use crate::secure::{CLIENT_PROPERTIES, IGNORE_FILE, write_private};

const HEADER: &str = "\
# `janus deploy` writes this part. It keeps out every file, except those that are known to hold no secret.
*
!*/
!/.gitignore
!/*.md
";
const OWN_RULES: &str = "# Your own rules, such as !/notes.txt, go below this line.\n";

impl Deployment {
    /// Lists the public files in `.gitignore`. Returns a warning if the settings are not among them.
    pub(crate) fn write_ignore_file(&self, directory: &Path) -> Result<Option<String>> {
        let of_hosts = self
            .hosts
            .iter()
            .flat_map(|host| ["hosts", ".generated"].map(|tree| format!("{tree}/{}/", host.name)));
        let mut public = Vec::new();
        for folder in of_hosts.chain([String::new()]) {
            for entry in fs::read_dir(directory.join(&folder)).into_iter().flatten() {
                let entry =
                    entry.with_context(|| format!("cannot read {}", directory.display()))?;
                let name = entry.file_name().to_string_lossy().into_owned();
                let text = text::read_at_most(entry.path(), PUBLIC_BYTES_MAX);
                if text.is_ok_and(|it| is_public_file(&name, &it)) {
                    public.push(format!("!/{folder}{name}\n"));
                }
            }
        }
        public.sort();
        let path = directory.join(IGNORE_FILE);
        let before = path.exists().then(|| text::read(&path)).transpose()?.unwrap_or_default();
        let own = before.split_once(OWN_RULES).map_or(&*before, |it| it.1);
        let after = [HEADER, &public.concat(), OWN_RULES, own].concat();
        if after != before {
            write_private(&path, &after)?;
        }
        let shared = directory.join(SHARED_FILE);
        Ok(first_written_secret(&config::read_properties_text(&shared)?).map(|key| {
            format!(
                "{} has the value of {key}; use a config provider. {IGNORE_FILE} now leaves out the \
                 files with that value, but git still commits those that it already tracks",
                shared.display()
            )
        }))
    }

    /// Fails in a checkout without the secrets, where new ones would lock out the running cluster.
    pub(crate) fn check_has_secrets(&self, directory: &Path) -> Result<(), UsageError> {
        let needed: &[&str] = match self.secure {
            true => &["secret", "ca-key.pem", "zookeeper.password", "admin.password"],
            false => &["secret"],
        };
        let has = |name: &str| directory.join(name).exists();
        let has_login = |name: &str| name == "admin.password" && has(CLIENT_PROPERTIES);
        let missing = Vec::from_iter(needed.iter().filter(|it| !has(it) && !has_login(it)));
        let was_generated =
            self.hosts.iter().any(|it| has(&format!("hosts/{}/cluster-id", it.name)));
        match was_generated && !missing.is_empty() {
            true => Err(UsageError::new(format!(
                "{} lacks {}, which git does not have; copy the private files from the original \
                 directory or its backup",
                directory.display(),
                list(missing)
            ))),
            false => Ok(()),
        }
    }
}
