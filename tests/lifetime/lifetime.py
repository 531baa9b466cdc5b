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
from failures import KnownFailure, known_failures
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


def report(state: Path, known: list[KnownFailure]) -> bool:
    runs = finished_runs(state)
    tried = sum((pairs.tried_by(it.played) for it in runs.values()), Counter())
    figures, details = pairs.describe(tried)
    found: dict[str, set[int]] = {it.name: set() for it in known}
    new = []
    for seed, run in sorted(runs.items()):
        for number, (name, failure, steps) in enumerate(run.verdicts(known), start=1):
            path = run.directory / f"failure-{number}.txt"
            script.save(path, steps, str(failure))
            if name:
                found[name].add(seed)
            else:
                new.append(f"NEW FAILURE after `{steps[-1]}`: {failure}\n  {path}")
    operations = sum(count for (kind, _, _), count in tried.items() if kind == "runs")
    lines = [f"{len(runs)} seeds, {operations} operations, {sum(it.seconds for it in runs.values()) / 60:.0f} minutes"]
    lines += [f"known failure {name}: seeds {sorted(seeds)}" for name, seeds in found.items()] + new
    (state / "report.txt").write_text("\n".join(lines + details) + "\n")
    print(*lines, *figures, f"{state / 'report.txt'} lists those pairs", sep="\n")
    return bool(runs) and not new


def generate(state: Path, minutes: float, jobs: int, feature: str | None, known: list[KnownFailure]) -> bool:
    """A seed that was interrupted runs again."""
    runs = finished_runs(state)
    tried = sum((pairs.tried_by(it.played) for it in runs.values()), Counter())
    seeds, deadline = itertools.filterfalse(runs.__contains__, itertools.count(1)), time.monotonic() + 60 * minutes

    def work(_: int) -> None:
        while time.monotonic() < deadline:
            seed = next(seeds)
            run = run_seed(state / f"seed-{seed}", seed, tried.copy(), feature)
            tried.update(pairs.tried_by(run.played))
            names = [name or f"NEW {failure.check}" for name, failure, _ in run.verdicts(known)]
            print(f"seed {seed}, {run.seconds:.0f} s: {', '.join(dict.fromkeys(names)) or 'passed'}", flush=True)

    with ThreadPoolExecutor(jobs) as pool:
        list(pool.map(work, range(jobs)))
    return report(state, known)


def replay(state: Path, paths: list[Path], jobs: int, known: list[KnownFailure]) -> bool:
    """A script that is named after a known failure must show it. No script may show a new one, or skip a step."""
    scripts = {path: load_script(path) for path in paths}

    def passes(path: Path) -> bool:
        run = run_script(state / f"script-{path.stem}", scripts[path])
        verdicts = run.verdicts(known)
        problems = [str(failure) for name, failure, _ in verdicts if name is None]
        problems += [f"the cluster's state does not allow `{it.step}`" for it in run.played if it.is_skipped]
        failed = [it for it in run.played if it.states and not it.has_succeeded and not it.failures]
        problems += [f"`{it.step}` has failed without a mistake" for it in failed if "mistake" not in it.step.options]
        if not verdicts or verdicts[-1].name != path.stem:
            problems += [f"`{it}` was never played" for it in scripts[path][len(run.played) :]]
        names = sorted({name for name, _, _ in verdicts if name})
        if any(it.name == path.stem for it in known) and path.stem not in names:
            problems.append("the known failure did not occur; if it is fixed, take it out of known-failures.txt")
        outcome = "FAILED" if problems else f"fails as known ({', '.join(names)})" if names else "passed"
        lines = [f"{path}: {outcome}, {run.seconds:.0f} s", *problems]
        print("\n  ".join(lines + (run.directory / "log").read_text().splitlines() * bool(problems)), flush=True)
        return not problems

    with ThreadPoolExecutor(jobs) as pool:
        results = list(pool.map(passes, paths))
    print(f"lifetime: {sum(results)} passed, {results.count(False)} failed")
    return all(results)


def shorten(state: Path, path: Path, minutes: float, known: list[KnownFailure]) -> bool:
    """Keeps the script's last failure, and saves each improvement. A new failure never becomes a known one."""
    directory, short = state / f"shrink-{os.getpid()}", path.with_suffix(".short.txt")
    deadline = time.monotonic() + 60 * minutes
    verdicts = run_script(directory, load_script(path)).verdicts(known)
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
        found = run_script(directory, candidate).verdicts(known) if time.monotonic() < deadline else []
        return next(
            (keep(it) for it in found if (it.name, it.failure.check) == (wanted.name, wanted.failure.check)), None
        )

    shrink(keep(wanted), attempt)
    return True


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("command", choices=["generate", "report", "replay", "shrink"])
    parser.add_argument("scripts", nargs="*", type=Path, help="for replay and shrink")
    parser.add_argument("--state", type=Path, required=True, help="the directory that keeps the runs")
    parser.add_argument("--minutes", type=float, default=60, help="no seed or attempt starts after this time")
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
    known = known_failures()
    match arguments.command:
        case "generate":
            return generate(state, arguments.minutes, arguments.jobs, arguments.feature, known)
        case "report":
            return report(state, known)
        case "replay":
            return replay(state, arguments.scripts, arguments.jobs, known)
    return all([shorten(state, it, arguments.minutes, known) for it in arguments.scripts])


if __name__ == "__main__":
    try:
        sys.exit(0 if main() else 1)
    except (OSError, ValueError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit("interrupted; the runs that had ended are kept")
