//! Bounds of what others can make grow in a broker: clients, the metadata, the number of logs. They are no
//! settings of Kafka. A bound that one file alone has to know stands in that file.

use std::time::Duration;

/// Requests of one connection that are being answered. Beyond it the connection is not read.
pub const REQUESTS_PER_CONNECTION: usize = 64;

/// Answers waiting in memory for a slow reader, in bytes. Beyond it nothing more is answered.
pub const UNSENT_BYTES_PER_CONNECTION: usize = 64 << 20;

/// What a connection may leave unread, and the size of a fetch, beyond `janus.queued.max.response.bytes`.
pub const ANSWER_BYTES_CROWDED: usize = 1 << 20;

/// Requests that are larger share half of `queued.max.request.bytes`, all others the other half.
pub const LARGE_REQUEST_BYTES: usize = 2 << 20;

/// While others wait for memory, a request that has some must bring so many bytes in so much time, or
/// its end.
pub const SLOW_REQUEST_BYTES: usize = 1 << 20;
pub const SLOW_REQUEST_TIME: Duration = Duration::from_secs(3);

/// What a connection reads at once when it is idle; it grows while data keeps coming.
pub const READ_BYTES_MIN: usize = 4 << 10;
pub const READ_BYTES_MAX: usize = 256 << 10;

/// Reads and writes of one connection before another one has its turn on this thread.
pub const ROUNDS_PER_TURN: usize = 8;

/// A larger frame gets a buffer of its own, so that records kept in memory pin nothing else.
pub const SHARED_FRAME_BYTES: usize = 16 << 10;

/// Connections of one listener that have not authenticated yet.
pub const PENDING_HANDSHAKES: usize = 1_024;

/// A frame during a login: the largest OAuth token and its headers.
pub const LOGIN_FRAME_BYTES: usize = 68 << 10;

/// Buffers handed to the kernel in one write.
pub const WRITE_SLICES: usize = 64;

/// Partitions waiting for the ISR task; where more have something for it, it looks at all.
pub const ISR_QUEUE: usize = 4_096;

/// Lists of partition changes waiting for one fetcher. Each comes from one update of the metadata.
pub const FETCHER_QUEUE: usize = 64;

/// Requests waiting for one coordinator shard.
pub const COORDINATOR_QUEUE: usize = 1_024;

/// Coordinator shards that replay their logs at a time.
pub const COORDINATOR_LOADS: usize = 2;

/// Partitions and groups that have series of their own in /metrics.
pub const MEASURED_PARTITIONS: usize = 10_000;
pub const MEASURED_GROUPS: usize = 1_000;

/// Memory that a decompressed batch may take when the broker has to look inside.
pub const DECOMPRESSED_BYTES: usize = 64 << 20;

/// How the open file limit is divided. The remainder is for outgoing connections and for files that
/// are open only briefly.
#[derive(Clone, Copy, Debug)]
pub struct Descriptors {
    /// Segment and index files that stay open.
    pub segment_files: usize,
    /// Accepted connections of all listeners.
    pub connections: usize,
}

impl Descriptors {
    pub fn of_process() -> Self {
        let limit = procinfo::open_file_limit().unwrap_or(usize::MAX);
        let segment_files = (limit / 4).min(4_000);
        let reserved = (limit / 8).clamp(64, 1_024);
        Self { segment_files, connections: limit.saturating_sub(segment_files + reserved).max(16) }
    }
}
