//! The current network address of each quorum member. The `addresses` module updates this table.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;
use util::locks;

use crate::types::NodeKey;

/// The maximum length of an announced address: the longest DNS name with a port.
const ENDPOINT_BYTES_MAX: usize = 260;

/// The current route to each quorum member.
#[derive(Default)]
pub(crate) struct Routes(Mutex<BTreeMap<NodeKey, Route>>);

#[derive(Default)]
struct Route {
    address: Option<String>,
    /// The address that the member advertises, which may be unreachable from here.
    announced: Option<String>,
    failing_since: Option<Instant>,
}

impl Routes {
    pub(crate) fn get(&self, key: NodeKey) -> Option<String> {
        self.lock().get(&key)?.address.clone()
    }

    pub(crate) fn set(&self, key: NodeKey, address: &str) {
        self.lock().entry(key).or_default().address = Some(address.into());
    }

    /// Falls back to the member's address in the raft membership (`stored`) if the address in use
    /// is not among the `candidates`.
    pub(crate) fn reset_unless_candidate(&self, key: NodeKey, candidates: &[String], stored: &str) {
        if self.get(key).is_none_or(|it| !candidates.contains(&it)) {
            self.set(key, stored);
        }
    }

    pub(crate) fn retain(&self, is_member: impl Fn(&NodeKey) -> bool) {
        self.lock().retain(|key, _| is_member(key));
    }

    pub(crate) fn announced_address(&self, key: NodeKey) -> Option<String> {
        self.lock().get(&key)?.announced.clone()
    }

    /// Records the address that a member announced. Ignores invalid addresses and non-members.
    pub(crate) fn record_announcement(&self, key: NodeKey, endpoint: String) {
        if endpoint.len() <= ENDPOINT_BYTES_MAX
            && config::parse_host_port(&endpoint).is_some()
            && let Some(route) = self.lock().get_mut(&key)
        {
            route.announced = Some(endpoint);
        }
    }

    /// Records a failed call to a member, and returns how long calls to it have been failing.
    pub(crate) fn record_failure(&self, key: NodeKey) -> Duration {
        self.lock().entry(key).or_default().failing_since.get_or_insert_with(Instant::now).elapsed()
    }

    pub(crate) fn record_response(&self, key: NodeKey) {
        self.lock().entry(key).or_default().failing_since = None;
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeKey, Route>> {
        locks::strict::lock(&self.0)
    }
}
