"""Plays steps on new clusters, in this process."""

import os
import time
import traceback
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import runbooks  # noqa: F401
from applications import Load
from execution import Execution
from failures import Failure, FatalFailure
from harness import logs
from operations import OPERATIONS
from rules import judge
from script import Step
from world import World

# Yields the steps that follow `cluster`, each after the previous one was played.
Source = Callable[[World], Iterator[Step]]
MISTAKE_OPTIONS = ("mistake", "after", "down")


@dataclass
class Played:
    step: Step
    # The state of each application before an operation.
    states: dict[str, str] = field(default_factory=dict)
    has_succeeded: bool = False
    # The state of the cluster did not allow the step.
    is_skipped: bool = False
    failures: list[Failure] = field(default_factory=list)


def play_step(world: World, played: Played) -> None:
    name, options = played.step.name, played.step.options
    if name == "cluster":
        world.start()
    elif name == "end":
        judge(world)
        for application in world.applications.values():
            application.enter("stopped", Load())
        judge(world)
    elif application := world.applications.get(name):
        application.enter(options["state"], Load(int(options.get("count", 3)), int(options.get("size", 100))))
    else:
        operation = OPERATIONS[name]
        if {key: it for key, it in options.items() if key not in MISTAKE_OPTIONS} not in operation.choices(world):
            played.is_skipped = True
            return
        played.states = {name: it.state for name, it in world.applications.items()}
        execution = Execution(world, options, operation.row.permissions)
        try:
            operation.runbook(execution)
        finally:
            played.has_succeeded = execution.has_succeeded
        judge(world)


def play(cluster: Step, source: Source, directory: Path, port: int, record: Callable[[Played], None]) -> None:
    """Calls `record` before and after each step, so that a step that never ends is known."""
    os.environ.pop("JANUS_BOOTSTRAP", None)
    # Mistakes provoke errors.
    logs.expect_errors("")
    world, start = World(directory, port, cluster.options), time.monotonic()

    def steps() -> Iterator[Step]:
        yield cluster
        yield from source(world)
        yield Step("end")

    try:
        for step in steps():
            print(f"{time.monotonic() - start:5.1f} s  {step}", flush=True)
            played, world.failures = Played(step), []
            record(played)
            is_fatal = True
            try:
                play_step(world, played)
                is_fatal = False
            except FatalFailure as fatal:
                world.failures.append(fatal.failure)
            except Exception as error:
                traceback.print_exc()
                world.report("test-failed", f"{type(error).__name__}: {' '.join(str(error).split())[-600:]}")
            if panics := logs.findings(logs.find(directory)):
                world.failures.append(Failure("server-panicked", panics.splitlines()[0]))
                is_fatal = True
            played.failures = world.failures
            print(*(f"    FAILED {it}\n" for it in played.failures), sep="", end="", flush=True)
            record(played)
            if is_fatal:
                return
    finally:
        world.stop()
