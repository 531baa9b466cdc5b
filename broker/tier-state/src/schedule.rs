//! What the leader of a tiered partition does next. It decides without reading the bucket, so an idle
//! partition costs no request.
//!
//! Once a partition has a tier, retention works only by raising the tier's start, also for records
//! that were never uploaded. So all replicas have the same log start offset.

use metadata::{ManifestSummary, Tier};

/// The settings that decide what is due. A negative limit means that there is none.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    pub uploads: bool,
    pub retention_ms: i64,
    pub retention_bytes: i64,
    pub object_bytes: u64,
    pub upload_interval_ms: u64,
}

/// The leader's log, relative to the tiered end.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaderLog {
    pub start_offset: i64,
    /// The records below it may be uploaded: they are stable, and old enough.
    pub upload_limit: i64,
    /// The size of the batches from the tiered end to `upload_limit`.
    pub pending_bytes: u64,
    /// The size of all batches from the tiered end on.
    pub untiered_bytes: u64,
    /// Local retention would delete the segments below it, if they were tiered.
    pub released_offset: i64,
    /// The topic's retention deletes the segments below it.
    pub expired_offset: i64,
    /// The leader epoch of the last unclean election, or -1.
    pub unclean_epoch: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Wait,
    /// Commit an empty manifest.
    Create,
    /// Commit a manifest without the deleted and the expired offsets, and with new objects.
    Update(Option<Upload>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Upload {
    /// Leave the rest for a later object.
    FullObjects,
    All,
}

/// Applies retention to the objects of a tier, oldest first.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    policy: Policy,
    now_ms: i64,
    total_bytes: u64,
}

impl Expiry {
    /// A record that is both tiered and local counts once (KAFKA-20732).
    pub fn new(policy: &Policy, tiered_bytes: u64, log: &LeaderLog, now_ms: i64) -> Self {
        Self {
            policy: *policy,
            now_ms,
            total_bytes: tiered_bytes.saturating_add(log.untiered_bytes),
        }
    }

    /// Whether the next object is to be deleted.
    pub fn deletes(&mut self, newest_ms: i64, size_bytes: u64) -> bool {
        let Policy { retention_ms, retention_bytes, .. } = self.policy;
        self.total_bytes = self.total_bytes.saturating_sub(size_bytes);
        retention_ms >= 0 && self.now_ms.saturating_sub(newest_ms) > retention_ms
            || u64::try_from(retention_bytes).is_ok_and(|limit| self.total_bytes >= limit)
    }
}

/// `tier` is verified. `now_ms` is the leader's clock, and `trusted_ms` the time that may delete.
pub fn next(
    tier: Option<&Tier>,
    log: &LeaderLog,
    policy: &Policy,
    now_ms: i64,
    trusted_ms: i64,
) -> Action {
    let Some((tier, manifest)) = tier.and_then(|it| Some((it, it.manifest.as_ref()?))) else {
        return if policy.uploads { Action::Create } else { Action::Wait };
    };
    let upload = due_upload(tier, manifest, log, policy, now_ms);
    let has_expired = match manifest.oldest {
        Some(it) => Expiry::new(policy, manifest.size_bytes, log, trusted_ms)
            .deletes(it.newest_ms, it.size_bytes),
        None => log.expired_offset > tier.end_offset,
    };
    let is_outdated = manifest.start_offset < tier.start_offset
        || log.start_offset > tier.end_offset
        // A later manifest outranks those that the previous leader has left uncommitted.
        || manifest.id.leader_epoch < log.unclean_epoch;
    if upload.is_some() || has_expired || is_outdated {
        Action::Update(upload)
    } else {
        Action::Wait
    }
}

fn due_upload(
    tier: &Tier,
    manifest: &ManifestSummary,
    log: &LeaderLog,
    policy: &Policy,
    now_ms: i64,
) -> Option<Upload> {
    if !policy.uploads || log.upload_limit <= tier.end_offset.max(log.start_offset) {
        None
    } else if log.released_offset > tier.end_offset
        || now_ms.abs_diff(manifest.uploaded_ms) >= policy.upload_interval_ms
    {
        Some(Upload::All)
    } else {
        (log.pending_bytes >= policy.object_bytes).then_some(Upload::FullObjects)
    }
}
