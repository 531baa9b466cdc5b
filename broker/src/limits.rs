//! Fixed limits on resources that grow with clients, the metadata or the number of logs. They are
//! not Kafka settings. A limit that only one file uses is defined in that file.

use std::time::Duration;

use util::procinfo;

/// The limit on in-flight requests per connection. At the limit, the connection is not read.
pub const REQUESTS_PER_CONNECTION: usize = 64;

/// The limit on buffered response bytes per connection. At the limit, no further responses are
/// produced until the client reads.
pub const UNSENT_BYTES_PER_CONNECTION: usize = 64 << 20;

/// The limit on a connection's buffered response bytes, and on the size of a fetch response, while
/// `janus.queued.max.response.bytes` is exceeded.
pub const RESPONSE_BYTES_UNDER_PRESSURE: usize = 1 << 20;

/// Requests above this size share one half of `queued.max.request.bytes`, and smaller ones share
/// the other half.
pub const LARGE_REQUEST_BYTES: usize = 2 << 20;

/// A request with at most this many array elements is served even under memory pressure.
pub const ORDINARY_REQUEST_ELEMENTS: usize = 10_000;

/// The limit on partitions in the fetch sessions of all clients, and that in their share sessions.
pub const SESSION_PARTITIONS: usize = 250_000;

/// A client's fetch session is closed if more than this many partitions fail in one fetch. Without
/// this limit, a client could fill its session with any number of unauthorized or nonexistent
/// partitions.
pub const SESSION_FAILED_PARTITIONS: usize = 32;

/// The minimum number of bytes that a partly received request must deliver per
/// [`SLOW_REQUEST_TIME`]. Enforced only while other requests wait for the memory that it holds.
pub const SLOW_REQUEST_BYTES: usize = 1 << 20;
pub const SLOW_REQUEST_TIME: Duration = Duration::from_secs(3);

/// The read size of an idle connection. It grows while data keeps arriving.
pub const READ_BYTES_MIN: usize = 4 << 10;
pub const READ_BYTES_MAX: usize = 256 << 10;

/// How many rounds of reads and writes a connection runs before it yields its thread.
pub const ROUNDS_BEFORE_YIELD: usize = 8;

/// A request above this size gets its own buffer, so that caching its records does not keep the
/// shared read buffer alive.
pub const SHARED_FRAME_BYTES: usize = 16 << 10;

/// The limit on connections per listener that have not authenticated yet.
pub const PENDING_HANDSHAKES: usize = 1_024;

/// The largest frame during a login. It fits the largest OAuth token and its headers.
pub const LOGIN_FRAME_BYTES: usize = 68 << 10;

/// The limit on buffers in one vectored write.
pub const WRITE_SLICES: usize = 64;

/// The capacity of the queue of partitions that need an ISR check. On overflow, all are checked.
pub const ISR_QUEUE: usize = 4_096;

/// The capacity of a fetcher's queue. Each item is the partition changes of one metadata update.
pub const FETCHER_QUEUE: usize = 64;

/// The capacity of the request queue of the coordinator for one internal topic partition.
pub const COORDINATOR_QUEUE: usize = 1_024;

/// How many coordinator partitions may replay their logs concurrently.
pub const COORDINATOR_LOADS: usize = 2;

/// The limits on partitions and groups that have their own series in /metrics.
pub const MEASURED_PARTITIONS: usize = 10_000;
pub const MEASURED_GROUPS: usize = 1_000;

/// The largest batch that a coordinator compresses.
pub const DECOMPRESSED_BYTES: usize = 64 << 20;

/// How the process's open file limit is divided between log files and accepted connections. The
/// remainder is for outgoing connections and for files that are open only briefly.
#[derive(Clone, Copy, Debug)]
pub struct FileDescriptorBudget {
    /// The file descriptors that are reserved for segment and index files.
    pub segment_files: usize,
    /// The most file descriptors that segment and index files may borrow from `connections`.
    spare_files_max: usize,
    /// The file descriptors for accepted connections, across all listeners.
    pub connections: usize,
}

impl FileDescriptorBudget {
    pub fn of_process() -> Self {
        let limit = procinfo::open_file_limit().unwrap_or(usize::MAX);
        let segment_files = (limit / 4).min(4_000);
        let reserved = (limit / 8).clamp(64, 1_024);
        let connections = limit.saturating_sub(segment_files + reserved).max(16);
        Self { segment_files, spare_files_max: limit / 2 - segment_files, connections }
    }

    /// The additional descriptors for segment and index files while this many connections are open.
    pub fn spare_files(&self, connections: usize) -> usize {
        self.spare_files_max.min(self.connections.saturating_sub(connections))
    }
}
