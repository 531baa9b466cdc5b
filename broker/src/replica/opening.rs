//! Opening the logs of replicas: when to begin with an empty log, and what to do with one that does not open.
//!
//! ```text
//!  new      nothing was written here    begins with an empty log
//!  open     the log is whole            serves
//!  damaged  a record is unreadable      hands over, or serves all other records (`partition/state`)
//!  closed   the log does not open       serves nothing, and is tried again every few seconds
//! ```
//!
//! Followers truncate their logs to what their leader has. A leader that began with an empty log in the place
//! of a lost one would make them all delete the records. So a replica in the ISR or the ELR, which may be
//! elected, never gets an empty log for one that does not open or is gone. Any other replica is fetched anew
//! from its leader, and its old folder is set aside for a person to look at.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use metadata::{BrokerId, TopicPartition, Uuid};
use mutants::Mutant;
use partition_log::{Log, LogError, Recovery, Worth};

use super::Partition;
use super::checkpoints::{Kept, LogDirectory, Name};
use super::fetcher::ReplicaKey;
use super::replicas::Replicas;
use super::topic_config::{TopicConfig, TopicConfigs};
use crate::clock::now_ms;

/// How much the cluster depends on the records of this broker's replica.
fn worth_of(state: &metadata::Partition, me: BrokerId) -> Worth {
    let counted_on = || state.isr.iter().chain(&state.elr);
    match counted_on().any(|id| *id == me) {
        // It leads, or no other replica could.
        true if state.leader == Some(me) || counted_on().all(|id| *id == me) => {
            Worth::Irreplaceable
        }
        false if !state.isr.is_empty() => Worth::Replaceable,
        _ => Worth::CountedOn,
    }
}

/// A replica whose log is to be opened.
struct Opening {
    key: ReplicaKey,
    id: TopicPartition,
    /// Which of `log.dirs` it lies in.
    directory: usize,
    config: TopicConfig,
    kept: Kept,
    /// What its folder says; `None` for a log that begins.
    topic_id: Option<Uuid>,
    worth: Worth,
    /// Whatever the checkpoints and the folder say is about an earlier topic of the same name.
    is_new: bool,
}

impl Opening {
    fn name(&self) -> Name {
        (self.id.topic.to_string(), self.id.partition)
    }
}

impl Replicas {
    /// Opens the logs of partitions that this broker holds, several at the same time.
    pub(super) fn open(
        &self,
        configs: &mut TopicConfigs<'_>,
        wanted: Vec<(ReplicaKey, Arc<metadata::Partition>)>,
    ) {
        let configured = wanted.into_iter().map(|(key, state)| {
            let config = configs.of(&state.id.topic);
            (key, state, config)
        });
        let prepared = crate::blocking::on_threads(
            self.log_threads(),
            configured.collect(),
            |(key, state, config)| (self.prepare(config, key, &state), key, state),
        );
        let mut openings = Vec::with_capacity(prepared.len());
        for (opening, key, state) in prepared {
            match opening {
                Ok(opening) => openings.push(opening),
                Err(why) => self.stays_closed(key, &state.id, why),
            }
        }
        // An old checkpoint entry of the same name must not count for a new log.
        let new: BTreeSet<Name> =
            openings.iter().filter(|it| it.is_new).map(Opening::name).collect();
        if let Err(error) = self.forget(&new) {
            for opening in openings.extract_if(.., |it| it.is_new) {
                self.stays_closed(opening.key, &opening.id, error.clone());
            }
        }
        let opened = crate::blocking::on_threads(self.log_threads(), openings, |opening| {
            (self.open_one(&opening).map(Arc::new), opening.key, opening.id)
        });
        for (partition, key, id) in opened {
            match partition {
                Ok(partition) => self.host(key, partition),
                Err(why) => self.stays_closed(key, &id, why),
            }
        }
    }

    /// Finds out what the directories have of a replica.
    fn prepare(
        &self,
        config: TopicConfig,
        key: ReplicaKey,
        state: &metadata::Partition,
    ) -> Result<Opening, String> {
        let directories = self.directories();
        let folder = state.id.to_string();
        let mut having =
            (0..directories.len()).filter(|at| directories[*at].path.join(&folder).is_dir());
        let existing = having.next();
        if let (Some(one), Some(other)) = (existing, having.next()) {
            return Err(format!(
                "{} and {} both have it; stop this broker, and move the older one out of the way",
                directories[one].path.join(&folder).display(),
                directories[other].path.display()
            ));
        }
        let directory = self.place(key, existing);
        let path = directories[directory].path.join(&folder);
        let mut opening = Opening {
            key,
            id: state.id.clone(),
            directory,
            config,
            kept: Kept::default(),
            topic_id: None,
            worth: worth_of(state, self.options.me),
            is_new: existing.is_none(),
        };
        let name = opening.name();
        if existing.is_some() {
            let kept = directories[directory].kept(&name).unwrap_or_default();
            // The first sync of a log makes its topic id durable, too. A folder without one may be that of
            // a deleted topic, which a power cut has brought back.
            let found = partition_log::topic_id_of(&path);
            opening.is_new = match found {
                Ok(None) => kept.recovery_point <= 0,
                Ok(Some(found)) => found != key.0,
                Err(_) => false,
            };
            if !opening.is_new {
                opening.kept = kept;
                opening.topic_id = found.ok().flatten();
            }
        } else if opening.worth != Worth::Replaceable && !state.recovering && self.was_here(&name) {
            if let Err(error) = directories[directory].keep_lost(name) {
                self.disks().report(&error);
            }
            return Err(format!(
                "{} is gone, and the cluster counts on its records; bring the folder back while this \
                 broker is stopped, or make an empty one in its place to go on without them",
                path.display()
            ));
        }
        Ok(opening)
    }

    fn open_one(&self, opening: &Opening) -> Result<Partition, String> {
        let Opening { key, id, config, worth, is_new, .. } = opening;
        let directory = &self.directories()[opening.directory];
        let path = directory.path.join(id.to_string());
        let open = |kept: Kept, topic_id, worth| {
            let recovery = Recovery {
                topic_id,
                recovery_point: kept.recovery_point.max(0),
                log_start_offset: kept.log_start_offset,
                cleaned_offset: kept.cleaned_offset,
                clean_shutdown: directory.clean_epoch.is_some(),
                worth,
            };
            Log::open(&path, config.log.clone(), self.options.shared.clone(), recovery, now_ms())
        };
        if *is_new && path.is_dir() {
            set_aside(&path, "it is not of this topic, but of a deleted one of the same name")?;
        }
        let mut kept = opening.kept;
        let worth_now = if *is_new { Worth::Replaceable } else { *worth };
        let mut opened = open(kept, opening.topic_id, worth_now);
        match &opened {
            // The log may be whole, but the disk is full, or this process lacks something. Where nothing
            // was written yet, the disk has refused a write, unless a file stands in the folder's place.
            Err(LogError::Storage(error))
                if *is_new && !path.is_file()
                    || error.is_out_of_space()
                    || error.is_out_of_resources() =>
            {
                self.disks().report(error);
            }
            Err(error) if *worth == Worth::Replaceable => {
                let why = format!("{error}; it is fetched anew from the leader");
                self.forget(&BTreeSet::from([opening.name()]))?;
                set_aside(&path, &why)?;
                kept = Kept::default();
                opened = open(kept, None, Worth::Replaceable);
            }
            _ => {}
        }
        if opened.is_err() && *is_new {
            // The next try would take a folder that was made only in part for that of a deleted topic, and set it aside.
            let _ = std::fs::remove_dir_all(&path);
        }
        let mut log = opened.map_err(|error| error.to_string())?;
        if let Some(offset) = log.damage() {
            tracing::error!(
                "{id}: records from offset {offset} on are unreadable, and no other replica is known \
                 to have them; all others are served. Bring the files back while this broker is \
                 stopped, or delete the records up to behind the damage, so that followers get past it"
            );
        }
        log.assign_topic_id(key.0).map_err(|error| error.to_string())?;
        let traffic = self.options.metrics.topics.of(&id.topic);
        let (id, disks) = (id.clone(), self.disks().clone());
        Ok(Partition::new(id, key.0, log, kept.high_watermark, config.min_isr, traffic, disks))
    }

    /// Whether this broker may have had records of a partition, as far as its directories can tell.
    fn was_here(&self, name: &Name) -> bool {
        // Once this broker has started, a partition without a folder is new: it hears of each before a
        // client can write to it.
        let may_have_been_lost = !self.has_recovered();
        let was_in = |directory: &LogDirectory| match directory.kept(name) {
            Some(kept) => kept != Kept::default(),
            None => may_have_been_lost && directory.is_new,
        };
        !mutants::active(Mutant::ReplaceUnopened) && self.directories().iter().any(was_in)
    }
}

/// Renames what is in the place of a replica's folder, for a person to look at.
pub(super) fn set_aside(path: &Path, why: &str) -> Result<(), String> {
    let name = path.file_name().and_then(|it| it.to_str()).unwrap_or_default();
    let aside = path.with_file_name(format!("{name}.{}-stray", Uuid::new_v4().simple()));
    tracing::warn!("renamed {} to {}: {why}", path.display(), aside.display());
    std::fs::rename(path, aside)
        .map_err(|error| format!("{why}, but {} cannot be renamed: {error}", path.display()))
}
