//! Lists groups of every type, and sends the requests for their offsets to their coordinators. Each
//! group has its own outcome.

use std::collections::BTreeMap;

use futures::future::join_all;
use kafka::ErrorCode;
use kafka::messages::{DeleteGroupsRequest, FindCoordinatorRequest, ListGroupsRequest};
use metadata::OFFSETS_TOPIC;
use security::Operation;
use serde::{Deserialize, Serialize};

use super::{Cluster, GroupOffsets, Positions};
use crate::error::{MirrorError, Result, check, quoted};

/// The start of the name of the group in which a copier stores its progress.
pub(crate) const GROUP_PREFIX: &str = "janus-mirror.";
const GROUPS_PER_REQUEST: usize = 100;

/// How a group stores its position. Classic, consumer and streams groups all commit offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum GroupKind {
    Consumer,
    Share,
}

pub(crate) type GroupKinds = BTreeMap<String, GroupKind>;
/// The offsets to give to each group.
pub(crate) type Groups = BTreeMap<String, (GroupKind, GroupOffsets)>;
/// An outcome for each group of a request.
pub(crate) type Outcomes<T> = BTreeMap<String, Result<T>>;

#[derive(Debug)]
pub(crate) struct Listing {
    pub(crate) groups: GroupKinds,
    /// The groups that have members.
    pub(crate) active: Vec<String>,
    /// Why some groups may be missing.
    pub(crate) completeness: Result<()>,
}

impl Listing {
    pub(crate) fn has_members(&self, group: &str) -> bool {
        self.active.binary_search_by(|it| it.as_str().cmp(group)).is_ok()
    }

    pub(crate) fn complete(self) -> Result<Self> {
        self.completeness.clone().map(|()| self)
    }
}

impl Cluster {
    /// The wanted groups of all brokers.
    pub(crate) async fn list_groups(&self, is_wanted: &impl Fn(&str) -> bool) -> Listing {
        let coordinators = async || {
            let mut layout = self.layout_of(Some(&[OFFSETS_TOPIC])).await?;
            Ok::<_, MirrorError>(layout.topics.remove(OFFSETS_TOPIC).map(|it| it.leaders))
        };
        let mut listing =
            Listing { groups: BTreeMap::new(), active: Vec::new(), completeness: Ok(()) };
        let before = match coordinators().await {
            Ok(before) => before,
            Err(error) => return Listing { completeness: Err(error), ..listing },
        };
        let each = self.broker_ids().into_iter().map(|broker| async move {
            let response = self.call(broker, &ListGroupsRequest::default()).await?;
            check(self.side, "list the groups", response.error_code).map(|()| response.groups)
        });
        for of_broker in join_all(each).await {
            let groups = of_broker.unwrap_or_else(|error| {
                listing.completeness = Err(error);
                Vec::new()
            });
            for it in groups {
                if !is_wanted(&it.group_id) {
                    continue;
                }
                let is_share = it.protocol_type == "share" || it.group_type == "share";
                let kind = if is_share { GroupKind::Share } else { GroupKind::Consumer };
                listing.groups.insert(it.group_id.to_string(), kind);
                if !matches!(&*it.group_state, "Empty" | "Dead") {
                    listing.active.push(it.group_id.to_string());
                }
            }
        }
        listing.active.sort_unstable();
        let is_settled = before.iter().flatten().all(|it| it.broker >= 0)
            && coordinators().await.is_ok_and(|after| after == before);
        if !is_settled && listing.completeness.is_ok() {
            let reason = format!("some groups of {} have no coordinator", self.side);
            listing.completeness = Err(MirrorError::NotYet(reason));
        }
        listing
    }

    /// The positions of these groups. One that does not exist has none.
    pub(crate) async fn positions(&self, groups: &GroupKinds) -> Outcomes<Positions> {
        let (coordinators, mut outcomes) =
            self.coordinators(groups.keys(), Operation::Describe).await;
        let each = coordinators.into_iter().map(|(broker, names)| async move {
            let mut outcomes = Outcomes::new();
            for kind in [GroupKind::Consumer, GroupKind::Share] {
                let names = Vec::from_iter(names.iter().copied().filter(|it| groups[*it] == kind));
                for chunk in names.chunks(GROUPS_PER_REQUEST) {
                    let found = match kind {
                        GroupKind::Consumer => self.committed_offsets(broker, chunk).await,
                        GroupKind::Share => self.start_offsets(broker, chunk).await,
                    };
                    outcomes.extend(self.outcome_of_each(chunk, found));
                }
            }
            outcomes
        });
        outcomes.extend(join_all(each).await.into_iter().flatten());
        outcomes
    }

    /// Gives every group of a request an outcome, also if the request failed or the response omits it.
    pub(super) fn outcome_of_each<T>(
        &self,
        groups: &[&str],
        mut response: Result<Outcomes<T>>,
    ) -> Outcomes<T> {
        let mut outcome = |group: &str| match &mut response {
            Ok(all) => {
                all.remove(group).unwrap_or(Err(MirrorError::incomplete_response(self.side)))
            }
            Err(error) => Err(error.clone()),
        };
        groups.iter().map(|it| ((*it).to_owned(), outcome(it))).collect()
    }

    /// Sets offsets of groups that have no members.
    pub(crate) async fn commit(&self, groups: &Groups) -> Outcomes<()> {
        let (coordinators, mut outcomes) = self.coordinators(groups.keys(), Operation::Read).await;
        let each = coordinators.into_iter().map(|(broker, names)| async move {
            let (mut outcomes, mut last) = (Outcomes::new(), Ok(()));
            for name in names {
                last = match (&last, &groups[name]) {
                    (Err(MirrorError::Unreachable { .. }), _) => last,
                    (_, (GroupKind::Consumer, it)) => self.commit_offsets(broker, name, it).await,
                    (_, (GroupKind::Share, it)) => self.set_start_offsets(broker, name, it).await,
                };
                outcomes.insert(name.to_owned(), last.clone());
            }
            outcomes
        });
        outcomes.extend(join_all(each).await.into_iter().flatten());
        outcomes
    }

    /// Asks for the deletion of groups that have no offsets. One that stays does no harm.
    pub(crate) async fn discard_groups(&self, groups: &[String]) {
        for (broker, names) in self.coordinators::<()>(groups.iter(), Operation::Delete).await.0 {
            let groups_names = names.into_iter().map(Into::into).collect();
            self.call(broker, &DeleteGroupsRequest { groups_names }).await.ok();
        }
    }

    /// The groups by their coordinator, and the errors of those without one. `needed` is the
    /// permission that the next request needs.
    async fn coordinators<'a, T>(
        &self,
        groups: impl Iterator<Item = &'a String>,
        needed: Operation,
    ) -> (BTreeMap<i32, Vec<&'a str>>, Outcomes<T>) {
        let (mut by_broker, mut failed) = (BTreeMap::<_, Vec<_>>::new(), Outcomes::new());
        for chunk in Vec::from_iter(groups.map(String::as_str)).chunks(GROUPS_PER_REQUEST) {
            let coordinator_keys = chunk.iter().map(|it| (*it).into()).collect();
            let request = FindCoordinatorRequest { coordinator_keys, ..Default::default() };
            let response = self.ask_any(&request).await;
            for group in chunk {
                let found = response.as_ref().map_err(Clone::clone).and_then(|response| {
                    let found = response.coordinators.iter().find(|it| *it.key == **group);
                    let found = found.ok_or(MirrorError::incomplete_response(self.side))?;
                    self.check_group(group, needed, "find the coordinator", found.error_code)?;
                    Ok(found.node_id)
                });
                match found {
                    Ok(broker) => by_broker.entry(broker).or_default().push(*group),
                    Err(error) => drop(failed.insert((*group).to_owned(), Err(error))),
                }
            }
        }
        (by_broker, failed)
    }

    /// Fails unless `code` is 0. `action` continues "cannot".
    pub(super) fn check_group(
        &self,
        group: &str,
        needed: Operation,
        action: &str,
        code: i16,
    ) -> Result<()> {
        match ErrorCode::from(code) {
            ErrorCode::GroupAuthorizationFailed => {
                Err(MirrorError::missing_permission(self.side, needed, "group", group))
            }
            ErrorCode::UnknownMemberId
            | ErrorCode::RebalanceInProgress
            | ErrorCode::NonEmptyGroup => Err(MirrorError::HasMembers(group.to_owned())),
            _ => check(self.side, format_args!("{action} of group {}", quoted(group)), code),
        }
    }
}
