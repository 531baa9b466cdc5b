//! Tracks which log directory holds each replica, and chooses the directory for new replicas.
//! Directories are identified by their index.

use std::collections::{BTreeSet, HashMap};

use kafka::PartitionId;

pub(super) struct LogDirPlacement {
    placed: HashMap<PartitionId, usize>,
    /// The number of replicas in each directory.
    counts: Vec<usize>,
    /// The directories in `cordoned.log.dirs`.
    cordoned: BTreeSet<usize>,
    /// The failed directories whose logs have been closed.
    retired: BTreeSet<usize>,
}

impl LogDirPlacement {
    pub(super) fn new(directories: usize) -> Self {
        let (placed, cordoned, retired) = Default::default();
        Self { placed, counts: vec![0; directories], cordoned, retired }
    }

    pub(super) fn directory_of(&self, key: PartitionId) -> Option<usize> {
        self.placed.get(&key).copied()
    }

    pub(super) fn keys_in(&self, directory: usize) -> Vec<PartitionId> {
        self.placed.iter().filter(|(_, at)| **at == directory).map(|(key, _)| *key).collect()
    }

    /// Assigns a replica to a log directory, and returns its previous one.
    pub(super) fn insert(&mut self, key: PartitionId, directory: usize) -> Option<usize> {
        let before = self.remove(key);
        self.placed.insert(key, directory);
        self.counts[directory] += 1;
        before
    }

    pub(super) fn remove(&mut self, key: PartitionId) -> Option<usize> {
        self.placed.remove(&key).inspect(|at| self.counts[*at] -= 1)
    }

    pub(super) fn set_cordoned(&mut self, directories: BTreeSet<usize>) {
        self.cordoned = directories;
    }

    pub(super) fn is_cordoned(&self, directory: usize) -> bool {
        self.cordoned.contains(&directory)
    }

    pub(super) fn retire(&mut self, directory: usize) {
        self.retired.insert(directory);
    }

    /// The log directories, except failed ones whose logs have been closed.
    pub(super) fn unretired_directories(&self) -> Vec<usize> {
        (0..self.counts.len()).filter(|at| !self.retired.contains(at)).collect()
    }

    /// The directory for a new replica: the one with the fewest replicas. A cordoned directory is
    /// used only if all others are full.
    pub(super) fn choose(&self, has_space: impl Fn(usize) -> bool) -> usize {
        self.unretired_directories()
            .into_iter()
            .min_by_key(|at| (!has_space(*at), self.is_cordoned(*at), self.counts[*at]))
            .expect("there is at least one directory")
    }

    /// The directories into which a lost log may be re-replicated, those with the fewest replicas
    /// first. Cordoned directories are included only if there are no others.
    pub(super) fn re_replication_candidates(&self) -> Vec<usize> {
        let mut candidates = self.unretired_directories();
        if candidates.iter().any(|at| !self.is_cordoned(*at)) {
            candidates.retain(|at| !self.is_cordoned(*at));
        }
        candidates.sort_by_key(|at| self.counts[*at]);
        candidates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(partition: i32) -> PartitionId {
        (metadata::Uuid::nil(), partition)
    }

    /// A test placement in which directory 0 has two replicas, directory 1 has one and 2 has none.
    fn uneven_placement() -> LogDirPlacement {
        let mut placement = LogDirPlacement::new(3);
        for (partition, directory) in [(0, 0), (1, 0), (2, 1)] {
            assert_eq!(placement.insert(key(partition), directory), None);
        }
        placement
    }

    #[test]
    fn a_new_replica_avoids_full_directories_before_cordoned_ones() {
        let cases: [(&[usize], &[usize], usize); 6] = [
            (&[], &[], 2),
            (&[2], &[], 1),
            (&[], &[2], 1),
            (&[1], &[2], 0),
            (&[0, 2], &[1], 1),
            (&[0, 1, 2], &[2], 1),
        ];
        for (full, cordoned, expected) in cases {
            let mut placement = uneven_placement();
            placement.set_cordoned(cordoned.iter().copied().collect());
            let chosen = placement.choose(|at| !full.contains(&at));
            assert_eq!(chosen, expected, "full {full:?}, cordoned {cordoned:?}");
        }
    }

    #[test]
    fn a_copy_goes_to_a_cordoned_directory_only_if_all_are_cordoned() {
        let mut placement = uneven_placement();
        placement.set_cordoned([2].into());
        assert_eq!(placement.re_replication_candidates(), [1, 0]);
        placement.set_cordoned([0, 1, 2].into());
        assert_eq!(placement.re_replication_candidates(), [2, 1, 0]);
    }

    #[test]
    fn moves_and_removals_change_the_counts() {
        let mut placement = uneven_placement();
        assert_eq!(placement.insert(key(0), 2), Some(0));
        assert_eq!((placement.remove(key(1)), placement.remove(key(1))), (Some(0), None));
        assert_eq!(placement.choose(|_| true), 0);
        assert_eq!((placement.keys_in(2), placement.directory_of(key(2))), (vec![key(0)], Some(1)));
    }
}
