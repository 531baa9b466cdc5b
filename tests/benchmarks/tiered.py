"""Measures what tiered storage saves and costs, and prints each round's figures as JSON.

It runs under tests/setup/seaweedfs. docs/benchmarks/README.md has the method.
"""

import argparse
import json
import os
import re
import shutil
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from servers import empty_directory

from delay import DelayingProxy
from fetching import read_seconds
from harness.local import LocalCluster
from harness.programs import run
from harness.waiting import wait_until
from load import Figures, Load, Topics, client, machine, megabytes, reset_peak_memory

RECORD_BYTES = 1024
WIDE_PARTITIONS = 200
READERS = 50
DELAY_S = 0.05
MEMORY_BYTES = 256 << 20
TIERED = "remote.storage.enable=true"
EAGER = "remote.log.manager.task.interval.ms=500"


@dataclass
class Sizes:
    rounds: int
    backlog_records: int
    steady_rate: int
    steady_seconds: int
    failover_topics: int
    failover_rounds: int
    few_objects: int


FULL = Sizes(3, 2_000_000, 19_532, 60, 100, 5, 3_000)
QUICK = Sizes(1, 400_000, 2_000, 5, 3, 1, 100)


def s3(name: str) -> str:
    return os.environ[f"JANUS_TEST_S3_{name}"]


def in_s3(prefix: str, endpoint: str = "") -> list[str]:
    keys = ["credentials=keys", f"access.key.id={s3('ACCESS_KEY_ID')}", f"secret.access.key={s3('SECRET_ACCESS_KEY')}"]
    place = [f"url=s3://janus/{prefix}", f"endpoint={endpoint or s3('ENDPOINT')}"]
    return [f"janus.remote.{it}" for it in place + keys]


@contextmanager
def in_memory() -> Iterator[str]:
    """The setting for a bucket that takes no server, and so little of the machine's CPU."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        yield f"janus.remote.url=file://{directory}"


def curl(*arguments: str) -> str:
    signed = ("--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{s3('ACCESS_KEY_ID')}:{s3('SECRET_ACCESS_KEY')}")
    unsigned_body = ("--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD")
    return run("curl", "--silent", "--show-error", "--fail", "--noproxy", "*", *signed, *unsigned_body, *arguments)


def download_rate(prefix: str) -> float:
    """The MB/s at which one connection gets the objects below `prefix` in turn, and discards them."""
    bucket = f"{s3('ENDPOINT')}/janus"
    keys = re.findall("<Key>(.*?)</Key>", curl(f"{bucket}?list-type=2&prefix={prefix.replace('/', '%2F')}"))
    transfers = [word for key in keys for word in (f"{bucket}/{key}", "--output", os.devnull)]
    began = time.monotonic()
    sizes = curl("--write-out", "%{size_download}\n", *transfers)
    return sum(map(int, sizes.split())) / 1e6 / (time.monotonic() - began)


class Cluster(LocalCluster):
    def report(self, words: str) -> Any:
        return json.loads(self.attempt(f"{words} --output json").stdout or "null")

    def broker(self, number: int) -> dict[str, Any]:
        servers = json.loads((self.data / "cluster.json").read_text())["servers"]
        return next(it for it in servers if (it["role"], it["id"]) == ("broker", number))

    def process(self, broker: int) -> Path:
        return Path("/proc", str(self.broker(broker)["pid"]))

    def metric(self, broker: int, name: str) -> float:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.broker(broker)['metrics_port']}/metrics", timeout=60) as response:
            [value] = re.findall(rf"^{name}\S* (\S+)$", response.read().decode(), re.MULTILINE)
        return float(value)

    def create(self, names: list[str], partitions: int, replicas: int, *settings: str) -> Topics:
        options = " ".join(f"--config {it}" for it in settings)
        for name in names:
            self.janus(f"topics create {name} --partitions {partitions} --replication-factor {replicas} {options}")
        return Topics(self.bootstrap, names, partitions)

    def wait_for_tiers(self, topic: str = "", **wanted: Any) -> list[dict[str, Any]]:
        """Waits until every tier's fields satisfy the functions in `wanted`."""

        def tiers() -> list[dict[str, Any]]:
            found = (self.report(f"tier status {topic}") or {}).get("tiers", [])
            return (
                found
                if all(it[key] is not None and holds(it[key]) for it in found for key, holds in wanted.items())
                else []
            )

        wait_until(f"the tiers of {self.data.name}", tiers, 1, 600)
        return tiers()

    def wait_until_in_sync(self) -> None:
        def is_in_sync() -> bool:
            return self.report("topics describe --unhealthy") == []

        wait_until("all replicas are in sync", is_in_sync, 1)


class Benchmark:
    def __init__(self, root: Path, load: Load, sizes: Sizes) -> None:
        self.root, self.load, self.sizes, self.figures = root, load, sizes, Figures()

    @contextmanager
    def cluster(self, name: str, brokers: int, *settings: str) -> Iterator[Cluster]:
        cluster = Cluster(self.root / name)
        options = " ".join(f"--set {it}" for it in (*settings, "log.segment.delete.delay.ms=0"))
        with cluster.running(f"--port 0 --brokers {brokers} --controllers 1 {options}"):
            yield cluster
        shutil.rmtree(cluster.data)

    def move_to_tier(self, cluster: Cluster, topics: Topics) -> list[dict[str, Any]]:
        """Leaves one new record in each local log, and all others in full objects."""
        [name] = topics.names
        cluster.janus(f"config set topic {name} segment.ms=1")
        self.load("singles", topics, 1)
        cluster.janus(f"config set topic {name} {TIERED} local.retention.bytes=1")
        return cluster.wait_for_tiers(name, local_bytes=lambda it: it < 2 * RECORD_BYTES)

    def healing(self) -> None:
        healing = ("janus.healing.enable=true", "janus.healing.delay.ms=1000", "min.insync.replicas=1")
        for name in ("untiered", "tiered"):
            with self.cluster(name, 3, EAGER, *healing, *in_s3(f"healing-{name}")) as cluster:
                cluster.janus("stop broker 3")
                tiering = (TIERED, f"local.retention.bytes={32 << 20}") if name == "tiered" else ()
                topics = cluster.create(["history"], 4, 2, f"segment.bytes={16 << 20}", *tiering)
                self.load("fill", topics, self.sizes.backlog_records)
                if tiering:
                    cluster.wait_for_tiers(local_bytes=lambda it: it <= 48 << 20)
                for number in range(self.sizes.rounds):
                    # The two brokers with all replicas take turns with the one that has none.
                    cluster.janus(f"start broker {(number + 2) % 3 + 1}")
                    os.sync()
                    self.figures.record("healing", name, self.heal(cluster, number % 3 + 1))

    @staticmethod
    def heal(cluster: Cluster, lost: int) -> float:
        def is_healed() -> bool:
            [topic] = cluster.report("topics describe history") or [None]
            return topic and all(lost not in it["replicas"] and len(it["isr"]) == 2 for it in topic["partitions"])

        began = time.monotonic()
        cluster.janus(f"kill broker {lost}")
        wait_until(f"the replicas of broker {lost} are replaced", is_healed, 0.1)
        return time.monotonic() - began

    def latency(self) -> None:
        rate, seconds, names = self.sizes.steady_rate, self.sizes.steady_seconds, ["untiered", "tiered"]
        kept = 64 << 20
        with self.cluster("latency", 3, "log.retention.check.interval.ms=30000", *in_s3("latency")) as cluster:
            self.load("latency", cluster.create(["warm-up"], 12, 3), rate, seconds // 4)
            for _ in range(self.sizes.rounds):
                for name in names:
                    # Both topics keep the same bytes on the disks.
                    retention = (
                        [TIERED, f"local.retention.bytes={kept}"] if name == "tiered" else [f"retention.bytes={kept}"]
                    )
                    topics = cluster.create([name], 12, 3, f"segment.bytes={kept}", *retention)
                    if name == "tiered":
                        cluster.wait_for_tiers(name, state=lambda it: it == "active")
                    os.sync()
                    self.figures.record("p99", name, self.load("latency", topics, rate, seconds))
                    if name == "tiered":
                        tiered_bytes = sum(it["size_bytes"] for it in cluster.wait_for_tiers(name))
                        self.figures.record("uploaded", name, tiered_bytes / (rate * seconds * RECORD_BYTES))
                    cluster.janus(f"topics delete {name} --yes")
                names.reverse()

    def failover(self) -> None:
        names = [f"topic-{it}" for it in range(self.sizes.failover_topics)]
        for name in ("untiered", "tiered"):
            settings = ("janus.remote.upload.interval.ms=0", "min.insync.replicas=1")
            with in_memory() as bucket, self.cluster(name, 3, bucket, *settings) as cluster:
                topics = cluster.create(names, 100, 2, *[TIERED] * (name == "tiered"))
                if name == "tiered":
                    cluster.wait_for_tiers(state=lambda it: it == "active")
                # The first round is a warm-up.
                for number in range(self.sizes.failover_rounds + 1):
                    self.load("singles", topics, 1)
                    os.sync()
                    if name == "tiered":
                        self.wait_for_upload(cluster, 1 + number % 2)
                    seconds = self.load("kill", topics, 3, cluster.broker(3)["pid"])
                    if number:
                        self.figures.record("failover", name, seconds)
                    cluster.janus("start broker 3")
                    cluster.wait_until_in_sync()
                    cluster.janus("topics elect")

    @staticmethod
    def wait_for_upload(cluster: Cluster, broker: int) -> None:
        before = cluster.metric(broker, "janus_tier_uploaded_bytes_total")
        wait_until("an upload", lambda: cluster.metric(broker, "janus_tier_uploaded_bytes_total") > before)

    def reads(self) -> None:
        records, proxy = self.sizes.backlog_records, DelayingProxy(s3("ENDPOINT"))
        total = records * RECORD_BYTES / 1e6
        with (
            self.cluster("near", 1, EAGER, *in_s3("near")) as near,
            self.cluster("far", 1, EAGER, *in_s3("far", proxy.url)) as far,
        ):
            one, wide = near.create(["one"], 1, 1), far.create(["wide"], WIDE_PARTITIONS, 1)
            self.load("fill", one, records)
            for _ in range(2):
                self.load("read", one, records)
            [tier] = self.move_to_tier(near, one)
            self.load("fill", wide, records)
            self.move_to_tier(far, wide)
            proxy.delay_s = DELAY_S
            os.sync()
            for _ in range(self.sizes.rounds):
                # A restart empties the cache.
                for cluster in (near, far):
                    cluster.janus("restart broker 1")
                self.figures.record("rate", "curl", download_rate(f"near/tiers/{tier['id'].replace('-', '')}/records/"))
                self.figures.record("rate", "one", total / read_seconds(one, records))
                self.figures.record("rate", "wide", total / read_seconds(wide, records))
                for cluster in (near, far):
                    cluster.janus("restart broker 1")
                self.figures.record("rate", "java", total / self.load("read", one, records))
                idle = megabytes(far.process(1), "VmRSS")
                reset_peak_memory(far.process(1))
                self.load("crowd", wide, records, READERS)
                self.figures.record("memory", "readers", megabytes(far.process(1), "VmHWM") - idle)
                self.figures.record("memory", "limit", MEMORY_BYTES / 1e6)

    def object_counts(self) -> None:
        partitions, small = 10, f"janus.remote.object.bytes={RECORD_BYTES}"
        with (
            in_memory() as first,
            in_memory() as second,
            self.cluster("few", 1, EAGER, small, first) as few,
            self.cluster("many", 1, EAGER, small, second) as many,
        ):
            for cluster, objects in ((few, self.sizes.few_objects), (many, 10 * self.sizes.few_objects)):
                topics = cluster.create(["small"], partitions, 1)
                self.load("singles", topics, objects // partitions)
                self.move_to_tier(cluster, topics)
            for _ in range(3 * self.sizes.rounds):
                for cluster in (few, many):
                    cluster.janus("stop broker 1")
                    began = time.monotonic()
                    cluster.janus("start broker 1")
                    cluster.janus("consume small --from-beginning --max 1 --output json")
                    self.figures.record("startup", cluster.data.name, (time.monotonic() - began) * 1000)
                # Each broker looks at its tiers several times.
                time.sleep(2)
                for cluster in (few, many):
                    self.figures.record("memory", cluster.data.name, megabytes(cluster.process(1), "VmRSS"))


PARTS = {
    it.__name__: it
    for it in (Benchmark.healing, Benchmark.latency, Benchmark.failover, Benchmark.reads, Benchmark.object_counts)
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path, help="directory for the servers' data and logs, which stay after a failure")
    parser.add_argument("--quick", action="store_true", help="use small loads, to test this program")
    parser.add_argument("--only", nargs="+", choices=list(PARTS), default=list(PARTS), help="measure only these parts")
    options = parser.parse_args()
    root, sizes = empty_directory(options.out.resolve()), QUICK if options.quick else FULL
    with client(root) as load:
        benchmark = Benchmark(root, load, sizes)
        for name in options.only:
            PARTS[name](benchmark)
    shutil.rmtree(root)
    print(json.dumps({"figures": benchmark.figures, "sizes": asdict(sizes), **machine()}))


if __name__ == "__main__":
    main()
