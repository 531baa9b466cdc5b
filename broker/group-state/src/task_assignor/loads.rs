//! The number of tasks of each member, indexed to find the least loaded one in logarithmic time.

use std::collections::BTreeSet;

pub(super) struct Loads {
    /// For each member, its number of tasks.
    loads: Vec<usize>,
    /// For each member, its process.
    processes: Vec<usize>,
    /// For each process, its members as pairs of load and member.
    threads: Vec<BTreeSet<(usize, usize)>>,
    /// The first pair of each process.
    lightest: BTreeSet<(usize, usize)>,
}

impl Loads {
    /// `processes` holds each member's process. The processes are numbered without gaps.
    pub(super) fn new(processes: Vec<usize>) -> Self {
        let mut threads = vec![BTreeSet::new(); processes.iter().max().map_or(0, |last| last + 1)];
        for (member, process) in processes.iter().enumerate() {
            threads[*process].insert((0, member));
        }
        let lightest = threads.iter().filter_map(|it| it.first().copied()).collect();
        Self { loads: vec![0; processes.len()], processes, threads, lightest }
    }

    pub(super) fn member_count(&self) -> usize {
        self.loads.len()
    }

    pub(super) fn process_count(&self) -> usize {
        self.threads.len()
    }

    pub(super) fn of(&self, member: usize) -> usize {
        self.loads[member]
    }

    pub(super) fn share_process(&self, member: usize, other: usize) -> bool {
        self.processes[member] == self.processes[other]
    }

    pub(super) fn increment(&mut self, member: usize) {
        self.set(member, self.loads[member] + 1);
    }

    pub(super) fn decrement(&mut self, member: usize) {
        self.set(member, self.loads[member] - 1);
    }

    /// The least loaded member in the process of `member`.
    pub(super) fn lightest_sibling(&self, member: usize) -> usize {
        self.lightest_in(self.processes[member]).1
    }

    /// The least loaded member of each process, from the lowest load to the highest.
    pub(super) fn lightest_per_process(&self) -> impl Iterator<Item = usize> {
        self.lightest.iter().map(|(_, member)| *member)
    }

    fn lightest_in(&self, process: usize) -> (usize, usize) {
        *self.threads[process].first().expect("a process has a member")
    }

    fn set(&mut self, member: usize, load: usize) {
        let process = self.processes[member];
        self.lightest.remove(&self.lightest_in(process));
        self.threads[process].remove(&(self.loads[member], member));
        self.threads[process].insert((load, member));
        self.lightest.insert(self.lightest_in(process));
        self.loads[member] = load;
    }
}
