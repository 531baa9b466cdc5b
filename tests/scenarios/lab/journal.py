"""What a generated service says that it did: a file for each process, with a line of JSON for each event."""

import json
import os
import time
from pathlib import Path


class Journal:
    def __init__(self, directory: Path) -> None:
        name = f"journal-{time.monotonic_ns()}-{os.getpid()}.jsonl"
        self.file = os.open(directory / name, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)

    def note(self, event: str, **details: object) -> None:
        """One write without a buffer, so that SIGKILL loses nothing."""
        os.write(self.file, (json.dumps({"at": round(time.time(), 3), "event": event} | details) + "\n").encode())


def read(directory: Path) -> list[dict]:
    """The events of all processes, in the order of time."""
    lines = (line for it in directory.glob("journal-*.jsonl") for line in it.read_text().splitlines())
    return sorted(map(json.loads, lines), key=lambda it: it["at"])
