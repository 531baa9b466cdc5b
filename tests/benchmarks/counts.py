"""Counts the servers' instructions, system calls and wake-ups. Unlike times, other load hardly changes them."""

import argparse
import json
import os
import re
import shlex
import signal
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from instructions import SETTINGS, TIMEOUT_S, run

SERVERS = ["janus-broker", "janus-controller"]
LONE_RECORDS = 1_000
FAILOVER_PARTITIONS = 20_000
# Longer than the rest after which a log is synced, and the first retention check.
SETTLE_S = 45
IDLE_S = 30

Counts = dict[str, float]


@dataclass
class Cluster:
    programs: Path
    directory: Path

    def janus(self, words: str) -> str:
        environment = {**os.environ, "JANUS_BIN_DIR": str(self.directory), "JANUS_DATA": str(self.directory / "data")}
        return run(self.programs / "janus", "--quiet", "--timeout", "300", *words.split(), environment=environment)

    def clients(self) -> dict[str, str]:
        return {"bootstrap.servers": json.loads(self.janus("status -o json"))["bootstrap"]}

    def create_topics(self, partitions: int, replicas: int) -> list[TopicPartition]:
        """Returns the partitions, which are in topics of at most 1,000."""
        sizes = {f"topic-{it}": min(1000, partitions - it) for it in range(0, partitions, 1000)}
        for name, size in sizes.items():
            self.janus(f"topics create {name} --partitions {size} --replication-factor {replicas}")
        return [TopicPartition(name, it, 0) for name, size in sizes.items() for it in range(size)]

    def pids(self, prefix: str = "") -> dict[str, int]:
        """The running servers whose names, such as `broker-1`, start with `prefix`."""
        pattern = re.compile(rf"{re.escape(str(self.directory))}/data/({prefix}[\w-]*)/server.properties")
        found = {}
        for process in Path("/proc").glob("[0-9]*"):
            try:
                name = pattern.search((process / "cmdline").read_text())
            except OSError:
                continue
            if name:
                found[name[1]] = int(process.name)
        return dict(sorted(found.items()))

    def count_instructions(self, prefix: str, work: Callable[[], object], profiles: Path) -> Counts:
        """The servers must run under callgrind. Their profiles are kept in `profiles`."""
        for pid in self.pids(prefix).values():
            run("vgdb", f"--pid={pid}", "zero")
        work()
        profiles.mkdir(parents=True, exist_ok=True)
        counts: Counts = {}
        for name, pid in self.pids(prefix).items():
            run("vgdb", f"--pid={pid}", "dump")
            dump = max(self.directory.glob(f"counts.{pid}.*")).read_text()
            (profiles / f"{name}.callgrind").write_text(dump)
            counts[name] = int(re.findall(r"^summary: (\d+)", dump, re.MULTILINE)[0])
        return counts

    def count_system_calls(self, work: Callable[[], object]) -> Counter[str]:
        report = self.directory / "calls"
        command = ["strace", "-f", "-c", "-o", str(report), *(f"-p{it}" for it in self.pids().values())]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
            assert tracer.stderr
            for _ in self.pids():
                if "attached" not in (line := tracer.stderr.readline()):
                    raise subprocess.SubprocessError(line)
            work()
            tracer.send_signal(signal.SIGINT)
            tracer.communicate(timeout=TIMEOUT_S)
        rows = (line.split() for line in report.read_text().splitlines()[2:-2])
        return Counter({row[-1]: int(row[3]) for row in rows})

    def wake_ups(self) -> Counter[str]:
        """How often the threads of each name have gone to sleep so far."""
        counts: Counter[str] = Counter()
        for pid in self.pids().values():
            for status in Path(f"/proc/{pid}/task").glob("*/status"):
                fields = dict(line.split(":\t") for line in status.read_text().splitlines() if ":\t" in line)
                counts[fields["Name"]] += int(fields["voluntary_ctxt_switches"])
        return counts


@contextmanager
def running(programs: Path, profiled: list[str], settings: list[str]) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as name:
        cluster = Cluster(programs, Path(name))
        profiler = ["valgrind", "-q", "--tool=callgrind", f"--callgrind-out-file={name}/counts.%p"]
        for server in SERVERS:
            command = [*(profiler if server in profiled else []), str(programs / server)]
            (cluster.directory / server).write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
            (cluster.directory / server).chmod(0o755)
        try:
            cluster.janus("up --detach --port 0 --mode raft " + " ".join(f"--set={it}" for it in settings))
            yield cluster
        finally:
            cluster.janus("kill all")


def per_record(programs: Path, profiles: Path, idle_partitions: int) -> Counts:
    with running(programs, ["janus-broker"], SETTINGS) as cluster:
        partitions = cluster.create_topics(1, 3)
        if idle_partitions:
            cluster.janus(f"topics create idle --partitions {idle_partitions} --replication-factor 1")
            partitions += [TopicPartition("idle", it, 0) for it in range(idle_partitions)]
        producer = Producer({**cluster.clients(), "acks": "all", "linger.ms": 0})
        consumer = Consumer({**cluster.clients(), "group.id": "counts", "enable.auto.commit": False})
        consumer.assign(partitions)

        def deliver(records: int) -> None:
            for _ in range(records):
                producer.produce(partitions[0].topic, b"x" * 1024)
                received = consumer.poll(TIMEOUT_S)
                if producer.flush(TIMEOUT_S) or not received or received.error():
                    raise subprocess.SubprocessError("a record was not delivered")
                time.sleep(0.005)

        deliver(200)
        if idle_partitions:
            time.sleep(SETTLE_S)
        counts = cluster.count_instructions("broker", lambda: deliver(LONE_RECORDS), profiles)
        consumer.close()
    return {name: it / LONE_RECORDS for name, it in counts.items()}


def lone_record(programs: Path, profiles: Path) -> Counts:
    """Instructions for a record of 1 KiB that travels alone, with three replicas and a consumer"""
    return per_record(programs, profiles, 0)


def idle_partitions(programs: Path, profiles: Path) -> Counts:
    """The same, if the consumer also reads 3,000 idle partitions, 1,000 of them on the record's leader"""
    return per_record(programs, profiles, 3000)


def failover(programs: Path, profiles: Path) -> Counts:
    """Instructions per changed partition when a broker is killed, with two replicas"""
    patient = ["controller.quorum.election.timeout.ms=30000", "broker.session.timeout.ms=120000"]
    with running(programs, SERVERS, SETTINGS + patient) as cluster:
        cluster.create_topics(FAILOVER_PARTITIONS, 2)
        # Each request for all topics costs its broker about as much as 500 changed partitions.
        admin = AdminClient(cluster.clients())
        topics = admin.list_topics(timeout=TIMEOUT_S).topics
        changed = sum(2 in it.replicas for topic in topics.values() for it in topic.partitions.values())
        del admin
        time.sleep(SETTLE_S)
        idle = cluster.count_instructions("", lambda: time.sleep(IDLE_S), profiles / "idle")

        def kill() -> None:
            os.kill(cluster.pids()["broker-2"], signal.SIGKILL)
            time.sleep(IDLE_S)

        counts = cluster.count_instructions("", kill, profiles)
        status = subprocess.run(
            [programs / "janus", "--data", cluster.directory / "data", "topics", "describe", "-o", "json"],
            stdout=subprocess.PIPE,
            check=True,
            timeout=TIMEOUT_S,
        )
        if any(2 in json.loads(it) for it in re.findall(rb'"isr": ?(\[[^]]*])', status.stdout) or [b"[2]"]):
            raise subprocess.SubprocessError(f"the failover has taken more than {IDLE_S} s")
    return {name: (it - idle[name]) / changed for name, it in counts.items()}


def wake_ups(programs: Path, _: Path) -> Counts:
    """Wake-ups per second of six idle servers, by thread"""
    with running(programs, [], []) as cluster:
        cluster.create_topics(16, 3)
        time.sleep(SETTLE_S)
        before = cluster.wake_ups()
        time.sleep(IDLE_S)
        return {name: it / IDLE_S for name, it in (cluster.wake_ups() - before).items()}


def idle_calls(programs: Path, partitions: int) -> Counts:
    with running(programs, [], []) as cluster:
        cluster.create_topics(partitions, 3)
        time.sleep(SETTLE_S)
        return {name: it / IDLE_S for name, it in cluster.count_system_calls(lambda: time.sleep(IDLE_S)).items()}


def idle_calls_16(programs: Path, _: Path) -> Counts:
    """System calls per second of six idle servers with 16 partitions"""
    return idle_calls(programs, 16)


def idle_calls_9000(programs: Path, _: Path) -> Counts:
    """System calls per second of six idle servers with 9,000 partitions"""
    return idle_calls(programs, 9000)


def opened_files(programs: Path, _: Path) -> Counts:
    """Files opened per append, with 5,000 partitions on each broker that are written in turn"""
    with running(programs, [], []) as cluster:
        partitions = cluster.create_topics(5000, 3)
        producer = Producer({**cluster.clients(), "acks": "all"})

        def write_each(rounds: int) -> None:
            for _ in range(rounds):
                for it in partitions:
                    producer.produce(it.topic, b"x" * 100, partition=it.partition)
                if producer.flush(TIMEOUT_S):
                    raise subprocess.SubprocessError("a record was not acknowledged")

        write_each(3)
        return {"openat": cluster.count_system_calls(lambda: write_each(3))["openat"] / (3 * 3 * len(partitions))}


ALL = [lone_record, idle_partitions, failover, wake_ups, idle_calls_16, idle_calls_9000, opened_files]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory of the optimized programs")
    parser.add_argument("profiles", type=Path, help="where to keep the files for callgrind_annotate")
    parser.add_argument("--only", nargs="+", choices=[it.__name__ for it in ALL])
    options = parser.parse_args()
    for count in (it for it in ALL if not options.only or it.__name__ in options.only):
        counts = count(options.programs.resolve(), options.profiles / count.__name__)
        parts = ", ".join(f"{name} {it:,.2f}" for name, it in sorted(counts.items(), key=lambda it: -it[1])[:8])
        print(f"{count.__doc__}: {sum(counts.values()):,.2f}\n  {parts}", flush=True)


if __name__ == "__main__":
    main()
