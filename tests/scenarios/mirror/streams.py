"""Kafka Streams fails over at random moments, while it purges its repartition topic and its output lags."""

import os
import random
import time
from collections import Counter
from pathlib import Path
from subprocess import PIPE, Popen

from harness.programs import location
from harness.waiting import eventually
from sites import Site, Sites, send

JAVA = ("java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
FAILOVERS = 10
PARTITIONS = range(2)
# The outputs of these inputs are twice what the copier may read.
INPUTS_PER_SECOND, RATE = 40, "200KB"


class Streams:
    """The JVM of Enrichment.java."""

    def __init__(self, sites: Sites) -> None:
        command = (*JAVA, "-cp", location("STREAMS_LIBS") / "*", Path(__file__).with_name("Enrichment.java"))
        with (sites.root / "streams.log").open("w") as log:
            self.process = Popen(command, stdin=PIPE, stdout=PIPE, stderr=log, text=True)
        sites.cleanup.enter_context(self.process)
        sites.cleanup.callback(self.process.kill)

    def tell(self, line: str) -> None:
        print(line, file=self.process.stdin, flush=True)
        assert self.process.stdout.readline() == "done\n", "Kafka Streams has exited; see streams.log"

    def start(self, application: str, site: Site) -> None:
        self.tell(f"{application} {site.bootstrap} {site.data}-streams")

    def stop(self) -> None:
        self.tell("")


def is_stable(site: Site, topic: str) -> bool:
    return all(site.stable_end(topic, it) == site.end(topic, it) for it in PARTITIONS)


def has_processed(site: Site, group: str, topic: str) -> bool:
    if not is_stable(site, topic):
        return False
    records = site.records(topic)
    offsets = [site.committed(group, topic, it) or 0 for it in PARTITIONS]
    return all(it.offset() < offsets[it.partition()] for it in records)


def fail_over(sites: Sites, streams: Streams, name: str, chance: random.Random) -> tuple[Counter[int], bool]:
    """Returns how many inputs have each number of outputs, and whether the source had purged any."""
    primary, standby = sites.primary, sites.standby
    inputs, outputs, repartition = f"{name}.in", f"{name}.out", f"{name}-keys-repartition"
    delay, is_copier_lost = chance.uniform(1, 20), chance.random() < 0.5
    for topic in (inputs, outputs):
        primary.create(topic, partitions=len(PARTITIONS))
    copier = sites.copier(primary, standby, name, f"--topics {name}[.-].* --rate {RATE}")
    streams.start(name, primary)
    copier.wait_for("the repartition topic", lambda: len(standby.states(name)) == 3)

    producer, written, began = primary.producer({"batch.num.messages": 100}), 0, time.monotonic()

    def feed() -> None:
        nonlocal written
        due = int((time.monotonic() - began) * INPUTS_PER_SECOND)
        send(producer, inputs, map(str, range(written, due)))
        written = due

    copier.wait_for("the first outputs", lambda: feed() or standby.stable_end(outputs) > 0)
    moment = time.monotonic() + delay
    copier.wait_for("the moment", lambda: feed() or time.monotonic() > moment)
    if is_copier_lost:
        copier.kill()
    is_purged = any(primary.log_start(repartition, it) > 0 for it in PARTITIONS)
    standby.janus(f"mirror failover {name} --yes")
    copier.kill()
    streams.stop()
    behind = len(primary.records(outputs)) - len(standby.records(outputs))
    assert behind > 0, "the output did not lag"

    streams.start(name, standby)
    for topic in (inputs, repartition):
        eventually(f"the end of {topic}", lambda it=topic: has_processed(standby, name, it), interval=1)
    streams.stop()
    eventually("the last transaction has ended", lambda: is_stable(standby, outputs))
    found = Counter(standby.keys(outputs))
    counts = Counter(min(found[it], 2) for it in standby.keys(inputs))
    print(f"  {name} after {delay:.1f} s, {behind} outputs behind: {describe(counts)}", flush=True)
    return counts, is_purged


def describe(counts: Counter[int]) -> str:
    return f"of {counts.total()} inputs, {counts[0]} have no output, {counts[1]} have one, and {counts[2]} have more"


def streams_failovers(sites: Sites) -> None:
    """Each failover has its own application, topics and mirror. An output may repeat, but none may be missing."""
    seed = int(os.environ.get("JANUS_TEST_SEED") or random.randrange(1_000_000))
    print(f"  JANUS_TEST_SEED={seed}", flush=True)
    chance, streams = random.Random(seed), Streams(sites)
    sites.up()
    outcomes = [fail_over(sites, streams, f"run{it}", chance) for it in range(FAILOVERS)]
    total, purged = sum((it for it, _ in outcomes), Counter()), sum(it for _, it in outcomes)
    print(f"  {FAILOVERS} failovers, {purged} of them after a purge: {describe(total)}", flush=True)
    assert total[0] == 0, describe(total)
    assert purged >= FAILOVERS // 2, "too few failovers came after a purge"
