"""Tests a cluster and its standby through long sequences of operations. See docs/internals/lifetime.md."""

import argparse
import itertools
import os
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pairs
import script
from failures import KnownFailure, known_failures
from harness.programs import location
from operations import OPERATIONS
from runs import JOBS_MAX, Run, run_script, run_seed
from script import Step
from shrinking import shrink
from world import World


def load_script(path: Path) -> list[Step]:
    steps, applications = script.load(path), World(Path(), 0, {}).applications
    for step in steps[1:]:
        if step.name in applications:
            if step.options.get("state") not in applications[step.name].STATES:
                raise ValueError(f"{path}: `{step}` needs one of the states {applications[step.name].STATES}")
        elif step.name not in OPERATIONS:
            raise ValueError(f"{path}: `{step.name}` is neither an application nor a row of operations.md")
        elif step.options.get("mistake") not in (None, *OPERATIONS[step.name].mistakes):
            raise ValueError(f"{path}: the mistakes of `{step.name}` are {OPERATIONS[step.name].mistakes}")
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


def generate(state: Path, minutes: float, jobs: int, known: list[KnownFailure]) -> bool:
    """A seed that was interrupted runs again."""
    runs = finished_runs(state)
    tried = sum((pairs.tried_by(it.played) for it in runs.values()), Counter())
    seeds, deadline = itertools.filterfalse(runs.__contains__, itertools.count(1)), time.monotonic() + 60 * minutes

    def work(_: int) -> None:
        while time.monotonic() < deadline:
            seed = next(seeds)
            run = run_seed(state / f"seed-{seed}", seed, tried.copy())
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


def shorten(state: Path, path: Path, minutes: float) -> bool:
    """Keeps the script's last failure, and saves each improvement."""
    directory, short = state / f"shrink-{os.getpid()}", path.with_suffix(".short.txt")
    deadline = time.monotonic() + 60 * minutes
    steps = load_script(path)
    comment = path.read_text(encoding="utf-8-sig").splitlines()[0]
    failures = run_script(directory, steps).failures()
    # A saved failure names its check in the first line.
    wanted = [it for it in failures if f" {it[0].check}:" in comment] or failures
    if not wanted:
        print(f"{path} does not fail")
        return False
    check = wanted[-1][0].check

    def keep(failure, steps: list[Step]) -> list[Step]:
        script.save(short, steps, str(failure))
        print(f"{short} has {len(steps)} steps", flush=True)
        return steps

    def attempt(candidate: list[Step]) -> list[Step] | None:
        failures = run_script(directory, candidate).failures() if time.monotonic() < deadline else []
        return next((keep(*it) for it in failures if it[0].check == check), None)

    shrink(keep(*wanted[-1]), attempt)
    return True


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("command", choices=["generate", "report", "replay", "shrink"])
    parser.add_argument("scripts", nargs="*", type=Path, help="for replay and shrink")
    parser.add_argument("--state", type=Path, required=True, help="the directory that keeps the runs")
    parser.add_argument("--minutes", type=float, default=60, help="no seed or attempt starts after this time")
    parser.add_argument("--jobs", type=int, default=3, choices=range(1, JOBS_MAX + 1), help="how many run at once")
    arguments = parser.parse_intermixed_args()
    if bool(arguments.scripts) != (arguments.command in ("replay", "shrink")):
        parser.error("replay and shrink need scripts, and the other commands take none")
    state = arguments.state.absolute()
    state.mkdir(parents=True, exist_ok=True)
    os.environ["JANUS_BIN_DIR"] = str(location("JANUS_BIN_DIR").absolute())
    known = known_failures()
    match arguments.command:
        case "generate":
            return generate(state, arguments.minutes, arguments.jobs, known)
        case "report":
            return report(state, known)
        case "replay":
            return replay(state, arguments.scripts, arguments.jobs, known)
    return all([shorten(state, it, arguments.minutes) for it in arguments.scripts])


if __name__ == "__main__":
    try:
        sys.exit(0 if main() else 1)
    except (OSError, ValueError) as error:
        sys.exit(f"error: {error}")
