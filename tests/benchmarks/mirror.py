"""Compares the copier of `janus mirror` with MirrorMaker 2, and prints each round's figures as JSON.

Both copy the same topics from one Apache Kafka to one Janus. docs/benchmarks/README.md has the method.
"""

import argparse
import json
import os
import re
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from servers import check_running, cluster, daemon, empty_directory, is_listening, send_signal

from harness.local import LocalCluster
from harness.programs import binary, location, write_properties
from harness.waiting import wait_until

SOURCE = "localhost:7001"
LOAD = Path(__file__).with_name("MirrorLoad.java")
PARTITIONS = 12
TIMEOUT_S = 900
PREFAULTED_LEAD_BYTES = 64 << 20
CORES = len(os.sched_getaffinity(0))
# The options of Kafka's start scripts.
JAVA = ("java", "-Xms256m", "-Xmx2g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:MaxInlineLevel=15")
JAVA += ("-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent")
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


@dataclass
class Topics:
    cluster: str
    names: list[str]
    partitions: int


class Load:
    """MirrorLoad.java, which describes the commands."""

    def __init__(self, process: subprocess.Popen[str], root: Path) -> None:
        self.process, self.root = process, root

    def __call__(self, command: str, topics: Topics, *more: object) -> float:
        assert self.process.stdin and self.process.stdout
        words = (command, topics.cluster, ",".join(topics.names), topics.partitions, *more)
        print(*words, file=self.process.stdin, flush=True)
        deadline = time.monotonic() + TIMEOUT_S
        while not select.select([self.process.stdout], [], [], 1)[0]:
            check_running(self.root)
            assert time.monotonic() < deadline, f"the client's command {command} timed out"
        line = self.process.stdout.readline()
        assert line, f"the client failed in its command {command}:\n{(self.root / 'load.log').read_text()[-2000:]}"
        return float(line)

    def wait_for_end(self, topics: Topics, end: float, on_progress: Callable[[float], None] = lambda _: None) -> None:
        """Polls less often with more partitions, because each poll takes CPU time from the measurement."""
        interval = max(0.02, len(topics.names) * topics.partitions / 5000)

        def is_reached() -> bool:
            check_running(self.root)
            current = self("end", topics)
            on_progress(current)
            return current == end

        wait_until(f"{topics.names[0]} to reach {end:.0f}", is_reached, interval, TIMEOUT_S)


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
    prefix: str

    def copy_of(self, topics: Topics) -> Topics:
        return Topics("target", [self.prefix + it for it in topics.names], topics.partitions)

    def proc(self, file: str) -> Path:
        return Path("/proc", (self.directory / "pid").read_text().strip(), file)

    def cpu_seconds(self) -> float:
        user, system = self.proc("stat").read_text().rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    def peak_megabytes(self) -> float:
        [kibibytes] = re.findall(r"VmHWM:\s*(\d+)", self.proc("status").read_text())
        return int(kibibytes) * 1024 / 1e6

    @contextmanager
    def turn(self) -> Iterator[None]:
        # This resets the peak of the resident memory.
        self.proc("clear_refs").write_text("5")
        send_signal(self.directory, signal.SIGCONT)
        yield
        send_signal(self.directory, signal.SIGSTOP)


class Benchmark:
    def __init__(self, root: Path, target: str, load: Load, sizes: Sizes) -> None:
        self.root, self.target, self.load, self.sizes = root, target, load, sizes
        # For each metric and subject, the value of each round.
        self.figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))

    def record(self, metric: str, subject: str, value: float) -> None:
        print(f"{time.strftime('%H:%M:%S')} {metric} of {subject}: {value:.2f}", file=sys.stderr, flush=True)
        self.figures[metric][subject].append(value)

    def create(self, names: list[str], partitions: int) -> Topics:
        topics = Topics("source", names, partitions)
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
        with self.start(Tool(name, self.root / name, f"{name}."), list(topics), *command) as tool:
            yield tool

    @contextmanager
    def mirrormaker(self, *topics: Topics) -> Iterator[Tool]:
        settings = MIRRORMAKER_SETTINGS | {"target.bootstrap.servers": self.target}
        file = write_properties(self.root / "mirrormaker.properties", settings)
        java = (*JAVA, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{location('MIRRORMAKER_LIBS')}/*")
        command = (*java, "org.apache.kafka.connect.mirror.MirrorMaker", file, "--clusters", "target")
        with self.start(Tool("mirrormaker", self.root / "mirrormaker", "source."), list(topics), *command) as tool:
            yield tool

    def catch_up(self, bulk: Topics, tools: list[Tool]) -> None:
        records = self.sizes.backlog_records
        gigabytes = self.load("fill", bulk, records) / 1e9
        end = self.load("end", bulk)
        # No measurement shares the machine with the writeback of an earlier one.
        os.sync()
        self.record("rate", "consumer", gigabytes * 1000 / self.load("read", bulk, records))
        for tool in tools:
            with prefaulted_pages(self.root, int(gigabytes * 1e9), records, end) as release:
                cpu_seconds, began = tool.cpu_seconds(), time.monotonic()
                with tool.turn():
                    self.load.wait_for_end(tool.copy_of(bulk), end, release)
                self.record("rate", tool.name, gigabytes * 1000 / (time.monotonic() - began))
            self.record("cpu", tool.name, (tool.cpu_seconds() - cpu_seconds) / gigabytes)
            self.record("memory", tool.name, tool.peak_megabytes())
            os.sync()
        self.load("trim", bulk)
        # The copier follows the source's log start at its next turn.
        for tool in tools:
            if tool.name == "mirrormaker":
                self.load("trim", tool.copy_of(bulk))

    def keep_up(self, steady: Topics, tools: list[Tool]) -> None:
        load = (steady.names[0], self.sizes.steady_rate, self.sizes.steady_seconds)
        self.record("lag", "source", self.load("lag", steady, *load))
        for tool in tools:
            copy = tool.copy_of(steady)
            with tool.turn():
                # It first copies the records of the other tool's turn.
                self.load.wait_for_end(copy, self.load("end", steady))
                lag = self.load("lag", copy, *load)
            self.record("lag", tool.name, lag)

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
                    self.record("memory", name, copier.peak_megabytes())


def measure(root: Path, sizes: Sizes) -> dict[str, dict[str, list[float]]]:
    target = LocalCluster(root / "janus")
    options = " ".join(f"--set {key}={value}" for key, value in BROKER_SETTINGS.items())
    kafka = (*JAVA, "-cp", f"{location('KAFKA_BENCH_HOME')}/libs/*")
    # Log4j would write to standard output, which has the client's results.
    client = ("java", "-Xmx1g", "-Dlog4j2.level=OFF", "-cp", f"{location('KAFKA_CLIENTS_LIBS')}/*", LOAD)
    with ExitStack() as stack:
        listeners = [{"listeners": f"PLAINTEXT://{SOURCE}"}]
        stack.enter_context(cluster("kafka", root, listeners, SOURCE_SETTINGS, kafka_java=kafka))
        stack.enter_context(target.running(f"--port 0 --brokers 1 --controllers 1 {options}"))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        log = stack.enter_context((root / "load.log").open("w"))
        process = stack.enter_context(
            subprocess.Popen([*client, SOURCE, target.bootstrap], **pipes, stderr=log, text=True)
        )
        stack.callback(process.kill)
        benchmark = Benchmark(root, target.bootstrap, Load(process, root), sizes)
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
        "cores": CORES,
        "cpu": next(iter(re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())), os.uname().machine),
    }
    shutil.rmtree(root)
    print(json.dumps(report))


if __name__ == "__main__":
    main()
