//! The directory to which one machine writes its backups.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::Read;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::Arc;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use metadata::{ClusterImage, codec};
use util::atomic_file;

use crate::error::{Error, Result};
use crate::lease::Lease;
use crate::location::Location;
use crate::manifest::{LogCopy, Manifest};
use crate::objects::{Object, Objects, create_private_directory, sync};
use crate::remote::Remote;

const MANIFEST_NAME: &str = "%Y%m%dT%H%M%S%.3fZ.manifest";
const MANIFEST_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) path: PathBuf,
    pub(crate) objects: Objects,
    location: Location,
}

impl Part {
    pub(crate) fn at(location: Location) -> Self {
        Self { path: location.path.clone(), objects: Objects(location.join("objects")), location }
    }

    pub(crate) fn all_in(directory: &Location) -> Result<Vec<Self>> {
        if let Some(remote) = &directory.remote {
            remote.load(&directory.path)?;
        }
        let parts = directory.directories()?.into_iter().map(Self::at);
        let is_part = |name: String| {
            let (role, id) = name.split_once('-').unwrap_or_default();
            ["broker", "controller"].contains(&role) && id.parse::<i32>().is_ok()
        };
        Ok(parts.filter(|it| is_part(it.name())).collect())
    }

    /// All parts next to this one, and itself.
    pub(crate) fn with_siblings(&self) -> Result<Vec<Self>> {
        self.location.parent().map_or(Ok(Vec::new()), |it| Self::all_in(&it))
    }

    pub(crate) fn check_reachable(&self) -> Result<()> {
        self.location.check_reachable()
    }

    pub(crate) fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Creates the part, and keeps other runs from writing to it while the returned file is open.
    pub(crate) fn create_and_lock(&self) -> Result<File> {
        create_private_directory(&self.path)?;
        fs::set_permissions(&self.path, Permissions::from_mode(0o700))
            .map_err(Error::io("restrict", &self.path))?;
        let path = self.path.join("lock");
        let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(&path);
        let file = file.map_err(Error::io("create", &path))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => Err(Error::Busy { path: self.path.clone() }),
            Err(TryLockError::Error(error)) => Err(Error::io("lock", &path)(error)),
        }
    }

    /// Like [`Self::create_and_lock`], in S3. Lists the part once no other run can change it.
    pub(crate) fn lease(&self, remote: &Arc<Remote>) -> Result<Lease> {
        let lease = Lease::acquire(remote, &self.path)?;
        remote.load(&self.path).map(|()| lease)
    }

    /// When each finished run started, oldest first.
    pub(crate) fn runs(&self) -> Result<Vec<Timestamp>> {
        let started = |path: PathBuf| {
            let time = DateTime::strptime(MANIFEST_NAME, path.file_name()?.to_str()?).ok()?;
            TimeZone::UTC.to_timestamp(time).ok().filter(|it| self.manifest_path(*it) == path)
        };
        Ok(self.location.entries()?.into_iter().filter_map(started).collect())
    }

    pub(crate) fn newest_run(&self, before: Option<Timestamp>) -> Result<Option<Timestamp>> {
        Ok(self.runs()?.into_iter().rfind(|it| before.is_none_or(|before| *it < before)))
    }

    fn manifest_path(&self, run: Timestamp) -> PathBuf {
        self.path.join(run.strftime(MANIFEST_NAME).to_string())
    }

    pub(crate) fn manifest(&self, run: Timestamp) -> Result<Manifest> {
        let (path, mut bytes) = (self.manifest_path(run), Vec::new());
        if let Some(remote) = &self.location.remote {
            return Manifest::decode(&remote.read(&path, MANIFEST_BYTES_MAX)?, &path);
        }
        File::open(&path)
            .and_then(|it| it.take(MANIFEST_BYTES_MAX).read_to_end(&mut bytes))
            .map_err(Error::reading(&path))?;
        Manifest::decode(&bytes, &path)
    }

    pub(crate) fn write_manifest(&self, manifest: &Manifest) -> Result<()> {
        let path = self.manifest_path(manifest.started());
        if let Some(remote) = &self.location.remote {
            return remote.write(&path, manifest.encode().into());
        }
        atomic_file::write_private(&path, &manifest.encode()).map_err(Error::io("write", &path))
    }

    pub(crate) fn delete_manifest(&self, run: Timestamp) -> Result<()> {
        self.location.delete(&self.manifest_path(run))
    }

    /// Makes the deletion of manifests durable.
    pub(crate) fn sync(&self) -> Result<()> {
        if self.location.remote.is_some() { Ok(()) } else { sync(&self.path) }
    }

    /// The manifest of a run, and its list of logs.
    pub(crate) fn read_run(&self, run: Timestamp) -> Result<(Manifest, Vec<LogCopy>)> {
        let manifest = self.manifest(run)?;
        let logs = manifest.broker.as_ref().map(|it| read_logs(&self.objects, &it.logs));
        Ok((manifest, logs.transpose()?.unwrap_or_default()))
    }
}

pub(crate) fn read_logs(objects: &Objects, list: &Object) -> Result<Vec<LogCopy>> {
    serde_json::from_slice(&objects.read(list)?)
        .map_err(|error| Error::corrupt(&objects.path(list), error))
}

pub(crate) fn read_metadata(objects: &Objects, records: &Object) -> Result<ClusterImage> {
    let decoded = codec::decode_records(&objects.read(records)?)
        .map_err(|error| Error::corrupt(&objects.path(records), error))?;
    Ok(ClusterImage::from_records(&decoded))
}
