"""Brokers, and where the replicas are."""

import itertools
from collections.abc import Iterator
from contextlib import contextmanager

from confluent_kafka.admin import AdminClient

from clients import Layout, layout, retried
from execution import DIFFERENT_FILE, OUT_OF_ORDER, Execution
from operations import grid, operation
from runbooks.topics import existing
from sites import EDITS, Site
from world import World

BROKERS_MAX = 5


def placement(site: Site) -> Layout:
    """With the internal topics."""
    return layout(AdminClient(site.client_config("admin")))


def used_brokers(site: Site) -> set[int]:
    return {broker for topic in placement(site).values() for it in topic.values() for broker in it.replicas}


def registered_brokers(site: Site) -> set[int]:
    admin = AdminClient(site.client_config("admin"))
    return set(retried("list the brokers", lambda: admin.list_topics(timeout=5)).brokers)


def assignments(world: World) -> list[dict[str, str]]:
    brokers = sorted(world.active.brokers())
    replicas = [",".join(map(str, it)) for count in (2, 3) for it in itertools.permutations(brokers, count)]
    return grid(topic=existing(world), to=replicas)


def spare_brokers(world: World) -> list[dict[str, str]]:
    return grid(broker=world.active.brokers()) if len(world.active.brokers()) > 3 else []


@operation("topics move", assignments)
def move(step: Execution) -> None:
    topic, wanted = step["topic"], {*map(int, step["to"].split(","))}
    if len(wanted) < 3:
        step.run(f"config set topic {topic} min.insync.replicas=1")
    if step.command(f"topics move {topic} --to {step['to']} --timeout 10"):
        partitions = lambda: step.world.layout()[topic].values()  # noqa: E731
        step.promise(f"{topic} is on {wanted}", lambda: all({*it.replicas} == wanted for it in partitions()))


@operation("topics move --balance")
def balance(step: Execution) -> None:
    def is_even(partitions) -> bool:
        counts = [sum(broker in it.replicas for it in partitions.values()) for broker in step.site.brokers()]
        return max(counts) - min(counts) <= 1

    # The command leaves out a broker that is down.
    if step.command("topics move --balance --timeout 10") and step.mistake != "server-down":
        step.promise("each topic is spread evenly", lambda: all(map(is_even, step.world.layout().values())))


def factors(world: World) -> list[dict[str, str]]:
    topics = [*existing(world), "__consumer_offsets"]
    return grid(topic=topics, factor=range(2, min(len(world.active.brokers()), 4) + 1))


@operation("topics move --replication-factor", factors)
def change_replication_factor(step: Execution) -> None:
    topic, factor = step["topic"], int(step["factor"])
    if factor < 3:
        step.run(f"config set topic {topic} min.insync.replicas=1")
    if step.command(f"topics move {topic} --replication-factor {factor} --timeout 10"):
        counts = lambda: {len(it.replicas) for it in placement(step.site)[topic].values()}  # noqa: E731
        step.promise(f"{topic} has {factor} replicas", lambda: counts() == {factor})


@operation("topics move --list")
def list_moves(step: Execution) -> None:
    step.command("topics move --list")


@operation("topics elect")
def elect(step: Execution) -> None:
    def is_elected() -> bool:
        return all(it.leader == it.replicas[0] for topic in step.world.layout().values() for it in topic.values())

    if step.command("topics elect") and step.mistake != "server-down":
        step.promise("the preferred replicas lead", is_elected)


@contextmanager
def without_edits(site: Site) -> Iterator[None]:
    """The command copies the file of an existing broker."""
    files = {it: it.read_text() for it in (site.config(f"broker-{it}") for it in site.brokers())}
    for path, text in files.items():
        path.write_text("".join(it for it in text.splitlines(keepends=True) if it.split("=")[0] not in EDITS))
    try:
        yield
    finally:
        for path, text in files.items():
            path.write_text(text)


@operation("brokers add", lambda world: [{}] * (len(world.active.brokers()) < BROKERS_MAX), DIFFERENT_FILE)
def add(step: Execution) -> None:
    before = {*step.site.brokers()}
    if step.mistake == DIFFERENT_FILE:
        with without_edits(step.site):
            outcome = step.command("brokers add")
    else:
        outcome = step.command("brokers add")
    if outcome:
        step.promise("a new broker serves", lambda: registered_brokers(step.site) - before)


def create_with(step: Execution, replicas: int) -> set[int]:
    """The brokers that get a new topic."""
    if not step.run(f"topics create placed --partitions 6 --replication-factor {replicas}"):
        return set()
    described = step.insist("topics describe placed").json()
    step.insist("topics delete placed --yes")
    return {broker for it in described[0]["partitions"] for broker in it["replicas"]}


@operation("brokers cordon", spare_brokers)
def cordon(step: Execution) -> None:
    if step.command(f"brokers cordon {step['broker']}"):
        step.promise("a new topic avoids it", lambda: int(step["broker"]) not in create_with(step, 2), seconds=0)
    step.insist(f"brokers uncordon {step['broker']}")


@operation("brokers uncordon", lambda world: grid(broker=world.active.brokers()))
def uncordon(step: Execution) -> None:
    step.run(f"brokers cordon {step['broker']}")
    step.command(f"brokers uncordon {step['broker']}", must_end=True)
    step.promise("a new topic uses it", lambda: int(step["broker"]) in create_with(step, 3))


@operation("brokers drain", spare_brokers)
def drain(step: Execution) -> None:
    if step.command(f"brokers drain {step['broker']} --timeout 10"):
        step.promise("it has no replica", lambda: int(step["broker"]) not in used_brokers(step.site))
    step.insist(f"brokers uncordon {step['broker']}")


@operation("brokers remove", spare_brokers, OUT_OF_ORDER)
def remove(step: Execution) -> None:
    broker = int(step["broker"])
    if step.is_in_order:
        step.run(f"brokers cordon {broker}")
        step.run(f"brokers drain {broker}")
    outcome = step.command(f"brokers remove {broker} --yes")
    step.site.status()
    if outcome:
        step.promise("it is gone", lambda: broker not in registered_brokers(step.site) | used_brokers(step.site))
    if broker in step.site.brokers():
        step.insist("start all")
        step.insist(f"brokers uncordon {broker}")
