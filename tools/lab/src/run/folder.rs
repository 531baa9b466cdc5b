//! The output directory of a run: its inputs, and one result and one history per repeat.
//!
//! ```text
//! DIR/experiment.toml              the experiment
//!     run.json                     the options
//!     systems.json                 the systems under test
//!     systems/staging.toml         a copy of each cluster description
//!     cycles/raft-001.json         a repeat's result
//!     histories/raft-001.jsonl.zst its client operations, which `janus lab check` verifies again
//!     events/raft-001.jsonl.zst    what the servers' flight recorders had
//!     logs/raft-001/               server logs, for repeats that did not pass
//!     report.json, report.html, results.csv, junit.xml
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use critical_path::RecordedEvent;
use health::ServerId;
use history::{FinalReadCoverage, History};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use util::atomic_file::{self, PendingFile};
use util::text;
use util::words::plain_count_with_noun;

use super::results::RepeatResult;
use crate::experiment::{Experiment, TimeoutPreset};
use crate::system::SystemUnderTest;

/// The maximum size of the log output that is saved for each server in each repeat.
const LOG_BYTES_MAX: u64 = 4 << 20;
/// The zstd level for the files of recorded client operations. They are repetitive text, so the
/// fastest level is good enough.
const COMPRESSION: i32 = 1;
/// The suffix added to the name of a file of recorded client operations if the topic could not be
/// read back in full at the end of the run.
const PARTIAL: &str = "-partial";

/// The options that must match when a run is resumed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunOptions {
    /// The experiment's name.
    pub experiment: String,
    /// The seed of all random choices.
    pub seed: u64,
    /// The failure detection timeouts.
    pub timeouts: TimeoutPreset,
    /// How many partitions the topic has.
    #[serde(default)]
    pub partitions: u32,
    /// Settings that replace those of the experiment file.
    #[serde(default)]
    pub overrides: Vec<(String, String)>,
    /// The command line of the user's application.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub application: Vec<String>,
}

/// What the clients of a repeat did, for `janus lab check`.
pub(super) enum SavedHistory {
    Workload(History),
    Application(application_history::event::History),
}

#[derive(Debug, Clone)]
pub struct RunDirectory {
    path: PathBuf,
}

impl RunDirectory {
    /// Creates the directory for a new run, or opens that of a run to resume.
    pub fn create_or_resume(
        path: &Path,
        resume: bool,
        text: &str,
        options: &RunOptions,
    ) -> Result<Self> {
        let folder = Self { path: path.to_owned() };
        let (experiment, run) = (path.join("experiment.toml"), path.join("run.json"));
        let shown = path.display();
        if run.exists() {
            if !resume {
                bail!(
                    "{shown} already contains a run; choose a different --out, or continue it \
                     with --resume"
                );
            }
            let mut known: RunOptions = read_json(&run)?;
            if known.partitions == 0 {
                // A run saved by an earlier release has no partition count, so assume that it
                // matches the current one.
                known.partitions = options.partitions;
            }
            let same = text::read(&experiment).is_ok_and(|it| same_settings(&it, text));
            if known != *options || !same {
                bail!(
                    "{shown} contains a run with different options, another command or a different \
                     experiment definition ({}, seed {}, {:?} timeouts, {}{}); choose a different --out",
                    known.experiment,
                    known.seed,
                    known.timeouts,
                    plain_count_with_noun(known.partitions, "partition"),
                    known
                        .overrides
                        .iter()
                        .map(|(key, value)| format!(", {key}={value}"))
                        .collect::<String>()
                );
            }
            return Ok(folder);
        }
        if path.join("report.json").exists() {
            bail!(
                "{shown} already contains the report of a suite or sweep; choose a different --out"
            );
        }
        for part in ["cycles", "histories"] {
            let part = path.join(part);
            fs::create_dir_all(&part)
                .with_context(|| format!("cannot create {}", part.display()))?;
        }
        atomic_file::write(&experiment, text.as_ref())
            .with_context(|| format!("cannot write {}", experiment.display()))?;
        write_json(&run, options)?;
        Ok(folder)
    }

    /// The timeout preset of the run saved in the directory `path`, if there is such a run.
    pub fn saved_timeouts(path: &Path) -> Option<TimeoutPreset> {
        read_json::<RunOptions>(&path.join("run.json")).ok().map(|it| it.timeouts)
    }

    /// Opens the directory of an earlier run for reading.
    pub(crate) fn open_existing(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    /// Saves the definition of each system under test in `systems.json`. Fails if the directory
    /// already has results for a system with the same name but a different definition.
    pub(super) fn check_and_save_systems(
        &self,
        systems: &[(&dyn SystemUnderTest, Value)],
    ) -> Result<()> {
        let path = self.path.join("systems.json");
        let mut known: BTreeMap<String, Value> =
            if path.exists() { read_json(&path)? } else { BTreeMap::new() };
        for (system, definition) in systems {
            let (id, name, shown) = (system.id(), system.name(), self.path.display());
            let has_results = self.has_results(&id)?;
            match known.insert(id, definition.clone()) {
                Some(saved) if has_results && saved != *definition => bail!(
                    "{shown} contains results of '{name}' with a different cluster description, \
                     --secure flag or limits (see {}); choose a different --out",
                    path.display()
                ),
                None if has_results && system.external_description().is_some() => bail!(
                    "{shown} contains results of '{name}' from a release that did not save the \
                     cluster description, so they may be from another cluster; choose a different \
                     --out, and combine the runs with `janus lab compare`"
                ),
                _ => {}
            }
        }
        for (system, _) in systems {
            let Some(description) = system.external_description() else { continue };
            let folder = self.path.join("systems");
            let copy = folder.join(format!("{}.toml", system.id()));
            let saved = fs::create_dir_all(folder)
                .and_then(|()| atomic_file::write(&copy, description.text.as_bytes()));
            saved.with_context(|| format!("cannot write {}", copy.display()))?;
        }
        write_json(&path, &known)
    }

    fn has_results(&self, system: &str) -> Result<bool> {
        let cycles = self.path.join("cycles");
        let files =
            fs::read_dir(&cycles).with_context(|| format!("cannot read {}", cycles.display()))?;
        let mut names = files.flatten().filter_map(|file| file.file_name().into_string().ok());
        Ok(names.any(|name| {
            name.ends_with(".json") && name.rsplit_once('-').is_some_and(|(id, _)| id == system)
        }))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    fn result_path(&self, system: &str, repeat: u32) -> PathBuf {
        self.path.join("cycles").join(format!("{system}-{repeat:03}.json"))
    }

    /// Returns `None` if the repeat has not completed.
    pub(crate) fn load_result(&self, system: &str, repeat: u32) -> Result<Option<RepeatResult>> {
        let path = self.result_path(system, repeat);
        let mut cycle: Option<RepeatResult> =
            path.exists().then(|| read_json(&path)).transpose()?;
        cycle.iter_mut().for_each(RepeatResult::infer_incomplete_metrics);
        Ok(cycle)
    }

    /// Also saves the history. The result file is written last, because it marks the repeat as
    /// complete.
    pub(super) fn save_result(
        &self,
        cycle: &RepeatResult,
        history: Option<&SavedHistory>,
    ) -> Result<()> {
        if let Some(history) = history {
            let part = if cycle.read_back || cycle.application.is_some() { "" } else { PARTIAL };
            let name = format!("{}-{:03}{part}.jsonl.zst", cycle.system, cycle.repeat);
            write_compressed(&self.path.join("histories").join(name), |file| match history {
                SavedHistory::Workload(it) => Ok(history::write(it, file)?),
                SavedHistory::Application(it) => {
                    Ok(application_history::file::write(it, BufWriter::new(file))?)
                }
            })?;
        }
        write_json(&self.result_path(&cycle.system, cycle.repeat), cycle)
    }

    pub(super) fn save_events(&self, cycle: &RepeatResult, events: &[RecordedEvent]) -> Result<()> {
        if events.is_empty() {
            return Ok(());
        }
        let name = format!("events/{}-{:03}.jsonl.zst", cycle.system, cycle.repeat);
        write_compressed(&self.path.join(name), |file| {
            events.iter().try_for_each(|it| Ok(writeln!(file, "{}", serde_json::to_string(it)?)?))
        })
    }

    /// Discards what an interrupted attempt at the repeat has left.
    pub(super) fn create_empty_log_directory(&self, system: &str, repeat: u32) -> Result<PathBuf> {
        let folder = self.create_log_directory(system, repeat)?;
        fs::remove_dir_all(&folder)
            .with_context(|| format!("cannot empty {}", folder.display()))?;
        self.create_log_directory(system, repeat)
    }

    fn create_log_directory(&self, system: &str, repeat: u32) -> Result<PathBuf> {
        let folder = self.path.join(format!("logs/{system}-{repeat:03}"));
        fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        Ok(std::path::absolute(folder)?)
    }

    /// Saves each server's log output from the file position in `marks` onward.
    pub(super) fn save_server_logs(
        &self,
        repeat: u32,
        system: &dyn SystemUnderTest,
        log_positions: &OutputFilePositions,
    ) -> Result<()> {
        let folder = self.create_log_directory(&system.id(), repeat)?;
        for (server, _) in system.servers_with_pids()? {
            let Some(output) = system.output_file(server) else { continue };
            let from = log_positions.0.get(&server).copied().unwrap_or(0);
            let name = format!("{}-{}.log", server.role, server.id);
            let copy = || -> Result<()> {
                let mut log = File::open(&output)?;
                log.seek(SeekFrom::Start(from))?;
                let path = folder.join(&name);
                let mut copy = PendingFile::beside(&path)?;
                std::io::copy(&mut log.take(LOG_BYTES_MAX), &mut copy)?;
                Ok(copy.commit(&path)?)
            };
            copy().with_context(|| format!("cannot save {name}"))?;
        }
        Ok(())
    }
}

fn write_compressed(
    path: &Path,
    write: impl FnOnce(&mut zstd::Encoder<'static, BufWriter<PendingFile>>) -> Result<()>,
) -> Result<()> {
    let write = || -> Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut file = zstd::Encoder::new(BufWriter::new(PendingFile::beside(path)?), COMPRESSION)?;
        write(&mut file)?;
        Ok(file.finish()?.into_inner()?.commit(path)?)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// The length of each server's log file at one point in time.
#[derive(Debug, Default)]
pub(super) struct OutputFilePositions(BTreeMap<ServerId, u64>);

impl OutputFilePositions {
    pub(super) fn of(system: &dyn SystemUnderTest) -> Self {
        let servers = system.servers_with_pids().unwrap_or_default().into_iter().map(|(id, _)| id);
        let length = |id| fs::metadata(system.output_file(id)?).ok().map(|it| it.len());
        Self(servers.filter_map(|id| Some((id, length(id)?))).collect())
    }
}

/// Reads the saved experiment of a run, and applies the run's overrides.
pub(crate) fn read_experiment(folder: &Path) -> Result<Experiment> {
    let path = folder.join("experiment.toml");
    let options: RunOptions = read_json(&folder.join("run.json"))?;
    let name = path.display().to_string();
    let mut experiment =
        Experiment::parse_with_overrides(&name, &text::read(&path)?, &options.overrides)?;
    experiment.timeouts = options.timeouts;
    experiment.application.command = options.application;
    if options.partitions > 0 {
        experiment.load.partitions = options.partitions;
    }
    Ok(experiment)
}

/// Reads a file of recorded client operations, compressed or not. Also returns whether they end
/// with a complete read of the topic.
pub fn read_history(path: &Path) -> Result<(History, FinalReadCoverage)> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let read = || -> Result<History> { Ok(history::read(open_history(path)?)?) };
    let history = read().with_context(|| format!("cannot read {}", path.display()))?;
    let partial = name.contains(&format!("{PARTIAL}."));
    Ok((history, if partial { FinalReadCoverage::Partial } else { FinalReadCoverage::Complete }))
}

/// Reads the recorded Kafka traffic of a user's application. Returns `None` for another kind of
/// file, such as the built-in workload's operations.
pub fn read_application_history(
    path: &Path,
) -> Result<Option<application_history::event::History>> {
    let read = || -> Result<_> {
        let mut file = open_history(path)?;
        let is_history = application_history::file::is_application_history(file.fill_buf()?);
        Ok(is_history.then(|| application_history::file::read(file)).transpose()?)
    };
    read().with_context(|| format!("cannot read {}", path.display()))
}

fn open_history(path: &Path) -> Result<BufReader<Box<dyn Read>>> {
    let file = File::open(path)?;
    Ok(BufReader::new(match path.extension().is_some_and(|it| it == "zst") {
        true => Box::new(zstd::Decoder::new(file)?),
        false => Box::new(file),
    }))
}

pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let text = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_slice(&text).with_context(|| format!("cannot parse {}", path.display()))
}

/// Replaces a file atomically.
pub(crate) fn write_json<T: Serialize>(path: &Path, value: &T) -> Result<()> {
    let text = serde_json::to_vec(value).context("cannot serialize the results")?;
    let written = atomic_file::write(path, &text);
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// Whether two experiment files differ at most in comments and description. Releases reword the
/// built-in experiments, and a run must remain resumable after an upgrade.
fn same_settings(one: &str, other: &str) -> bool {
    let settings = |text: &str| {
        let mut table: toml::Table = toml::from_str(text).ok()?;
        table.remove("about");
        Some(table)
    };
    settings(one).is_some_and(|one| Some(one) == settings(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_resumes_after_rewording_but_not_after_a_change_of_settings() {
        let directory = tempfile::tempdir().unwrap();
        let timeouts = TimeoutPreset::Responsive;
        let options = RunOptions {
            experiment: "kill".into(),
            seed: 7,
            timeouts,
            partitions: 3,
            overrides: Vec::new(),
            application: Vec::new(),
        };
        let open = |words: &str, seconds: u32| {
            let fault = format!("[[fault]]\nat_s = 1\nkill = 'all'\nfor_s = {seconds}");
            let text = format!("# {words}\nabout = '{words}'\n{fault}");
            RunDirectory::create_or_resume(directory.path(), true, &text, &options)
        };
        open("old", 2).unwrap();
        open("new", 2).unwrap();
        let error = open("old", 3).unwrap_err().to_string();
        assert!(error.contains("a different experiment definition"), "{error}");
    }

    #[test]
    fn a_system_with_saved_results_cannot_change_its_definition() {
        let directory = tempfile::tempdir().unwrap();
        let (folder, file) =
            (RunDirectory::open_existing(directory.path()), directory.path().join("a.toml"));
        let register = |kill: &str| {
            let text =
                "name = 'A'\nbootstrap = ''\nsession_ms = 1\nbrokers = [1]\nstart = ''\nkill = ";
            fs::write(&file, format!("{text}{kill}")).unwrap();
            let system = crate::system::ExternalCluster::read(&file, &Default::default()).unwrap();
            let identity = system.external_description().unwrap().identity.clone();
            folder.check_and_save_systems(&[(&system, identity)]).map_err(|error| error.to_string())
        };
        fs::create_dir(directory.path().join("cycles")).unwrap();
        register("'a typo'").unwrap();
        register("'kill'").unwrap();
        fs::write(folder.result_path("a", 1), "").unwrap();
        register("'kill' # with a comment").unwrap();
        assert!(register("'true'").unwrap_err().contains("a different cluster description"));
        fs::remove_file(directory.path().join("systems.json")).unwrap();
        assert!(register("'kill'").unwrap_err().contains("did not save the cluster description"));
    }
}
