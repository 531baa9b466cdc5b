"""The committed files: results.json has the result of each check, and ledger.json how far each campaign has come."""

import fcntl
import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


def read(path: Path) -> dict:
    try:
        return json.loads(path.read_text())
    except FileNotFoundError:
        return {}
    except ValueError as error:
        sys.exit(f"{path} is corrupt: {error}; restore it from git")


@contextmanager
def editing(path: Path) -> Iterator[dict]:
    """Runs of other jobs may edit the file too."""
    directory = os.open(path.parent, os.O_RDONLY)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX)
        entries = read(path)
        yield entries
        pending = path.with_suffix(".pending")
        pending.write_text(json.dumps(entries, indent=2, sort_keys=True) + "\n")
        pending.replace(path)
    finally:
        os.close(directory)
