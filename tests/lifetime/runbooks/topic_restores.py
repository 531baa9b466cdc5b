"""The restore of one topic into a running cluster, by `docs/operations/restore.md`."""

import re
from collections.abc import Iterator
from contextlib import closing, nullcontext

from confluent_kafka.admin import AdminClient, ConfigResource, ConfigSource

from applications import EVENTS, INVOICES, OPTIONAL_TOPICS, STOCK, Load, Pipeline
from clients import Contents, Writer, read, retried
from execution import LEAST_PERMISSIONS, OUT_OF_ORDER, Execution
from failures import Failure, FatalFailure
from harness.waiting import within
from notes import Fate, Notes
from operations import grid, operation
from rules import Finding, check_topic, settle
from runbooks.tiers import tiered_ends
from saved import RUNS_KEPT, Definition, Offsets, SavedTopic
from script import Options
from sites import TIMEOUT, Site
from world import World

CONSUMERS = ("classic", "consumer", "streams")
GROUPS = (*(f"shop.{it}" for it in CONSUMERS), Pipeline.GROUP)
# The notes can follow these back in time while all other topics stay as they are.
REPLACEABLE = (EVENTS, STOCK, INVOICES, *OPTIONAL_TOPICS)
# The topic settings that a restore drops.
NOT_RESTORED = r"\.throttled\.replicas$|^remote\.|^local\.retention\."
# If the record of a member's leaving was lost, the group has that member for a session timeout of 45 s.
HAS_MEMBERS = "groups without members"


def definitions(site: Site, topics: list[str]) -> dict[str, Definition]:
    admin = AdminClient(site.client_config("admin"))

    def describe(topic: str) -> Definition:
        resource = ConfigResource("topic", topic)
        entries = retried(f"describe {topic}", lambda: admin.describe_configs([resource])[resource].result())
        own = [it for it in entries.values() if it.source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value]
        settings = {it.name: it.value for it in own if not re.search(NOT_RESTORED, it.name)}
        partitions = retried(f"describe {topic}", lambda: admin.list_topics(timeout=5)).topics[topic].partitions
        # A reassignment adds its new replicas before it removes the old ones.
        is_moving = any({*it.replicas} != {*it.isrs} for it in partitions.values())
        replicas = None if is_moving else max(len(it.replicas) for it in partitions.values())
        return Definition(len(partitions), replicas, settings)

    return {it: describe(it) for it in topics}


def committed_offsets(site: Site) -> dict[str, Offsets] | None:
    """By topic. None if a coordinator does not respond."""
    offsets: dict[str, Offsets] = {}
    for group in GROUPS:
        outcome = site.run(f"groups describe {group}")
        if not outcome and not re.search("does not exist|GROUP_ID_NOT_FOUND", outcome.stderr):
            return None
        for it in outcome.json()["offsets"] if outcome else []:
            if it["committed"] is not None:
                offsets.setdefault(it["topic"], {})[group, it["partition"]] = it["committed"]
    return offsets


def note_saved_topics(step: Execution, since: int, *, is_whole: bool) -> None:
    """Follows the runs that began at `since`, and their verification."""
    backup = step.world.backup
    existing = [name for name, it in step.notes.topics.items() if it.exists]
    earlier, backup.topics = backup.topics, {}
    for name in earlier.keys() - existing:
        earlier[name].later_runs += 1 + (step.mistake in ("repeated", "interrupted"))
        if earlier[name].later_runs < RUNS_KEPT:
            backup.topics[name] = earlier[name]
    if not backup.verified:
        return
    defined, offsets = definitions(step.site, existing), committed_offsets(step.site)
    ends = tiered_ends(step.site)
    for name in existing:
        saved = SavedTopic.of(step.notes.topics[name], since)
        # Only the bucket may have these.
        for it in saved.topic.required():
            if it.offset < ends.get((name, it.partition), it.offset):
                it.fate = Fate.UNKNOWN
        if is_whole:
            saved.definition, saved.is_redundant = defined[name], backup.is_redundant
            saved.offsets = None if offsets is None else offsets.get(name, {})
            backup.topics[name] = saved
        elif name in earlier:
            backup.topics[name] = earlier[name].mixed_with(saved)


def check_restored(notes: Notes, topic: str, saved: SavedTopic, name: str, contents: Contents) -> Iterator[Finding]:
    """`name` is the name under which `topic` was restored."""
    if name in contents.errors or name not in contents.records:
        yield Failure("topic-unreadable", f"the restored {name}: {contents.errors.get(name, 'it is missing')}"), None
        return
    for failure, adjust in check_topic(notes, topic, saved.topic, contents.records[name]):
        yield Failure(failure.check, f"{failure.detail}, after its restore as {name}"), adjust


def promise_the_saved_topic(step: Execution, saved: SavedTopic, name: str, *, has_all_replicas: bool) -> None:
    site, expected = step.site, saved.definition

    def findings() -> list[Finding]:
        return [*check_restored(step.notes, step["topic"], saved, name, read(site.client_config("admin"), [name]))]

    def is_as_defined(expected: Definition) -> bool:
        found = definitions(site, [name])[name]
        has_replicas = not has_all_replicas or expected.replicas in (None, found.replicas) or found.replicas is None
        return found.partitions == expected.partitions and found.settings == expected.settings and has_replicas

    def has_offsets(offsets: Offsets) -> bool:
        found = committed_offsets(site)
        return found is not None and found.get(name, {}) == offsets

    settle(step.world, findings)
    if expected:
        step.promise(f"{name} has {expected}", lambda: is_as_defined(expected))
    offsets = saved.offsets if step["groups"] == "yes" else {}
    if offsets is not None:
        step.promise(f"{name} has the committed offsets {offsets}", lambda: has_offsets(offsets))


def promise_writes(step: Execution, name: str) -> None:
    """A transaction that is still open would hide the new records."""
    config = step.site.client_config("admin")
    with closing(Writer(config, Notes([name]))) as writer:
        records = [writer.send(name, it, f"probe-{it}") for it in writer.partitions(name)]
        writer.flush()

    def are_read() -> bool:
        found = {(it.partition, it.checksum) for it in read(config, [name]).records.get(name, [])}
        return all((it.partition, it.checksum) in found for it in records)

    step.promise(f"a consumer reads the new records of {name}", are_read)


def is_promoted(site: Site, name: str) -> bool:
    mirrors = (site.run("mirror status").json() or {}).get("mirrors", [])
    restored = [it for mirror in mirrors if mirror["name"].startswith("restore-") for it in mirror["topics"]]
    return any(it["topic"] == name and it["state"] == "promoted" for it in restored)


def words(step: Execution, name: str) -> str:
    options = f" --as {name}" * (name != step["topic"]) + " --groups" * (step["groups"] == "yes")
    return f"restore --from {step.world.backup.directory} --topic {step['topic']}{options}"


def restore_to_the_end(step: Execution, name: str) -> bool:
    """Returns False if the operator had to lower the replication factor."""
    command = words(step, name)
    if step.mistake == LEAST_PERMISSIONS:
        if step.run(command, user="guest") or is_promoted(step.site, name):
            raise FatalFailure("promise-broken", f"the guest has restored {name}")
        if step["groups"] == "no":
            step.permissions = {"": [it for it in step.permissions[""] if not it.startswith("read ")]}
    outcome = step.command(command)
    is_excused = step.mistake in ("interrupted", "server-down") or re.search(
        f"set --replication-factor|{HAS_MEMBERS}", outcome.stderr
    )
    if not outcome and not is_excused:
        step.world.report("promise-broken", f"the backup was verified, but {outcome}")

    def has_ended() -> bool:
        nonlocal command, outcome
        # A run that is interrupted after the promotion leaves a complete topic, which the next run rejects.
        if outcome or is_promoted(step.site, name):
            return True
        step.site.problems()
        outcome = step.run(command)
        if "set --replication-factor" in outcome.stderr and "--replication-factor" not in command:
            command += " --replication-factor 2"
        return bool(outcome)

    if not within(TIMEOUT + 45, has_ended, interval=1):
        raise FatalFailure("promise-broken", f"the backup was verified, but {outcome}")
    step.has_succeeded = True
    step.promise(f"`janus mirror status` lists {name} as promoted", lambda: is_promoted(step.site, name))
    return command == words(step, name)


def stop_consumers(step: Execution) -> None:
    """Of the restored topic. Its other groups never have members."""
    for name in CONSUMERS if step["topic"] == EVENTS else ():
        step.world.applications[name].close()


def restore_over_a_topic(step: Execution) -> None:
    """The notes stay as they are, so the rules find any change to the records."""
    name = step["topic"] if step.notes.topics[step["topic"]].exists else EVENTS

    def state() -> object:
        found = definitions(step.site, [name])[name]
        return found.partitions, found.settings, (committed_offsets(step.site) or {}).get(name)

    stop_consumers(step)
    before = state()
    outcome = step.command(words(step, name))
    if outcome or not re.search(f"never overwrites|{HAS_MEMBERS}", outcome.stderr):
        step.world.report("promise-broken", f"{name} exists, but {outcome}")
    step.promise(f"{name} still has {before}", lambda: state() == before)


def restore_a_copy(step: Execution, saved: SavedTopic) -> None:
    name = f"restored-{next(step.world.numbers)}"
    if step["groups"] == "yes":
        stop_consumers(step)
    promise_the_saved_topic(step, saved, name, has_all_replicas=restore_to_the_end(step, name))
    promise_writes(step, name)
    step.run(f"topics delete {name} --yes")


def delete_by_accident(step: Execution, topic: str, saved: SavedTopic) -> None:
    """The topic's clients crash, so a transaction may stay open."""
    world, notes = step.world, step.notes
    stop_consumers(step)
    if topic == INVOICES:
        world.pipeline.close()
        written = {it.key for it in notes.topics[topic].records.values() if it.fate in (Fate.REQUIRED, Fate.UNKNOWN)}
        notes.owed -= written - {it.key for it in saved.topic.required()}
    step.insist(f"topics delete {topic} --yes")


def restore_in_place(step: Execution, saved: SavedTopic) -> None:
    world, notes, topic = step.world, step.notes, step["topic"]
    # librdkafka would continue with the leader epochs of the earlier topic.
    world.flush()
    world.close_writer()
    if notes.topics[topic].exists:
        delete_by_accident(step, topic, saved)
    with world.producer.paused() if topic == EVENTS else nullcontext():
        has_all_replicas = restore_to_the_end(step, topic)
    promise_the_saved_topic(step, saved, topic, has_all_replicas=has_all_replicas)
    saved.restore(notes, topic)
    for group in (f"shop.{it}" for it in CONSUMERS if topic == EVENTS):
        if step["groups"] == "yes":
            notes.roll_back_group(group, saved.time)
        else:
            notes.rewind(group)
    if topic == STOCK:
        world.applications["table"].work(Load())
    else:
        world.feed(topic, Load())


def saved_topics(world: World) -> list[Options]:
    """A standby's runbooks expect that only the optional topics are ever deleted, and only by `topics delete`."""
    saved = sorted(world.backup.topics)
    own = [it for it in saved if it in REPLACEABLE and not (world.mirror and world.notes.topics[it].exists)]
    groups = ("yes", "no")
    return grid(topic=saved, name=["other"], groups=groups) + grid(topic=own, name=["own"], groups=groups)


@operation("restore --topic", saved_topics, OUT_OF_ORDER)
def restore_topic(step: Execution) -> None:
    """Under its own name, the topic is deleted first if it still exists. Out of order, the name is in use."""
    saved = step.world.backup.topics[step["topic"]]
    if not step.is_in_order:
        restore_over_a_topic(step)
    elif step["name"] == "own":
        restore_in_place(step, saved)
    else:
        restore_a_copy(step, saved)
