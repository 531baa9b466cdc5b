//! `janus tier status`: the tiers as their leaders see them, or as the bucket has them.

use anyhow::{Result, bail};
use clap::Args;
use config::directory::format_uuid;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::HumanBytes;
use serde_json::{Value, json};
use tier_protocol::{Loss, StoredTier, TierRequest, TierResponse, TierStatus};
use util::words::plain_count_with_noun;

use super::brokers::{Brokers, Reports, unexpected};
use super::format_offsets;
use crate::arguments::GlobalOptions;
use crate::output::Table;

const VERIFIED_AT_ONCE: usize = 4;

/// Show which offsets of each tiered partition are in the bucket, and which are local
#[derive(Debug, Args)]
#[command(
    after_help = "Exits with 1 if it finds a problem, and with 3 if a broker does not respond.\n\n\
    Examples:\n  janus tier status\n  janus tier status orders --verify\n  janus tier status --bucket"
)]
pub(crate) struct Status {
    /// Show only this topic
    topic: Option<String>,
    /// Read every object, and check its CRCs
    #[arg(long)]
    verify: bool,
    /// List the tiers in the bucket instead, including those that the cluster does not know
    #[arg(long, conflicts_with = "verify")]
    bucket: bool,
}

struct Row<'a> {
    tier: &'a TierStatus,
    /// `None` unless the objects were read.
    losses: Option<Vec<Loss>>,
}

impl Status {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let brokers = Brokers::find(common).await?;
        let reports = brokers.reports().await;
        if self.bucket {
            let mut stored = brokers.survey(reports.broker_with_bucket()?.0).await?;
            stored.retain(|it| self.topic.as_ref().is_none_or(|name| *name == it.topic));
            // A tier that is being deleted loses its manifest before its record.
            let kept = stored.iter().filter(|it| use_of(it) != "deleted");
            let problems = Vec::from_iter(kept.filter_map(|it| it.problem.clone()));
            print_stored(common, &stored)?;
            return fail_with(&problems);
        }
        let tiers =
            reports.tiers.iter().filter(|it| self.topic.is_none() || it.topic == self.topic);
        let rows = stream::iter(tiers).map(async |tier| {
            let losses = if self.verify { verify(&brokers, &reports, tier).await? } else { None };
            anyhow::Ok(Row { tier, losses })
        });
        let rows: Vec<Row<'_>> = rows.buffered(VERIFIED_AT_ONCE).try_collect().await?;
        if let Some(topic) = self.topic.filter(|_| rows.is_empty()) {
            reports.check_complete()?;
            bail!("topic {topic} does not exist, or is not tiered; see `janus tier status`");
        }
        let mut problems = bucket_problems(&reports);
        for row in &rows {
            problems.extend(row.problems().iter().map(|it| format!("{}: {it}", name(row.tier))));
        }
        print_rows(common, &reports, &rows, &problems)?;
        fail_with(&problems)?;
        reports.check_complete()
    }
}

fn fail_with(problems: &[String]) -> Result<()> {
    let Some(first) = problems.first() else { return Ok(()) };
    bail!("found {}; the first is: {first}", plain_count_with_noun(problems.len(), "problem"))
}

/// Reads all objects of `tier`. `None` if its record cannot be relied on, or it is being deleted.
async fn verify(
    brokers: &Brokers,
    reports: &Reports,
    status: &TierStatus,
) -> Result<Option<Vec<Loss>>> {
    let Some(tier) = status.id.filter(|_| matches!(&*status.state, "active" | "stray")) else {
        return Ok(None);
    };
    let broker = match &status.leader {
        Some(leader) => leader.broker_id,
        None => reports.broker_with_bucket()?.0,
    };
    let (mut losses, mut offset) = (Vec::new(), status.offsets.start);
    loop {
        let TierResponse::Verified(it) =
            brokers.ask(broker, &TierRequest::Verify { tier, offset }).await?
        else {
            return Err(unexpected(broker));
        };
        losses.extend(it.losses);
        match it.next_offset {
            Some(next) if next > offset => offset = next,
            Some(_) => return Err(unexpected(broker)),
            None => return Ok(Some(losses)),
        }
    }
}

pub(super) fn name(tier: &TierStatus) -> String {
    let topic = tier.topic.clone().unwrap_or_else(|| format_uuid(&tier.topic_id));
    format!("{topic}-{}", tier.partition)
}

/// Why brokers cannot upload. A cluster needs no bucket until it has a tiered topic.
pub(super) fn bucket_problems(reports: &Reports) -> Vec<String> {
    let problems = reports.buckets.iter().filter_map(|(id, bucket)| {
        let problem = match bucket {
            None if reports.tiers.is_empty() => return None,
            None => "janus.remote.url is not set",
            Some(it) => match &it.problem {
                Some(problem) => problem,
                None if it.is_owned || reports.tiers.is_empty() => return None,
                None => "it has not found the cluster's token in the bucket yet",
            },
        };
        Some(format!("broker {id}: {problem}"))
    });
    let mut urls = reports.buckets.iter().filter_map(|(id, it)| Some((id, &it.as_ref()?.url)));
    let differing = urls.next().and_then(|(first, url)| {
        let (other, other_url) = urls.find(|it| it.1 != url)?;
        Some(format!(
            "broker {first} has the bucket {url}, but broker {other} has {other_url}; give all brokers the \
             same janus.remote.url"
        ))
    });
    differing.into_iter().chain(problems).collect()
}

/// Why the partition of `tier` serves no client.
pub(super) fn unavailability(tier: &TierStatus) -> Option<String> {
    match (&*tier.state, &tier.leader) {
        ("stray" | "deleted", _) => None,
        _ if tier.topic.is_none() => None,
        (_, None) => Some("no leader has reported on it".into()),
        ("unverified", Some(leader)) => Some(format!(
            "it serves no client until its tier is verified{}",
            leader.problem.as_ref().map_or(String::new(), |it| format!(": {it}"))
        )),
        _ => None,
    }
}

impl Row<'_> {
    fn problems(&self) -> Vec<String> {
        let leader = self.tier.leader.as_ref();
        let reported = unavailability(self.tier)
            .or_else(|| leader?.problem.clone())
            .or_else(|| leader?.is_overdue.then(|| "its upload is overdue".into()));
        let losses = self.losses.iter().flatten().map(|it| {
            format!("offsets {} are unreadable: {}", format_offsets(it.offsets), it.cause)
        });
        reported.into_iter().chain(losses).collect()
    }

    fn to_json(&self) -> Value {
        let (tier, leader) = (self.tier, self.tier.leader.as_ref());
        let losses = self.losses.as_ref().map(|losses| {
            Vec::from_iter(losses.iter().map(|it| {
                json!({ "start_offset": it.offsets.start, "end_offset": it.offsets.end, "cause": it.cause })
            }))
        });
        json!({
            "id": tier.id,
            "topic": tier.topic,
            "topic_id": format_uuid(&tier.topic_id),
            "partition": tier.partition,
            "state": tier.state,
            "start_offset": tier.offsets.start,
            "end_offset": tier.offsets.end,
            "size_bytes": tier.size_bytes,
            "leader": leader.map(|it| it.broker_id),
            "local_start_offset": leader.and_then(|it| it.local).map(|it| it.start),
            "local_end_offset": leader.and_then(|it| it.local).map(|it| it.end),
            "local_bytes": leader.map(|it| it.local_bytes),
            "untiered_bytes": leader.map(|it| it.untiered_bytes),
            "uploads": leader.map(|it| it.uploads),
            "problems": self.problems(),
            "losses": losses,
        })
    }

    fn cells(&self) -> [String; 8] {
        let (tier, leader) = (self.tier, self.tier.leader.as_ref());
        let or_dash = |it: Option<String>| it.unwrap_or_else(|| "-".into());
        [
            name(tier),
            if tier.topic.is_none() && tier.state != "deleted" { "no topic" } else { &tier.state }
                .into(),
            format_offsets(tier.offsets),
            HumanBytes(tier.size_bytes).to_string(),
            or_dash(leader.map(|it| it.broker_id.to_string())),
            or_dash(leader.and_then(|it| it.local).map(format_offsets)),
            or_dash(leader.map(|it| HumanBytes(it.local_bytes).to_string())),
            or_dash(leader.map(|it| HumanBytes(it.untiered_bytes).to_string())),
        ]
    }
}

fn print_rows(
    common: &GlobalOptions,
    reports: &Reports,
    rows: &[Row<'_>],
    problems: &[String],
) -> Result<()> {
    let brokers = reports.buckets.iter().map(|(id, bucket)| {
        json!({
            "id": id,
            "url": bucket.as_ref().map(|it| &it.url),
            "owns_bucket": bucket.as_ref().is_some_and(|it| it.is_owned),
            "problem": bucket.as_ref().and_then(|it| it.problem.as_ref()),
        })
    });
    let document = json!({
        "brokers": Vec::from_iter(brokers),
        "tiers": Vec::from_iter(rows.iter().map(Row::to_json)),
        "problems": problems,
        "unreachable_brokers": Vec::from_iter(reports.failures.keys()),
    });
    Ok(common.output().print_json_or_table(&document, || {
        let mut table = Table::new([
            "partition",
            "state",
            "tiered offsets",
            "tiered size",
            "leader",
            "local offsets",
            "local size",
            "not uploaded",
        ]);
        if let Ok((_, bucket)) = reports.broker_with_bucket() {
            table.set_title(format!("bucket {}", bucket.url));
        }
        rows.iter().for_each(|it| table.add_row(it.cells()));
        let intact = rows.iter().filter(|it| it.losses.as_ref().is_some_and(Vec::is_empty)).count();
        let verified = (intact > 0)
            .then(|| format!("read {} without an error", plain_count_with_noun(intact, "tier")));
        let footer = Vec::from_iter(verified.iter().chain(problems).map(String::as_str));
        if !footer.is_empty() {
            table.set_footer(footer.join("\n"));
        }
        table
    })?)
}

/// What the cluster's metadata says of a tier in the bucket.
pub(super) fn use_of(tier: &StoredTier) -> &str {
    match &tier.recorded {
        Some(it) if it.topic.is_some() || it.state == "deleted" => &it.state,
        _ => "unattached",
    }
}

fn print_stored(common: &GlobalOptions, stored: &[StoredTier]) -> Result<()> {
    let tiers = stored.iter().map(|it| match &it.problem {
        Some(problem) => json!({ "id": it.id, "state": use_of(it), "problem": problem }),
        None => json!({
            "id": it.id,
            "state": use_of(it),
            "problem": null,
            "topic": it.topic,
            "topic_id": format_uuid(&it.topic_id),
            "partition": it.partition,
            "partitions": it.partitions,
            "start_offset": it.offsets.start,
            "end_offset": it.offsets.end,
            "size_bytes": it.size_bytes,
            "uploaded_ms": it.uploaded_ms,
        }),
    });
    Ok(common.output().print_json_or_table(&json!({ "tiers": Vec::from_iter(tiers) }), || {
        let mut table = Table::new(["partition", "topic id", "state", "offsets", "size", "tier"]);
        for it in stored.iter().filter(|it| it.problem.is_none()) {
            table.add_row([
                format!("{}-{}", it.topic, it.partition),
                format_uuid(&it.topic_id),
                use_of(it).into(),
                format_offsets(it.offsets),
                HumanBytes(it.size_bytes).to_string(),
                it.id.to_string(),
            ]);
        }
        let problems = Vec::from_iter(stored.iter().filter_map(|it| it.problem.as_deref()));
        if !problems.is_empty() {
            table.set_footer(problems.join("\n"));
        }
        table
    })?)
}
