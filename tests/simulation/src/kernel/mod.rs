//! The simulated kernel: clock, randomness, TCP and disks for the processes of a simulated cluster.
//!
//! The `system_calls` module redirects the C library's functions to this kernel. Nothing here
//! blocks, and everything depends only on the seed and on the calls that processes make. A
//! simulation run is therefore deterministic, down to each packet.
//!
//! Inside `system_calls::try_with_kernel`, system calls go to the real kernel, so this code can use
//! files normally.

mod delays;
mod disk;
mod names;
mod network;
mod object_store;
mod random;
mod scheduler;
mod sectors;
mod sockets;
mod source_limits;
#[cfg(test)]
mod tests;
mod volumes;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::task::Waker;

use libc::c_int;
pub use rustix::io::Errno;

pub use self::delays::ConnectionDelay;
use self::disk::Disk;
pub use self::disk::DiskFaults;
pub use self::names::DirectoryEntry;
pub use self::network::LinkFault;
use self::network::Network;
pub use self::object_store::{BucketFault, BucketWrite, ObjectStore};
pub use self::random::Random;
use self::sockets::Sockets;
pub use self::source_limits::SourceLimit;
pub use self::volumes::{DiskActivity, PowerCutTrigger, WORKING_DIRECTORY, used_bytes};

/// Nanoseconds of the simulated monotonic clock.
pub type Time = u64;
pub type NodeId = usize;

pub const MILLISECOND: Time = 1_000_000;
pub const SECOND: Time = 1_000 * MILLISECOND;
/// The monotonic clock starts well above zero, because programs subtract durations from it.
const START: Time = 1_000_000 * SECOND;
/// The wall clock time at which the simulation starts: 2026-01-01.
pub const WALL_AT_START: Time = 1_767_225_600 * SECOND;
const CLOCK_READS_PER_TURN: u64 = 100_000;

pub struct Kernel {
    pub now: Time,
    pub random: Random,
    /// The node whose process is running, or ran most recently.
    pub current: NodeId,
    pub running: ExecutionContext,
    pub nodes: Vec<Node>,
    pub network: Network,
    pub disk: Disk,
    pub bucket: ObjectStore,
    /// A hash of all events, equal for two identical executions.
    pub trace: u64,
    /// The number of packets delivered.
    pub delivered: u64,
    sockets: Sockets,
    /// Maps each eventfd descriptor to the node whose async runtime it wakes.
    alarms: BTreeMap<c_int, NodeId>,
    /// How many times the running process has read the clock since it was scheduled.
    clock_reads: u64,
    counter: u64,
}

/// The kind of code that is currently running, which determines how its system calls are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExecutionContext {
    /// The test harness is running, not a simulated process. Its file operations are durable and
    /// never fail.
    History,
    Process,
    /// A killed process is being dropped. Its destructors must not change its disk.
    Remains,
}

/// A machine with one process.
#[derive(Default)]
pub struct Node {
    pub alive: bool,
    pub frozen: bool,
    /// Whether the machine is powered off. It then sends nothing, not even a TCP reset.
    pub off: bool,
    pub power_losses: u64,
    /// Whether the broker's log recovery makes no progress.
    pub is_recovery_stalled: bool,
    /// The skew of the node's wall clock, in nanoseconds.
    pub wall_ahead: i64,
    /// Wakes the runtime's main future, which returns control from this process to the scheduler.
    pub scheduler: Option<Waker>,
    /// Set when the process blocks, so that the scheduler runs another one.
    pub idle: bool,
    pub runnable: bool,
    /// When the process's `epoll_wait` times out.
    wake_at: Option<Time>,
    /// The time until which the process is blocked on slow disk I/O.
    busy_until: Time,
    /// The (token, flags) events that the process's next `epoll_wait` returns.
    events: Vec<(u64, u32)>,
}

impl Kernel {
    pub fn new(seed: u64, nodes: usize) -> Self {
        Self {
            now: START,
            random: Random::new(seed),
            current: 0,
            running: ExecutionContext::History,
            nodes: (0..nodes).map(|_| Node::default()).collect(),
            network: Network::default(),
            disk: Disk::new(nodes),
            bucket: ObjectStore::default(),
            trace: 0xcbf2_9ce4_8422_2325,
            delivered: 0,
            sockets: Sockets::default(),
            alarms: BTreeMap::new(),
            clock_reads: 0,
            counter: 0,
        }
    }

    /// The monotonic clock. It does not advance while a process runs, so that logging cannot change
    /// an execution. A slow disk advances only the clock of the process that waits for it.
    pub fn monotonic(&self) -> Time {
        match self.running {
            ExecutionContext::Process => self.now.max(self.nodes[self.current].busy_until),
            ExecutionContext::History | ExecutionContext::Remains => self.now,
        }
    }

    /// The time since the start of the simulation.
    pub fn elapsed(&self) -> Time {
        self.monotonic() - START
    }

    /// The wall clock of the current node, since 1970.
    pub fn wall_clock(&self) -> Time {
        (self.elapsed() + WALL_AT_START).wrapping_add_signed(self.nodes[self.current].wall_ahead)
    }

    /// Counts a clock read. Once a process has read the clock many times without yielding, each
    /// further read advances time slightly, so that a busy-wait loop terminates.
    pub fn count_clock_read(&mut self) {
        self.clock_reads += 1;
        if self.clock_reads > CLOCK_READS_PER_TURN {
            self.now += 1_000;
        }
    }

    /// Resets a node's state for a new process.
    pub fn begin_process(&mut self, node: NodeId) {
        self.alarms.retain(|_, owner| *owner != node);
        let Node { wall_ahead, power_losses, .. } = self.nodes[node];
        self.nodes[node] =
            Node { alive: true, runnable: true, wall_ahead, power_losses, ..Node::default() };
        self.current = node;
    }

    /// Frees the deleted files that were kept so that a power failure could restore them. Called at
    /// the end of a simulation run.
    pub fn free_removed_files(&mut self) {
        self.disk.names.clear();
    }

    fn add_to_trace_hash(&mut self, values: &[u64]) {
        for value in values {
            self.trace = (self.trace ^ value).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23);
        }
    }

    fn next_id(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }
}

/// A node's IP address, starting at 127.0.1.1. Loopback addresses keep traffic on the host if a
/// call ever reaches the real kernel.
pub fn address_of(node: NodeId) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 1, node as u8 + 1)
}

fn node_at(address: Ipv4Addr) -> Option<NodeId> {
    let [first, _, third, last] = address.octets();
    (first == 127 && third == 1 && last > 0).then(|| usize::from(last) - 1)
}
