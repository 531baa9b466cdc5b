"""Reads the checks and campaigns of checks.toml, and runs one through make."""

import fcntl
import os
import re
import resource
import signal
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TextIO

from machine import NEEDS

# In seconds: how long a job may take to stop its servers.
GRACE = 30
# A job inherits only what finds programs and reaches package repositories. Anything else could select fewer tests.
ALLOWED = re.compile(
    r"PATH|HOME|USER|LANG|TERM|JANUS_TEST_TIMEOUT|(CARGO|JAVA)_HOME|GO(PROXY|SUMDB)|PYENV_ROOT|NODE_EXTRA_CA_CERTS"
    r"|(?i:(https?|no)_proxy|npm_config_.*)|(RUSTUP|CARGO_HTTP|PIP|CONDA|MAMBA|SSL_CERT|GIT_SSL)_.*|.*_CA_BUNDLE"
)
TEST_SOURCES = ["tests/end-to-end", "tests/scenarios", "tests/clients", "tests/fixtures", "docs/examples"]


@dataclass
class Job:
    name: str
    # A part of the release check, or `campaigns`.
    group: str
    make: str = ""
    run: str = ""
    tests: str = ""
    sources: list[str] = field(default_factory=list)
    features: list[str] = field(default_factory=list)
    needs: list[str] = field(default_factory=list)
    count: int = 1
    shares: int = 1

    def __post_init__(self) -> None:
        if self.tests:
            self.run = f"$(MAKE) slow-tests FILTER='{' '.join(self.tests.split())}'"
            self.sources, self.needs = self.sources + TEST_SOURCES, [*self.needs, "root", "go"]

    def obstacles(self) -> str:
        """Why this machine cannot run it, or nothing."""
        return "; ".join(filter(None, (NEEDS[it]() for it in self.needs)))

    def command(self, out: Path, seed: int = 1) -> list[str]:
        """`out` is the directory for its files."""
        recipe = "".join(f"\t{line}\n" for line in self.run.strip().splitlines())
        out.mkdir(parents=True, exist_ok=True)
        rules = out.with_suffix(".mk")
        rules.write_text(f"include Makefile\n.PHONY: job\njob: {self.make}\n{recipe}")
        share = f"SHARE={seed % self.shares + 1}/{self.shares}"
        return ["make", f"--file={rules}", "job", f"OUT={out}", f"SEED={seed}", f"COUNT={self.count}", share]


@dataclass(frozen=True)
class Outcome:
    # Empty after a success.
    failure: str
    seconds: int
    cpu_seconds: int


def load(path: Path) -> list[Job]:
    groups = tomllib.loads(path.read_text())
    return [Job(name, group, **fields) for group, jobs in groups.items() for name, fields in jobs.items()]


def cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


@contextmanager
def locked(path: Path) -> Iterator[TextIO]:
    with path.open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"another run is at {path.stem}; wait for it to end, or name other checks")
        try:
            yield lock
        finally:
            # A daemon that the job has left behind shares the file, so closing it would not unlock it.
            fcntl.flock(lock, fcntl.LOCK_UN)


def execute(job: Job, out: Path, lock: TextIO, variables: Mapping[str, str], seed: int = 1) -> Outcome:
    """Keeps `out` only after a failure. If this program is killed, make keeps `lock` until it ends."""
    environment = {key: value for key, value in os.environ.items() if ALLOWED.fullmatch(key)} | dict(variables)
    minutes = float(environment.get("JANUS_TEST_TIMEOUT", "120"))
    log, began, cpu_before = out.with_suffix(".log"), time.monotonic(), cpu_seconds()
    command = job.command(out, seed)
    print(f"{time.strftime('%H:%M')} {job.name} >{log}", file=sys.stderr, flush=True)
    with log.open("w") as output:
        streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
        process = subprocess.Popen(
            command, env=environment, start_new_session=True, pass_fds=[lock.fileno()], **streams
        )
    try:
        failure = f"make exited with {status}" if (status := process.wait(60 * minutes)) else ""
    except subprocess.TimeoutExpired:
        failure = f"did not end within {minutes:g} minutes"
    finally:
        for number in (signal.SIGINT, signal.SIGKILL):
            with suppress(ProcessLookupError):
                os.killpg(process.pid, number)
            with suppress(subprocess.TimeoutExpired):
                process.wait(GRACE)
    if not failure:
        discard(out)
    return Outcome(failure, round(time.monotonic() - began), round(cpu_seconds() - cpu_before))


def discard(directory: Path) -> None:
    subprocess.run(["rm", "-rf", "--one-file-system", directory], check=True)
