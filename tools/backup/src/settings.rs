//! Finds, saves and extracts the configuration files of a machine and the keys that they name.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use config::{Settings, setting};
use jiff::Timestamp;
use metadata::{ClusterImage, ConfigResource};
use util::atomic_file::PendingFile;
use util::text;

use crate::catalog::Store;
use crate::error::{Error, Result};
use crate::location::{Location, list};
use crate::manifest::SavedFile;
use crate::objects::{BUFFER_BYTES, ObjectWriter, Objects, create_private_directory};
use crate::part::Part;

/// Where a deployment installs its files.
const SETTINGS_DIRECTORY: &str = "/etc/janus";
const FILES_MAX: usize = 10_000;
/// Also ends a cycle of symbolic links.
const DEPTH_MAX: usize = 8;

/// A server's configuration file, and the `KEY=VALUE` overrides that the server is started with.
#[derive(Clone, Debug)]
pub struct ServerFile {
    pub path: PathBuf,
    pub overrides: Vec<String>,
}

impl From<PathBuf> for ServerFile {
    fn from(path: PathBuf) -> Self {
        Self { path, overrides: Vec::new() }
    }
}

impl ServerFile {
    pub(crate) fn load(&self) -> Result<Settings> {
        Ok(match self.overrides.is_empty() {
            true => Settings::load_for_storage(&self.path, config::environment())?,
            false => Settings::load(&self.path, &self.overrides, config::environment())?,
        })
    }
}

/// The configuration files of the servers on this machine. There is at least one.
#[derive(Clone, Debug)]
pub struct Servers {
    pub(crate) broker: Option<ServerFile>,
    pub(crate) controller: Option<ServerFile>,
}

impl Servers {
    /// Without either file, takes those of a deployment.
    pub fn new(broker: Option<ServerFile>, controller: Option<ServerFile>) -> Result<Self> {
        let installed = |name| {
            Some(Path::new(SETTINGS_DIRECTORY).join(name))
                .filter(|it| it.exists())
                .map(ServerFile::from)
        };
        let servers = match (broker, controller) {
            (None, None) => Self {
                broker: installed("broker.properties"),
                controller: installed("controller.properties"),
            },
            (broker, controller) => Self { broker, controller },
        };
        if servers.files().next().is_none() {
            return Err(Error::Usage(format!(
                "{SETTINGS_DIRECTORY} has no server's configuration; name it with --broker FILE or \
                 --controller FILE"
            )));
        }
        Ok(servers)
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &ServerFile> {
        self.broker.iter().chain(&self.controller)
    }

    /// The name of this machine's part, and the settings of the server that it is named after.
    pub(crate) fn part(&self) -> Result<(String, Settings)> {
        let settings = self.files().next().expect("a machine has a server").load()?;
        let role = if self.broker.is_some() { "broker" } else { "controller" };
        Ok((format!("{role}-{}", settings.node_id()), settings))
    }

    /// The files to save: the servers' own, those that their settings name, and `included`.
    pub(crate) fn files_to_save(&self, included: &[PathBuf]) -> Result<BTreeSet<PathBuf>> {
        let mut files = BTreeSet::new();
        for server @ ServerFile { path: config, overrides } in self.files() {
            let is_installed = config.starts_with(SETTINGS_DIRECTORY);
            collect(
                if is_installed { Path::new(SETTINGS_DIRECTORY) } else { config },
                0,
                &mut files,
            )?;
            let contents = config::read_properties_text(config)
                .map_err(|it| Error::io("read", config)(it.into()))?;
            files.extend(kerberos_files(&server.load()?, &contents));
            let lines = contents.lines().filter(|it| !it.trim_start().starts_with(['#', '!']));
            let variables = config::environment().filter(|(name, _)| name.starts_with("KAFKA_"));
            files.extend(lines.chain(overrides.iter().map(String::as_str)).flat_map(named_files));
            files.extend(variables.flat_map(|(_, value)| named_files(&value)));
        }
        included.iter().try_for_each(|it| collect(it, 0, &mut files))?;
        Ok(files)
    }
}

/// The keytabs that a server's JAAS file names, and `krb5.conf`, if the server has a Kerberos login.
fn kerberos_files(settings: &Settings, configuration: &str) -> Vec<PathBuf> {
    const MODULE: &str = "Krb5LoginModule";
    // Saving the JAAS file reports that it is unreadable.
    let jaas = settings.get(setting!("janus.jaas.file")).and_then(|it| fs::read(it).ok());
    let jaas = text::decode_lossy(&jaas.unwrap_or_default());
    let variables = Vec::from_iter(config::environment());
    let texts = [&*jaas, configuration].into_iter().chain(variables.iter().map(|it| &*it.1));
    if !texts.into_iter().any(|it| it.contains(MODULE)) {
        return Vec::new();
    }
    let library = std::env::var("KRB5_CONFIG").unwrap_or_else(|_| "/etc/krb5.conf".into());
    jaas.lines().chain([&*library]).flat_map(named_files).collect()
}

/// The key stores and trust stores that dynamic configuration names for broker `id`.
pub(crate) fn dynamically_named_files(image: &ClusterImage, id: i32) -> Vec<PathBuf> {
    let resources = [ConfigResource::BrokerDefault, ConfigResource::Broker(id)];
    let values = resources.iter().filter_map(|it| image.configs.get(it)).flat_map(|it| it.iter());
    values
        .filter(|(key, _)| key.ends_with(".location"))
        .flat_map(|(_, it)| named_files(it))
        .collect()
}

/// The existing files whose absolute paths are in `text`, which may be a JAAS entry or have the
/// variable of a config provider.
fn named_files(text: &str) -> Vec<PathBuf> {
    let words: Vec<&str> =
        text.split(['=', ':', ',', ';', '"', '\'', '{', '}']).map(str::trim).collect();
    let alone = words.iter().flat_map(|it| it.split(' ').chain([*it])).map(PathBuf::from);
    // `${directory:/path:name}`
    let joined = words.windows(2).map(|it| Path::new(it[0]).join(it[1]));
    alone.chain(joined).filter(|it| it.is_absolute() && it.is_file()).collect()
}

fn collect(path: &Path, depth: usize, files: &mut BTreeSet<PathBuf>) -> Result<()> {
    let kind = match path.metadata() {
        // A symbolic link may lead nowhere.
        Err(error) if depth > 0 && error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found.map_err(Error::io("read", path))?,
    };
    if files.len() >= FILES_MAX || depth > DEPTH_MAX {
        return Err(Error::Usage(format!(
            "cannot save {}: a backup takes {FILES_MAX} files of settings, {DEPTH_MAX} directories \
             deep; include less",
            path.display()
        )));
    }
    if kind.is_dir() {
        return list(path)?.iter().try_for_each(|it| collect(it, depth + 1, files));
    }
    if kind.is_file() {
        files.insert(std::path::absolute(path).map_err(Error::io("read", path))?);
    }
    Ok(())
}

pub(crate) fn save(path: &Path, objects: &mut ObjectWriter) -> Result<SavedFile> {
    let path = match is_plain(path) {
        true => path.to_owned(),
        false => path.canonicalize().map_err(Error::io("read", path))?,
    };
    if path.to_str().is_none() {
        return Err(Error::Usage(format!("the name {} is not UTF-8; rename it", path.display())));
    }
    let mut file = File::open(&path).map_err(Error::io("read", &path))?;
    let mode = file.metadata().map_err(Error::io("read", &path))?.permissions().mode() & 0o777;
    let (mut incoming, mut buffer) = (objects.begin()?, vec![0; BUFFER_BYTES]);
    while let length @ 1.. = file.read(&mut buffer).map_err(Error::io("read", &path))? {
        incoming.write(&buffer[..length])?;
    }
    Ok(SavedFile { path, mode, object: objects.finish(incoming)? })
}

/// Whether `path` is absolute, and stays below any directory that it is appended to.
fn is_plain(path: &Path) -> bool {
    path.is_absolute() && path.components().all(|it| it != Component::ParentDir)
}

/// Writes the files of one part below the new directory `out`, each at its former absolute path.
/// Returns where they are, and warnings about what is corrupt or was omitted.
pub fn extract_files(
    location: &Location,
    name: &str,
    before: Option<Timestamp>,
    out: &Path,
) -> Result<(Vec<PathBuf>, Vec<String>)> {
    let store = Store::open(location)?;
    let not_found = || {
        let names = util::words::list(store.parts.iter().map(Part::name));
        let what = format!("finished backup of {} (its parts: {names})", text::escape(name));
        Error::NotFound { path: location.path.clone(), what }
    };
    let home = store.parts.iter().position(|it| it.name() == name).ok_or_else(not_found)?;
    let part = &store.parts[home];
    let read = |run: Timestamp| {
        let located = |file: SavedFile| match is_plain(&file.path) {
            true => Ok((store.find(home, &file.object)?, file)),
            false => Err(Error::corrupt(&part.path, "it has a file whose path is not absolute")),
        };
        let manifest = part.manifest(run)?;
        let omissions = manifest.describe_omissions();
        let files = manifest.files.into_iter().map(located).collect::<Result<Vec<_>>>();
        files.map(|it| (it, omissions))
    };
    let mut runs = part.runs()?;
    runs.retain(|it| before.is_none_or(|before| *it < before));
    let newest = runs.pop().ok_or_else(not_found)?;
    let ((files, omissions), warning) = match read(newest) {
        Ok(files) => (files, None),
        Err(error @ Error::Corrupt { .. }) => {
            let earlier = runs.into_iter().rev().find_map(|it| Some((it, read(it).ok()?)));
            location.check_reachable()?;
            let Some((run, files)) = earlier else { return Err(error) };
            (files, Some(format!("{error}; these are the files of the earlier run from {run}")))
        }
        Err(error) => return Err(error),
    };
    if out.exists() {
        return Err(Error::Usage(format!("{} exists; name a new directory", out.display())));
    }
    create_private_directory(out)?;
    let extract = |(objects, SavedFile { path, mode, object }): &(&Objects, SavedFile)| {
        let path = out.join(path.components().skip(1).collect::<PathBuf>());
        create_private_directory(path.parent().unwrap_or(out))?;
        let mut contents = objects.open(object)?;
        let written = PendingFile::create(out.join(".incoming"), mode & 0o777)
            .and_then(|mut file| io::copy(&mut contents, &mut file).and(Ok(file)))
            .and_then(|file| file.commit(&path));
        written.map_err(Error::io("write", &path))?;
        fs::canonicalize(&path).map_err(Error::io("read", &path))
    };
    Ok((
        files.iter().map(extract).collect::<Result<_>>()?,
        warning.into_iter().chain(omissions).collect(),
    ))
}
