//! The console's lists of groups, transactions, clients, mirrors, users and ACLs. Each list is
//! filtered, limited in length, and reports why it may be incomplete.
//!
//! A list is fetched only while a page shows it. Brokers silently omit entries that the principal
//! may not describe, so a list also reports when that may have happened.

mod access;
mod clients;
mod groups;
mod mirrors;
mod transactions;

use std::time::Duration;

use admin_client::Pool;
use admin_client::snapshot::MetadataSnapshot;
use futures::future::join_all;
use kafka::{ErrorCode, Request};
use serde::Serialize;

use crate::links::AnyBrokerConnection;
use crate::observe::{ClusterMonitor, now_ms};

/// The maximum number of rows per response. To see further rows, users must narrow the search
/// filter.
const ROWS_MAX: usize = 200;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// A list for the web page: the rows that match the search filter, up to `ROWS_MAX`.
#[derive(Debug, Serialize)]
pub(crate) struct Listing<T> {
    at_ms: u64,
    rows: Vec<T>,
    /// Rows that match the filter, including those beyond the limit.
    matched: usize,
    /// The number of rows before filtering. `None` if the list could not be read.
    total: Option<usize>,
    gaps: Vec<ListingWarning>,
}

/// A reason why a list is or may be incomplete.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct ListingWarning {
    kind: ListingWarningKind,
    message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum ListingWarningKind {
    /// The console's principal lacks a permission.
    Denied,
    /// The list is unavailable because the cluster does not have the feature that provides it.
    Disabled,
    /// A request failed; a later one may succeed.
    Failed,
    /// The list may be incomplete, because brokers omit what ACLs do not let the console describe.
    Filtered,
}

impl ListingWarning {
    fn new(kind: ListingWarningKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// `Err` unless the error code of the response to `action` is zero.
    fn check(action: &str, code: i16, message: Option<&str>) -> Result<(), Self> {
        let error = ErrorCode::from(code);
        let message = message.filter(|it| !it.is_empty()).unwrap_or(error.message());
        let (kind, reason) = match error {
            ErrorCode::None => return Ok(()),
            ErrorCode::ClusterAuthorizationFailed => (
                ListingWarningKind::Denied,
                "the console's principal needs Describe on the cluster",
            ),
            ErrorCode::SecurityDisabled => (
                ListingWarningKind::Disabled,
                "the cluster has no authorizer, so every client may do everything. To use ACLs, \
                 set authorizer.class.name on all servers",
            ),
            _ => (ListingWarningKind::Failed, message.trim_end_matches('.')),
        };
        Err(Self::new(kind, format!("Cannot {action}: {reason} ({error}).")))
    }

    fn failed(action: &str, error: impl std::fmt::Display) -> Self {
        Self::new(ListingWarningKind::Failed, format!("Cannot {action}: {error}."))
    }

    /// Returns a warning that the list may be incomplete if `topic`, a coordinator's internal
    /// topic, has offline partitions. No broker lists the groups or transactions that those
    /// partitions store.
    fn for_offline_coordinators(
        layout: &MetadataSnapshot,
        topic: &str,
        things: &str,
    ) -> Option<Self> {
        let partitions = &layout.topics.get(topic)?.partitions;
        let offline = partitions.iter().filter(|it| it.leader.is_none()).count();
        let offline =
            (offline > 0).then(|| util::words::count_with_noun(offline, "offline partition"))?;
        let message = format!("Some {things} may be missing: {topic} has {offline}.");
        Some(Self::new(ListingWarningKind::Failed, message))
    }
}

impl<T> Listing<T> {
    /// Lists the rows whose `text` contains every word of `find`, ignoring case. `all` is in
    /// display order, or `None` if nothing could be read.
    fn new(
        all: Option<Vec<T>>,
        gaps: Vec<ListingWarning>,
        find: &str,
        text: impl Fn(&T) -> String,
    ) -> Self {
        let total = all.as_ref().map(Vec::len);
        let find = find.to_lowercase();
        let mut rows = all.unwrap_or_default();
        if !find.is_empty() {
            rows.retain(|row| {
                let text = text(row).to_lowercase();
                find.split_whitespace().all(|word| text.contains(word))
            });
        }
        let matched = rows.len();
        rows.truncate(ROWS_MAX);
        Self { at_ms: now_ms(), rows, matched, total, gaps }
    }

    /// Builds a listing from one request's result. An error gives an empty listing with the reason.
    fn of(all: Result<Vec<T>, ListingWarning>, find: &str, text: impl Fn(&T) -> String) -> Self {
        match all {
            Ok(all) => Self::new(Some(all), Vec::new(), find, text),
            Err(gap) => Self::new(None, vec![gap], find, text),
        }
    }
}

impl ClusterMonitor {
    fn any_broker(&self) -> AnyBrokerConnection {
        let mut link = AnyBrokerConnection::new(&self.bootstrap, REQUEST_TIMEOUT);
        let layout = self.lock_model().layout.clone();
        link.update_brokers(&layout);
        link.prefer_unfenced(&layout);
        link
    }

    fn broker_connections(&self, layout: &MetadataSnapshot) -> Pool {
        let pool = self.new_pool(REQUEST_TIMEOUT);
        pool.learn_brokers(layout);
        pool
    }
}

/// Lists groups or transactions from all brokers concurrently. `rows` extracts the error code and
/// the rows from a response. The list is `None` if no broker returned one.
async fn list_from_all_brokers<R: Request, T>(
    pool: &Pool,
    things: &str,
    request: &R,
    rows: impl Fn(i32, R::Response) -> (i16, Vec<T>),
) -> (Option<Vec<T>>, Vec<ListingWarning>) {
    let (mut all, mut gaps) = (None::<Vec<T>>, Vec::new());
    let brokers = pool.broker_ids();
    if brokers.is_empty() {
        gaps.push(ListingWarning::failed(&format!("list {things}"), "no broker has responded yet"));
    }
    let calls = brokers.into_iter().map(|id| async move { (id, pool.call(id, request).await) });
    for (id, response) in join_all(calls).await {
        let action = format!("list the {things} of broker {id}");
        let listed =
            response.map_err(|error| ListingWarning::failed(&action, error)).and_then(|response| {
                let (code, rows) = rows(id, response);
                ListingWarning::check(&action, code, None).map(|()| rows)
            });
        match listed {
            Ok(rows) => all.get_or_insert_default().extend(rows),
            Err(gap) => gaps.push(gap),
        }
    }
    (all, gaps)
}

#[cfg(test)]
mod tests {
    use admin_client::snapshot::{Partition, Topic};

    use super::*;

    #[test]
    fn a_long_list_is_truncated_after_filtering() {
        let all = || Ok((0..1000).map(|it| format!("Group-{it} stable")).collect());
        let listing = Listing::of(all(), "", String::clone);
        assert_eq!(
            (listing.rows.len(), listing.matched, listing.total),
            (ROWS_MAX, 1000, Some(1000))
        );
        let listing = Listing::of(all(), "STABLE group-999", String::clone);
        assert_eq!((listing.rows, listing.total), (vec!["Group-999 stable".into()], Some(1000)));
    }

    #[test]
    fn an_unreadable_list_is_not_reported_as_empty() {
        for (error, kind) in [
            (ErrorCode::ClusterAuthorizationFailed, ListingWarningKind::Denied),
            (ErrorCode::SecurityDisabled, ListingWarningKind::Disabled),
            (ErrorCode::CoordinatorLoadInProgress, ListingWarningKind::Failed),
        ] {
            let all = ListingWarning::check("list ACLs", error.code(), None).map(|()| Vec::new());
            let listing = Listing::of(all, "", String::clone);
            assert_eq!((listing.total, listing.gaps[0].kind), (None, kind));
        }
    }

    #[test]
    fn an_offline_coordinator_partition_causes_a_warning() {
        let gap = |leader| {
            let partitions = vec![Partition { leader, ..Default::default() }];
            let topics = [("offsets".into(), Topic { partitions, ..Default::default() })].into();
            ListingWarning::for_offline_coordinators(
                &MetadataSnapshot { topics, ..Default::default() },
                "offsets",
                "groups",
            )
        };
        assert_eq!(gap(Some(1)), None);
        let message = gap(None).unwrap().message;
        assert_eq!(message, "Some groups may be missing: offsets has 1 offline partition.");
    }
}
