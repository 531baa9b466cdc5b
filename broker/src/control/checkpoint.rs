//! The `janus-metadata-checkpoint` file, which stores the broker's newest metadata image in every
//! log directory.
//!
//! The broker never serves requests from this file. It is used to detect that the controllers'
//! metadata store has lost data, and as a backup to recover that store from.
//!
//! The file is a snapshot followed by deltas, one frame each. Deltas are appended after an update
//! has been applied and are synced later, so no failover waits for them. The file is rewritten once
//! the deltas outgrow the snapshot. A delta is written as it was received. Only after a gap are the
//! images compared.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use metadata::identity::checkpoint::{self, Entry, FILE};
use metadata::identity::frame::{self, FrameError};
use metadata::{ClusterImage, Position, Record};
use tokio::time::{Instant, sleep, timeout_at};
use util::{atomic_file, locks};

use super::received::{EncodedDelta, ImageId};
use super::{ImagePublisher, PositionedImage};
use crate::blocking;

/// The file that keeps the last metadata image from before the most recent recovery of a lost
/// metadata store. It may contain topics that the recovery missed.
const PREVIOUS_FILE: &str = "janus-metadata-checkpoint.previous";
/// The delay before writing the metadata checkpoint. It lets a failover finish first, and merges
/// bursts of updates.
const WRITE_DELAY: Duration = Duration::from_millis(20);
const SYNC_DELAY: Duration = Duration::from_secs(1);
/// The minimum size of the appended deltas at which the checkpoint file is rewritten as a single
/// snapshot.
const DELTA_BYTES_MIN: usize = 64 << 10;
/// The limits on the received deltas that wait to be written. Beyond them, the oldest are dropped.
const WAITING_DELTAS_MAX: usize = 256;
const WAITING_BYTES_MAX: usize = 8 << 20;

/// A shared handle to the broker's metadata checkpoint files, one per log directory.
#[derive(Clone)]
pub struct MetadataCheckpoint {
    writers: Arc<Mutex<Vec<CheckpointWriter>>>,
    waiting: Arc<Mutex<VecDeque<EncodedDelta>>>,
}

impl MetadataCheckpoint {
    /// Opens the checkpoint files, and returns the newest image that any of the directories holds.
    pub fn open(directories: &[PathBuf]) -> (Self, Option<PositionedImage>) {
        let (mut journals, mut found) = (Vec::new(), Vec::new());
        for directory in directories {
            let stored = read(&directory.join(FILE));
            let generation = stored.as_ref().map(|it| it.epoch.generation);
            journals.push(CheckpointWriter {
                directory: directory.clone(),
                generation,
                ..CheckpointWriter::default()
            });
            found.extend(stored);
        }
        (
            Self { writers: Arc::new(Mutex::new(journals)), waiting: Arc::default() },
            found.into_iter().max_by_key(PositionedImage::position),
        )
    }

    /// Reads the metadata image that was saved before the most recent recovery of a lost metadata
    /// store.
    pub fn read_pre_recovery_image<'a>(
        directories: impl Iterator<Item = &'a Path>,
    ) -> Option<PositionedImage> {
        directories
            .filter_map(|it| read(&it.join(PREVIOUS_FILE)))
            .max_by_key(PositionedImage::position)
    }

    /// Stops writing the metadata checkpoint to these log directories. Blocks the calling thread.
    pub fn exclude_directories(&self, directories: &[PathBuf]) {
        let mut journals = locks::lock(&self.writers);
        journals.retain(|it| !directories.contains(&it.directory));
    }

    /// Keeps a received delta for the next write. Call it before its image is published.
    pub fn offer(&self, delta: EncodedDelta) {
        let mut waiting = locks::lock(&self.waiting);
        waiting.push_back(delta);
        while waiting.len() > WAITING_DELTAS_MAX
            || waiting.iter().flat_map(|it| &it.batches).map(|it| it.len()).sum::<usize>()
                > WAITING_BYTES_MAX
        {
            waiting.pop_front();
        }
    }

    /// Removes the deltas that lead to the image `newest`.
    fn take_deltas_up_to(&self, newest: ImageId) -> Vec<EncodedDelta> {
        let mut waiting = locks::lock(&self.waiting);
        let count = waiting.iter().rposition(|it| it.to == newest).map_or(0, |at| at + 1);
        waiting.drain(..count).collect()
    }

    /// Writes each metadata image that the broker applies to the checkpoint files.
    pub async fn run(self, images: ImagePublisher) {
        let mut changes = images.changes();
        images.wait_for_first().await;
        loop {
            let sync_at = Instant::now() + SYNC_DELAY;
            while Instant::now() < sync_at {
                sleep(WRITE_DELAY).await;
                changes.mark_unchanged();
                if !self.apply_to_all_writers(&images, CheckpointWriter::write).await {
                    sleep(SYNC_DELAY).await;
                }
                timeout_at(sync_at, changes.changed()).await.ok();
            }
            if self.flush(&images).await && changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Makes the newest image durable. Returns whether that succeeded in every directory.
    pub async fn flush(&self, images: &ImagePublisher) -> bool {
        self.apply_to_all_writers(images, CheckpointWriter::flush).await
    }

    async fn apply_to_all_writers(
        &self,
        images: &ImagePublisher,
        operation: fn(&mut CheckpointWriter, &PositionedImage, &[EncodedDelta]) -> io::Result<()>,
    ) -> bool {
        let (this, images) = (self.clone(), images.clone());
        let work = move || {
            let mut journals = locks::lock(&this.writers);
            let (is_empty, newest) = (images.has_no_image(), images.load_with_position());
            let deltas = this.take_deltas_up_to(newest.id());
            for journal in journals.iter_mut().filter(|_| !is_empty) {
                let result = operation(journal, &newest, &deltas);
                journal.record_result(result);
            }
            journals.iter().all(|journal| !journal.failing)
        };
        blocking::run(work).await.unwrap_or(false)
    }
}

/// The writer of the metadata checkpoint file in one log directory.
#[derive(Default)]
struct CheckpointWriter {
    directory: PathBuf,
    /// The generation of the metadata in the file: a counter that rises with each metadata recovery
    /// and each switch between ZooKeeper and Raft.
    generation: Option<u32>,
    /// The last metadata image written. `None` if the file may end in a partial write, in which
    /// case the next write replaces the whole file.
    written: Option<PositionedImage>,
    delta_bytes_left: usize,
    failing: bool,
}

impl CheckpointWriter {
    fn write(&mut self, newest: &PositionedImage, deltas: &[EncodedDelta]) -> io::Result<()> {
        if self.written.as_ref().is_some_and(|it| it.position() == newest.position()) {
            return Ok(());
        }
        let generation = newest.epoch.generation;
        // Preserve the old checkpoint file if the cluster metadata has gone through a disaster
        // recovery since it was written. The image lists recoveries in `lineage`. Feature level 1
        // has no such list, so also treat a jump of the generation counter by more than one as a
        // recovery. A jump by one may be just a switch between ZooKeeper and Raft.
        let recovered =
            newest.image.lineage.as_ref().map_or(0, |it| it.latest_recovery_generation(generation));
        if self.generation.is_some_and(|it| it < recovered || generation.saturating_sub(it) > 1) {
            (self.generation, self.written) = (None, None);
            fs::rename(self.path(), self.directory.join(PREVIOUS_FILE))?;
        }
        let base = self.written.take().filter(|it| it.epoch.generation == generation);
        match base.filter(|_| self.delta_bytes_left > 0) {
            Some(base) => {
                let delta = encode_delta(&base, newest, deltas);
                let mut file = OpenOptions::new().write(true).open(self.path())?;
                file.seek(SeekFrom::End(0))?;
                file.write_all(&delta)?;
                self.delta_bytes_left = self.delta_bytes_left.saturating_sub(delta.len());
            }
            None => self.rewrite_as_snapshot(newest)?,
        }
        (self.generation, self.written) = (Some(generation), Some(newest.clone()));
        Ok(())
    }

    fn flush(&mut self, newest: &PositionedImage, deltas: &[EncodedDelta]) -> io::Result<()> {
        self.write(newest, deltas)?;
        File::open(self.path())?.sync_data()
    }

    fn rewrite_as_snapshot(&mut self, newest: &PositionedImage) -> io::Result<()> {
        let snapshot = encode_entry(newest, newest.image.records());
        atomic_file::write_private(&self.path(), &snapshot)?;
        self.delta_bytes_left = snapshot.len().max(DELTA_BYTES_MIN);
        Ok(())
    }

    fn record_result(&mut self, result: io::Result<()>) {
        let was_failing = std::mem::replace(&mut self.failing, result.is_err());
        if let Err(error) = result {
            self.written = None;
            if !was_failing {
                tracing::warn!("cannot write {}: {error}; retrying", self.path().display());
            }
        }
    }

    fn path(&self) -> PathBuf {
        self.directory.join(FILE)
    }
}

/// `deltas` end with `newest`. They are used if they also begin with `base`, and have no gap.
fn encode_delta(
    base: &PositionedImage,
    newest: &PositionedImage,
    deltas: &[EncodedDelta],
) -> Vec<u8> {
    let reached = deltas.iter().try_fold(base.id(), |at, it| (it.from == at).then_some(it.to));
    if reached != Some(newest.id()) {
        return encode_entry(newest, base.image.delta(&newest.image));
    }
    let batches = Vec::from_iter(deltas.iter().flat_map(|it| &it.batches).map(|it| &it[..]));
    let position = Position { epoch: newest.epoch, offset: newest.offset };
    checkpoint::encode_entry_of_batches(position, &newest.image, &batches)
}

fn encode_entry(published: &PositionedImage, records: Vec<Record>) -> Vec<u8> {
    let PositionedImage { image, epoch, offset } = published;
    checkpoint::encode_entry(Position { epoch: *epoch, offset: *offset }, image, records)
}

/// Reads a checkpoint file, and returns the metadata image as of its last intact entry.
fn read(path: &Path) -> Option<PositionedImage> {
    let mut newest = None;
    let replayed = fs::read(path).and_then(|it| replay(&it, &mut newest).map_err(io::Error::other));
    if let Some(error) = replayed.err().filter(|it| it.kind() != io::ErrorKind::NotFound) {
        let ignored = if newest.is_some() { "the end of " } else { "" };
        tracing::warn!("ignoring {ignored}{}: {error}", path.display());
    }
    newest
}

fn replay(mut bytes: &[u8], newest: &mut Option<PositionedImage>) -> Result<(), FrameError> {
    let mut image = ClusterImage::default();
    while !bytes.is_empty() {
        let ((epoch, offset, fingerprint, records), rest) = frame::decode::<Entry>(bytes)?;
        records.iter().for_each(|record| image.apply(record));
        if image.fingerprint.value() != fingerprint {
            return Err(FrameError::Corrupt);
        }
        *newest = Some(PositionedImage { image: Arc::new(image.clone()), epoch, offset });
        bytes = rest;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use metadata::contract::partition;
    use metadata::{ControllerEpoch, Offset};

    use super::*;

    /// Builds a test metadata image at `offset`, using `offset` as its partition count too.
    fn image_at(generation: u32, offset: Offset) -> PositionedImage {
        let partitions = (0..offset as i32).map(|it| Record::from(partition("orders", it, &[1])));
        let image = Arc::new(ClusterImage::from_records(&partitions.collect::<Vec<_>>()));
        PositionedImage { image, epoch: ControllerEpoch { generation, term: 1 }, offset }
    }

    #[test]
    fn an_update_appends_a_delta_and_a_torn_tail_loses_only_that_delta() {
        let directory = tempfile::tempdir().unwrap();
        let mut journal =
            CheckpointWriter { directory: directory.path().into(), ..CheckpointWriter::default() };
        journal.write(&image_at(1, 50), &[]).unwrap();
        let snapshot = fs::read(journal.path()).unwrap();
        journal.write(&image_at(1, 51), &[]).unwrap();
        let bytes = fs::read(journal.path()).unwrap();
        assert!(bytes.starts_with(&snapshot) && bytes.len() < snapshot.len() + 100);
        assert_eq!(read(&journal.path()).unwrap().image, image_at(1, 51).image);
        for length in snapshot.len()..bytes.len() {
            fs::write(journal.path(), &bytes[..length]).unwrap();
            assert_eq!(read(&journal.path()).unwrap().offset, 50);
        }
    }

    #[test]
    fn received_deltas_are_written_as_they_are_unless_one_is_missing() {
        let [first, second, third] = [1, 2, 3].map(|offset| image_at(1, offset));
        // Each repeats its record, which a comparison of the images would not.
        let delta = |from: &PositionedImage, to: &PositionedImage| {
            let batch = metadata::codec::encode_records(&from.image.delta(&to.image));
            EncodedDelta { from: from.id(), to: to.id(), batches: vec![batch.into(); 2] }
        };
        let deltas = [delta(&first, &second), delta(&second, &third)];
        for (received, count) in [(&deltas[..], 4), (&deltas[1..], 2), (&[], 2)] {
            let appended = encode_delta(&first, &third, received);
            assert_eq!(frame::decode::<Entry>(&appended).unwrap().0.3.len(), count);
            let mut newest = None;
            replay(&[encode_entry(&first, first.image.records()), appended].concat(), &mut newest)
                .unwrap();
            assert_eq!(newest.unwrap().id(), third.id());
        }
    }

    #[test]
    fn the_file_is_bounded_and_a_recovery_keeps_the_previous_one() {
        let directory = tempfile::tempdir().unwrap();
        let mut journal =
            CheckpointWriter { directory: directory.path().into(), ..CheckpointWriter::default() };
        let images = [image_at(1, 100), image_at(1, 0)];
        for (offset, image) in (1..=200).zip(images.iter().cycle()) {
            journal.write(&PositionedImage { offset, ..image.clone() }, &[]).unwrap();
            assert!(fs::read(journal.path()).unwrap().len() < DELTA_BYTES_MIN + 10_000);
        }
        journal.write(&image_at(3, 2), &[]).unwrap();
        assert_eq!(read(&directory.path().join(PREVIOUS_FILE)).unwrap().offset, 200);
        let directories = [directory.path().join("missing"), directory.path().into()];
        assert_eq!(MetadataCheckpoint::open(&directories).1.unwrap().image, image_at(3, 2).image);
    }
}
