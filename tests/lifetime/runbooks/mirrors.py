"""The standby, by `docs/operations/mirroring.md`. A promotion or a failover swaps the two sites."""

import time
from contextlib import nullcontext
from itertools import chain

from applications import EVENTS, INVOICES, OPTIONAL_TOPICS, ORDERS, STOCK
from clients import read
from execution import OUT_OF_ORDER, Execution
from harness.waiting import within
from notes import Fate, Fetched, Record
from operations import grid, operation
from rules import check_topic
from sites import TIMEOUT
from world import TIERABLE, TOPICS, Backup, Mirror, World

RATES = ("none", "20KB")


def is_following(world: World) -> bool:
    return bool(world.mirror) and not world.mirror.is_promoted


def when_following(world: World) -> list[dict[str, str]]:
    return [{}] * is_following(world)


def states(world: World) -> dict[str, str]:
    """The state of each topic of the mirror, or why it has stopped."""
    mirrors = (world.standby.run(f"mirror status {world.mirror.name}").json() or {}).get("mirrors", [])
    return {it["topic"]: it["reason"] or it["state"] for mirror in mirrors for it in mirror["topics"]}


def source(step: Execution) -> str:
    active = step.world.active
    return f"--source {active.java_properties(step.user(active, 'source'), as_source=True)}"


def command(step: Execution, verb: str, options: str = ""):
    return step.command(f"mirror {verb} {step.world.mirror.name} {options} --yes", step.world.standby)


def start_copier(step: Execution, name: str, options: str = "") -> None:
    world = step.world
    options += f" {source(step)} --topics (shop|dlq)\\..*" + f" --rate {step['rate']}" * (step["rate"] != "none")
    if step.options.get("tiered") == "yes":
        options, world.tiered = f"{options} --tiered", TIERABLE
    inputs = world.notes.topics[ORDERS].records.values()
    deleted = {it.id for it in inputs if it.fate in (Fate.DELETED, Fate.EXPENDABLE)}
    mirror = world.mirror if world.mirror and world.mirror.name == name else Mirror(name, missed_inputs=deleted)
    mirror.user, mirror.is_throttled, world.mirror = step.user(world.standby), step["rate"] != "none", mirror
    with step.outage(world.standby), (world.directory / "copier.log").open("a") as log:
        for _ in range(1 + (step.mistake in ("repeated", "interrupted"))):
            if step.mistake == "interrupted" and mirror.copiers:
                time.sleep(int(step["after"]) / 1000)
                mirror.stop()
            mirror.copiers.append(world.standby.spawn(f"mirror run {name} {options}", mirror.user, stderr=log))
        step.has_succeeded = (
            within(TIMEOUT / 2, lambda: states(world) or not mirror.is_copying()) and mirror.is_copying()
        )
    if any(it.poll() == 0 for it in mirror.copiers) or (mirror.is_copying() and not step.has_succeeded):
        world.report("promise-broken", "the copier has not failed, but it mirrors nothing")


def promise_a_copy(step: Execution) -> None:
    world = step.world

    def is_copied() -> bool:
        following = [topic for topic, state in states(world).items() if state == "following"]
        found = read(world.standby.client_config("shop"), following).records
        findings = (check_topic(step.notes, it, step.notes.topics[it], found.get(it, [])) for it in following)
        return bool(following) and not any(it.check != "record-returned" for it, _ in chain(*findings))

    if world.mirror.is_copying() and not world.mirror.is_throttled and not world.mirror.has_diverged:
        step.promise("the standby gets the records", is_copied, TIMEOUT)


def copy_acls(step: Execution, run, source: str) -> None:
    world = step.world
    denials = dict.fromkeys(world.denials[world.active.name], step.notes.now())
    if run(f"mirror acls {world.mirror.name} {source} --yes", world.standby):
        world.denials[world.standby.name] |= denials

        def is_allowed() -> bool:
            contents = read(world.standby.client_config("guest"), [EVENTS])
            return bool(contents.records and not contents.errors)

        step.promise("the guest reads what the source allows", lambda: EVENTS not in states(world) or is_allowed())


def standbys(world: World) -> list[dict[str, str]]:
    if world.mirror is None:
        plain = grid(rate=RATES, mode=("raft", "zookeeper"))
        return plain + [it | {"tiered": "yes"} for it in plain if world.tiered]
    return grid(rate=RATES) * (is_following(world) and not world.mirror.is_copying())


@operation("mirror run", standbys)
def run(step: Execution) -> None:
    """Creates the standby with its users and ACLs, or starts its copier again."""
    world = step.world
    if world.mirror:
        start_copier(step, world.mirror.name)
    else:
        world.standby.create(step["mode"])
        world.create_users(world.standby)
        start_copier(step, "standby")
    promise_a_copy(step)
    copy_acls(step, step.run, f"--source {world.active.java_properties('admin', as_source=True)}")


@operation("mirror run --existing", lambda world: grid(rate=RATES) * bool(world.mirror and world.mirror.is_promoted))
def fail_back(step: Execution) -> None:
    world = step.world
    world.mirror.stop()
    step.insist("up --detach", world.standby)
    world.standby.is_up = True
    start_copier(step, f"failback-{next(world.numbers)}", "--existing")
    world.mirror.has_diverged = True


@operation("kill copier", lambda world: [{}] * bool(world.mirror and world.mirror.is_copying()), is_command=False)
def kill_copier(step: Execution) -> None:
    step.world.mirror.stop()
    step.has_succeeded = True


@operation("mirror acls", when_following)
def acls(step: Execution) -> None:
    copy_acls(step, step.command, source(step))


@operation("mirror resume", when_following)
def resume(step: Execution) -> None:
    world = step.world
    stopped = {topic for topic, state in states(world).items() if state in ("diverged", "unverified")}
    if command(step, "resume", source(step)) and stopped:
        step.promise("the topics follow", lambda: all(states(world)[it] in ("following", "replaced") for it in stopped))
        world.mirror.has_diverged = False
        promise_a_copy(step)


def stopped_topics(world: World) -> list[dict[str, str]]:
    # `janus status` has a notice while a topic is stopped.
    found = states(world) if is_following(world) and world.standby.last_status["problems"] else {}
    return grid(topic=[topic for topic, state in found.items() if state == "replaced"])


@operation("mirror failover --topics", stopped_topics)
def keep_topic(step: Execution) -> None:
    """Keeps the records of a topic that the source has deleted."""
    before = read(step.world.standby.client_config("shop"), [step["topic"]]).records
    if command(step, "failover", f"--topics {step['topic']}"):
        after = lambda: read(step.world.standby.client_config("shop"), [step["topic"]]).records  # noqa: E731
        step.promise("the topic keeps its records", lambda: {*after()[step["topic"]]} >= {*before[step["topic"]]})


def has_moved(step: Execution, outcome) -> bool:
    """An interrupted command may have made the topics writable."""
    step.has_succeeded = bool(outcome) or {*states(step.world).values()} == {"promoted"}
    return step.has_succeeded


def swap_sites(world: World) -> None:
    world.close_clients()
    world.active, world.standby = world.standby, world.active
    world.mirror.is_promoted = True
    world.backup = Backup(world.directory / f"backup-{next(world.numbers)}")
    # Users are not copied.
    world.users.clear()
    # The deletion of a topic is not copied.
    for name in OPTIONAL_TOPICS:
        if not world.notes.topics[name].exists:
            world.notes.expect_topic(name, None)
            world.notes.decide(world.notes.topics[name].records.values(), Fate.EXPENDABLE)


@operation("mirror promote", when_following, OUT_OF_ORDER)
def promote(step: Execution) -> None:
    """A migration loses and repeats no record, except the jobs beyond a share group's start offset."""
    world = step.world
    with world.clients_stopped(gracefully=True) if step.is_in_order else nullcontext():
        if has_moved(step, command(step, "promote", f"{source(step)} --timeout 15")):
            world.flush()
            swap_sites(world)
            world.workers.forget_jobs_beyond_start()


def copied_records(world: World, topic: str, found: list[Fetched]) -> list[Record]:
    """The standby must keep what it has, and can lack nothing below that, except by compaction."""
    required = {it.id: it for it in world.notes.topics[topic].required()}
    present = {it.id for it in found}
    ends = {it.partition: it.offset for it in found if it.id in required and topic != STOCK}
    return [it for it in required.values() if it.id in present or 0 <= it.offset < ends.get(it.partition, 0)]


@operation("mirror failover", when_following, OUT_OF_ORDER)
def fail_over(step: Execution) -> None:
    """Out of order, the primary still runs."""
    world, notes = step.world, step.notes
    with world.clients_stopped():
        if step.is_in_order:
            step.signal("kill", "all")
            world.active.is_up = False
        contents, before = read(world.standby.client_config("shop"), TOPICS), states(world)
        if contents.errors:
            world.report("topic-unreadable", f"the standby: {contents.errors}")
        if not has_moved(step, command(step, "failover")):
            step.insist("up --detach")
            world.active.is_up = True
            return
        world.mirror.stop()
        copied = {
            topic: copied_records(world, topic, found)
            for topic, found in contents.records.items()
            if before.get(topic) == "following" and not world.mirror.has_diverged
        }
        notes.roll_back(0)
        notes.decide(chain(*copied.values()), Fate.REQUIRED)
        notes.repeatable |= notes.owed
        # An output that was not copied is missing like any other record, if the standby never had its input.
        notes.owed -= world.mirror.missed_inputs - {it.key for it in contents.records.get(INVOICES, [])}
        world.lose_history(is_atomic=not world.mirror.has_diverged)
        swap_sites(world)
        world.create_topics([it for it in TOPICS if it not in (*contents.records, *OPTIONAL_TOPICS)])
