"""Counts the instructions that brokers execute for a record. Unlike CPU time, other load does not change that."""

import os
import re
import shlex
import subprocess
import tempfile
from pathlib import Path

RECORDS = 10_000
TIMEOUT_S = 600
# Brokers run some fifty times slower under callgrind.
SETTINGS = ["broker.session.timeout.ms=30000", "broker.heartbeat.interval.ms=5000", "num.network.threads=1"]
ONE_BY_ONE = ["acks=all", "linger.ms=0", "batch.num.messages=1", "max.in.flight=1"]


def run(*command: str | Path, environment: dict[str, str] | None = None, text: str = "") -> str:
    return subprocess.run(
        command, input=text, env=environment, stdout=subprocess.PIPE, text=True, check=True, timeout=TIMEOUT_S
    ).stdout


def per_record(programs: Path, mode: str, counted: int = RECORDS) -> float:
    """The sum of three brokers, for a record of 100 bytes with three replicas, in a request of its own."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        (directory / "janus-controller").symlink_to(programs / "janus-controller")
        profiler = ["valgrind", "-q", "--tool=callgrind", f"--callgrind-out-file={directory}/counts.%p"]
        wrapper = directory / "janus-broker"
        wrapper.write_text(f'#!/bin/sh\nexec {shlex.join([*profiler, str(programs / "janus-broker")])} "$@"\n')
        wrapper.chmod(0o755)
        environment = {**os.environ, "JANUS_BIN_DIR": name, "JANUS_DATA": str(directory / "data")}

        def janus(*words: str) -> str:
            return run(programs / "janus", "--quiet", "--timeout", "300", *words, environment=environment)

        try:
            janus("up", "--detach", "--port", "0", "--mode", mode, *(f"--set={it}" for it in SETTINGS))
            janus("topics", "create", "orders", "--partitions", "1", "--replication-factor", "3")
            found = re.search(r'"bootstrap": ?"([^"]+)"', janus("status", "-o", "json"))
            if not found:
                raise subprocess.SubprocessError("`janus status` names no bootstrap servers")
            brokers = [it.suffix[1:] for it in directory.glob("counts.*") if is_running(it.suffix[1:])]
            producer = ["kcat", "-P", "-b", found[1], "-t", "orders", *(f"-X{it}" for it in ONE_BY_ONE)]
            for records, action in [(100, "zero"), (counted, "dump")]:
                run(*producer, text=("x" * 100 + "\n") * records)
                for broker in brokers:
                    run("vgdb", f"--pid={broker}", action)
            dumps = [(directory / f"counts.{it}.1").read_text() for it in brokers]
        finally:
            janus("kill", "all")
    totals = [int(it) for dump in dumps for it in re.findall(r"^summary: (\d+)", dump, re.MULTILINE)]
    if len(totals) != 3:
        raise subprocess.SubprocessError(f"callgrind has counted {len(totals)} brokers instead of 3")
    return sum(totals) / counted


def is_running(pid: str) -> bool:
    """Whether a process has not ended, and is no zombie."""
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False
