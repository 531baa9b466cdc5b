//! Cluster metadata in a raft quorum of controllers: `MetadataStore` on openraft and RocksDB.
//!
//! The diagram shows which modules each of the controller's calls (left) passes through.
//!
//! ```text
//!   controller                    this crate                               disk, peers
//!  ------------   ------------------------------------------------------   -------------
//!   commit ---->  store --> openraft --> log --------> database --> rocks > RocksDB (WAL)
//!   load   <----  store <-- machine <----'  \--------> peer  ----- gRPC -> service (peers)
//!                             '--> snapshot ------------------------------> snapshot-N
//!   leadership <- leadership <- openraft's metrics
//! ```
//!
//! Begin with `store`. Storage of the log and its snapshots: `types`, `format`, `machine`, `log`,
//! `database`, `storage`, `snapshot`. Communication between controllers: `messages`, `wire`,
//! `connections`, `peer`, `sender`, `service`, `groups`. Elections and membership changes:
//! `bootstrap`, `lease`, `voting`, `failover`, `leadership`, `catch_up`, `quorum`, `precondition`,
//! `joint_consensus`. All of it runs on a dedicated thread (`thread`). `checkpoint` and `wal`
//! detect a log that has lost synced writes. `addresses` and `routes` track voters whose address
//! changes.
//!
//! This crate contains no controller logic. It applies the records that it is given, unchanged.
//!
//! | Path in the controller's directory | Contents |
//! |---|---|
//! | `metadata/log/` | RocksDB: entries, vote and voter identity |
//! | `metadata/snapshot-N` | The image at log index N |
//! | `metadata.checkpoint` | How far the log was synced |
//!
//! A quorum that a mode switch or a recovery has created uses `metadata-ID`, with its group id. At
//! startup, a corrupt or missing snapshot is replaced by a replay if the log has all entries. Any
//! other loss, except for a torn last write, makes the controller exit rather than vote.
//!
//! openraft checks its assumptions only in debug builds. These depend on disks and peers:
//!
//! | Assumption | How it is met |
//! |---|---|
//! | A follower loses no acknowledged entry | Turned off with `allow_log_reversion` |
//! | A leader contradicts no committed entry | `divergence` rejects the request |
//! | A candidate's term is above its last entry's | The vote and the log share one database |
//! | Responses acknowledge what was sent, in order | One stream, which names both voters |
//! | Flushes complete in order, without holes | One writer, and a scan at startup |
//! | The clock never goes back | It is the monotonic clock |

mod addresses;
mod bootstrap;
mod catch_up;
mod checkpoint;
mod config;
mod connections;
mod database;
mod divergence;
mod failover;
mod format;
mod groups;
mod joint_consensus;
mod leadership;
mod lease;
mod log;
mod machine;
pub mod memory;
mod messages;
mod peer;
mod precondition;
mod quorum;
mod recording;
mod rocks;
mod routes;
mod sender;
mod service;
mod snapshot;
mod storage;
mod store;
mod thread;
mod types;
mod voting;
mod wal;
mod warning_limiter;
mod wire;

pub use config::{ConfiguredAddresses, OpenError, RaftConfig, Voter};
pub use groups::Groups;
pub use quorum::{QuorumError, QuorumMember, QuorumView};
pub use storage::{BlockingWorkMode, Storage};
pub use store::RaftStore;
