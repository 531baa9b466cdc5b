//! `janus tier claim`: takes the bucket over from another cluster, or from a later state of this one.

use anyhow::Result;
use clap::Args;
use serde_json::json;
use tier_protocol::{ClaimEffect, ClaimPreview, Offsets, StoredTier, TierRequest, TierResponse};

use super::brokers::{Brokers, Reports, unexpected, wait_for};
use super::format_offsets;
use super::status::{name, unavailability, use_of};
use crate::arguments::GlobalOptions;
use crate::output::{confirm, print_stderr};

/// Take over the bucket after a restore or the loss of a cluster; its previous owner stops uploading
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus tier claim --dry-run\n  janus tier claim")]
pub(crate) struct Claim {
    /// Only show what the claim would do
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Claim {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (output, brokers) = (common.output(), Brokers::find(common).await?);
        let reports = brokers.reports().await;
        reports.check_complete()?;
        let (broker, bucket) = reports.broker_with_bucket()?;
        let preview = preview(&brokers, &reports).await?;
        let (mut effects, mut unattached) = (Vec::new(), Vec::new());
        if !preview.is_owned {
            unattached = brokers.survey(broker).await?;
            unattached.retain(|it| it.problem.is_none() && use_of(it) == "unattached");
            effects = describe(&preview, &reports);
            effects.extend(unattached.iter().map(describe_unattached));
        }
        let mut is_claimed = false;
        if !self.dry_run && !preview.is_owned {
            if !self.yes || output.wants_notes() {
                effects.iter().for_each(|it| print_stderr(it));
            }
            if !self.yes {
                confirm(&format!("Take over {}?", bucket.url))?;
            }
            let progress =
                output.start_spinner("waiting until the previous owner has stopped writing");
            let response = brokers.ask(broker, &TierRequest::Claim).await;
            progress.finish_and_clear();
            let TierResponse::Claimed(has_changed) = response? else {
                return Err(unexpected(broker));
            };
            is_claimed = has_changed;
        }
        if !self.dry_run {
            wait_for(common, "waiting until the tiers are verified", pending).await?;
        }
        let partitions = preview.effects.iter().filter(|_| !preview.is_owned).map(|it| {
            json!({
                "topic": it.topic,
                "partition": it.partition,
                "local_start_offset": it.local.start,
                "local_end_offset": it.local.end,
                "start_offset": it.stored.map(|it| it.start),
                "end_offset": it.stored.map(|it| it.end),
                "lost_offsets": it.lost.end - it.lost.start,
                "displaces_log": it.displaces_log,
                "retained_from": it.stored.map(|_| it.retained_from),
            })
        });
        let document = json!({
            "url": bucket.url,
            "was_owned": preview.is_owned,
            "previous_owner": preview.owner,
            "claimed": is_claimed,
            "partitions": Vec::from_iter(partitions),
            "unattached_tiers": Vec::from_iter(unattached.iter().map(|it| it.id)),
        });
        Ok(output.print_json_or_message(&document, || match is_claimed {
            true => format!("claimed {}", bucket.url),
            false if self.dry_run && !preview.is_owned => effects.join("\n"),
            false => format!("{} is this cluster's already", bucket.url),
        })?)
    }
}

/// Asks every leader what a claim would do.
async fn preview(brokers: &Brokers, reports: &Reports) -> Result<ClaimPreview> {
    let mut all = ClaimPreview { is_owned: true, ..Default::default() };
    for &broker in reports.buckets.keys() {
        let mut after = None;
        loop {
            let TierResponse::ClaimPreview(page) =
                brokers.ask(broker, &TierRequest::PreviewClaim { after }).await?
            else {
                return Err(unexpected(broker));
            };
            all.is_owned &= page.is_owned;
            all.owner = all.owner.or(page.owner);
            all.effects.extend(page.effects);
            if page.next <= after {
                break;
            }
            after = page.next;
        }
    }
    all.effects.sort_by_cached_key(|it| (it.topic.clone(), it.partition));
    Ok(all)
}

fn describe(preview: &ClaimPreview, reports: &Reports) -> Vec<String> {
    let owner = match &preview.owner {
        Some(id) => {
            format!("cluster {id} has written to the bucket; if it still runs, it stops uploading")
        }
        None => "the key `owner` is missing or unreadable; a cluster that uses the bucket stops uploading".into(),
    };
    let others = reports.tiers.iter().filter_map(|it| match &*it.state {
        "deleted" => Some(format!("{}: its tier is deleted, and its objects will be", name(it))),
        "active" | "unverified" if it.topic.is_some() && it.leader.is_none() => {
            Some(format!("{}: has no leader, so the effect is unknown", name(it)))
        }
        _ => None,
    });
    [owner].into_iter().chain(preview.effects.iter().map(describe_effect)).chain(others).collect()
}

fn describe_effect(effect: &ClaimEffect) -> String {
    let partition = format!("{}-{}", effect.topic, effect.partition);
    let Some(stored) = effect.stored else {
        return format!("{partition}: the bucket lacks its tier, so it will serve no client");
    };
    let mut text = format!("{partition}: the bucket has offsets {}", format_offsets(stored));
    if effect.lost.start < effect.lost.end {
        let lost = format_offsets(effect.lost);
        text += &format!("; it lacks offsets {lost}, which stay unreadable after the claim");
    }
    if effect.displaces_log {
        let local = format_offsets(effect.local);
        text += &format!("; the local logs, with offsets {local}, become strays");
    }
    if effect.retained_from > stored.start {
        let expired = format_offsets(Offsets { end: effect.retained_from, ..stored });
        text += &format!("; retention deletes offsets {expired}");
    }
    text
}

fn describe_unattached(tier: &StoredTier) -> String {
    format!(
        "{}-{}: the bucket has offsets {} in a tier that no partition of this cluster uses; only `janus \
         tier restore` brings them back",
        tier.topic,
        tier.partition,
        format_offsets(tier.offsets)
    )
}

fn pending(reports: &Reports) -> Vec<String> {
    let brokers = reports.buckets.iter().filter_map(|(id, bucket)| {
        let bucket = bucket.as_ref().filter(|it| !it.is_owned)?;
        let problem =
            bucket.problem.as_deref().unwrap_or("it has not found the cluster's token yet");
        Some(format!("broker {id}: {problem}"))
    });
    let tiers = reports
        .tiers
        .iter()
        .filter_map(|it| Some(format!("{}: {}", name(it), unavailability(it)?)));
    brokers.chain(tiers).collect()
}
