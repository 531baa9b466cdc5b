//! The conditions of tiered storage, each with its cause.

use conditions::{ConditionList, kinds};

use super::jobs::Jobs;
use super::ownership::Ownership;
use super::services::Services;

/// May block on the lock of a replica.
pub(super) fn list(
    services: &Services,
    ownership: &Ownership,
    jobs: &Jobs,
    list: &mut ConditionList,
) {
    let image = services.image();
    let bucket_problem = match services.store() {
        Ok(_) => ownership.problem(),
        Err(error) => image.tiers.values().any(|it| it.is_attached()).then(|| error.to_string()),
    };
    if let Some(problem) = &bucket_problem {
        list.add(kinds::BUCKET_NOT_OWNED, problem);
    }
    let cause = |own: Option<String>| bucket_problem.clone().or(own);
    for (key, progress) in jobs.overdue(services.task_interval) {
        if let Ok(partition) = services.replicas.find(key.0, key.1) {
            let cause =
                cause(progress.problem).unwrap_or_else(|| "other uploads are ahead of it".into());
            list.add(kinds::TIER_UPLOAD_OVERDUE, format_args!("{}: {cause}", partition.id));
        }
    }
    let withholds_all =
        bucket_problem.is_some() && services.store().is_ok_and(|it| it.lease.withholds_tiers());
    let candidates = match withholds_all {
        true => services.replicas.tiered(),
        false => services.replicas.with_unsettled_tier(),
    };
    for partition in candidates.iter().filter(|it| it.is_withheld_for_tier()) {
        // A verification that has not failed is no condition.
        let is_verified =
            partition.tier().is_some_and(|it| it.is_verified_in(partition.leader_epoch()));
        let displaced =
            is_verified.then(|| "the leader cannot make its log continue the tier".into());
        if let Some(cause) = cause(jobs.get(partition.key()).problem).or(displaced) {
            list.add(kinds::TIER_UNVERIFIED, format_args!("{}: {cause}", partition.id));
        }
    }
    for (id, offset, error) in services.store().into_iter().flat_map(|it| it.failed_reads()) {
        let tier = image.tiers.get(&id).filter(|it| it.is_attached() && it.start_offset <= offset);
        let partition = tier.and_then(|it| image.partition_of_tier(it));
        if let Some(partition) = partition.filter(|it| it.leader == Some(services.me)) {
            list.add(kinds::TIER_UNREADABLE, format_args!("{}: {error}", partition.id));
        }
    }
}
