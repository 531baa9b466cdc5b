"""Tests a cluster and its standby through long sequences of operations. See docs/internals/lifetime.md."""

import argparse
import itertools
import os
import re
import signal
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pairs
import script
from generator import FEATURES
from harness.programs import binary, location
from operations import OPERATIONS
from runs import INTERRUPTED, JOBS_MAX, Run, Verdict, run_script, run_seed
from script import Step
from shrinking import shrink
from world import TIERABLE, TOPICS, World

# The option that a mistake needs.
DETAILS = {"interrupted": "after", "server-down": "down"}


def patterns(step: Step) -> dict[str, str]:
    """The options that the player does not compare with an operation's choices, as regular expressions."""
    applications, topic = World(Path(), 0, {}).applications, "|".join(map(re.escape, TOPICS))
    if step.name == "cluster":
        general = {"mode": "raft|zookeeper", "level": r"\d+", "denied": f"(({topic}),?)*"}
        general |= dict.fromkeys(("balancing", "kerberos"), "on|off")
        tiered = {"tiered": f"(({'|'.join(map(re.escape, TIERABLE))}),?)*"}
        return general | tiered | dict.fromkeys(TOPICS, "[1-9]x[23]")
    if step.name in applications:
        return {"state": "|".join(applications[step.name].STATES), "count": r"[1-9]\d*", "size": r"[1-9]\d*"}
    mistake = {"mistake": "|".join(OPERATIONS[step.name].mistakes), "after": r"[1-9]\d*"}
    return dict.fromkeys(step.options, ".*") | mistake | {"down": r"broker-\d|controller-10[123]"}


def load_script(path: Path) -> list[Step]:
    steps, applications = script.load(path), World(Path(), 0, {}).applications
    for step in steps:
        if step is not steps[0] and step.name not in (*applications, *OPERATIONS):
            raise ValueError(f"{path}: `{step.name}` is neither an application nor a row of operations.md")
        allowed = patterns(step)
        needed = "state" if step.name in applications else DETAILS.get(step.options.get("mistake"))
        for key, value in ({needed: ""} | step.options if needed else step.options).items():
            if key not in allowed:
                raise ValueError(f"{path}: `{step}` has the unknown option {key}; use {', '.join(allowed)}")
            if not re.fullmatch(allowed[key], value):
                raise ValueError(f"{path}: in `{step}`, {key} must match {allowed[key]}")
    return steps


def finished_runs(state: Path) -> dict[int, Run]:
    return {int(it.parent.name.removeprefix("seed-")): Run.load(it.parent) for it in state.glob("seed-*/run.json")}


def report(state: Path) -> bool:
    runs = finished_runs(state)
    tried = sum((pairs.tried_by(it.played) for it in runs.values()), Counter())
    figures, details = pairs.describe(tried)
    new = []
    for _, run in sorted(runs.items()):
        for number, (failure, steps) in enumerate(run.verdicts(), start=1):
            path = run.directory / f"failure-{number}.txt"
            script.save(path, steps, str(failure))
            new.append(f"FAILED after `{steps[-1]}`: {failure}\n  {path}")
    operations = sum(count for (kind, _, _), count in tried.items() if kind == "runs")
    lines = [f"{len(runs)} seeds, {operations} operations, {sum(it.seconds for it in runs.values()) / 60:.0f} minutes"]
    lines += new
    (state / "report.txt").write_text("\n".join(lines + details) + "\n")
    print(*lines, *figures, f"{state / 'report.txt'} lists those pairs", sep="\n")
    return bool(runs) and not new


def generate(state: Path, wanted: range, minutes: float, jobs: int, feature: str | None) -> bool:
    """A seed that was interrupted runs again."""
    runs = finished_runs(state)
    tried = sum((pairs.tried_by(it.played) for it in runs.values()), Counter())
    seeds, deadline = itertools.filterfalse(runs.__contains__, wanted), time.monotonic() + 60 * minutes

    def work(_: int) -> None:
        while time.monotonic() < deadline and (seed := next(seeds, None)):
            run = run_seed(state / f"seed-{seed}", seed, tried.copy(), feature)
            tried.update(pairs.tried_by(run.played))
            names = [it.failure.check for it in run.verdicts()]
            print(f"seed {seed}, {run.seconds:.0f} s: {', '.join(dict.fromkeys(names)) or 'passed'}", flush=True)

    with ThreadPoolExecutor(jobs) as pool:
        list(pool.map(work, range(jobs)))
    return report(state)


def replay(state: Path, paths: list[Path], jobs: int) -> bool:
    """No script may fail, or skip a step."""
    scripts = {path: load_script(path) for path in paths}

    def passes(path: Path) -> bool:
        run = run_script(state / f"script-{path.stem}", scripts[path])
        problems = [str(it.failure) for it in run.verdicts()]
        problems += [f"the cluster's state does not allow `{it.step}`" for it in run.played if it.is_skipped]
        failed = [it for it in run.played if it.states and not it.has_succeeded and not it.failures]
        problems += [f"`{it.step}` has failed without a mistake" for it in failed if "mistake" not in it.step.options]
        problems += [f"`{it}` was never played" for it in scripts[path][len(run.played) :]]
        outcome = "FAILED" if problems else "passed"
        lines = [f"{path}: {outcome}, {run.seconds:.0f} s", *problems]
        print("\n  ".join(lines + (run.directory / "log").read_text().splitlines() * bool(problems)), flush=True)
        return not problems

    with ThreadPoolExecutor(jobs) as pool:
        results = list(pool.map(passes, paths))
    print(f"lifetime: {sum(results)} passed, {results.count(False)} failed")
    return all(results)


def shorten(state: Path, path: Path, minutes: float) -> bool:
    """Keeps the script's last failure, and saves each improvement."""
    directory, short = state / f"shrink-{os.getpid()}", path.with_suffix(".short.txt")
    deadline = time.monotonic() + 60 * minutes
    verdicts = run_script(directory, load_script(path)).verdicts()
    if not verdicts:
        print(f"{path} does not fail")
        return False
    # A saved failure names its check in the first line.
    comment = path.read_text(encoding="utf-8-sig").splitlines()[0]
    wanted = ([it for it in verdicts if f" {it.failure.check}:" in comment] or verdicts)[-1]

    def keep(verdict: Verdict) -> list[Step]:
        script.save(short, verdict.steps, str(verdict.failure))
        print(f"{short} has {len(verdict.steps)} steps", flush=True)
        return verdict.steps

    def attempt(candidate: list[Step]) -> list[Step] | None:
        found = run_script(directory, candidate).verdicts() if time.monotonic() < deadline else []
        return next((keep(it) for it in found if it.failure.check == wanted.failure.check), None)

    shrink(keep(wanted), attempt)
    return True


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("command", choices=["generate", "report", "replay", "shrink"])
    parser.add_argument("scripts", nargs="*", type=Path, help="for replay and shrink")
    parser.add_argument("--state", type=Path, required=True, help="the directory that keeps the runs")
    parser.add_argument("--minutes", type=float, default=60, help="no seed or attempt starts after this time")
    parser.add_argument("--first", type=int, default=1, help="for generate: the first seed")
    parser.add_argument("--count", type=int, default=1_000_000, help="for generate: at most this many seeds")
    parser.add_argument("--jobs", type=int, default=3, choices=range(1, JOBS_MAX + 1), help="how many run at once")
    parser.add_argument("--feature", choices=FEATURES, help="for generate: one of the two features of every seed")
    arguments = parser.parse_intermixed_args()
    if bool(arguments.scripts) != (arguments.command in ("replay", "shrink")):
        parser.error("replay and shrink need scripts, and the other commands take none")
    state = arguments.state.absolute()
    state.mkdir(parents=True, exist_ok=True)
    os.environ["JANUS_BIN_DIR"] = str(location("JANUS_BIN_DIR").absolute())
    if missing := [it for it in map(binary, ("janus", "janus-broker", "janus-controller")) if not it.is_file()]:
        raise ValueError(f"{missing[0]} does not exist; UNDER_TEST must name a directory with the programs")
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: INTERRUPTED.set())
    match arguments.command:
        case "generate":
            wanted = range(arguments.first, arguments.first + arguments.count)
            return generate(state, wanted, arguments.minutes, arguments.jobs, arguments.feature)
        case "report":
            return report(state)
        case "replay":
            return replay(state, arguments.scripts, arguments.jobs)
    return all([shorten(state, it, arguments.minutes) for it in arguments.scripts])


if __name__ == "__main__":
    try:
        sys.exit(0 if main() else 1)
    except (OSError, ValueError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit("interrupted; the runs that had ended are kept")
