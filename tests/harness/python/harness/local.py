"""The cluster that `janus up` starts."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import logs
from harness.programs import attempt, binary, run
from harness.waiting import TIMEOUT


class LocalCluster:
    """Every `janus` command gets `options`, and is killed after `timeout` seconds."""

    def __init__(self, data: Path, *options: str, timeout: float = 5 * TIMEOUT) -> None:
        self.data, self.timeout, self.bootstrap = data, timeout, ""
        self.command = (binary("janus"), "--data", data, *options)

    def attempt(self, words: str):
        return attempt(*self.command, *words.split(), timeout=self.timeout)

    def janus(self, words: str, *more: str, stdin: str = "") -> str:
        return run(*self.command, *words.split(), *more, stdin=stdin, timeout=self.timeout)

    def start(self, options: str, *more: str) -> None:
        self.bootstrap = json.loads(self.janus(f"up --detach --output json {options}", *more))["bootstrap"]

    @contextmanager
    def running(self, options: str = "") -> Iterator[None]:
        self.start(options)
        try:
            yield
        finally:
            self.janus("down")
        logs.check(self.data)
