//! Computes all file changes of a deployment before writing any of them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use config::{PropertiesFile, Settings};
use health::Role;
use util::UsageError;
use util::words::list;

use crate::check::check_host_files;
use crate::description::Deployment;
use crate::edits::{self, IDENTITY, MergedFile, SHARED_FILE, TOPOLOGY};
use crate::keys::key_applies_to_role;
use crate::secure::write_private;

/// The directory of baselines: each file as it was last generated, without operator edits.
const BASELINES: &str = ".generated";
const SERVER_FILES: [(Role, &str); 2] =
    [(Role::Broker, "broker.properties"), (Role::Controller, "controller.properties")];

pub(crate) struct FileChangePlan<'a> {
    directory: &'a Path,
    previous: &'a Deployment,
    next: &'a Deployment,
    shared: PropertiesFile,
    /// The paths and contents to write, in order. `None` removes the file. Each host file is
    /// written before its copy in `.generated` (the record of what was last generated), so that an
    /// interrupted run can be repeated.
    writes: Vec<(PathBuf, Option<String>)>,
    pub warnings: Vec<String>,
}

impl<'a> FileChangePlan<'a> {
    pub(crate) fn new(
        directory: &'a Path,
        previous: &'a Deployment,
        next: &'a Deployment,
    ) -> Result<Self> {
        let (shared, warnings) = read_cluster_properties(&directory.join(SHARED_FILE))?;
        let mut plan = Self { directory, previous, next, shared, writes: Vec::new(), warnings };
        for (role, name) in SERVER_FILES {
            plan.plan_server_files(role, name)?;
        }
        for host in &next.hosts {
            plan.check_server_files(&host.name)?;
            plan.plan_other_files(&host.name)?;
        }
        for host in previous.hosts.iter().filter(|it| next.files(&it.name).is_empty()) {
            plan.plan_other_files(&host.name)?;
            let path = plan.path("hosts", &host.name, "");
            plan.warnings.push(format!(
                "{} still has credentials; `janus deploy apply` retires that host and moves them \
                 away, or else delete it",
                path.display()
            ));
        }
        Ok(plan)
    }

    /// Writes the planned files, and returns the hosts whose files changed.
    pub(crate) fn apply(&self) -> Result<Vec<String>> {
        for (path, text) in &self.writes {
            match text {
                Some(text) => write_private(path, text)?,
                None => fs::remove_file(path)
                    .with_context(|| format!("cannot remove {}", path.display()))?,
            }
        }
        let changed = self.next.hosts.iter().filter(|host| {
            let own = self.path("hosts", &host.name, "");
            self.writes.iter().any(|(path, _)| path.starts_with(&own))
        });
        Ok(changed.map(|host| host.name.clone()).collect())
    }

    fn plan_server_files(&mut self, role: Role, name: &str) -> Result<()> {
        let (next, mut existing, mut new) = (self.next, Vec::new(), Vec::new());
        for host in next.hosts.iter().map(|it| &*it.name) {
            let Some(template) = next.file(host, name) else { continue };
            let (path, generated) =
                (self.path("hosts", host, name), self.with_shared_settings(role, &template)?);
            let Some(text) = read(&path)? else {
                new.push((host, generated));
                continue;
            };
            let before = parse(&path, &text)?;
            if !has_node_id(&before) {
                self.warnings.push(format!("{} was skipped: it has no node.id", path.display()));
                continue;
            }
            let baseline = PropertiesFile::parse(&self.baseline(host, name)?.unwrap_or(template))?;
            let mut file = before.clone();
            edits::merge(&mut file, &baseline, &generated, &self.shared);
            if file != before {
                self.writes.push((path.clone(), Some(file.to_string())));
            }
            self.plan_baseline_write(host, name, generated.to_string())?;
            let merged = MergedFile { host, file, generated };
            merged.check_no_conflicting_units(&self.shared)?;
            let overrides = merged.overriding_keys(&self.shared);
            if !overrides.is_empty() {
                let (path, keys) = (path.display(), list(overrides));
                self.warnings.push(format!("{path} keeps its own {keys}, not the deployment's"));
            }
            existing.push(merged);
        }
        for (host, generated) in new {
            let (path, mut file) = (self.path("hosts", host, name), generated.clone());
            let omitted = edits::inherit_edits(&mut file, &existing, &self.shared)?;
            if !omitted.is_empty() {
                let (path, keys) = (path.display(), list(omitted));
                self.warnings.push(format!("check {path}: other hosts have their own {keys}"));
            }
            self.writes.push((path, Some(file.to_string())));
            self.plan_baseline_write(host, name, generated.to_string())?;
        }
        Ok(())
    }

    /// Adds to `template` the settings in `cluster.properties` that apply to this server role.
    fn with_shared_settings(&self, role: Role, template: &str) -> Result<PropertiesFile> {
        let mut file = PropertiesFile::parse(template)?;
        for key in self.shared.keys() {
            let is_read = match config::server_key(key) {
                Some(_) => key_applies_to_role(key, role),
                None if key.starts_with("listener.name.metrics.")
                    || key.starts_with("config.providers.") =>
                {
                    true
                }
                None => key.starts_with("listener.name.controller.") == (role == Role::Controller),
            };
            if is_read {
                file.copy_key(key, &self.shared);
            }
        }
        Ok(file)
    }

    /// Checks a host's server files if one of them changes.
    fn check_server_files(&self, host: &str) -> Result<()> {
        let (mut files, mut is_changed) = (Vec::new(), false);
        for (role, name) in
            SERVER_FILES.into_iter().filter(|it| self.next.file(host, it.1).is_some())
        {
            let path = self.path("hosts", host, name);
            let planned = self.writes.iter().find(|it| it.0 == path).and_then(|it| it.1.clone());
            is_changed |= planned.is_some();
            let text = planned.or(read(&path)?).unwrap_or_default();
            let role =
                if role == Role::Broker { config::Role::Broker } else { config::Role::Controller };
            if has_node_id(&parse(&path, &text)?) {
                files.push((role, path.display().to_string(), text));
            }
        }
        if is_changed {
            check_host_files(&files)?;
        }
        Ok(())
    }

    fn plan_other_files(&mut self, host: &str) -> Result<()> {
        let files = self.next.files(host).into_iter();
        for (name, generated) in files.filter(|it| SERVER_FILES.iter().all(|own| own.1 != it.0)) {
            let (path, baseline) = (self.path("hosts", host, name), self.baseline(host, name)?);
            let text = match read(&path)? {
                Some(own) if own == generated => None,
                // Back up and replace a script that has no copy in the `.generated` directory,
                // because an earlier release wrote it.
                Some(own)
                    if ["start", "find-zookeeper"].contains(&name)
                        && !self.path(BASELINES, host, name).exists() =>
                {
                    self.plan_backup(host, name, own);
                    Some(generated.clone())
                }
                Some(own) if Some(&own) == baseline.as_ref() => Some(generated.clone()),
                Some(_) if Some(&generated) == baseline.as_ref() => None,
                Some(own) if name == "zoo.cfg" => {
                    let (mut file, none) = (parse(&path, &own)?, PropertiesFile::default());
                    let baseline = PropertiesFile::parse(&baseline.unwrap_or_default())?;
                    edits::merge(&mut file, &baseline, &PropertiesFile::parse(&generated)?, &none);
                    Some(file.to_string())
                }
                Some(_) => {
                    let path = path.display();
                    self.warnings
                        .push(format!("{path} is edited; delete it to get the new version"));
                    continue;
                }
                None => Some(generated.clone()),
            };
            self.writes.extend(text.map(|text| (path, Some(text))));
            self.plan_baseline_write(host, name, generated)?;
        }
        for (name, _) in self.previous.files(host) {
            let path = self.path("hosts", host, name);
            if self.next.file(host, name).is_none()
                && let Some(own) = read(&path)?
            {
                if Some(&own) != self.baseline(host, name)?.as_ref() {
                    self.plan_backup(host, name, own);
                }
                self.writes.push((path, None));
                let baseline = self.path(BASELINES, host, name);
                self.writes.extend(baseline.exists().then_some((baseline, None)));
            }
        }
        Ok(())
    }

    /// Plans a backup, `NAME.old`, of a file that the operator may have edited.
    fn plan_backup(&mut self, host: &str, name: &str, text: String) {
        let path = self.path("hosts", host, &format!("{name}.old"));
        self.warnings.push(format!("the previous {name} is now {}", path.display()));
        self.writes.push((path, Some(text)));
    }

    /// The text that was last generated for a file. Release 0.2.0 did not store it, so for that
    /// release it is regenerated from `deployment.json`.
    fn baseline(&self, host: &str, name: &str) -> Result<Option<String>> {
        Ok(read(&self.path(BASELINES, host, name))?.or_else(|| self.previous.file(host, name)))
    }

    fn plan_baseline_write(&mut self, host: &str, name: &str, text: String) -> Result<()> {
        let path = self.path(BASELINES, host, name);
        if read(&path)?.as_ref() != Some(&text) {
            self.writes.push((path, Some(text)));
        }
        Ok(())
    }

    fn path(&self, tree: &str, host: &str, name: &str) -> PathBuf {
        self.directory.join(tree).join(host).join(name)
    }
}

/// Reads `cluster.properties`, the settings for all servers. Also returns warnings about them.
fn read_cluster_properties(path: &Path) -> Result<(PropertiesFile, Vec<String>)> {
    let text = read(path)?.unwrap_or_default();
    let (shared, name) = (parse(path, &text)?, path.display().to_string());
    for key in shared.keys() {
        let is_per_server = IDENTITY.contains(&key)
            || ["listeners", "janus.metrics.listener", "process.roles"].contains(&key);
        let advice = match TOPOLOGY.contains(&key) {
            true => "use the flags of `janus deploy update`",
            false if is_per_server => "set it in the files under hosts",
            false if key == "log.dir" => "use log.dirs",
            false => continue,
        };
        return Err(UsageError::new(format!("{name}: {key} cannot be shared; {advice}")).into());
    }
    let settings = Settings::for_another_machine(&text, &name, &["node.id=1".to_owned()]);
    let settings = settings.map_err(|errors| UsageError::new(errors.to_string()))?;
    Ok((shared, settings.warnings().to_vec()))
}

fn has_node_id(file: &PropertiesFile) -> bool {
    file.get("node.id").or(file.get("broker.id")).is_some()
}

fn parse(path: &Path, text: &str) -> Result<PropertiesFile, UsageError> {
    PropertiesFile::parse(text)
        .map_err(|error| UsageError::new(format!("{}: {error}", path.display())))
}

fn read(path: &Path) -> Result<Option<String>> {
    Ok(path.exists().then(|| config::read_properties_text(path)).transpose()?)
}
