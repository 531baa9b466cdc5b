//! Tracks which metadata store is active across mode switches, from the controllers' loads and
//! commits.
//!
//! Each commit is checked: only one store may accept changes at a time, and a newly active store
//! must contain every change that the previous one accepted.

use std::collections::BTreeMap;

use metadata::switch::FIRST_GENERATION;
use metadata::{
    ClusterImage, ControllerEpoch, ModeRecord, Offset, Position, Record, StoreLocation, Uuid,
};

/// Identifies a metadata store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreName {
    /// A ZooKeeper chroot. The number is how many times the simulated operator has moved on to a
    /// new chroot.
    Chroot(usize),
    Quorum(Uuid),
}

/// The suffix that the operator appends to a ZooKeeper chroot that is already in use.
pub const NEW_CHROOT: &str = "-new";

/// The maximum number of characters with which an error message describes how two metadata stores
/// differ.
const DIFFERENCE_CHARS_MAX: usize = 300;

#[derive(Default)]
pub struct ActiveStoreTracker {
    stores: BTreeMap<StoreName, StoreContents>,
    /// The active metadata store and its generation (a counter of mode switches and recoveries).
    /// `None` until a store is opened.
    serving: Option<(StoreName, u32)>,
    /// Whether a fault has wiped, replaced or corrupted a metadata store. Until the operator has
    /// recovered it, stores may roll back or diverge.
    tampered: bool,
    /// The metadata store and controller epoch that were last active. Set only while a wiped or
    /// replaced store awaits recovery.
    used: Option<(StoreName, ControllerEpoch)>,
    /// The generation (a counter of mode switches and recoveries) that the last metadata recovery
    /// started. Metadata stores of earlier generations may still accept writes, which have no
    /// effect.
    recovered_generation: u32,
}

#[derive(Clone, Default)]
struct StoreContents {
    /// The controller epoch of the last metadata commit.
    epoch: ControllerEpoch,
    offset: Offset,
    image: ClusterImage,
}

/// What a metadata commit did, as far as mode switches are concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitKind {
    /// The checker has already seen this commit: a controller loaded it from the store before the
    /// committing controller got the response.
    Known,
    /// A metadata change in the active store.
    Change,
    /// A commit that copied metadata from the active store to an inactive one.
    Copy,
    /// A commit that made the next metadata store the active one.
    Succession,
    /// A change in the active metadata store while the checks are suspended, because a fault wiped
    /// or replaced a store. The change may be inconsistent with the previous metadata image.
    Unverified,
}

pub fn name_of(store: &StoreLocation) -> StoreName {
    match store {
        StoreLocation::Raft { group, .. } => StoreName::Quorum(*group),
        StoreLocation::ZooKeeper { connect } => {
            StoreName::Chroot(connect.matches(NEW_CHROOT).count())
        }
    }
}

impl ActiveStoreTracker {
    /// Records that a controller has opened a store. The first one opened is the initial active
    /// store.
    pub fn record_open(&mut self, store: StoreName) {
        self.serving.get_or_insert((store, FIRST_GENERATION));
    }

    pub fn is_tampered(&self) -> bool {
        self.tampered
    }

    /// With `true`, suspends the commit checks because a fault has wiped or replaced a metadata
    /// store. With `false`, resumes them from the active store's contents.
    pub fn set_tampered(&mut self, tampered: bool) {
        (self.tampered, self.used) = (tampered, None);
        let serving = self.serving.map(|(store, _)| store).filter(|_| !tampered);
        for (_, contents) in self.stores.iter_mut().filter(|(name, _)| Some(**name) != serving) {
            contents.offset = 0;
        }
    }

    pub fn recovered_generation(&self) -> u32 {
        self.recovered_generation
    }

    /// The position in the metadata log that [`ActiveStoreTracker::image`] reflects.
    pub fn position(&self) -> Position {
        let serving = self.serving.and_then(|(store, _)| self.stores.get(&store));
        serving.map(|it| Position { epoch: it.epoch, offset: it.offset }).unwrap_or_default()
    }

    /// The highest metadata offset seen in `store`, or 0 while a wiped or replaced store awaits
    /// recovery.
    pub fn offset(&self, store: StoreName) -> Offset {
        self.stores.get(&store).filter(|_| !self.tampered).map_or(0, |it| it.offset)
    }

    /// The image of the active store.
    pub fn image(&self) -> ClusterImage {
        let serving = self.serving.and_then(|(store, _)| self.stores.get(&store));
        serving.map(|it| it.image.clone()).unwrap_or_default()
    }

    /// Records that the controller that leads the metadata store `store` has loaded `image` from
    /// it.
    pub fn record_load(
        &mut self,
        store: StoreName,
        offset: Offset,
        image: &ClusterImage,
    ) -> Result<(), String> {
        if offset < self.offset(store) {
            return Ok(());
        }
        let contents = self.stores.entry(store).or_default();
        (contents.offset, contents.image) = (offset, image.clone());
        if self.tampered {
            return Ok(());
        }
        // Check whether this metadata store has become the active one. The commit that activated it
        // may have gone unobserved, if its response was lost.
        self.detect_and_check_takeover(store).map(drop)
    }

    /// Advances the checker's view of `store` to the active controller's `image`. After a store was
    /// wiped or replaced, that view can move backward when another controller loads older metadata.
    pub fn sync_to_image(&mut self, store: StoreName, offset: Offset, image: &ClusterImage) {
        let contents = self.stores.entry(store).or_default();
        if self.tampered && contents.offset < offset {
            (contents.offset, contents.image) = (offset, image.clone());
        }
    }

    /// Applies, checks and classifies a commit that `store` has accepted.
    pub fn record_commit(
        &mut self,
        store: StoreName,
        epoch: ControllerEpoch,
        offset: Offset,
        records: &[Record],
    ) -> Result<CommitKind, String> {
        if epoch.generation < self.recovered_generation {
            return Ok(CommitKind::Copy);
        }
        let contents = self.stores.entry(store).or_default();
        if offset <= contents.offset {
            return Ok(CommitKind::Known);
        }
        let stored = contents.image.mode.clone();
        (contents.epoch, contents.offset) = (epoch, offset);
        records.iter().for_each(|record| contents.image.apply(record));
        if self.tampered {
            return Ok(self.classify_commit_while_tampered(store, epoch, records));
        }
        let decides = stored.as_ref().is_none_or(|mode| name_of(&mode.serves) == store);
        if let Some(mode) = stored.filter(|mode| epoch.generation < mode.generation) {
            return Err(format!(
                "{} accepted a write in epoch {epoch}, although it was superseded by generation {}",
                describe(store),
                mode.generation
            ));
        }
        if self.detect_and_check_takeover(store)? {
            return Ok(CommitKind::Succession);
        }
        let Some((serving, generation)) = self.serving else { return Ok(CommitKind::Change) };
        if serving == store {
            return Ok(CommitKind::Change);
        }
        // Allow the previous metadata store to commit the `Mode` record that ends a mode switch:
        // the new store may become active before that commit's response arrives.
        let leaves = |record: &Record| matches!(record, Record::Mode(it) if it.generation > epoch.generation);
        if decides && epoch.generation < generation && !records.iter().any(leaves) {
            return Err(format!(
                "{} accepted a write in epoch {epoch}, although {} serves in generation {generation}",
                describe(store),
                describe(serving)
            ));
        }
        Ok(CommitKind::Copy)
    }

    /// Classifies a commit, and tracks which metadata store is active, while a wiped or replaced
    /// store awaits recovery. A store counts as active in any of these cases:
    /// - A metadata recovery created it.
    /// - It committed a broker's request.
    /// - A mode switch moved the metadata to it from the active store.
    fn classify_commit_while_tampered(
        &mut self,
        store: StoreName,
        epoch: ControllerEpoch,
        records: &[Record],
    ) -> CommitKind {
        let generation = epoch.generation;
        let image = &self.stores[&store].image;
        let mode = image.mode.as_deref();
        let serves = mode.map_or(generation == FIRST_GENERATION, |it| name_of(&it.serves) == store);
        // Detect a store created by a metadata recovery: it has a later generation, but no mode
        // switch time (`left_at_ms`).
        let is_recovered =
            generation > FIRST_GENERATION && mode.is_some_and(|it| it.left_at_ms == 0);
        let is_used = self.used == Some((store, epoch))
            || records.iter().any(|record| match record {
                Record::Broker(broker) => !broker.fenced,
                other => matches!(other, Record::Topic(_) | Record::TopicRemoved(_)),
            });
        let left = self.used.and_then(|(used, _)| self.stores[&used].image.mode.as_deref());
        let is_successor = left.is_some_and(|it| {
            name_of(it.next.as_ref().unwrap_or(&it.serves)) == store && it.generation <= generation
        });
        if !serves || !(is_recovered || is_used || is_successor) {
            return CommitKind::Copy;
        }
        if is_recovered {
            self.recovered_generation = generation;
        }
        self.used = Some((store, epoch));
        self.serving = Some((store, generation));
        CommitKind::Unverified
    }

    /// Returns whether `store` has just become the active metadata store. Returns an error if it
    /// then lacks changes that the previous store accepted.
    fn detect_and_check_takeover(&mut self, store: StoreName) -> Result<bool, String> {
        let (Some((left, generation)), Some(next)) = (self.serving, self.stores.get(&store)) else {
            return Ok(false);
        };
        let begins =
            |mode: &ModeRecord| mode.generation > generation && name_of(&mode.serves) == store;
        let Some(mode) = next.image.mode.clone().filter(|mode| begins(mode)) else {
            return Ok(false);
        };
        self.serving = Some((store, mode.generation));
        let before = self.stores.get(&left).cloned().unwrap_or_default().image;
        if before.fingerprint == next.image.fingerprint {
            return Ok(true);
        }
        let same = |record: &Record| !matches!(record, Record::Mode(_) | Record::Copied(_));
        let lacks: Vec<Record> = next.image.delta(&before).into_iter().filter(same).collect();
        if lacks.is_empty() {
            // The new metadata store lacks nothing. Extra changes in it are allowed, because they
            // come from commits whose response was lost.
            return Ok(true);
        }
        let lacks: String = format!("{lacks:?}").chars().take(DIFFERENCE_CHARS_MAX).collect();
        Err(format!(
            "{} serves in generation {} without changes that {} accepted: {lacks}",
            describe(store),
            mode.generation,
            describe(left)
        ))
    }
}

fn describe(store: StoreName) -> String {
    match store {
        StoreName::Chroot(number) => format!("chroot {number} of the ensemble"),
        StoreName::Quorum(group) if group.is_nil() => "the first quorum".to_owned(),
        StoreName::Quorum(group) => format!("quorum {group}"),
    }
}
