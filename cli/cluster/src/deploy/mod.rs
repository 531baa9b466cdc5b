//! The files of a cluster on several machines.
//!
//! ```text
//! DIR/deployment.json     the options of `janus deploy init`, and the cluster id
//! DIR/secret, ca.pem, ... what the operator keeps                (secure)
//! DIR/hosts/HOST/         what is copied to a host               (files)
//!                start    installs the files, formats the directories and starts the servers
//! ```

mod files;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::format::random_cluster_id;
use crate::secure::{
    Certificates, SecurityFiles, ZOOKEEPER_JAAS, check_host, keep, random_secret, write_private,
};
use crate::{Mode, Usage};

const MANIFEST: &str = "deployment.json";
const INSTALL_DIRECTORY: &str = "/etc/janus";
const CERTIFICATE_DAYS: u32 = 365;
/// A broker's id is its position, and controller ids start at 101.
const HOSTS_MAX: usize = 100;

/// The arguments of `janus deploy init`.
#[derive(Debug)]
pub struct Wanted {
    pub hosts: Vec<String>,
    /// Empty, or one for each host.
    pub racks: Vec<String>,
    pub mode: Option<Mode>,
    pub secure: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    pub name: String,
    pub rack: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Deployment {
    pub cluster_id: String,
    pub mode: Mode,
    pub secure: bool,
    /// How many of the first hosts run a controller. It is also the replication factor.
    pub controllers: usize,
    pub hosts: Vec<Host>,
}

impl Deployment {
    /// Creates the files that are missing in `directory`.
    pub fn write(directory: &Path, wanted: Wanted) -> Result<Self> {
        let hosts = wanted.checked_hosts()?;
        let deployment = match Self::read(directory)? {
            Some(known) => known.extended(directory, hosts, &wanted)?,
            None => Self {
                cluster_id: random_cluster_id().to_string(),
                mode: wanted.mode.unwrap_or(Mode::Raft),
                secure: wanted.secure,
                controllers: if hosts.len() < 3 { 1 } else { 3 },
                hosts,
            },
        };
        write_private(
            &directory.join(MANIFEST),
            &(serde_json::to_string_pretty(&deployment)? + "\n"),
        )?;
        let secret = keep(&directory.join("secret"), &random_secret())?;
        let certificates = Certificates {
            hosts: &wanted.hosts,
            install_directory: Some(Path::new(INSTALL_DIRECTORY)),
            days: CERTIFICATE_DAYS,
            renew: false,
        };
        let security = deployment
            .secure
            .then(|| SecurityFiles::create(directory, &certificates))
            .transpose()?;
        for (index, host) in deployment.hosts.iter().enumerate() {
            let own = directory.join("hosts").join(&host.name);
            keep(&own.join("secret"), &secret)?;
            for (name, mut text) in deployment.files(index) {
                if let Some(security) = security.as_ref().filter(|_| name == "zoo.cfg") {
                    text += &security.zookeeper_settings()?;
                }
                keep(&own.join(name), &text)?;
            }
            if let Some(security) = security.as_ref().filter(|_| index < deployment.controllers) {
                security.copy("admin.password", &own)?;
                if deployment.mode == Mode::ZooKeeper {
                    security.copy(ZOOKEEPER_JAAS, &own)?;
                }
            }
            let script = own.join("start");
            fs::set_permissions(&script, fs::Permissions::from_mode(0o700))
                .with_context(|| format!("cannot make {} executable", script.display()))?;
        }
        Ok(deployment)
    }

    pub fn bootstrap(&self) -> String {
        files::endpoints(&self.hosts, 9092)
    }

    /// `None` for a new directory. Other files there could give a new cluster the identity of an old one.
    fn read(directory: &Path) -> Result<Option<Self>> {
        let path = directory.join(MANIFEST);
        if path.exists() {
            let parsed = serde_json::from_str(&text::read(&path)?);
            return parsed.map(Some).with_context(|| format!("{} is corrupt", path.display()));
        }
        if fs::read_dir(directory).is_ok_and(|mut it| it.next().is_some()) {
            let reason = format!(
                "{} is not empty and has no {MANIFEST}; choose a new directory",
                directory.display()
            );
            return Err(Usage::new(reason).into());
        }
        Ok(None)
    }

    fn extended(self, directory: &Path, hosts: Vec<Host>, wanted: &Wanted) -> Result<Self, Usage> {
        let names = |hosts: &[Host]| Vec::from_iter(hosts.iter().map(|it| it.name.clone()));
        let difference = if !names(&hosts).starts_with(&names(&self.hosts)) {
            format!("the hosts {}, which must stay first", names(&self.hosts).join(","))
        } else if !hosts.starts_with(&self.hosts) {
            "other racks; repeat the earlier --racks".to_owned()
        } else if wanted.mode.is_some_and(|it| it != self.mode) {
            format!("{} mode; `janus mode switch` changes that", self.mode)
        } else if wanted.secure && !self.secure {
            "no security; see \"Securing a running cluster\" in the manual".to_owned()
        } else {
            return Ok(Self { hosts, ..self });
        };
        Err(Usage::new(format!(
            "{} describes a cluster with {difference}. For a new cluster, choose another directory",
            directory.display()
        )))
    }
}

impl Wanted {
    fn checked_hosts(&self) -> Result<Vec<Host>, Usage> {
        let mut seen = BTreeSet::new();
        for host in &self.hosts {
            check_host(host)?;
            let address = host.parse::<std::net::IpAddr>();
            let is_local = host == "localhost" || address.as_ref().is_ok_and(|it| it.is_loopback());
            if address.is_ok_and(|it| it.is_unspecified()) || is_local && self.hosts.len() > 1 {
                return Err(Usage::new(format!(
                    "other hosts cannot reach {host}; use the machine's own name"
                )));
            }
            if !seen.insert(host.to_lowercase()) {
                return Err(Usage::new(format!("--hosts lists {host} twice")));
            }
        }
        if self.hosts.len() > HOSTS_MAX {
            return Err(Usage::new(format!("--hosts takes at most {HOSTS_MAX} hosts")));
        }
        if !self.racks.is_empty() && self.racks.len() != self.hosts.len() {
            return Err(Usage::new(format!(
                "--racks needs one rack for each of the {} hosts",
                self.hosts.len()
            )));
        }
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._/".contains(it);
        if let Some(rack) = self.racks.iter().find(|it| it.is_empty() || !it.chars().all(is_plain))
        {
            return Err(Usage::new(format!("invalid rack {rack:?}; use letters, digits and -._/")));
        }
        let host = |(index, name): (usize, &String)| Host {
            name: name.clone(),
            rack: self.racks.get(index).cloned(),
        };
        Ok(self.hosts.iter().enumerate().map(host).collect())
    }
}
