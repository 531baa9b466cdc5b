//! Verifies at full rate that each partition returns every produced record exactly once and in
//! order.

use super::payload::ValueHeader;

/// Tracks the records consumed from each partition.
#[derive(Debug)]
pub(crate) struct SequenceChecker {
    run: u64,
    /// The next sequence number of each partition.
    next: Vec<u64>,
    received: u64,
    skipped: u64,
    stepped_back: u64,
    foreign: u64,
    /// A description of the first sequence error.
    example: Option<String>,
}

impl SequenceChecker {
    pub(crate) fn new(run: u64, partitions: i32) -> Self {
        Self {
            run,
            next: vec![0; partitions as usize],
            received: 0,
            skipped: 0,
            stepped_back: 0,
            foreign: 0,
            example: None,
        }
    }

    /// Checks the sequence number of the next record from `partition`. Returns the record's header,
    /// or `None` if the current workload did not produce it.
    pub(crate) fn check_and_count_record(
        &mut self,
        partition: i32,
        value: &[u8],
    ) -> Option<ValueHeader> {
        let header = ValueHeader::read(value).filter(|header| header.run == self.run);
        let next = self.next.get_mut(partition as usize);
        let (Some(header), Some(next)) = (header, next) else {
            self.foreign += 1;
            return None;
        };
        self.received += 1;
        if header.sequence != *next {
            if header.sequence > *next {
                self.skipped += header.sequence - *next;
            } else {
                self.stepped_back += 1;
            }
            self.example.get_or_insert_with(|| {
                format!(
                    "partition {partition} returned sequence {}, expected {next}",
                    header.sequence
                )
            });
        }
        *next = (*next).max(header.sequence + 1);
        Some(header)
    }

    /// The number of records received from the current workload, including duplicates.
    pub(crate) fn received(&self) -> u64 {
        self.received
    }

    /// Describes any lost, duplicated or reordered records, given the number that were
    /// acknowledged.
    pub(crate) fn describe_violations(&self, acknowledged: u64) -> Option<String> {
        let missing = acknowledged.saturating_sub(self.received);
        let wrong = [
            (missing, "missing"),
            (self.skipped, "skipped"),
            (self.stepped_back, "duplicated or reordered"),
            (self.foreign, "unrecognized"),
        ];
        let wrong = wrong.iter().filter(|(count, _)| *count > 0);
        let wrong: Vec<String> = wrong.map(|(count, what)| format!("{count} {what}")).collect();
        let example = self.example.iter().map(|example| format!(" ({example})"));
        (!wrong.is_empty()).then(|| {
            format!(
                "{acknowledged} acknowledged, {}{}",
                wrong.join(", "),
                example.collect::<String>()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::payload::ValueGenerator;
    use super::*;

    fn violations_after(records: &[(i32, u64)]) -> Option<String> {
        let mut guard = SequenceChecker::new(1, 2);
        for (partition, sequence) in records {
            let header = ValueHeader { run: 1, sequence: *sequence, intended_us: 5 };
            let taken =
                guard.check_and_count_record(*partition, ValueGenerator::new(32).value(0, header));
            assert_eq!(taken, Some(header));
        }
        guard.describe_violations(3)
    }

    #[test]
    fn sequences_are_tracked_per_partition() {
        assert_eq!(violations_after(&[(0, 0), (1, 0), (0, 1)]), None);
    }

    #[test]
    fn lost_duplicated_and_reordered_records_are_detected() {
        assert_eq!(violations_after(&[(0, 0), (0, 1)]).unwrap(), "3 acknowledged, 1 missing");
        let gap = violations_after(&[(0, 0), (0, 2), (1, 0)]).unwrap();
        assert_eq!(gap, "3 acknowledged, 1 skipped (partition 0 returned sequence 2, expected 1)");
        let again = violations_after(&[(0, 0), (0, 0), (0, 1)]).unwrap();
        assert!(again.contains("1 duplicated or reordered"), "{again}");
        let swapped = violations_after(&[(0, 1), (0, 0), (0, 2)]).unwrap();
        assert!(swapped.contains("1 skipped, 1 duplicated or reordered"), "{swapped}");
    }

    #[test]
    fn records_of_another_run_are_reported_as_unrecognized() {
        let mut guard = SequenceChecker::new(1, 1);
        let other = ValueHeader { run: 2, sequence: 0, intended_us: 0 };
        assert_eq!(guard.check_and_count_record(0, ValueGenerator::new(32).value(0, other)), None);
        assert_eq!(guard.check_and_count_record(0, b"short"), None);
        assert_eq!(guard.describe_violations(0).unwrap(), "0 acknowledged, 2 unrecognized");
    }
}
