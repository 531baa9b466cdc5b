"""Identifies the files that a result depends on by their content, so that it outlives commits and machines."""

import hashlib
import subprocess
import sys
from pathlib import Path

from jobs import Job

# No check depends on the manual. CI checks it.
NEVER = [":!*.md", ":!*.png", ":!*.svg", ":!tests/release"]
PRODUCT = [".", ":!tests", ":!docs", ":!.ci", ":!.github", *NEVER]
HARNESS = ["tests/harness", "tests/setup", "tests/Cargo.toml", "tests/tests.mk"]


def git(*words: str) -> str:
    done = subprocess.run(["git", *words], capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"run this in a git checkout: {done.stderr.strip()}")
    return done.stdout


def files(patterns: list[str]) -> set[str]:
    return {*git("ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *patterns).split("\0")}


def digest(job: Job) -> str:
    whole = hashlib.sha256(repr((job.make, job.run)).encode())
    for name in sorted(files(PRODUCT) | files([*HARNESS, *job.sources, *NEVER])):
        if (path := Path(name)).is_file():
            whole.update(name.encode() + b"\0" + hashlib.sha256(path.read_bytes()).digest())
    return whole.hexdigest()[:16]


def build() -> str:
    """The last commit that changed the product. The programs report it, so that a later commit rebuilds none."""
    return git("log", "-1", "--format=%h", "--abbrev=8", "--", *PRODUCT).strip()
