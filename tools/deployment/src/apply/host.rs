//! What a host has installed and runs, and the requests that change it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use config::PropertiesFile;
use health::Role;

use super::remote::{RemoteError, Session, decode, insert_host};
use super::wanted::Files;
use crate::Package;

/// A group of files that is installed, and restored, as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// `ca.pem`.
    Trust,
    /// The other keys and certificates.
    Keys,
    Package,
    /// The configuration and the unit of a server.
    Server(Role),
    /// The backup schedule, and the copies with which a backup sets up a new machine.
    Other,
}

const PARTS: [(Part, &str); 7] = [
    (Part::Trust, "trust"),
    (Part::Keys, "keys"),
    (Part::Package, "package"),
    (Part::Server(Role::ZooKeeper), "zookeeper"),
    (Part::Server(Role::Controller), "controller"),
    (Part::Server(Role::Broker), "broker"),
    (Part::Other, "other"),
];

#[derive(Clone, Debug, Default)]
pub struct HostState {
    /// The installed text files that the plan compares, by name.
    pub(super) texts: BTreeMap<String, String>,
    /// The installed servers.
    pub(super) units: BTreeMap<Role, Unit>,
    /// The parts that were replaced, but are not known to work.
    pub(super) unconfirmed: BTreeSet<Part>,
    /// The checksum of the package that was installed last.
    installed_package: Option<String>,
    /// What `--version` prints for the installed programs.
    pub(super) version: Option<String>,
    /// The version of the deployment's package, if the host has other programs.
    pub(super) new_version: Option<String>,
    pub(super) changed_files: Vec<ChangedFile>,
    pub(super) has_outdated_copies: bool,
    /// The directories that installing the files formats, on a host that is set up.
    pub(super) new_disks: Vec<String>,
    pub(super) warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Unit {
    pub has_ever_run: bool,
    pub is_running: bool,
    /// Whether the process was started from another program, unit or configuration than those on disk.
    pub is_outdated: bool,
    /// Whether the server reports when it has reloaded its certificates.
    pub reports_reloads: bool,
}

#[derive(Clone, Debug)]
pub(super) struct ChangedFile {
    pub part: Part,
    /// Its name in the deployment.
    pub name: String,
    /// Its path on the host.
    pub target: String,
}

/// What the operator allows the new files to discard.
#[derive(Clone, Copy, Debug)]
pub struct Consent {
    pub overwrites_edits: bool,
    pub abandons_directories: bool,
}

/// A locked host.
pub struct HostConnection {
    session: Session,
    /// The flags for the start script.
    flags: String,
    /// What unpacking the deployment's package has shown, while the host lacks it.
    unpacked: tokio::sync::Mutex<Option<Option<String>>>,
}

impl Part {
    fn parse(text: &str) -> Option<Self> {
        PARTS.iter().find(|it| it.1 == text).map(|it| it.0)
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PARTS.iter().find(|it| it.0 == *self).expect("all are listed").1)
    }
}

impl HostState {
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.texts.get(name).map(|it| it.trim())
    }

    pub(super) fn properties(&self, role: Role) -> Option<PropertiesFile> {
        PropertiesFile::parse(self.text(super::wanted::file_name(role))?).ok()
    }

    pub(super) fn is_set_up(&self) -> bool {
        self.texts.contains_key("cluster-id")
    }

    pub fn is_installed(&self, role: Role) -> bool {
        self.units.contains_key(&role)
    }

    pub fn is_running(&self, role: Role) -> bool {
        self.units.get(&role).is_some_and(|it| it.is_running)
    }

    /// The running servers that report when they have reloaded their certificates.
    pub fn reloading_servers(&self) -> impl Iterator<Item = Role> {
        self.units.iter().filter(|it| it.1.reports_reloads).map(|it| *it.0)
    }

    pub(super) fn changes(&self, part: Part) -> impl Iterator<Item = &ChangedFile> {
        self.changed_files.iter().filter(move |it| it.part == part)
    }

    /// Adds the lines that the agent's `inspect` or `plan` has printed.
    pub(super) fn read_report(&mut self, report: &str) {
        for line in report.lines() {
            let (word, rest) = line.split_once(' ').unwrap_or_default();
            let (first, more) = rest.split_once(' ').unwrap_or((rest, ""));
            match (word, Part::parse(first)) {
                ("text", _) => self.texts.extend(decode(more).map(|it| (first.to_owned(), it))),
                ("package", _) => self.installed_package = Some(rest.into()),
                ("version", _) => self.version = Some(rest.into()),
                ("format", _) => self.new_disks.push(rest.into()),
                ("unconfirmed", Some(part)) => drop(self.unconfirmed.insert(part)),
                ("file", Some(part)) => {
                    let (name, target) = more.split_once(' ').unwrap_or_default();
                    self.changed_files.push(ChangedFile {
                        part,
                        name: name.into(),
                        target: target.into(),
                    });
                }
                (_, Some(Part::Server(role))) => {
                    let unit = self.units.entry(role).or_default();
                    unit.has_ever_run |= word == "started";
                    unit.is_running |= word == "running";
                    unit.is_outdated |= word == "outdated";
                    unit.reports_reloads |= word == "reloads";
                }
                _ => self.has_outdated_copies |= line == "outdated copies",
            }
        }
    }
}

impl HostConnection {
    /// `template` is a shell command with `{host}`.
    pub async fn open(template: &str, host: &str, consent: Consent) -> Result<Self, RemoteError> {
        let (session, unpacked) = (Session::open(template, host).await?, Default::default());
        let flags = [
            (consent.overwrites_edits, "--overwrite "),
            (consent.abandons_directories, "--abandon"),
        ];
        Ok(Self {
            session,
            flags: flags.iter().filter(|it| it.0).map(|it| it.1).collect(),
            unpacked,
        })
    }

    pub async fn close(self) {
        self.session.close().await;
    }

    pub async fn inspect(&self) -> Result<HostState, RemoteError> {
        let mut state = HostState::default();
        state.read_report(&self.call("inspect".into()).await?);
        Ok(state)
    }

    /// Copies the files to the host, checks them there, and adds to `state` what they would change.
    pub(super) async fn stage(
        &self,
        files: &Files,
        package: Option<&Package>,
        state: &mut HostState,
    ) -> Result<(), RemoteError> {
        if let Some(package) =
            package.filter(|it| state.installed_package.as_ref() != Some(&it.checksum))
        {
            state.new_version = self.unpack_once(package).await?;
        }
        self.call("clear".into()).await?;
        for (name, contents) in files {
            self.session.put(&format!("files/{name}"), contents.clone()).await?;
        }
        let reply = self.session.call(format!("plan {}", self.flags)).await?;
        state.read_report(&reply.stdout);
        let warnings = reply.stderr.lines().filter_map(|it| it.strip_prefix("warning: "));
        state.warnings = warnings.map(String::from).collect();
        Ok(())
    }

    async fn unpack_once(&self, package: &Package) -> Result<Option<String>, RemoteError> {
        let mut unpacked = self.unpacked.lock().await;
        if unpacked.is_none() {
            self.session.put(package.name, package.contents.clone()).await?;
            let report = self.call(format!("unpack {}", package.name)).await?;
            *unpacked = Some(report.strip_suffix("\ndiffers").map(String::from));
        }
        Ok(unpacked.clone().flatten())
    }

    /// Installs all files of a new host, and formats its directories.
    pub async fn set_up(&self) -> Result<(), RemoteError> {
        self.call(format!("setup {}", self.flags)).await.map(drop)
    }

    pub async fn install_package(&self, package: &Package) -> Result<(), RemoteError> {
        self.call(format!("package {} {}", package.name, package.checksum)).await.map(drop)
    }

    /// Installs files that no server has to load.
    pub async fn install(&self, part: Part) -> Result<(), RemoteError> {
        self.call(format!("install {part} {}", self.flags)).await.map(drop)
    }

    /// Installs files, and keeps the previous ones until [`Self::confirm`] or [`Self::restore`].
    pub async fn replace(&self, part: Part) -> Result<(), RemoteError> {
        self.call(format!("replace {part} {}", self.flags)).await.map(drop)
    }

    pub async fn confirm(&self, part: Part) -> Result<(), RemoteError> {
        self.call(format!("confirm {part}")).await.map(drop)
    }

    pub async fn restore(&self, part: Part) -> Result<(), RemoteError> {
        self.call(format!("restore {part}")).await.map(drop)
    }

    /// Starts or restarts a server. Returns systemd's ID of that invocation.
    pub async fn restart(&self, role: Role) -> Result<String, RemoteError> {
        self.call(format!("restart {}", Part::Server(role))).await
    }

    /// `None` unless the server runs.
    pub async fn invocation(&self, role: Role) -> Result<Option<String>, RemoteError> {
        let id = self.call(format!("invocation {}", Part::Server(role))).await?;
        Ok(Some(id).filter(|it| !it.is_empty()))
    }

    pub async fn stop(&self, role: Role) -> Result<(), RemoteError> {
        self.call(format!("stop {}", Part::Server(role))).await.map(drop)
    }

    /// Stops a server for good, and keeps its data.
    pub async fn retire(&self, role: Role) -> Result<(), RemoteError> {
        self.call(format!("retire {}", Part::Server(role))).await.map(drop)
    }

    /// The last lines of a server's log, without the routine ones if there are others.
    pub async fn log_excerpt(&self, role: Role) -> Result<Vec<String>, RemoteError> {
        const LINES_MAX: usize = 8;
        let log = self.call(format!("log {}", Part::Server(role))).await?;
        let is_routine = |line: &&str| {
            let starts = ["at ", "Started ", "Stopped ", "Stopping "];
            line.contains("INFO") || starts.iter().any(|it| line.trim_start().starts_with(it))
        };
        let mut lines = Vec::from_iter(log.lines().filter(|it| !is_routine(it)));
        if lines.is_empty() {
            lines.extend(log.lines());
        }
        Ok(lines[lines.len().saturating_sub(LINES_MAX)..].iter().map(|it| (*it).into()).collect())
    }

    /// Opens a TCP connection from this host.
    pub async fn reach(&self, host: &str, port: u16) -> Result<(), RemoteError> {
        self.call(insert_host(&format!("reach {{host}} {port}"), host)?).await.map(drop)
    }

    /// The host's time, in Unix milliseconds.
    pub async fn now_ms(&self) -> Result<u64, RemoteError> {
        Ok(self.call("now".into()).await?.parse().unwrap_or(u64::MAX))
    }

    /// The credentials that a server has rejected, or `None` if it has not read them since `since_ms`.
    pub async fn rejected_credentials(
        &self,
        role: Role,
        since_ms: u64,
    ) -> Result<Option<Vec<String>>, RemoteError> {
        let report = self.call(format!("reloads {}", Part::Server(role))).await?;
        let mut lines = report.lines();
        let began_ms = lines.next().and_then(|it| it.parse::<u64>().ok());
        Ok((began_ms > Some(since_ms)).then(|| lines.map(String::from).collect()))
    }

    async fn call(&self, words: String) -> Result<String, RemoteError> {
        Ok(self.session.call(words).await?.stdout.trim().to_owned())
    }
}
