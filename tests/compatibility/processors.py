"""Runs a stream processor on the shop's events, and compares its committed output with a batch computation."""

import argparse
import json
import math
import signal
import sys
from abc import ABC, abstractmethod
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.local import LocalCluster
from harness.programs import binary, run, write_properties
from harness.waiting import wait_until
from servers import JAVA, check_running, daemon, empty_directory, is_running, send_signal

CLICKS, PURCHASES = "cliques_do_site", "transacoes_concluidas"
PARTITIONS = 6
WINDOW_MS = 15 * 60 * 1000
SHORT_SESSION = "--set group.streams.min.session.timeout.ms=15000 --set group.streams.session.timeout.ms=15000"

Event = dict[str, Any]


def canonical(event: Event) -> str:
    return json.dumps(event, sort_keys=True, ensure_ascii=False)


class KcatCluster(LocalCluster):
    """Is read with kcat. `root` also holds the directories of the processor and the shop."""

    def __init__(self, root: Path, name: str = "cluster") -> None:
        super().__init__(root / name, "--timeout=180")
        self.root = root

    def is_in_sync(self) -> bool:
        topics = json.loads(run("kcat", "-LJ", "-m", "60", "-b", self.bootstrap))["topics"]
        return all(len(it["isrs"]) == len(it["replicas"]) for topic in topics for it in topic["partitions"])

    def read(self, topic: str, isolation: str = "read_committed") -> list[Event]:
        options = ("-X", f"isolation.level={isolation}", "-X", "fetch.wait.max.ms=10")
        lines = run("kcat", "-CeqE", "-b", self.bootstrap, "-t", topic, *options)
        return [json.loads(line) for line in lines.splitlines()]


@dataclass
class Processor(ABC):
    cluster: KcatCluster
    classpath: str
    output = ""

    @abstractmethod
    def arguments(self) -> list[str]:
        """The main class and its arguments, to start or to resume."""

    @abstractmethod
    def batch(self) -> list[Event]:
        """What the output must be."""

    @abstractmethod
    def flush(self) -> None:
        """Makes the processor emit the results that it holds back."""


class Flink(Processor):
    output = "customer_activity"

    def arguments(self) -> list[str]:
        checkpoints = self.cluster.root / "checkpoints"
        options = {
            "bootstrap": self.cluster.bootstrap,
            "flink.parallelism.default": "2",
            "flink.rest.bind-address": "localhost",
            "flink.execution.checkpointing.dir": checkpoints.as_uri(),
        }
        if complete := [path.parent for path in checkpoints.glob("*/chk-*/_metadata")]:
            latest = max(complete, key=lambda path: int(path.name.removeprefix("chk-")))
            options["flink.execution.state-recovery.path"] = latest.as_uri()
        return ["janus.flink.ShopJob", *(word for key, value in options.items() for word in (f"--{key}", value))]

    def batch(self) -> list[Event]:
        windows: dict[tuple[str, int], list[Event]] = defaultdict(list)
        for event in self.cluster.read(CLICKS) + self.cluster.read(PURCHASES):
            windows[event["customer"], event["time_ms"] // WINDOW_MS * WINDOW_MS].append(event)
        return [
            {
                "customer": customer,
                "window_start_ms": start,
                "clicks": sum(event["type"] == "click" for event in events),
                "purchases": sum(event["type"] == "transaction" for event in events),
                "revenue_cents": sum(math.floor(event.get("amount", 0) * 100 + 0.5) for event in events),
            }
            for (customer, start), events in windows.items()
        ]

    def flush(self) -> None:
        # A window closes once every partition has a later event.
        event = canonical({"customer": "end of input", "time_ms": 2**42})
        for topic in (CLICKS, PURCHASES):
            for partition in range(PARTITIONS):
                run("kcat", "-PE", "-b", self.cluster.bootstrap, "-t", topic, "-p", str(partition), stdin=f"{event}\n")


class Streams(Processor):
    output = "product_views"
    group = "product-views"
    settings: tuple[str, ...] = ()

    def arguments(self) -> list[str]:
        source = Path(__file__).resolve().parent / "streams/ProductViews.java"
        return [str(source), self.cluster.bootstrap, f"{self.cluster.data}-state", *self.settings]

    def batch(self) -> list[Event]:
        totals = Counter(event["product"] for event in self.cluster.read(CLICKS))
        return [{"product": product, "views": index + 1} for product, total in totals.items() for index in range(total)]

    def flush(self) -> None:
        """Every update is emitted at once."""


def await_progress(processor: Processor) -> None:
    """Waits until output is committed beyond all that has been written so far."""
    cluster = processor.cluster
    before = set(map(canonical, cluster.read(processor.output, "read_uncommitted")))

    def has_progressed() -> bool:
        check_running(cluster.root)
        return any(canonical(event) not in before for event in cluster.read(processor.output))

    wait_until("new committed output", has_progressed, interval=2)


def inject_faults(processor: Processor, mode: str) -> None:
    """Kills each broker in turn, and with it every leader and coordinator. Then switches the mode."""
    for broker in (1, 2, 3):
        print(f"killing broker {broker}", flush=True)
        processor.cluster.janus(f"kill broker {broker}")
        await_progress(processor)
        processor.cluster.janus(f"start broker {broker}")
        wait_until("the replicas to catch up", processor.cluster.is_in_sync, interval=1)
    other = "raft" if mode == "zookeeper" else "zookeeper"
    print(f"switching to {other} mode", flush=True)
    processor.cluster.janus(f"mode switch --to {other}")
    await_progress(processor)


def stop_gracefully(streams: Streams, job: ExitStack) -> None:
    directory = streams.cluster.root / "job"
    send_signal(directory, signal.SIGTERM)
    wait_until("the application to exit", lambda: not is_running(directory))
    job.close()
    wait_until("an empty group", lambda: describe_group(streams)["state"] == "Empty", interval=1)


def describe_group(streams: Streams) -> dict[str, Any]:
    return json.loads(streams.cluster.janus(f"groups describe {streams.group} --output json"))


def convert_to_streams_group(streams: Streams, job: ExitStack, start_job: Callable[[], None]) -> None:
    print("converting the classic group to a streams group", flush=True)
    stop_gracefully(streams, job)
    streams.settings = ("group.protocol=streams",)
    start_job()
    group = describe_group(streams)
    assert group["type"] == "streams" and len(group["members"]) == 2, group


def fail_over(streams: Streams, job: ExitStack, standby: KcatCluster) -> None:
    """The application stops with a backlog. Only what is copied can be processed exactly once, so this waits for it."""
    print("failing over to a mirror", flush=True)
    primary = streams.cluster
    source = write_properties(primary.root / "source.properties", {"bootstrap.servers": primary.bootstrap})

    def committed(cluster: KcatCluster) -> list[tuple[str, int, int]]:
        described = json.loads(cluster.attempt(f"groups describe {streams.group} --output json").stdout or "{}")
        return [(it["topic"], it["partition"], it["committed"]) for it in described.get("offsets", [])]

    copier = (*standby.command, "mirror", "run", "dr", "--source", source, "--topics", ".*")
    with daemon(primary.root / "copier", *copier):
        stop_gracefully(streams, job)
        wait_until("the copied offsets", lambda: committed(standby) == committed(primary), interval=1)
        wait_until("a backlog", lambda: len(standby.read(CLICKS)) > len(standby.read(streams.output)), interval=1)
        standby.janus("mirror failover dr --yes")
    streams.cluster = standby


def verify(processor: Processor) -> bool:
    cluster = processor.cluster
    expected = Counter(map(canonical, processor.batch()))

    def committed() -> Counter[str]:
        return Counter(map(canonical, cluster.read(processor.output)))

    def is_complete() -> bool:
        check_running(cluster.root)
        processor.flush()
        return committed().total() >= expected.total() and "Ongoing" not in cluster.janus("transactions list")

    try:
        wait_until("the complete output and the end of all transactions", is_complete, interval=3)
    finally:
        actual = committed()
        missing, unexpected = expected - actual, actual - expected
        for label, results in (("result", actual), ("MISSING", missing), ("UNEXPECTED", unexpected)):
            for result in list(results)[:3]:
                print(f"{label}: {result}")
        aborted = len(cluster.read(processor.output, "read_uncommitted")) - actual.total()
        print(
            f"{processor.output}: {actual.total()} committed and {aborted} aborted records; "
            f"compared with the batch computation, {missing.total()} missing and {unexpected.total()} unexpected"
        )
    return actual == expected


def main() -> int:
    processors: dict[str, type[Flink | Streams]] = {"flink": Flink, "streams": Streams}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("processor", choices=processors)
    parser.add_argument("classpath")
    parser.add_argument("out", type=Path, help="directory for data and logs")
    parser.add_argument("--mode", choices=("raft", "zookeeper"), default="raft")
    parser.add_argument("--faults", action="store_true", help="kill the brokers and the processor, and switch the mode")
    parser.add_argument("--streams-group", action="store_true", help="convert to it first, and end on a mirror")
    options = parser.parse_args()
    name = f"{options.processor}{'-group' * options.streams_group}-{options.mode}"
    root = empty_directory(options.out.resolve() / name)
    cluster = KcatCluster(root)
    processor = processors[options.processor](cluster, options.classpath)
    print(f"starting Janus in {options.mode} mode and {options.processor}; logs are in {root}", flush=True)

    with cluster.running(f"--port 0 --mode {options.mode} {SHORT_SESSION}"), ExitStack() as sites, ExitStack() as job:

        def start_job() -> None:
            job.enter_context(daemon(root / "job", *JAVA, "-cp", processor.classpath, *processor.arguments()))
            await_progress(processor)

        for topic in (CLICKS, PURCHASES, processor.output):
            cluster.janus(f"topics create {topic} --partitions {PARTITIONS}")
        shop = ("demo", "--bootstrap", cluster.bootstrap, "--seconds=3600", "--rate=200")
        with daemon(root / "shop", binary("janus"), *shop):
            start_job()
            if options.streams_group:
                convert_to_streams_group(processor, job, start_job)
            if options.faults:
                inject_faults(processor, options.mode)
                print(f"killing {options.processor}", flush=True)
                job.close()
                start_job()
            if options.streams_group:
                standby = KcatCluster(root, "standby")
                sites.enter_context(standby.running(f"--port 0 --controllers 1 --mode {options.mode}"))
                fail_over(processor, job, standby)
                start_job()
                assert describe_group(processor)["type"] == "streams"
        return 0 if verify(processor) else 1


if __name__ == "__main__":
    sys.exit(main())
