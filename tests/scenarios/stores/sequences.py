"""Compares `janus explain` with the outages that a client measured during random sequences of operations."""

import json
import os
import random
import time

from harness.waiting import wait_until
from probe import PARTITIONS, TOPIC, Probe

TOLERANCE = 0.3
OPERATIONS = 6


def merged(intervals):
    result = []
    for start, end in sorted(intervals):
        if result and start <= result[-1][1]:
            result[-1] = (result[-1][0], max(end, result[-1][1]))
        else:
            result.append((start, end))
    return result


def uncovered(intervals, others):
    """The parts of `intervals` that lie outside of `others`, and are longer than the tolerance."""
    parts = []
    for start, end in merged(intervals):
        for other_start, other_end in merged(others):
            if other_start < end and start < other_end:
                parts.append((start, other_start))
                start = other_end
        parts.append((start, end))
    return [(start, end) for start, end in parts if end - start > TOLERANCE]


class Sequence:
    def __init__(self, cluster, probe, seed):
        self.cluster, self.probe, self.random = cluster, probe, random.Random(seed)
        self.done, self.down = [], []

    def status(self):
        return json.loads(self.cluster.attempt("status --output json").stdout)

    def do(self, words):
        self.done.append(f"{time.time() % 1000:.2f} {words}")
        self.cluster.janus(words)

    def settle(self):
        since = time.time() + 0.7
        wait_until("the client is served", lambda: self.probe.is_served(since), timeout=90)

    def restore(self):
        while self.down:
            self.do(f"start {self.down.pop()}")
        wait_until("a healthy cluster", lambda: self.cluster.attempt("status").returncode == 0, timeout=90)

    def choose(self, who):
        servers = []

        def has_found():
            status = self.status()
            found = [f"controller {it['id']}" for it in status["controllers"] if it["role"] == who]
            found += [f"broker {it['id']}" for it in status["brokers"] if who == "broker"]
            servers.extend(it for it in found if it not in self.down)
            return servers

        wait_until(f"a server that is {who}", has_found, timeout=90)
        return self.random.choice(servers)

    def operate(self):
        operation = self.random.choice(["kill", "kill", "pause", "pause", "restart", "stop", "switch"])
        who = self.random.choice(["active", "active", "active", "standby", "broker"])
        # Sometimes a second server of a kind goes down, which leaves too few until one is started.
        is_second = self.down and operation in ("kill", "stop") and self.random.random() < 0.5
        if is_second:
            who = "broker" if self.down[0].startswith("broker") else who.replace("broker", "standby")
        else:
            self.restore()
        if operation == "switch":
            return self.do(f"mode switch --to {'raft' if self.status()['mode'] == 'zookeeper' else 'zookeeper'}")
        server = self.choose(who)
        self.do(f"{operation} {server}")
        if operation == "pause":
            time.sleep(self.random.choice([0.6, 1.5, 5]))
            self.do(f"resume {server}")
        elif operation != "restart":
            self.down.append(server)
        if is_second:
            time.sleep(2)
            self.restore()

    def disagreements(self, since):
        listed = json.loads(self.cluster.janus("explain --list --output json"))
        listed = listed.get("outages", listed["failovers"])
        # The start of a pause is an estimate, which may lie just before the sequence.
        listed = [it for it in listed if (it["began_unix_ms"] + it["duration_ms"]) / 1000 > since]

        def spans(is_wanted):
            return [
                (it["began_unix_ms"] / 1000, (it["began_unix_ms"] + it["duration_ms"]) / 1000)
                for it in listed
                if is_wanted(it["title"].lower())
            ]

        of_metadata = spans(lambda it: "partition" not in it and not it.startswith("broker"))
        of_partitions = spans(lambda it: "partition" in it or "broker" in it)
        metadata_gaps = self.probe.gaps(["metadata"], since, 0.1)
        write_gaps = self.probe.gaps(range(PARTITIONS), since, 0.15)
        found = [
            f"{what} for {end - start:.2f} s from {start % 1000:.2f}"
            for what, parts in [
                ("metadata changes waited, unlisted", uncovered(metadata_gaps, of_metadata)),
                ("listed, but metadata changes succeeded", uncovered(of_metadata, metadata_gaps)),
                # Without a controller, no leader is replaced and the brokers' leases end.
                ("writes waited, unlisted", uncovered(write_gaps, of_partitions + of_metadata)),
                ("listed, but writes succeeded", uncovered(of_partitions, write_gaps)),
            ]
            for start, end in parts
        ]
        rows = [f"{it['began_unix_ms'] / 1000 % 1000:.2f} {it['duration_ms']} ms: {it['title']}" for it in listed]
        return found and found + sorted(rows + self.done), len(listed)


def run(cluster, mode, seeds):
    """Returns the number of sequences that disagree. They follow each other on one cluster."""
    cluster.janus(f"topics create {TOPIC} --partitions {PARTITIONS} --config min.insync.replicas=2")
    failures = 0
    with Probe(cluster.bootstrap) as probe:
        for seed in seeds:
            sequence = Sequence(cluster, probe, f"{mode} {seed}")
            if sequence.status()["mode"] != mode:
                cluster.janus(f"mode switch --to {mode}")
            sequence.settle()
            since = time.time()
            for _ in range(OPERATIONS):
                sequence.operate()
                sequence.settle()
            # A server that is down cannot return its events, which must not invent an outage.
            early = [it for it in sequence.disagreements(since)[0] if it.startswith("listed")]
            sequence.restore()
            sequence.settle()
            found, count = sequence.disagreements(since)
            failures += bool(found or early)
            verdict = "DISAGREES" if found or early else "agrees"
            lines = [f"while a server was down: {it}" for it in early] + found
            # An overloaded machine stalls the client itself.
            load = f"load average {os.getloadavg()[0]:.0f}"
            print(f"{mode}, seed {seed}: {verdict}, {count} outages, {load}", *lines, sep="\n  ")
    return failures
