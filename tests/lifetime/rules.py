"""The four rules, which judge the cluster after every operation.

1. If a command exits with 0, its promise holds. Each runbook checks its own, and adds what must last to the notes.
2. If it fails, nothing that was acknowledged is lost, and the commands that its message names exist.
3. If the verdict is `healthy`, every acknowledged record can be read, every group can continue where it was, and a
   reported lag is what then gets delivered. `groups.py` checks the last two whenever a group consumes.
4. Nobody can read what an ACL has denied.

Brokers apply a change at different times, so a failure counts only if it lasts. It is then reported once: the notes
are adjusted, so that the script can continue.
"""

import functools
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing

from applications import DEAD_LETTERS, INVOICES, ORDERS, STOCK
from clients import Contents, read
from failures import Failure, FatalFailure
from harness.gss import SecurityContext
from harness.programs import attempt, binary
from harness.protocol import ResponseError
from notes import Fate, Fetched, Notes, Record, Topic
from sites import Site
from world import TOPICS, World

# In seconds: how long a failure must last.
SETTLING_TIME = 6

# A failure, and what adjusts the notes to it. Without that, the script ends.
Finding = tuple[Failure, Callable[[], None] | None]


@functools.cache
def command_exists(words: tuple[str, ...], flags: tuple[str, ...]) -> bool:
    usage = attempt(binary("janus"), *words, "--help")
    common = attempt(binary("janus"), "--help").stdout
    return usage.returncode == 0 and all(re.search(rf"{it}(?![\w-])", usage.stdout + common) for it in flags)


def unknown_commands(message: str) -> list[str]:
    named = re.findall(r"`janus ((?:[a-z][a-z-]* ?){1,2})([^`]*)`", message)
    unknown = [it for it in named if not command_exists(tuple(it[0].split()), tuple(re.findall(r"--[a-z-]+", it[1])))]
    return [f"janus {words}{rest}" for words, rest in unknown]


def describe(topic: str, records: list[Record]) -> str:
    first = records[0]
    return f"{topic}: {len(records)} records, as {first.id} in partition {first.partition} at offset {first.offset}"


def check_topic(notes: Notes, name: str, topic: Topic, found: list[Fetched]) -> Iterator[Finding]:
    present = {it.id: it for it in found}

    def finding(check: str, records: list[Record], fate: Fate = Fate.EXPENDABLE) -> Iterator[Finding]:
        if records:
            yield Failure(check, describe(name, records)), lambda: notes.decide(records, fate)

    lost = [it for it in topic.required() if it.id not in present]
    if name == STOCK:
        latest = {it.key: it.offset for it in found}
        lost = [it for it in lost if latest.get(it.key, -1) <= it.offset]
    yield from finding("record-lost", lost)
    # A failover can write a dead letter twice, and nobody is told its offset.
    if name != DEAD_LETTERS:
        noted = [(it, topic.records[it.id]) for it in found if it.id in topic.records]
        placed = [(it, record) for it, record in noted if record.fate is Fate.REQUIRED and record.offset >= 0]
        moved = [record for it, record in placed if (it.partition, it.offset) != (record.partition, record.offset)]
        yield from finding("record-misplaced", moved)
        changed = [
            record for it, record in placed if it.key != record.key or record.checksum not in (None, it.checksum)
        ]
        yield from finding("record-changed", changed)
        if foreign := sorted(present.keys() - topic.records.keys() - topic.ambiguous):
            failure = Failure("record-foreign", f"{name}: {len(foreign)} records, as {present[foreign[0]]}")
            yield failure, lambda: topic.ambiguous.update(foreign)
    for check, fate in (("record-returned", Fate.DELETED), ("record-uncommitted", Fate.UNCOMMITTED)):
        yield from finding(check, [it for it in topic.records.values() if it.fate is fate and it.id in present])


def check_pipeline(notes: Notes, contents: Contents, committed: dict[int, int]) -> Iterator[Finding]:
    """Every input has one output, or is still ahead of the group."""
    outputs = Counter(it.key for it in contents.records.get(INVOICES, []))
    inputs = [notes.topics[ORDERS].records[it] for it in sorted(notes.owed) if it not in outputs]
    present = {it.id for it in contents.records.get(ORDERS, [])}
    ahead = {it.id for it in inputs if it.offset >= committed.get(it.partition, 0)}
    # A promise has excluded these, and other records will take their offsets.
    notes.owed -= {it.id for it in inputs if it.id in ahead - present and it.fate is not Fate.REQUIRED}
    if skipped := [it for it in inputs if it.id not in ahead]:
        forget = functools.partial(notes.owed.difference_update, [it.id for it in skipped])
        yield Failure("output-missing", f"the group has passed {describe(ORDERS, skipped)}"), forget
    if repeated := [it for it in sorted(notes.owed - notes.repeatable) if outputs[it] > 1]:
        failure = Failure("output-repeated", f"{len(repeated)} inputs have several outputs, as {repeated[0]}")
        yield failure, lambda: notes.repeatable.update(repeated)


def check_contents(notes: Notes, contents: Contents, committed: dict[int, int]) -> Iterator[Finding]:
    for name, topic in notes.topics.items():
        if name in contents.errors:
            yield Failure("topic-unreadable", f"{name}: {contents.errors[name]}"), None
        elif topic.exists is False and name in contents.records:
            yield Failure("topic-returned", f"{name} was deleted, and has {len(contents.records[name])} records"), None
        elif topic.exists and name not in contents.records:
            yield Failure("record-lost", f"{name} is missing, with {len(topic.required())} records"), None
        else:
            yield from check_topic(notes, name, topic, contents.records.get(name, []))
    if not contents.errors:
        yield from check_pipeline(notes, contents, committed)


def check_records(world: World) -> list[Finding]:
    # The offsets are read first, so that they are never ahead of the outputs.
    committed = world.pipeline.committed()
    contents = read(world.client_config(), TOPICS)
    findings = list(check_contents(world.notes, contents, committed))
    if not findings:
        for name, topic in world.notes.topics.items():
            world.notes.observe(name, contents.records.get(name, []))
            if topic.exists is None:
                world.notes.expect_topic(name, name in contents.records)
    return findings


def check_denials(world: World, site: Site) -> Iterator[Finding]:
    denials = world.denials[site.name]
    if denials and site.is_up:
        for topic, records in read(site.client_config("guest"), denials).records.items():
            if records:
                where = "the active site" if site is world.active else "the standby"
                failure = Failure("denial-ignored", f"the guest reads {len(records)} records of {topic} on {where}")
                yield failure, functools.partial(denials.pop, topic)


def check_tickets(site: Site) -> Iterator[Finding]:
    if not (site.kerberos_entry and site.is_up):
        return
    for address in site.bootstrap.split(","):
        try:
            with closing(site.connect(address)) as broker:
                context = SecurityContext()
                broker.start_login("GSSAPI")
                broker.authenticate(context.answer(broker.authenticate(context.ticket)))
        except (OSError, ResponseError) as error:
            yield Failure("login-failed", f"the guest's ticket fails on {address}: {error}"), None


def settle(world: World, check: Callable[[], list[Finding]]) -> None:
    deadline = time.monotonic() + SETTLING_TIME
    while (findings := check()) and time.monotonic() < deadline:
        time.sleep(0.5)
    for failure, adjust in findings:
        if adjust is None:
            raise FatalFailure(failure.check, failure.detail)
        world.failures.append(failure)
        adjust()
    if findings:
        settle(world, check)


def judge(world: World) -> None:
    """Every runbook ends with all servers running, so each site must become healthy."""
    for site in (world.active, world.standby):
        if site.is_up and (problems := site.problems()):
            raise FatalFailure("cluster-unhealthy", "; ".join(problems))
    world.flush()
    settle(world, lambda: check_records(world))
    settle(world, lambda: [*check_denials(world, world.active), *check_denials(world, world.standby)])
    settle(world, lambda: [*check_tickets(world.active), *check_tickets(world.standby)])
    for application in world.applications.values():
        application.check()
