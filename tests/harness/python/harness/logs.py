"""Finds the logs of Janus's servers and copiers, and checks them with `janus lab check-logs`."""

import os
import sys
from collections.abc import Iterable
from pathlib import Path

from harness.programs import attempt, binary

NAMES = ("server.log", "broker-*.log", "controller-*.log", "copier-*.log", "journal.log")
TAIL_LINES = 15

expected: list[str] = []


def expect_errors(*texts: str) -> None:
    """Accepts the errors that contain one of these texts, for the rest of this process. No panic is accepted."""
    expected.extend(texts)


def find(root: Path) -> list[Path]:
    return sorted(path for name in NAMES for path in root.rglob(name))


def findings(files: Iterable[Path]) -> str:
    """Empty if there are no panics, loops or unexpected errors."""
    if not (files := list(files)):
        return ""
    # The programs under test may be those of an older release.
    janus = os.environ.get("JANUS_LOG_CHECKER") or binary("janus")
    done = attempt(janus, "lab", "check-logs", *(f"--expect={it}" for it in expected), *files)
    return done.stdout + done.stderr if done.returncode else ""


def check(root: Path) -> None:
    assert not (found := findings(find(root))), found


def print_tails(root: Path) -> None:
    for path in find(root):
        lines = path.read_text(errors="replace").splitlines()[-TAIL_LINES:]
        print(f"--- {path.relative_to(root)}", *lines, sep="\n", file=sys.stderr)
