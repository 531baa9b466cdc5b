"""Plays each script or seed in a process of its own, and keeps what happened in a directory.

The directory has `steps.jsonl`, the output in `log`, and after a failure the servers' logs. A client that hangs or
crashes ends only its own run.
"""

import faulthandler
import json
import os
import queue
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from signal import SIGKILL
from typing import NamedTuple

from failures import Failure
from generator import Generator
from harness.waiting import TIMEOUT
from pairs import Pair
from player import Played, play
from script import Step
from sites import Site

ISOLATE = Path(__file__).parent.parent / "setup/isolate"
# In seconds, for one step.
STEP_TIMEOUT = 3.5 * TIMEOUT
# Set by Ctrl-C. A run that ends afterwards is not kept.
INTERRUPTED = threading.Event()
JOBS_MAX = 7
# Runs without root share the machine's ports, so each takes a range for its three clusters.
PORTS: queue.Queue[int] = queue.Queue()
for job in range(JOBS_MAX):
    PORTS.put(11000 + 3000 * job)


class Verdict(NamedTuple):
    failure: Failure
    # The steps that led to it.
    steps: list[Step]


@dataclass
class Run:
    directory: Path
    played: list[Played]
    seconds: float

    def steps(self) -> list[Step]:
        return [it.step for it in self.played if not it.is_skipped and it.step.name != "end"]

    def has_failed(self) -> bool:
        return any(it.failures for it in self.played)

    def verdicts(self) -> list[Verdict]:
        verdicts = []
        for index, played in enumerate(self.played):
            before = Run(self.directory, self.played[: index + 1], 0)
            verdicts += [Verdict(it, before.steps()) for it in played.failures]
        return verdicts

    @staticmethod
    def load(directory: Path) -> Run:
        summary = json.loads((directory / "run.json").read_text())
        played: dict[int, Played] = {}
        for it in map(json.loads, (directory / "steps.jsonl").read_text().splitlines()):
            failures = [Failure(**failure) for failure in it.pop("failures")]
            played[it["index"]] = Played(
                Step(**it["step"]), it["states"], it["has_succeeded"], it["is_skipped"], failures
            )
        run = Run(directory, [*played.values()] or [Played(Step("cluster"))], summary["seconds"])
        if summary["problem"]:
            run.played[-1].failures.append(Failure("test-failed", summary["problem"]))
        return run


def wait_for_steps(process: subprocess.Popen, journal: Path) -> str:
    """Returns what went wrong with the process."""
    while not INTERRUPTED.is_set():
        with suppress(subprocess.TimeoutExpired):
            return f"the player exited with {status}" if (status := process.wait(1)) else ""
        if time.time() - journal.stat().st_mtime > STEP_TIMEOUT:
            return f"the step has not ended after {STEP_TIMEOUT} s"
    return "interrupted"


def start(directory: Path, task: dict) -> Run:
    if INTERRUPTED.is_set():
        raise KeyboardInterrupt
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    (directory / "steps.jsonl").touch()
    port, begin = PORTS.get(), time.monotonic()
    with tempfile.TemporaryDirectory(prefix="lifetime-") as data, (directory / "log").open("w") as log:
        task |= {"directory": str(directory), "data": data, "port": port}
        streams = {"stdin": subprocess.PIPE, "stdout": log, "stderr": log}
        process = subprocess.Popen([ISOLATE, sys.executable, __file__], text=True, start_new_session=True, **streams)
        try:
            with process.stdin:
                json.dump(task, process.stdin)
            problem = wait_for_steps(process, directory / "steps.jsonl")
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, SIGKILL)
            for state in Path(data).glob("*/cluster.json") if process.wait() else ():
                Site(state.parent, port).run("kill all")
            PORTS.put(port)
        if INTERRUPTED.is_set():
            raise KeyboardInterrupt
        (directory / "run.json").write_text(json.dumps({"seconds": time.monotonic() - begin, "problem": problem}))
        run = Run.load(directory)
        for path in Path(data).glob("**/*.log") if run.has_failed() else ():
            if not path.stem.isdigit():
                shutil.copy(path, directory / "-".join(path.relative_to(data).parts))
        return run


def run_script(directory: Path, steps: list[Step]) -> Run:
    return start(directory, {"steps": [str(it) for it in steps]})


def run_seed(directory: Path, seed: int, tried: Counter[Pair], feature: str | None) -> Run:
    return start(directory, {"seed": seed, "tried": [*tried.items()], "feature": feature})


def main(task: dict) -> None:
    if "seed" in task:
        tried = Counter({tuple(pair): count for pair, count in task["tried"]})
        generator = Generator(task["seed"], tried, task["feature"])
        cluster, source = generator.cluster(), generator.steps
    else:
        cluster, *steps = map(Step.parse, task["steps"])
        source = lambda _: iter(steps)  # noqa: E731
    begun: list[Played] = []
    with Path(task["directory"], "steps.jsonl").open("a", buffering=1) as journal:

        def record(played: Played) -> None:
            if not begun or begun[-1] is not played:
                begun.append(played)
                faulthandler.dump_traceback_later(STEP_TIMEOUT - 10)
            journal.write(json.dumps(asdict(played) | {"index": len(begun)}) + "\n")

        play(cluster, source, Path(task["data"]), task["port"], record)


if __name__ == "__main__":
    faulthandler.enable()
    main(json.load(sys.stdin))
    # The destructors of clients whose cluster is gone would wait for it.
    sys.stdout.flush()
    os._exit(0)
