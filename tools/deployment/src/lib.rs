//! Generates the files for a cluster on several machines from `deployment.json`. The names in
//! parentheses are the modules that handle each file.
//!
//! ```text
//! DIR/deployment.json     the hosts, their roles, the mode and the cluster id    (description, hosts)
//! DIR/cluster.properties  the operator's settings for all servers
//! DIR/secret, ca.pem, ... credentials that the operator keeps                    (secure)
//! DIR/.gitignore          keeps those out of git                                 (private_files)
//! DIR/prometheus.yml      Prometheus scrape jobs, which use metrics.token        (prometheus)
//! DIR/new-ca.json         an authority that is replacing the current one         (new_ca)
//! DIR/package.*           the release that the hosts should run                  (package)
//! DIR/hosts/HOST/         the files to copy to that host                         (files, plan, check)
//!                start    installs the files, formats the directories and starts the servers
//!         janus-backup.*  the systemd units of scheduled backups                 (backup)
//! DIR/.generated/HOST/    the same files without the operator's edits            (edits)
//! ```
//!
//! [`apply`] installs these files on the hosts.
//! Local clusters share [`secure`], [`format`](mod@format), [`java`] and [`keys`] with deployments.

pub mod apply;
mod backup;
mod check;
mod description;
mod edits;
mod files;
pub mod format;
mod hosts;
pub mod java;
pub mod keys;
mod new_ca;
mod package;
mod plan;
mod private_files;
mod prometheus;
pub mod secure;
#[cfg(test)]
mod tests;

use std::fs::{self, File, TryLockError};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, bail};
use util::{UsageError, text};

use self::secure::{
    CertificateOptions, SecurityFiles, ZOOKEEPER_JAAS, random_secret, read_or_create, write_private,
};
pub use backup::{BackupChanges, BackupSchedule};
pub use check::check_on_this_machine;
pub use description::{Deployment, InitOptions, UpdateOptions};
use edits::SHARED_FILE;
pub use hosts::Host;
pub use new_ca::{CaStage, NewCa};
pub use package::Package;
use plan::FileChangePlan;

const MANIFEST: &str = "deployment.json";
const INSTALL_DIRECTORY: &str = "/etc/janus";
const CERTIFICATE_DAYS: u32 = 365;
const SHARED_HEADER: &str = "\
# Settings for all hosts. Each key goes to the servers that read it: brokers, controllers or both.
# After a change, run `janus deploy apply`. For example:
#
# log.dirs=/disk1/janus,/disk2/janus
# log.retention.hours=720
";

/// What `janus deploy init` writes to `cluster.properties`. The file then belongs to the operator.
const INITIAL_SETTINGS: &str = "
# Gives a new broker its share of the replicas, and relieves disks that are filling.
janus.balancing.enable=true
";

/// Keeps other commands from changing a deployment's directory while the result lives. `None` if the
/// directory does not exist, or its file system has no locks.
pub fn lock_directory(directory: &Path) -> Result<Option<File>> {
    let Ok(file) = File::open(directory) else { return Ok(None) };
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => bail!(
            "another `janus deploy` command is using {}; wait until it has ended",
            directory.display()
        ),
        result => Ok(result.ok().map(|()| file)),
    }
}

impl Deployment {
    /// Creates a deployment. Rejects a directory with other files, which could give a new cluster
    /// the identity of an old one.
    pub fn create(directory: &Path, wanted: InitOptions) -> Result<Self> {
        if fs::read_dir(directory).is_ok_and(|mut it| it.next().is_some()) {
            let problem = match directory.join(MANIFEST).exists() {
                true => "already has a deployment; change it with `janus deploy update`, or",
                false => "is not empty;",
            };
            let reason = format!("{} {problem} choose a new directory", directory.display());
            return Err(UsageError::new(reason).into());
        }
        let new = Self::new(&wanted)?;
        new.write_manifest(directory)?;
        write_private(&directory.join(SHARED_FILE), &[SHARED_HEADER, INITIAL_SETTINGS].concat())?;
        let new = new.ensure_credentials_and_load_logins(directory)?;
        new.write_all_files(directory, &new)
    }

    /// Applies `changes` to the `deployment.json` in `directory`, and updates all hosts' files.
    pub fn update(directory: &Path, changes: UpdateOptions) -> Result<Self> {
        let known = Self::read(directory)?;
        known.check_has_secrets(directory)?;
        let known = known.ensure_credentials_and_load_logins(directory)?;
        known.with_changes(changes)?.write_all_files(directory, &known)
    }

    fn write_all_files(&self, directory: &Path, previous: &Self) -> Result<Self> {
        let plan = FileChangePlan::new(directory, previous, self)?;
        self.ensure_credentials(directory)?;
        let changed_hosts = plan.apply()?;
        for host in &self.hosts {
            let script = directory.join("hosts").join(&host.name).join("start");
            fs::set_permissions(&script, fs::Permissions::from_mode(0o700))
                .with_context(|| format!("cannot make {} executable", script.display()))?;
        }
        if !directory.join(SHARED_FILE).exists() {
            write_private(&directory.join(SHARED_FILE), SHARED_HEADER)?;
        }
        self.write_manifest(directory)?;
        self.write_prometheus_files(directory)?;
        let mut warnings = [plan.warnings, self.redundancy_warnings()].concat();
        warnings.extend(self.write_ignore_file(directory)?);
        let mut new_brokers = self.broker_hosts.clone();
        new_brokers.retain(|it| !previous.broker_hosts.contains(it));
        Ok(Self { warnings, changed_hosts, new_brokers, ..self.clone() })
    }

    fn write_manifest(&self, directory: &Path) -> Result<()> {
        write_private(&directory.join(MANIFEST), &(serde_json::to_string_pretty(self)? + "\n"))
    }

    fn ensure_credentials_and_load_logins(self, directory: &Path) -> Result<Self> {
        let logins = self.ensure_credentials(directory)?.map(|it| it.zookeeper_settings());
        Ok(Self { zookeeper_logins: logins.transpose()?.unwrap_or_default(), ..self })
    }

    /// Creates any missing credentials.
    fn ensure_credentials(&self, directory: &Path) -> Result<Option<SecurityFiles>> {
        let secret = read_or_create(&directory.join("secret"), &random_secret())?;
        let hosts = hosts::names(&self.hosts);
        for host in &hosts {
            read_or_create(&directory.join("hosts").join(host).join("secret"), &secret)?;
        }
        if !self.secure {
            return Ok(None);
        }
        let certificates = CertificateOptions {
            hosts: &hosts,
            install_directory: Some(Path::new(INSTALL_DIRECTORY)),
            days: CERTIFICATE_DAYS,
            renew: false,
        };
        let security = SecurityFiles::create_or_update(directory, &certificates)?;
        for (name, hosts) in
            [("admin.password", &self.controller_hosts), (ZOOKEEPER_JAAS, &self.ensemble_hosts)]
        {
            hosts
                .iter()
                .try_for_each(|host| security.copy_file_to(name, &security.host_directory(host)))?;
        }
        Ok(Some(security))
    }

    fn read(directory: &Path) -> Result<Self> {
        let path = directory.join(MANIFEST);
        if !path.exists() {
            let directory = directory.display();
            let reason = format!("{directory} has no {MANIFEST}; `janus deploy init` creates one");
            return Err(UsageError::new(reason).into());
        }
        let corrupt = || format!("{} is corrupt", path.display());
        let parsed: Self = serde_json::from_str(&text::read(&path)?).with_context(corrupt)?;
        parsed.validate_and_fill_default_roles().with_context(corrupt)
    }
}
