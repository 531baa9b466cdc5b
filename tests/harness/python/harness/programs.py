"""Finds and runs programs, and writes their properties files."""

import os
import shlex
import subprocess
import sys
from pathlib import Path

from harness.waiting import TIMEOUT

Properties = dict[str, str]


def location(variable: str) -> Path:
    """A path that the Makefile passes in the environment."""
    if variable not in os.environ:
        sys.exit(f"{variable} is not set; run this program through make")
    return Path(os.environ[variable])


def binary(name: str) -> Path:
    return location("JANUS_BIN_DIR") / name


def attempt(*command: str | Path, stdin: str | bytes = "", cwd: Path | None = None, timeout: float = 5 * TIMEOUT):
    """Runs a program that may fail. Its output has the type of `stdin`."""
    is_text = isinstance(stdin, str)
    return subprocess.run(command, input=stdin, cwd=cwd, capture_output=True, text=is_text, timeout=timeout)


def run(*command: str | Path, **options):
    """The output of a program that must succeed. Takes the options of `attempt`."""
    done = attempt(*command, **options)
    assert done.returncode == 0, f"{shlex.join(map(str, command))} failed:\n{done.stdout[-4000:]}{done.stderr}"
    return done.stdout


def write_properties(path: str | Path, properties: Properties, omit_empty: bool = False) -> Path:
    Path(path).write_text("".join(f"{key}={value}\n" for key, value in properties.items() if value or not omit_empty))
    return Path(path)
