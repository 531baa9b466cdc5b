"""The measurements behind the benchmark pages. Each returns a result that can be stored as JSON."""

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import instructions

Result = dict[str, Any]

TESTS = Path(__file__).resolve().parents[1]
# The directory, among the programs, that has them as they were before the profile-guided optimization.
WITHOUT_PROFILE = "without-profile"
# The last commit whose brokers know no mirrors.
BEFORE_MIRRORS = "18899a52"


class MeasurementError(Exception):
    """A part has no usable result."""


@dataclass
class Build:
    programs: Path
    results: Path
    is_quick: bool

    def name(self) -> str:
        """For example, `Janus 0.4.0 (build 1e663923)`."""
        version = subprocess.check_output([self.programs / "janus", "--version"], text=True)
        return version.replace("janus", "Janus", 1).split(",")[0] + ")"

    def janus(self, words: str, *more: str | Path) -> Result:
        """Runs a command for its report. A missed target makes it fail, but is a result too."""
        environment = {**os.environ, "JANUS_BIN_DIR": str(self.programs)}
        command = [self.programs / "janus", *shlex.split(words), *more, "-o", "json"]
        output = subprocess.run(command, stdout=subprocess.PIPE, env=environment, check=False).stdout
        try:
            return {"command": f"janus {words}", "report": json.loads(output)}
        except json.JSONDecodeError:
            raise MeasurementError(f"`janus {words}` printed no report") from None


def bench(flags: str, scenarios: str) -> Callable[[Build], Result]:
    def measure(build: Build) -> Result:
        quick = flags.split(" --warm-up")[0] + " --warm-up 1 --quick"
        result = build.janus(f"bench run {quick if build.is_quick else flags} {scenarios}")
        if failures := result["report"]["failures"]:
            raise MeasurementError("; ".join(f"{it['scenario']}: {it['reason']}" for it in failures))
        return result

    return measure


def scale(build: Build) -> Result:
    return build.janus("bench scale --partitions 100,200" if build.is_quick else "bench scale")


def failover(build: Build) -> Result:
    words = f"lab run suite --repeats {1 if build.is_quick else 3} --seed 1"
    directory = build.results / "suite"
    result = build.janus(words, "--resume", "--out", directory)
    for it in result["report"]["experiments"]:
        it["runs"] = json.loads((directory / it["experiment"] / "report.json").read_text())["runs"]
    return result


def campaigns(build: Build) -> Result:
    directory = build.results / "campaigns"
    words = f"lab run campaigns --repeats {1 if build.is_quick else 10} --seed 1"
    result = build.janus(words, "--resume", "--out", directory)
    return {"command": result["command"], "table": (directory / "campaigns.md").read_text()}


def data_path(build: Build) -> Result:
    counts: dict[str, list[float]] = {"raft": [], "zookeeper": []}
    for _ in range(1 if build.is_quick else 3):
        for mode, values in counts.items():
            try:
                values.append(instructions.per_record(build.programs, mode))
            except subprocess.SubprocessError as error:
                raise MeasurementError(str(error)) from error
    return {"records": instructions.RECORDS, "counts": counts}


def script(name: str, *wrapper: str | Path) -> Callable[[Build], Result]:
    """The program NAME.py of this directory. It has its own network namespace if possible, for its fixed ports."""

    def measure(build: Build) -> Result:
        modules = f"{TESTS / 'harness/python'}:{TESTS / 'compatibility'}"
        environment = {**os.environ, "JANUS_BIN_DIR": str(build.programs), "PYTHONPATH": modules}
        program = [sys.executable, TESTS / f"benchmarks/{name}.py", build.results / name]
        command = [TESTS / "setup/isolate", *wrapper, *program, *["--quick"] * build.is_quick]
        try:
            return json.loads(subprocess.check_output(command, env=environment))
        except subprocess.SubprocessError as error:
            raise MeasurementError(str(error)) from error

    return measure


def mirror_overhead(build: Build) -> Result:
    """Neither broker is optimized with a profile, because two profiles could differ by more than the code does."""
    subjects = {"current": build.programs / WITHOUT_PROFILE, "baseline": build.results / "before-mirrors"}
    if not subjects["current"].exists():
        raise MeasurementError(f"{subjects['current']} is missing; measure in a new directory for the results")
    rounds, records = (1, 100) if build.is_quick else (3, instructions.RECORDS)
    counts: dict[str, list[float]] = {name: [] for name in subjects}
    try:
        subprocess.run([TESTS / "setup/release", BEFORE_MIRRORS, subjects["baseline"]], check=True)
        for _ in range(rounds):
            for name, programs in subjects.items():
                counts[name].append(instructions.per_record(programs, "raft", records))
    except subprocess.SubprocessError as error:
        raise MeasurementError(str(error)) from error
    return {"records": records, "counts": counts}


KAFKA = "--peer kafka-4.4 --warm-up 240"
CLUSTER = "cold-start idle throughput-plain throughput-zstd requests latency catch-up transactions-rate"
SCALE_RUNS = ["scale-1", "scale-2", "scale-3"]

PARTS: dict[str, Callable[[Build], Result]] = {
    "replay": bench(KAFKA, "replay"),
    "cluster": bench(KAFKA, CLUSTER),
    "secure": bench(f"--secure {KAFKA}", "throughput-plain"),
    "share-groups": bench(KAFKA, "queue"),
    "streams-groups": script("streams_groups"),
    "client-metrics": script("client_metrics"),
    "mirror": script("mirror"),
    "mirror-overhead": mirror_overhead,
    "tiered": script("tiered", TESTS / "setup/seaweedfs"),
    "commits": bench("--mode zookeeper --peer raft --warm-up 300 --turns 5", "cold-start metadata-commits"),
    "data-path": data_path,
    "failover": failover,
    **dict.fromkeys(SCALE_RUNS, scale),
    "campaigns": campaigns,
}
