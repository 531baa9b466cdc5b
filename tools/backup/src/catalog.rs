//! Reads the runs of all parts, and finds an intact file for an object in any part.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use jiff::Timestamp;
use metadata::{ClusterImage, Lineage};
use serde::Serialize;
use util::locks;
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::location::Location;
use crate::manifest::{LogCopy, Manifest};
use crate::objects::{Object, Objects};
use crate::pace::Pace;
use crate::part::{Part, read_logs, read_metadata};

/// The parts of a backup. A part is named by its index.
pub(crate) struct Store {
    pub(crate) location: Location,
    pub(crate) parts: Vec<Part>,
    /// Each file that was read, and why it is corrupt.
    checked: Mutex<BTreeMap<PathBuf, Option<String>>>,
}

/// A run whose manifest and list of logs are intact.
pub(crate) struct Run {
    pub(crate) part: usize,
    pub(crate) manifest: Manifest,
    pub(crate) logs: Vec<LogCopy>,
}

/// What is needed of a run's metadata to choose among the runs.
#[derive(Clone)]
pub(crate) struct Outline {
    pub(crate) lineage: Option<Arc<Lineage>>,
    /// Without those that are being restored.
    pub(crate) topics: BTreeMap<Arc<str>, Uuid>,
}

/// The runs that started before some time, oldest first.
pub(crate) struct Runs {
    pub(crate) readable: Vec<Run>,
    /// The part and the start of each of the others.
    pub(crate) corrupt: Vec<(usize, Timestamp)>,
}

impl Store {
    pub(crate) fn open(location: &Location) -> Result<Self> {
        let parts = Part::all_in(location)?;
        Ok(Self { location: location.clone(), parts, checked: Mutex::default() })
    }

    /// Reads the object's file in one part, unless it was read before.
    pub(crate) fn check(&self, part: usize, object: &Object) -> Result<&Objects> {
        let objects = &self.parts[part].objects;
        let path = objects.path(object);
        let known = locks::lock(&self.checked).get(&path).cloned();
        match known {
            Some(None) => {}
            Some(Some(reason)) => return Err(Error::Corrupt { path, reason }),
            None => {
                self.note(objects.verify(object, &mut Pace::new(None)))?;
                locks::lock(&self.checked).insert(path, None);
            }
        }
        Ok(objects)
    }

    /// Where the object is intact: in its own part, or in another that has the same contents.
    pub(crate) fn find(&self, home: usize, object: &Object) -> Result<&Objects> {
        self.check(home, object).or_else(|error| {
            let mut others = (0..self.parts.len()).filter(|it| self.parts[*it].objects.has(object));
            let found = others.find_map(|it| self.check(it, object).ok());
            found.ok_or_else(|| self.location.check_reachable().err().unwrap_or(error))
        })
    }

    /// Remembers a corrupt file. For a restore, so is one that no user can read.
    fn note<T>(&self, read: Result<T>) -> Result<T> {
        let read = read.map_err(|error| match error {
            Error::Io { path, source, .. } if source.kind() != ErrorKind::PermissionDenied => {
                Error::corrupt(&path, source)
            }
            other => other,
        });
        if let Err(Error::Corrupt { path, reason }) = &read {
            locks::lock(&self.checked).insert(path.clone(), Some(reason.clone()));
        }
        read
    }

    /// An error for each corrupt or missing file that was met so far.
    pub(crate) fn corrupt_files(&self) -> Vec<Error> {
        let checked = locks::lock(&self.checked);
        let error = |(path, reason): (&PathBuf, &Option<String>)| {
            reason.as_ref().map(|it| Error::corrupt(path, it))
        };
        checked.iter().filter_map(error).collect()
    }

    pub(crate) fn runs(&self, before: Option<Timestamp>) -> Result<Runs> {
        let mut runs = Runs { readable: Vec::new(), corrupt: Vec::new() };
        for (index, part) in self.parts.iter().enumerate() {
            for run in part.runs()?.into_iter().filter(|it| before.is_none_or(|end| *it < end)) {
                match unless_corrupt(self.note(self.read_run(index, run)))? {
                    Some(run) => runs.readable.push(run),
                    None => runs.corrupt.push((index, run)),
                }
            }
        }
        runs.readable.sort_by_key(|it| (it.manifest.started_ms, it.part));
        Ok(runs)
    }

    fn read_run(&self, part: usize, run: Timestamp) -> Result<Run> {
        let manifest = self.parts[part].manifest(run)?;
        let logs = match &manifest.broker {
            Some(broker) => read_logs(self.find(part, &broker.logs)?, &broker.logs)?,
            None => Vec::new(),
        };
        Ok(Run { part, manifest, logs })
    }

    /// `None` if the run has no intact metadata.
    pub(crate) fn metadata(&self, run: &Run) -> Result<Option<ClusterImage>> {
        let Some(broker) = &run.manifest.broker else { return Ok(None) };
        let objects = self.find(run.part, &broker.metadata);
        unless_corrupt(self.note(objects.and_then(|it| read_metadata(it, &broker.metadata))))
    }

    pub(crate) fn outline(&self, run: &Run) -> Result<Option<Outline>> {
        Ok(self.metadata(run)?.map(|image| Outline {
            topics: whole_topics(&image).collect(),
            lineage: image.lineage,
        }))
    }
}

fn whole_topics(image: &ClusterImage) -> impl Iterator<Item = (Arc<str>, Uuid)> {
    let is_being_restored = |name: &str| {
        let mirror = image.mirror_of(name);
        mirror.is_some_and(|it| it.is_restore() && !it.state.is_promoted())
    };
    let whole = image.topics.values().filter(move |it| !is_being_restored(&it.name));
    whole.map(|it| (it.name.clone(), it.id))
}

impl Run {
    pub(crate) fn started(&self) -> Timestamp {
        self.manifest.started()
    }
}

pub(crate) fn unless_corrupt<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(Error::Corrupt { .. }) => Ok(None),
        read => read.map(Some),
    }
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct ListedRun {
    pub part: String,
    pub started: String,
    pub age_ms: i64,
    pub replicas: usize,
    /// The size of the saved logs.
    pub log_bytes: u64,
    /// The size of the files that no earlier run of the part has.
    pub added_bytes: u64,
    /// Whether only the last copies of some partitions remain of the run.
    pub is_reduced: bool,
    /// Why the run's manifest or its list of logs cannot be read.
    pub error: Option<String>,
}

/// The runs of each part, oldest first. Reads none of their logs.
pub fn list_runs(location: &Location) -> Result<Vec<ListedRun>> {
    let (mut listed, now_ms) = (Vec::new(), util::clock::now_ms());
    for part in Part::all_in(location)? {
        let mut stored = BTreeSet::new();
        for started in part.runs()? {
            let mut run = ListedRun {
                part: part.name(),
                started: started.to_string(),
                age_ms: now_ms.saturating_sub(started.as_millisecond()),
                ..Default::default()
            };
            match part.read_run(started) {
                Ok((manifest, logs)) => {
                    let sum = |sum: u64, bytes| sum.saturating_add(bytes);
                    let added =
                        manifest.objects_with(&logs).into_iter().filter(|it| stored.insert(*it));
                    run.added_bytes = added.map(|it| it.bytes).fold(0, sum);
                    run.log_bytes = logs.iter().map(LogCopy::bytes).fold(0, sum);
                    (run.replicas, run.is_reduced) = (logs.len(), manifest.is_reduced);
                }
                Err(error @ (Error::Io { .. } | Error::Bucket(_))) => return Err(error),
                Err(error) => run.error = Some(error.to_string()),
            }
            listed.push(run);
        }
    }
    match listed.is_empty() {
        true => {
            Err(Error::NotFound { path: location.path.clone(), what: "finished backup".into() })
        }
        false => Ok(listed),
    }
}
