"""Runs the checks of a release that have no result on this commit, and prints the latest result of each.

Exits with 0 if all have passed on this commit, with 1 if one has failed, and otherwise with 3.
"""

import argparse
import fcntl
import json
import os
import shlex
import signal
import subprocess
import sys
import time
import tomllib
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TextIO

from machine import NEEDS

PASSED, FAILED, CANNOT_RUN, NOT_RUN = "passed", "FAILED", "cannot run", "not run"
# In seconds: how long a check may take to stop its servers.
GRACE = 30
# A check must not inherit the selection or the jobs of the make that runs this program.
MAKE_VARIABLES = ("MAKEFLAGS", "GNUMAKEFLAGS", "MAKEFILES", "MFLAGS", "MAKELEVEL", "MAKEOVERRIDES", "FLAGS", "FILTER")


@dataclass(frozen=True)
class Check:
    name: str
    make: str
    minutes: float
    needs: list[str]


@dataclass(frozen=True)
class Result:
    status: str
    commit: str = ""
    seconds: int = 0
    note: str = ""


def load_checks(path: Path) -> list[Check]:
    listed = tomllib.loads(path.read_text())["checks"]
    return [Check(name, it.get("make", name), it["minutes"], it.get("needs", [])) for name, it in listed.items()]


def git(*words: str) -> str:
    done = subprocess.run(["git", *words], capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"a result belongs to a commit, so run this in a git checkout: {done.stderr.strip()}")
    return done.stdout.strip()


def current_commit() -> str:
    """Empty if the files differ from it."""
    return "" if git("status", "--porcelain", "--untracked-files=normal") else git("rev-parse", "--short=8", "HEAD")


def end(process: subprocess.Popen[bytes]) -> None:
    for number in (signal.SIGINT, signal.SIGKILL):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, number)
        with suppress(subprocess.TimeoutExpired):
            process.wait(GRACE)


class Run:
    def __init__(self, directory: Path, commit: str) -> None:
        self.directory, self.commit = directory, commit
        # Some targets resume by themselves, and must not count what another commit has done.
        self.state = directory / commit
        self.state.mkdir(exist_ok=True)

    def latest(self, check: Check) -> Result:
        try:
            return Result(**json.loads((self.directory / f"{check.name}.json").read_text()))
        except FileNotFoundError:
            return Result(NOT_RUN)
        except (TypeError, ValueError):
            return Result(NOT_RUN, note=f"{check.name}.json is corrupt")

    def store(self, check: Check, result: Result) -> None:
        pending = self.directory / f"{check.name}.pending"
        pending.write_text(json.dumps(asdict(result)))
        pending.replace(self.directory / f"{check.name}.json")

    def make(self, check: Check, log: Path, lock: TextIO) -> str:
        """Returns why it has failed, or nothing. If this program is killed, make keeps `lock` until it ends."""
        places = [f"{it}={self.state / check.name / it.lower()}" for it in ("SOAK", "LIFETIME", "RESULTS")]
        environment = {key: value for key, value in os.environ.items() if key not in MAKE_VARIABLES}
        with log.open("w") as output:
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            command = ["make", *shlex.split(check.make), *places]
            process = subprocess.Popen(
                command, env=environment, start_new_session=True, pass_fds=[lock.fileno()], **streams
            )
        try:
            status = process.wait(60 * check.minutes)
        except subprocess.TimeoutExpired:
            return f"did not end within {check.minutes} minutes"
        finally:
            end(process)
        return f"make exited with {status}" if status else ""

    def execute(self, check: Check, lock: TextIO) -> Result:
        if reasons := [*filter(None, (NEEDS[it]() for it in check.needs))]:
            return Result(CANNOT_RUN, self.commit, note="; ".join(reasons))
        log, began = self.state / f"{check.name}.log", time.monotonic()
        print(f"{time.strftime('%H:%M')} make {check.make} >{log}", file=sys.stderr, flush=True)
        failure = self.make(check, log, lock)
        if current_commit() != self.commit:
            sys.exit(f"the checkout has changed during {check.name}, so that has no result; run this again")
        if not failure:
            # The clusters of a single check can leave gigabytes.
            subprocess.run(["rm", "-rf", "--one-file-system", self.state / check.name], check=True)
        note = failure and f"{failure}; see {log.relative_to(self.directory)}"
        return Result(FAILED if failure else PASSED, self.commit, round(time.monotonic() - began), note)

    def update(self, check: Check, *, again: bool) -> None:
        with (self.directory / f"{check.name}.lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                sys.exit(f"another run is at {check.name}; wait for it to end, or name other checks with --only")
            try:
                latest = self.latest(check)
                if again or latest.commit != self.commit or latest.status not in (PASSED, FAILED):
                    self.store(check, self.execute(check, lock))
            finally:
                # A daemon that the check has left behind shares the file, so closing it would not unlock it.
                fcntl.flock(lock, fcntl.LOCK_UN)


def report(results: dict[str, Result], commit: str) -> int:
    rows = [("Check", "Result", "Commit", "Minutes", "Note")]
    for name, it in results.items():
        minutes = f"{it.seconds / 60:.0f}" if it.status in (PASSED, FAILED) else ""
        rows.append((name, it.status, it.commit, minutes, it.note))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths, strict=True)).rstrip())
    passed = sum((it.status, it.commit) == (PASSED, commit) for it in results.values())
    print(f"\n{passed} of {len(results)} checks have passed on {commit}.")
    if any(it.status == FAILED for it in results.values()):
        return 1
    return 0 if passed == len(results) else 3


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path, help="directory for the results and the logs")
    parser.add_argument("--checks", type=Path, default=Path(__file__).with_name("checks.toml"), help="their list")
    parser.add_argument("--only", nargs="*", metavar="CHECK", help="run only these, even if they have a result")
    options = parser.parse_args()
    checks = load_checks(options.checks)
    if unknown := {*(options.only or ())} - {it.name for it in checks}:
        parser.error(f"{options.checks} has no check {', '.join(sorted(unknown))}")
    if not (commit := current_commit()):
        sys.exit("a result belongs to a commit, so commit or remove the changes that `git status` lists")
    options.results.mkdir(parents=True, exist_ok=True)
    run = Run(options.results.resolve(), commit)
    for check in checks:
        if options.only is None or check.name in options.only:
            run.update(check, again=options.only is not None)
    return report({it.name: run.latest(it) for it in checks}, commit)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
