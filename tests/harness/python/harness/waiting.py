"""Polls for a condition. Times are in seconds."""

import time
from collections.abc import Callable


def within(seconds: float, holds: Callable[[], object], interval: float = 0.2) -> bool:
    deadline = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > deadline:
            return False
        time.sleep(interval)
    return True


def wait_until(what: str, holds: Callable[[], object], interval: float = 0.2, timeout: float = 300) -> None:
    assert within(timeout, holds, interval), f"timed out after {timeout} s waiting for: {what}"
