"""Topics, their records and their settings."""

import time

from confluent_kafka.admin import AdminClient, ConfigResource

from applications import EVENTS, JOBS, OPTIONAL_TOPICS, STOCK, Load
from clients import retried
from execution import Execution
from notes import Fate
from operations import grid, operation
from sites import Site
from world import TOPICS, World

# Changes after which the applications' records must still be there.
SETTINGS = {
    "topic": {"segment.ms": "1000", "flush.messages": "9", "compression.type": "zstd", "max.message.bytes": "500000"},
    "group": {"share.isolation.level": "read_committed", "share.delivery.count.limit": "8"},
    "broker": {"janus.balancing.enable": "true", "janus.healing.enable": "true", "log.cleaner.backoff.ms": "200"},
}


def existing(world: World, topics=TOPICS) -> list[str]:
    return [it for it in topics if world.notes.topics[it].exists]


def setting(site: Site, kind: str, name: str, key: str) -> str | None:
    """The dynamic value, as a client sees it."""
    admin = AdminClient(site.client_config("admin"))
    resource = ConfigResource(kind, str(site.brokers()[0]) if kind == "broker" else name)
    entry = retried(f"describe {name}", lambda: admin.describe_configs([resource])[resource].result()).get(key)
    # 4 and 5 are the server's file and the built-in default.
    return entry.value if entry and entry.source not in (4, 5) else None


@operation("wait", is_command=False)
def wait(step: Execution) -> None:
    """Long enough for a copier to notice a topic, and for the preferred leaders to be elected."""
    with step.world.producer.in_background():
        time.sleep(11)
    step.has_succeeded = True


@operation("topics create", lambda world: grid(topic=sorted({*OPTIONAL_TOPICS} - {*existing(world)})))
def create(step: Execution) -> None:
    topic = step["topic"]
    step.notes.expect_topic(topic, None)
    if step.command(f"topics create {topic} {step.world.topic_options(topic)}"):
        step.notes.expect_topic(topic, True)
        # librdkafka would continue with the leader epochs of an earlier topic of this name.
        step.world.flush()
        step.world.close_writer()
        step.world.feed(topic, Load())


@operation("topics delete", lambda world: grid(topic=existing(world, OPTIONAL_TOPICS)))
def delete(step: Execution) -> None:
    records = step.notes.topics[step["topic"]].records.values()
    step.notes.expect_topic(step["topic"], None)
    step.notes.decide(records, Fate.EXPENDABLE)
    if step.command(f"topics delete {step['topic']} --yes"):
        step.notes.expect_topic(step["topic"], False)
        step.notes.decide(records, Fate.DELETED)


@operation(
    "topics delete-records",
    lambda world: grid(topic=existing(world, (EVENTS, JOBS, *OPTIONAL_TOPICS)), percent=(50, 100)),
)
def delete_records(step: Execution) -> None:
    noted = step.notes.topics[step["topic"]]
    offsets = sorted(it.offset for it in noted.required() if it.partition == 0)
    before = max(offsets[: len(offsets) * int(step["percent"]) // 100], default=-1) + 1
    records = [it for it in noted.required() if it.partition == 0 and it.offset < before]
    step.notes.decide(records, Fate.EXPENDABLE)
    if step.command(f"topics delete-records {step['topic']} --partition 0 --before {before} --yes"):
        step.notes.decide(records, Fate.DELETED)


@operation("topics alter", lambda world: grid(topic=[it for it in existing(world) if it != STOCK]))
def add_partition(step: Execution) -> None:
    topic = step["topic"]
    count = len(step.world.layout()[topic]) + 1
    if step.command(f"topics alter {topic} --partitions {count}"):
        step.promise(f"{topic} has {count} partitions", lambda: len(step.world.layout()[topic]) == count)


@operation(
    "produce", lambda world: grid(topic=existing(world, (EVENTS, *OPTIONAL_TOPICS)), compression=("none", "zstd"))
)
def produce(step: Execution) -> None:
    records = [step.notes.add(step["topic"], "", Fate.UNKNOWN) for _ in range(5)]
    lines = "".join(f"{it.id}\n" for it in records)
    if step.mistake in ("repeated", "interrupted"):
        # A second run writes the lines again, so their ids name no single record.
        step.notes.forget(step["topic"], records)
    if step.command(f"produce {step['topic']} --partition 0 --compression {step['compression']}", stdin=lines):
        step.notes.decide(records, Fate.REQUIRED)


def settings(world: World) -> list[dict[str, str]]:
    names = {"topic": existing(world, (EVENTS, JOBS, STOCK)), "group": [world.workers.name], "broker": ["default"]}
    return [it for kind, keys in SETTINGS.items() for it in grid(kind=[kind], name=names[kind], key=keys)]


@operation("config set", settings)
def set_config(step: Execution) -> None:
    kind, name, key = step["kind"], step["name"], step["key"]
    value = SETTINGS[kind][key]
    if step.command(f"config set {kind} {name} {key}={value}"):
        step.promise(f"{key} is {value}", lambda: setting(step.site, kind, name, key) == value)


@operation("config unset", settings)
def unset_config(step: Execution) -> None:
    kind, name, key = step["kind"], step["name"], step["key"]
    step.run(f"config set {kind} {name} {key}={SETTINGS[kind][key]}")
    if step.command(f"config unset {kind} {name} {key}"):
        step.promise(f"{key} has its default", lambda: setting(step.site, kind, name, key) is None)
