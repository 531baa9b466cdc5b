"""Compares a large streams group on Janus and on Apache Kafka, and prints each round's figures as JSON.

docs/benchmarks/README.md has the method.
"""

import argparse
import json
import shutil
import struct
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import asdict, dataclass
from pathlib import Path

from servers import cluster, empty_directory

from harness.programs import location
from harness.protocol import NO_TAGS, Connection, array, compact, int32
from harness.streams import StreamsMember, Subtopology
from harness.waiting import wait_until
from load import JAVA, Figures, Load, Topics, client, machine, megabytes

DELETE_RECORDS = 21
BROKER = "localhost:9092"
PARTITIONS = 100
TASKS_PER_MEMBER = 10


@dataclass
class Sizes:
    warm_up_rounds: int
    rounds: int
    members: int


FULL = Sizes(3, 5, 200)
QUICK = Sizes(1, 1, 20)


class Group:
    def __init__(self, name: str, inputs: Topics) -> None:
        self.name, self.inputs = name, inputs
        self.topology = [Subtopology(it, f"{it}-changelog") for it in inputs.names]
        self.members: list[StreamsMember] = []

    def is_settled(self) -> bool:
        """Every task is active on one member, and the members' shares differ by one at most."""
        assigned = [it.active for it in self.members]
        owners, shares = Counter(task for it in assigned for task in it), [*map(len, assigned)]
        return len(owners) == owners.total() == len(self.topology) * PARTITIONS and max(shares) - min(shares) <= 1

    def grow(self, members: int) -> float:
        """The seconds from the first new member's start until the group has settled."""
        began = time.monotonic()
        while len(self.members) < members:
            self.members.append(StreamsMember(self.name, self.topology, Connection, lambda: BROKER))
            self.members[-1].start()
        wait_until(f"{self.name} to settle", self.is_settled, 0.05)
        return time.monotonic() - began

    def purge(self, offset: int) -> float:
        """The seconds in which all members, at once, delete the records of their tasks."""

        def delete(member: StreamsMember) -> None:
            topics = array(
                compact(self.inputs.names[int(name)]) + array([struct.pack(">iq", index, offset) + NO_TAGS]) + NO_TAGS
                for name, index in member.active
            )
            with closing(Connection(BROKER, timeout=120)) as broker:
                response = broker.call(DELETE_RECORDS, 2, topics, int32(100_000))
            response.fields("i")
            results = response.structs(lambda: (response.text(), response.structs(lambda: response.fields("iqh"))))
            outcomes = [it[1:] for _, partitions in results or [] for it in partitions or []]
            assert outcomes == [(offset, 0)] * len(member.active), results

        began = time.monotonic()
        with ThreadPoolExecutor(len(self.members)) as pool:
            list(pool.map(delete, self.members))
        return time.monotonic() - began

    def close(self) -> None:
        for member in self.members:
            member.close()


def measure(system: str, root: Path, load: Load, sizes: Sizes, figures: Figures) -> None:
    kafka = (*JAVA, "-cp", f"{location('KAFKA_BENCH_HOME')}/libs/*")
    subject = "kafka" if system == "kafka" else "janus"
    inputs = Topics(BROKER, [f"input-{it}" for it in range(sizes.members * TASKS_PER_MEMBER // PARTITIONS)], PARTITIONS)
    with cluster(system, root, [{"listeners": f"PLAINTEXT://{BROKER}"}], {}, kafka_java=kafka):
        load("create", inputs)
        for number in range(sizes.warm_up_rounds + sizes.rounds):
            load("singles", inputs, 1)
            with closing(Group(f"application-{number}", inputs)) as group:
                results = {"start": group.grow(sizes.members), "purge": group.purge(number + 1)}
                processes = [Path("/proc", it.read_text().strip()) for it in root.glob("*/pid")]
                results["memory"] = sum(megabytes(it, "VmRSS") for it in processes)
                results["growth"] = group.grow(sizes.members * 5 // 4)
            for metric, value in results.items() if number >= sizes.warm_up_rounds else ():
                figures.record(metric, subject, value)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path, help="directory for the servers' data and logs, which stay after a failure")
    parser.add_argument("--quick", action="store_true", help="use a small group, to test this program")
    options = parser.parse_args()
    sizes, figures = QUICK if options.quick else FULL, Figures()
    for system in ("raft", "kafka"):
        root = empty_directory(options.out.resolve() / system)
        with client(root) as load:
            measure(system, root, load, sizes, figures)
        shutil.rmtree(root)
    print(json.dumps({"figures": figures, "sizes": asdict(sizes), **machine()}))


if __name__ == "__main__":
    main()
