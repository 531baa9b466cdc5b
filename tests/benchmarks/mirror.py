"""Compares the copier of `janus mirror` with MirrorMaker 2, and prints each round's figures as JSON.

Both copy the same topics from one Apache Kafka to one Janus. docs/benchmarks/README.md has the method.
"""

import argparse
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from servers import cluster, daemon, empty_directory, is_listening, send_signal

from harness.local import LocalCluster
from harness.programs import binary, location, write_properties
from load import CORES, JAVA, Figures, Load, Topics, client, machine, megabytes, reset_peak_memory

SOURCE = "localhost:7001"
PARTITIONS = 12
PREFAULTED_LEAD_BYTES = 64 << 20
BROKER_SETTINGS = {
    "auto.create.topics.enable": "false",
    "broker.session.timeout.ms": "120000",
    # The segments of a round are removed before the next one needs the space.
    "log.retention.check.interval.ms": "1000",
    "log.segment.delete.delay.ms": "0",
}
SOURCE_SETTINGS = BROKER_SETTINGS | {
    "log.initial.task.delay.ms": "0",
    "log.index.size.max.bytes": str(1 << 20),
    "socket.send.buffer.bytes": "-1",
    "socket.receive.buffer.bytes": "-1",
}
MIRRORMAKER_SETTINGS = {
    "clusters": "source,target",
    "source.bootstrap.servers": SOURCE,
    "source->target.enabled": "true",
    "source->target.topics": "bulk,steady",
    "tasks.max": str(CORES),
    "source.consumer.max.poll.records": "5000",
    "source.consumer.receive.buffer.bytes": "-1",
    # Batches still fill during a backlog, and no record waits at a steady rate.
    "target.producer.linger.ms": "0",
    "target.producer.batch.size": str(512 << 10),
    "target.producer.send.buffer.bytes": "-1",
    "target.producer.enable.idempotence": "true",
    "target.producer.max.in.flight.requests.per.connection": "5",
    # The copier does these too.
    "sync.group.offsets.enabled": "true",
    "offset-syncs.topic.location": "target",
    # The copier does neither.
    "sync.topic.acls.enabled": "false",
    "emit.heartbeats.enabled": "false",
    "target->source.emit.heartbeats.enabled": "false",
    # The worker must keep its tasks while it is paused.
    "target.session.timeout.ms": "1800000",
    "target.rebalance.timeout.ms": "1800000",
    "replication.factor": "1",
    **{f"{it}.topic.replication.factor": "1" for it in ("checkpoints", "heartbeats", "offset-syncs")},
    **{f"{it}.storage.replication.factor": "1" for it in ("offset", "status", "config")},
}


@dataclass
class Sizes:
    warm_up_rounds: int
    rounds: int
    backlog_records: int
    steady_rate: int
    steady_seconds: int
    # The memory is measured with 10 topics of this many partitions, and with 100.
    wide_partitions: int
    wide_records: int


# At 5,000 records per second, the Java clients and the source alone saturate two cores.
FULL = Sizes(3, 3, 2_000_000, 1000, 20, 100, 1_000_000)
QUICK = Sizes(1, 1, 20_000, 200, 5, 2, 20_000)


@contextmanager
def prefaulted_pages(directory: Path, size: int, records: int, end: float) -> Iterator[Callable[[float], None]]:
    """Holds page cache for a backlog. The yielded function frees it ahead of the end offset that it is given.

    A hypervisor takes back free pages, and a write to such a page costs several times as much as the write itself.
    """
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        file.truncate(size)
        while file.read(1 << 20):
            pass

        def release(current: float) -> None:
            unwritten = int(size * min(1, (end - current) / records))
            file.truncate(max(0, unwritten - PREFAULTED_LEAD_BYTES))

        yield release


@dataclass
class Tool:
    """A running copier or MirrorMaker. It is paused except during its turns."""

    name: str
    directory: Path
    target: str
    prefix: str

    def copy_of(self, topics: Topics) -> Topics:
        return Topics(self.target, [self.prefix + it for it in topics.names], topics.partitions)

    def proc(self) -> Path:
        return Path("/proc", (self.directory / "pid").read_text().strip())

    def cpu_seconds(self) -> float:
        user, system = (self.proc() / "stat").read_text().rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    def peak_megabytes(self) -> float:
        return megabytes(self.proc(), "VmHWM")

    @contextmanager
    def turn(self) -> Iterator[None]:
        reset_peak_memory(self.proc())
        send_signal(self.directory, signal.SIGCONT)
        yield
        send_signal(self.directory, signal.SIGSTOP)


class Benchmark:
    def __init__(self, root: Path, target: str, load: Load, sizes: Sizes) -> None:
        self.root, self.target, self.load, self.sizes = root, target, load, sizes
        self.figures = Figures()

    def create(self, names: list[str], partitions: int) -> Topics:
        topics = Topics(SOURCE, names, partitions)
        self.load("create", topics)
        self.load.wait_for_end(topics, 0)
        return topics

    @contextmanager
    def start(self, tool: Tool, topics: list[Topics], *command: str | Path) -> Iterator[Tool]:
        with daemon(tool.directory, *command):
            with tool.turn():
                for it in topics:
                    self.load.wait_for_end(tool.copy_of(it), 0)
            yield tool

    @contextmanager
    def copier(self, name: str, *topics: Topics) -> Iterator[Tool]:
        source = write_properties(self.root / "source.properties", {"bootstrap.servers": SOURCE})
        selection = ("--topics", "|".join(name for it in topics for name in it.names), "--prefix", f"{name}.")
        command = (binary("janus"), "--bootstrap", self.target, "mirror", "run", name, "--source", source, *selection)
        with self.start(Tool(name, self.root / name, self.target, f"{name}."), list(topics), *command) as tool:
            yield tool

    @contextmanager
    def mirrormaker(self, *topics: Topics) -> Iterator[Tool]:
        settings = MIRRORMAKER_SETTINGS | {"target.bootstrap.servers": self.target}
        file = write_properties(self.root / "mirrormaker.properties", settings)
        java = (*JAVA, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{location('MIRRORMAKER_LIBS')}/*")
        command = (*java, "org.apache.kafka.connect.mirror.MirrorMaker", file, "--clusters", "target")
        tool = Tool("mirrormaker", self.root / "mirrormaker", self.target, "source.")
        with self.start(tool, list(topics), *command):
            yield tool

    def catch_up(self, bulk: Topics, tools: list[Tool]) -> None:
        records = self.sizes.backlog_records
        gigabytes = self.load("fill", bulk, records) / 1e9
        end = self.load("end", bulk)
        # No measurement shares the machine with the writeback of an earlier one.
        os.sync()
        self.figures.record("rate", "consumer", gigabytes * 1000 / self.load("read", bulk, records))
        for tool in tools:
            with prefaulted_pages(self.root, int(gigabytes * 1e9), records, end) as release:
                cpu_seconds, began = tool.cpu_seconds(), time.monotonic()
                with tool.turn():
                    self.load.wait_for_end(tool.copy_of(bulk), end, release)
                self.figures.record("rate", tool.name, gigabytes * 1000 / (time.monotonic() - began))
            self.figures.record("cpu", tool.name, (tool.cpu_seconds() - cpu_seconds) / gigabytes)
            self.figures.record("memory", tool.name, tool.peak_megabytes())
            os.sync()
        self.load("trim", bulk)
        # The copier follows the source's log start at its next turn.
        for tool in tools:
            if tool.name == "mirrormaker":
                self.load("trim", tool.copy_of(bulk))

    def keep_up(self, steady: Topics, tools: list[Tool]) -> None:
        load = (SOURCE, steady.names[0], self.sizes.steady_rate, self.sizes.steady_seconds)
        self.figures.record("lag", "source", self.load("lag", steady, *load))
        for tool in tools:
            copy = tool.copy_of(steady)
            with tool.turn():
                # It first copies the records of the other tool's turn.
                self.load.wait_for_end(copy, self.load("end", steady))
                lag = self.load("lag", copy, *load)
            self.figures.record("lag", tool.name, lag)

    def compare_tools(self) -> None:
        bulk, steady = self.create(["bulk"], PARTITIONS), self.create(["steady"], PARTITIONS)
        with self.copier("copier", bulk, steady) as copier, self.mirrormaker(bulk, steady) as mirrormaker:
            tools = [copier, mirrormaker]
            for number in range(self.sizes.warm_up_rounds + self.sizes.rounds):
                if number == self.sizes.warm_up_rounds:
                    self.figures.clear()
                self.catch_up(bulk, tools)
                self.keep_up(steady, tools)
                tools.reverse()

    def compare_partition_counts(self) -> None:
        for name, count in (("few", 10), ("many", 100)):
            topics = self.create([f"{name}-{it}" for it in range(count)], self.sizes.wide_partitions)
            with self.copier(name, topics) as copier:
                for _ in range(self.sizes.rounds):
                    self.load("fill", topics, self.sizes.wide_records)
                    end = self.load("end", topics)
                    with copier.turn():
                        self.load.wait_for_end(copier.copy_of(topics), end)
                    self.figures.record("memory", name, copier.peak_megabytes())


def measure(root: Path, sizes: Sizes) -> Figures:
    target = LocalCluster(root / "janus")
    options = " ".join(f"--set {key}={value}" for key, value in BROKER_SETTINGS.items())
    kafka = (*JAVA, "-cp", f"{location('KAFKA_BENCH_HOME')}/libs/*")
    with ExitStack() as stack:
        listeners = [{"listeners": f"PLAINTEXT://{SOURCE}"}]
        stack.enter_context(cluster("kafka", root, listeners, SOURCE_SETTINGS, kafka_java=kafka))
        stack.enter_context(target.running(f"--port 0 --brokers 1 --controllers 1 {options}"))
        benchmark = Benchmark(root, target.bootstrap, stack.enter_context(client(root)), sizes)
        benchmark.compare_tools()
        benchmark.compare_partition_counts()
    return benchmark.figures


def version(libs: Path, artifact: str) -> str:
    [jar] = libs.glob(f"{artifact}-[0-9]*.jar")
    return jar.stem.removeprefix(f"{artifact}-")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path, help="directory for the servers' data and logs, which stay after a failure")
    parser.add_argument("--quick", action="store_true", help="use small loads, to test this program")
    options = parser.parse_args()
    if is_listening(int(SOURCE.rpartition(":")[2])):
        sys.exit(f"{SOURCE} is in use; stop that server, or run this as root")
    root, sizes = empty_directory(options.out.resolve()), QUICK if options.quick else FULL
    report = {
        "figures": measure(root, sizes),
        "sizes": asdict(sizes),
        "kafka": version(location("KAFKA_BENCH_HOME") / "libs", "kafka-clients"),
        "mirrormaker": version(location("MIRRORMAKER_LIBS"), "connect-mirror"),
        **machine(),
    }
    shutil.rmtree(root)
    print(json.dumps(report))


if __name__ == "__main__":
    main()
