//! The texts that `janus mirror` prints.

use std::sync::Arc;

use mirror::commands::{
    MirrorStatus, PlannedTruncation, Promotion, ResetOffset, ResumePlan, Resumption, TopicStatus,
};
use util::clock::now_ms;
use util::words::{count_with_noun, duration, list};

use crate::output::{Output, Table};

/// How many names a sentence lists, and how many lines a list has.
const NAMES_MAX: usize = 5;
const LINES_MAX: usize = 20;

pub(super) fn status_table(mirrors: &[MirrorStatus]) -> Table {
    let mut table = Table::new(["mirror", "topic", "state", "lag", "age", "note"]);
    for (mirror, it) in
        mirrors.iter().flat_map(|mirror| mirror.topics.iter().map(move |it| (mirror, it)))
    {
        let unknown = || if it.state == "promoted" { "-" } else { "?" }.to_owned();
        table.add_row([
            mirror.name.to_string(),
            it.topic.to_string(),
            it.reason.map_or(it.state.into(), |reason| format!("{} ({reason})", it.state)),
            it.lag_records.map_or_else(unknown, |it| it.to_string()),
            it.lag_ms.map_or_else(unknown, |it| duration(it.unsigned_abs())),
            it.notes(now_ms()).join("; "),
        ]);
    }
    if mirrors.is_empty() {
        table.set_footer("This cluster has no mirror. `janus mirror run` starts one.".into());
    }
    let groups =
        mirrors.iter().filter_map(|it| Some(format!("{}: {}", it.name, it.oldest_group()?)));
    let groups = Vec::from_iter(groups);
    if !groups.is_empty() {
        table.set_footer(groups.join("\n"));
    }
    table
}

pub(super) fn warnings(mirror: &MirrorStatus) -> Vec<String> {
    mirror.warnings(now_ms()).iter().map(|it| format!("mirror {}: {it}", mirror.name)).collect()
}

pub(super) fn some_of(topics: &[Arc<str>]) -> String {
    match topics.len() {
        1 => format!("topic {}", topics[0]),
        ..=NAMES_MAX => format!("topics {}", list(topics)),
        count => {
            format!("topics {} and {} more", topics[..NAMES_MAX].join(", "), count - NAMES_MAX)
        }
    }
}

pub(super) fn topic_names(mirror: &MirrorStatus) -> String {
    some_of(&Vec::from_iter(mirror.topics.iter().map(|it| it.topic.clone())))
}

pub(super) fn last_known_lag(mirror: &MirrorStatus) -> String {
    let following = || mirror.topics.iter().filter(|it| it.state != "promoted");
    let of_all =
        |value: fn(&TopicStatus) -> Option<i64>| following().map(value).collect::<Option<Vec<_>>>();
    // The end offsets of logs that may differ say nothing about the missing records.
    let lags = of_all(|it| {
        it.lag_records.filter(|_| !matches!(it.reason, Some("unverified" | "diverged")))
    });
    let lag = lags.map(|it| it.into_iter().fold(0, i64::saturating_add));
    match lag.zip(of_all(|it| it.source_seen_ms).and_then(|it| it.into_iter().min())) {
        Some((lag, seen_ms)) => format!(
            "the last known lag is {}, as of {} ago; later records of the source are missing too",
            count_with_noun(lag, "record"),
            duration(now_ms().saturating_sub(seen_ms).max(0).unsigned_abs())
        ),
        None => "the lag is unknown".into(),
    }
}

pub(super) fn failover(promotion: &Promotion, lag: &str, before: &MirrorStatus) -> String {
    let aborted = promotion.aborted_transactions.iter().map(|it| {
        format!(
            "aborted the transaction of producer {} from offset {} of {}",
            it.producer_id, it.first_offset, it.partition
        )
    });
    format!(
        "promoted {}\n{lag}{}{}{}",
        some_of(&promotion.topics),
        lines(before.oldest_group().into_iter()),
        lines(aborted),
        reset(&promotion.reset_offsets)
    )
}

pub(super) fn resume_question(plan: &ResumePlan) -> String {
    match lines(removed(plan).map(|it| format!("  {}", offsets(it)))) {
        lines if lines.is_empty() => {
            format!("No record has to be removed. Resume {}?", some_of(&plan.topics))
        }
        lines => format!(
            "These records do not match the source, and become strays:{lines}{}\nResume {}?",
            rewind_notice(plan),
            some_of(&plan.topics)
        ),
    }
}

fn rewind_notice(plan: &ResumePlan) -> String {
    match plan.rewound_groups.len() {
        0 => String::new(),
        count => format!(
            "\nThe offsets of {} go back to the log start, until the copier has copied them again.",
            count_with_noun(count, "copied group")
        ),
    }
}

pub(super) fn resumed(plan: &ResumePlan, done: &Resumption) -> String {
    if plan.topics.is_empty() {
        return "no topic is stopped".into();
    }
    let removed = lines(
        removed(plan).map(|it| format!("moved {} to strays; see `janus strays list`", offsets(it))),
    );
    let rewound = done.rewound_offsets.iter().filter(|it| it.is_reset);
    let rewound = lines(rewound.map(|it| {
        let group = it.group.escape_debug();
        format!(
            "rewound group {group} in {} from {} to {}, until its offset is copied again",
            it.partition, it.from, it.to
        )
    }));
    format!("resumed {}{removed}{}{rewound}", some_of(&plan.topics), reset(&done.reset_offsets))
}

pub(super) fn warn_of_kept_offsets(output: &Output, offsets: &[ResetOffset]) {
    for it in offsets.iter().filter(|it| !it.is_reset).take(LINES_MAX) {
        output.warn(format!(
            "{}; with offset {} in {} it may skip records, so stop it, and reset it to {} with `janus groups reset-offsets`",
            it.problem.as_deref().unwrap_or_default(), it.from, it.partition, it.to
        ));
    }
}

pub(super) fn warn_of_local_groups(output: &Output, plan: &ResumePlan) {
    for group in plan.local_groups.iter().take(LINES_MAX) {
        output.warn(format!(
            "group {} is not copied from the source, and keeps its offsets; if it wrote the removed records, reset it with `janus groups reset-offsets`",
            group.escape_debug()
        ));
    }
}

fn removed(plan: &ResumePlan) -> impl Iterator<Item = &PlannedTruncation> {
    plan.truncations.iter().filter(|it| it.from_offset < it.to_offset)
}

fn offsets(it: &PlannedTruncation) -> String {
    let tier = it.tiered_bytes.map_or(String::new(), |size| {
        format!(" (with its tier of {}; the partition is copied again)", util::words::bytes(size))
    });
    format!("offsets [{}, {}) of {}-{}{tier}", it.from_offset, it.to_offset, it.topic, it.partition)
}

fn reset(offsets: &[ResetOffset]) -> String {
    let reset = offsets.iter().filter(|it| it.is_reset);
    lines(reset.map(|it| {
        format!(
            "reset the offset of group {} in {} from {} to {}",
            it.group.escape_debug(),
            it.partition,
            it.from,
            it.to
        )
    }))
}

/// Each line with a line break in front.
fn lines(mut all: impl Iterator<Item = String>) -> String {
    let mut text = String::from_iter(all.by_ref().take(LINES_MAX).map(|it| format!("\n{it}")));
    let more = all.count();
    text.extend((more > 0).then(|| format!("\nand {more} more; see --output json")));
    text
}
