"""Drives the Java client of the benchmarks, and collects their figures."""

import os
import re
import select
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from servers import check_running

from harness.programs import location
from harness.waiting import wait_until

TIMEOUT_S = 900
CORES = len(os.sched_getaffinity(0))
# The options of Kafka's start scripts.
JAVA = ("java", "-Xms256m", "-Xmx2g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:MaxInlineLevel=15")
JAVA += ("-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent")


@dataclass
class Topics:
    bootstrap: str
    names: list[str]
    partitions: int


class Load:
    """Load.java, which describes the commands."""

    def __init__(self, process: subprocess.Popen[str], root: Path) -> None:
        self.process, self.root = process, root

    def __call__(self, command: str, topics: Topics, *more: object) -> float:
        assert self.process.stdin and self.process.stdout
        words = (command, topics.bootstrap, ",".join(topics.names), topics.partitions, *more)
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
def client(root: Path) -> Iterator[Load]:
    # Log4j would write to standard output, which has the client's results.
    java = ("java", "-Xmx1g", "-Dlog4j2.level=OFF", "-cp", f"{location('KAFKA_CLIENTS_LIBS')}/*")
    command, pipe = (*java, Path(__file__).with_name("Load.java")), subprocess.PIPE
    with (
        (root / "load.log").open("w") as log,
        subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=log, text=True) as process,
    ):
        try:
            yield Load(process, root)
        finally:
            process.kill()


class Figures(defaultdict[str, dict[str, list[float]]]):
    """For each metric and subject, the value of each round."""

    def __init__(self) -> None:
        super().__init__(lambda: defaultdict(list))

    def record(self, metric: str, subject: str, value: float) -> None:
        print(f"{time.strftime('%H:%M:%S')} {metric} of {subject}: {value:.3f}", file=sys.stderr, flush=True)
        self[metric][subject].append(value)


def megabytes(process: Path, field: str) -> float:
    """A field of the memory of a process, which is given by its directory in /proc."""
    [kibibytes] = re.findall(rf"{field}:\s*(\d+)", (process / "status").read_text())
    return int(kibibytes) * 1024 / 1e6


def reset_peak_memory(process: Path) -> None:
    (process / "clear_refs").write_text("5")


def machine() -> dict[str, object]:
    models = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return {"cores": CORES, "cpu": next(iter(models), os.uname().machine)}
