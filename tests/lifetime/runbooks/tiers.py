"""Tiered storage, by `docs/operations/tiered-storage.md`. Each site has a directory as its bucket."""

import shutil
from collections.abc import Iterable
from dataclasses import replace

from clients import read
from execution import OUT_OF_ORDER, Execution
from failures import Failure
from notes import Fate, Notes, Topic
from operations import grid, operation, per_site
from rules import Finding, check_topic, settle
from runbooks.topics import existing
from sites import TIMEOUT, Site
from world import TIER_CONFIG, World

NO_MANIFEST = "the bucket has no manifest"


def tiers(site: Site, topic: str = "") -> list[dict]:
    """Those of the existing partitions."""
    found = (site.run(f"tier status {topic}").json() or {}).get("tiers", []) if site.has_bucket else []
    return [it for it in found if it["topic"] and it["state"] not in ("deleted", "stray")]


def tiered_ends(site: Site) -> dict[tuple[str, int], int]:
    return {(it["topic"], it["partition"]): it["end_offset"] for it in tiers(site)}


def claim_bucket(step: Execution, replaced: Iterable[str] = ()) -> None:
    """Follows a restore or a recovery. The tiers of the `replaced` topics may be gone, and are then disabled."""

    def is_claimed() -> bool:
        if step.run("tier claim --yes --timeout 10"):
            return True
        lost = {it["topic"] for it in tiers(step.site) if any(NO_MANIFEST in problem for problem in it["problems"])}
        for topic in sorted(lost & {*replaced}):
            step.run(f"config set topic {topic} remote.storage.enable=false remote.log.delete.on.disable=true")
        return False

    if step.site.has_bucket:
        step.promise("the bucket can be claimed", is_claimed, TIMEOUT)


def promise_uploads(step: Execution, topic: str = "") -> None:
    def is_uploaded() -> bool:
        outcome = step.site.run(f"tier status {topic}")
        # A stopped mirror uploads nothing.
        uploading = [it for it in outcome.json()["tiers"] if it["uploads"]] if outcome else []
        return bool(outcome) and all(it["state"] == "active" and it["untiered_bytes"] == 0 for it in uploading)

    # The coordinator aborts an open transaction after 20 s.
    step.promise("the bucket gets all records", is_uploaded, TIMEOUT)


def sites_with_buckets(world: World) -> list[dict[str, str]]:
    return per_site(world, lambda site: [{}] * site.has_bucket)


@operation("tier status", sites_with_buckets)
def verify(step: Execution) -> None:
    outcome = step.command("tier status --verify")
    if losses := [loss for it in (outcome.json() or {}).get("tiers", []) for loss in it["losses"] or []]:
        step.world.report("promise-broken", f"the bucket lacks records: {losses[0]}")
    promise_uploads(step)


@operation("tier claim", sites_with_buckets, OUT_OF_ORDER)
def claim(step: Execution) -> None:
    """The key `owner` is lost. Out of order, the bucket is still the cluster's."""
    if step.is_in_order:
        (step.site.bucket / "owner").unlink(missing_ok=True)
    step.world.workers.forget_locks()
    step.command("tier claim --yes --timeout 10", must_end=True)
    promise_uploads(step)


def copy_bucket(step: Execution, target: Site) -> None:
    """The copy is what the loss of the cluster at this moment would leave."""
    step.signal("pause", *(f"broker-{it}" for it in step.site.brokers()))
    try:
        shutil.copytree(step.site.bucket, target.bucket)
    finally:
        step.run("resume all")


def as_uploaded(topic: Topic, ends: dict[int, int]) -> Topic:
    """A manifest learns of a deletion only after the metadata has."""
    records = {name: replace(it) for name, it in topic.records.items()}
    for it in records.values():
        if it.fate is Fate.DELETED or (it.fate is Fate.REQUIRED and not 0 <= it.offset < ends.get(it.partition, 0)):
            it.fate = Fate.EXPENDABLE
    return Topic(True, topic.time, records, {*topic.ambiguous})


def tiered_topics(world: World) -> list[dict[str, str]]:
    return grid(topic=existing(world, world.tiered), name=("own", "other"))


@operation("tier restore", tiered_topics, OUT_OF_ORDER)
def restore(step: Execution) -> None:
    """Into a third cluster, from a copy of the bucket. Out of order, the operator has not claimed that."""
    world, topic = step.world, step["topic"]
    # A promoted topic is not tiered yet, and neither is one that was restored from a backup.
    step.insist(f"config set topic {topic} {TIER_CONFIG}")
    step.promise("each partition has a tier", lambda: len(tiers(step.site, topic)) == len(world.layout()[topic]))
    promise_uploads(step, topic)
    saved = tiers(step.site, topic)
    uploaded = as_uploaded(step.notes.topics[topic], {it["partition"]: it["end_offset"] for it in saved})
    name = topic if step["name"] == "own" else f"restored-{next(world.numbers)}"
    # A restore of the cluster may have left other tiers of this name.
    words = f"tier restore {topic} --topic-id={saved[0]['topic_id']}" + "".join(f" --tier {it['id']}" for it in saved)
    words += f" --as {name}" * (name != topic)
    new = Site(world.directory / f"new-{next(world.numbers)}", world.port + 2000, has_bucket=True)

    def findings() -> list[Finding]:
        contents = read(new.client_config("admin"), [name])
        if name in contents.errors or name not in contents.records:
            return [(Failure("topic-unreadable", f"the restored {name}: {contents.errors or 'it is missing'}"), None)]
        return [*check_topic(Notes([]), topic, uploaded, contents.records[name])]

    copy_bucket(step, new)
    try:
        new.create("raft")
        if not step.is_in_order and (outcome := step.run(words, new)):
            world.report("promise-broken", f"the bucket is another cluster's, but {outcome}")
        step.insist("tier claim --yes", new)
        # An interrupted run may have created the topic, which the next one rejects.
        if step.command(words, new) or tiers(new, name) or step.insist(words, new):
            step.has_succeeded = True
            settle(world, findings)
    finally:
        new.run("kill all")
