//! Opens the logs of replicas.
//!
//! ```text
//!  new      nothing was written here          starts with an empty log
//!  open     the log is complete               serves
//!  corrupt  a record is unreadable            resigns, or serves the rest (`partition/state`)
//!  offline  the log is lost or does not open  serves nothing, and is retried every few seconds
//! ```
//!
//! A leader with an empty log in place of a lost one would reuse offsets. So a replica in the ISR
//! or the ELR, which may be elected, never gets an empty log for one that is lost or does not open.
//! Any other replica is fetched again from its leader, and its old directory becomes a stray.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use metadata::{BrokerId, ClusterImage, TopicPartition};
use partition_log::stray::Summary;
use partition_log::{Criticality, Log, LogError, Recovery, StorageError};
use strays::Reason;

use super::Partition;
use super::checkpoints::{CheckpointOffsets, Name, name_of};
use super::fetcher::ReplicaKey;
use super::locating::Location;
use super::replicas::Replicas;
use super::stray_store::Entry;
use super::topic_config::{TopicConfig, TopicConfigs};
use crate::blocking::on_threads;
use crate::clock::now_ms;

/// Why a replica is offline.
#[derive(Debug, thiserror::Error)]
enum OpenError {
    #[error(
        "its directory is missing from log.dirs and may have contained committed records; put it \
         back and restart this broker, or continue without it with `janus mode recover \
         --accept-data-loss`"
    )]
    Lost,
    #[error(
        "both {} and {} contain records; stop this broker and append `.0-stray` to the name of the \
         one on the disk that was out of use, which keeps it as a stray",
        .0.display(),
        .1.display()
    )]
    Ambiguous(PathBuf, PathBuf),
    #[error("{} belongs to another topic and could not be renamed", .0.display())]
    Occupied(PathBuf),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Log(#[from] LogError),
}

/// How much the cluster depends on the records of this broker's replica.
fn worth_of(state: &metadata::Partition, me: BrokerId) -> Criticality {
    let counted_on = || state.isr.iter().chain(&state.elr);
    match counted_on().any(|id| *id == me) {
        // This replica is the leader, or the only one that can be elected.
        true if state.leader == Some(me) || counted_on().all(|id| *id == me) => {
            Criticality::Irreplaceable
        }
        // After a metadata recovery the ISR is empty, so a sole replica is not listed in it.
        false if *state.replicas == [me] => Criticality::Irreplaceable,
        false if !state.isr.is_empty() => Criticality::Replaceable,
        _ => Criticality::LeaderCandidate,
    }
}

/// A replica whose log is to be opened.
struct Opening {
    key: ReplicaKey,
    id: TopicPartition,
    /// Index into `log.dirs`.
    directory: usize,
    location: Location,
    config: TopicConfig,
    criticality: Criticality,
    replicated: bool,
}

impl Opening {
    fn is_new(&self) -> bool {
        matches!(self.location, Location::New | Location::Lost)
    }
}

impl Replicas {
    /// Opens the logs of partitions assigned to this broker, in parallel. `chosen` are the strays
    /// (set-aside logs) that an operator has selected to replace a replica's log.
    pub(super) fn open(
        &self,
        image: &ClusterImage,
        configs: &mut TopicConfigs<'_>,
        wanted: &[(ReplicaKey, &Arc<metadata::Partition>)],
        chosen: &BTreeMap<ReplicaKey, Entry>,
    ) {
        let located = on_threads(self.log_threads(), wanted.to_vec(), |(key, state)| {
            self.locate(
                image,
                key,
                &name_of(&state.id),
                chosen.get(&key).cloned(),
                state.replicas.len() > 1,
            )
        });
        let (locations, departures): (Vec<_>, Vec<_>) = located.into_iter().unzip();
        self.dispose(image, &departures.into_iter().flatten().collect::<Vec<_>>());
        let (mut openings, mut lost) = (Vec::with_capacity(wanted.len()), Vec::new());
        for ((key, state), location) in wanted.iter().zip(locations) {
            match self.prepare(*key, state, location, configs.of(&state.id.topic)) {
                Ok(opening) => openings.push(opening),
                Err(error) => {
                    lost.extend(matches!(error, OpenError::Lost).then(|| name_of(&state.id)));
                    self.mark_offline(*key, &state.id, error.to_string());
                }
            }
        }
        if let Err(error) = self.reset_checkpoints(&openings, lost) {
            self.disks().report(&error);
            for opening in
                openings.extract_if(.., |it| !matches!(it.location, Location::Log { .. }))
            {
                self.mark_offline(opening.key, &opening.id, error.to_string());
            }
        }
        let opened = on_threads(self.log_threads(), openings, |opening| {
            (self.open_one(&opening).map(Arc::new), opening.key, opening.id)
        });
        for (partition, key, id) in opened {
            match partition {
                Ok(partition) => self.host(key, partition),
                Err(error) => self.mark_offline(key, &id, error.to_string()),
            }
        }
    }

    fn prepare(
        &self,
        key: ReplicaKey,
        state: &metadata::Partition,
        location: Location,
        config: TopicConfig,
    ) -> Result<Opening, OpenError> {
        let criticality = worth_of(state, self.options.me);
        let existing = match &location {
            Location::Log { directory, .. } => Some(*directory),
            Location::Stray { entry, .. } => {
                self.directories().iter().position(|it| entry.path.parent() == Some(&it.path))
            }
            Location::Lost if criticality != Criticality::Replaceable && !state.recovering => {
                return Err(OpenError::Lost);
            }
            Location::New | Location::Lost => None,
            Location::Ambiguous(a, b) => return Err(OpenError::Ambiguous(a.clone(), b.clone())),
        };
        let (id, replicated) = (state.id.clone(), state.replicas.len() > 1);
        Ok(Opening {
            key,
            id,
            directory: self.place(key, existing),
            location,
            config,
            criticality,
            replicated,
        })
    }

    /// Removes old checkpoint entries that have the name of a new log, because they must not apply
    /// to it. Also writes the entries of set-aside logs (strays) that are being restored.
    fn reset_checkpoints(&self, openings: &[Opening], lost: Vec<Name>) -> Result<(), StorageError> {
        self.directories()[0].record_lost(lost)?;
        let new: BTreeSet<Name> =
            openings.iter().filter(|it| it.is_new()).map(|it| name_of(&it.id)).collect();
        self.forget(&new)?;
        for (at, directory) in self.directories().iter().enumerate() {
            let returning: Vec<(Name, CheckpointOffsets)> = openings
                .iter()
                .filter_map(|it| match &it.location {
                    Location::Stray { entry, .. } if it.directory == at => {
                        Some((name_of(&it.id), entry.checkpointed()))
                    }
                    _ => None,
                })
                .collect();
            if !returning.is_empty() {
                directory.write(|| returning)?;
            }
        }
        Ok(())
    }

    fn open_one(&self, opening: &Opening) -> Result<Partition, OpenError> {
        let Opening { key, id, config, location, .. } = opening;
        let directory = &self.directories()[opening.directory];
        let name = name_of(id);
        let path = directory.path_of(&name);
        match location {
            Location::Stray { entry, .. } => self.stray_store.restore_as_log(entry, &path)?,
            Location::Log { has_topic_id: false, .. }
                if partition_log::has_torn_topic_id(&path, key.0) =>
            {
                tracing::warn!("{id}: completing a partially written partition.metadata");
                partition_log::write_topic_id(&path, key.0)?;
            }
            _ if opening.is_new() && path.is_dir() => return Err(OpenError::Occupied(path)),
            _ => {}
        }
        let checkpointed = directory.checkpointed(&name).unwrap_or_default();
        let mut log = self.open_log(opening, checkpointed)?;
        if let Some(offset) = log.first_corrupt_offset() {
            tracing::error!(
                "{id}: records from offset {offset} on are unreadable, and no other replica is known \
                 to have them; all other records are served. Stop this broker and restore the files, \
                 or delete the records up to the end of the corruption so that followers can catch up"
            );
        }
        log.assign_topic_id(key.0)?;
        let mut high_watermark =
            directory.high_watermarks().recover(*key, &log, checkpointed.high_watermark);
        if let Location::Stray { replaces_blank, .. } = location {
            high_watermark = high_watermark.max(checkpointed.high_watermark);
            // Protect the whole restored log from truncation: it replaces an empty log, the
            // leader's may be empty too, and the restored high watermark may be unknown.
            if *replaces_blank {
                log.set_hold(Some(log.log_start_offset()))?;
            }
        }
        for entry in self.stray_store.returning(*key) {
            tracing::warn!("{id} has another log, so stray {} is not restored", entry.stray.name);
            if let Err(error) =
                self.stray_store.update(entry, |it| it.stray.reason = Reason::Superseded)
            {
                self.disks().report(&error);
            }
        }
        let slot = directory.high_watermarks().slot(*key)?;
        let traffic = self.options.metrics.topics.of(&id.topic);
        let (id, disks) = (id.clone(), self.disks().clone());
        let partition =
            Partition::new(id, key.0, log, high_watermark, config.min_isr, traffic, disks);
        Ok(partition.with_slot(slot))
    }

    /// Opens the log, or an empty one in place of a corrupt log that other replicas have.
    fn open_log(
        &self,
        opening: &Opening,
        checkpointed: CheckpointOffsets,
    ) -> Result<Log, OpenError> {
        let Opening { key, id, config, location, criticality, replicated, .. } = opening;
        let directory = &self.directories()[opening.directory];
        let name = name_of(id);
        let path = directory.path_of(&name);
        let open = |recovery| {
            Log::open(&path, config.log.clone(), self.options.shared.clone(), recovery, now_ms())
        };
        let is_from_last_run = matches!(location, Location::Log { .. }) && !self.has_recovered();
        let opened = open(match opening.is_new() {
            true => Recovery::default(),
            false => Recovery {
                topic_id: matches!(location, Location::Log { has_topic_id: true, .. })
                    .then_some(key.0),
                recovery_point: checkpointed.recovery_point.max(0),
                log_start_offset: checkpointed.log_start_offset,
                cleaned_offset: checkpointed.cleaned_offset,
                clean_shutdown: is_from_last_run && directory.clean_epoch.is_some(),
                criticality: *criticality,
                replicated: *replicated,
            },
        });
        match opened {
            // These errors do not mean that the log is corrupt. If creating a new log fails, the
            // disk is at fault, unless a regular file occupies the directory's name.
            Err(LogError::Storage(error))
                if opening.is_new() && !path.is_file()
                    || error.is_out_of_space()
                    || error.is_out_of_resources() =>
            {
                self.disks().report(&error);
                Err(error.into())
            }
            Err(error) if *criticality == Criticality::Replaceable => {
                tracing::warn!("{id}: {error}; replicating the log again from the leader");
                self.forget(&BTreeSet::from([name.clone()]))
                    .inspect_err(|error| self.disks().report(error))?;
                let summary = Summary::read(&path).unwrap_or_default();
                self.stray_store.set_aside(&path, name, Reason::Corrupt, summary, checkpointed)?;
                Ok(open(Recovery::default())?)
            }
            opened => Ok(opened?),
        }
    }
}
