"""Measures what the metrics of many clients cost a broker, and prints each round's figures as JSON.

docs/benchmarks/README.md has the method.
"""

import argparse
import gzip
import itertools
import json
import re
import shutil
import struct
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from servers import empty_directory

from harness.local import LocalCluster
from harness.protocol import Connection, compact, varint
from harness.telemetry import subscribe
from load import Figures, Load, Topics, client, machine, megabytes

GET_TELEMETRY_SUBSCRIPTIONS, PUSH_TELEMETRY = 71, 72
GZIP = b"\1"
INTERVAL_S = 10
# About as many as a Java producer has.
SERIES = 100
# `janus.telemetry.memory.bytes`, and twice as much for one scrape.
MEMORY_BOUND = 3 * (32 << 20)
BURST_RECORDS = 1_000_000


@dataclass
class Sizes:
    rounds: int
    clients: int
    seconds: int


FULL = Sizes(5, 1000, 20)
QUICK = Sizes(1, 100, 2)


def field(number: int, value: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(value)) + value


def metrics() -> bytes:
    """OTLP, with a resource for each gauge, as Java sends it."""

    def gauge(number: int) -> bytes:
        label = field(1, b"node_id") + field(2, field(1, b"node-1"))
        point = b"\x19" + struct.pack("<Q", time.time_ns()) + b"\x21" + struct.pack("<d", number / 7) + field(7, label)
        name = f"org.apache.kafka.producer.node.request.latency.{number}".encode()
        return field(1, field(2, field(2, field(1, name) + field(5, field(1, point)))))

    return gzip.compress(b"".join(map(gauge, range(SERIES))))


class Instance:
    METRICS = compact(metrics())

    def __init__(self, broker: Connection) -> None:
        self.broker = broker
        _, error, self.identity = broker.call(GET_TELEMETRY_SUBSCRIPTIONS, 0, bytes(16)).fields("ih20s")
        assert not error, f"the subscription has the error {error}"

    def push(self) -> None:
        _, error = self.broker.call(PUSH_TELEMETRY, 0, self.identity, b"\0", GZIP, self.METRICS).fields("ih")
        assert not error, f"the push has the error {error}"


@contextmanager
def repeated(action: Callable[[], object], interval_s: float) -> Iterator[None]:
    """Runs `action` on a schedule, in the background. Fails if it has failed."""
    has_ended, is_whole = threading.Event(), threading.Event()

    def run() -> None:
        due = time.monotonic()
        while not has_ended.wait(due - time.monotonic()):
            action()
            due += interval_s
        is_whole.set()

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()
    assert is_whole.is_set(), "a background client has failed"


class Benchmark:
    def __init__(self, cluster: LocalCluster, load: Load, sizes: Sizes) -> None:
        self.cluster, self.load, self.sizes, self.figures = cluster, load, sizes, Figures()
        self.topics = Topics(cluster.bootstrap, ["orders"], 12)

    def broker(self, key: str) -> int:
        servers = json.loads((self.cluster.data / "cluster.json").read_text())["servers"]
        return next(int(it[key]) for it in servers if it["role"] == "broker")

    def scrape(self) -> bytes:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.broker('metrics_port')}/metrics", timeout=60) as response:
            return bytes(response.read())

    def rate(self) -> float:
        """The MB/s of a producer that writes as fast as it can."""
        # Every instance pushes once meanwhile. The disk also rests, so the run without pushes waits too.
        time.sleep(INTERVAL_S)
        written = seconds = 0.0
        end = time.monotonic() + self.sizes.seconds
        with repeated(self.scrape, INTERVAL_S):
            while (began := time.monotonic()) < end:
                written += self.load("fill", self.topics, BURST_RECORDS)
                seconds += time.monotonic() - began
                self.load("trim", self.topics)
        return written / 1e6 / seconds

    def rate_with_pushes(self) -> float:
        with ExitStack() as stack:
            connections = (Connection(self.cluster.bootstrap, f"client-{it}") for it in range(self.sizes.clients))
            instances = itertools.cycle([Instance(stack.enter_context(closing(it))) for it in connections])
            stack.enter_context(repeated(lambda: next(instances).push(), INTERVAL_S / self.sizes.clients))
            rate = self.rate()
        [kept] = re.findall(rb"^janus_client_metrics_instances (\d+)", self.scrape(), re.MULTILINE)
        assert int(kept) == self.sizes.clients, f"the broker has {int(kept)} instances"
        return rate

    def round(self, number: int) -> None:
        for subject, measure in [("alone", self.rate), ("pushing", self.rate_with_pushes)][:: 1 if number % 2 else -1]:
            # The broker forgets all instances.
            self.cluster.janus("restart broker 1")
            self.load("fill", self.topics, BURST_RECORDS)
            self.load("trim", self.topics)
            self.figures.record("rate", subject, measure())

    def memory(self) -> None:
        self.cluster.janus("restart broker 1")
        process = Path("/proc", str(self.broker("pid")))
        idle = megabytes(process, "VmRSS")
        with closing(Connection(self.cluster.bootstrap, "client")) as connection, repeated(self.scrape, 1):
            for _ in range(10 * self.sizes.clients):
                Instance(connection).push()
        self.scrape()
        self.figures.record("memory", "instances", megabytes(process, "VmHWM") - idle)
        self.figures.record("memory", "bound", MEMORY_BOUND / 1e6)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path, help="directory for the servers' data and logs, which stay after a failure")
    parser.add_argument("--quick", action="store_true", help="use few clients, to test this program")
    options = parser.parse_args()
    root, sizes = empty_directory(options.out.resolve()), QUICK if options.quick else FULL
    cluster = LocalCluster(root / "janus")
    servers = "--port 0 --brokers 1 --controllers 1 --set log.segment.delete.delay.ms=0"
    with client(root) as load, cluster.running(f"{servers} --set log.retention.check.interval.ms=1000"):
        benchmark = Benchmark(cluster, load, sizes)
        with closing(Connection(cluster.bootstrap)) as broker:
            subscribe(broker, "all", {"metrics": "*", "interval.ms": f"{INTERVAL_S}000", "match": "client_id=client.*"})
        load("create", benchmark.topics)
        benchmark.rate()
        for number in range(sizes.rounds):
            benchmark.round(number)
            benchmark.memory()
    shutil.rmtree(root)
    print(json.dumps({"figures": benchmark.figures, "sizes": asdict(sizes), **machine()}))


if __name__ == "__main__":
    main()
