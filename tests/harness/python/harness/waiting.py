"""Polls for a condition. Times are in seconds."""

import os
import time
from collections.abc import Callable

# Only a test that hangs waits this long. All other limits on a hang are multiples of it.
TIMEOUT = int(os.environ.get("JANUS_TEST_TIMEOUT", "120"))


def within(seconds: float, holds: Callable[[], object], interval: float = 0.2) -> bool:
    deadline = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > deadline:
            return False
        time.sleep(interval)
    return True


def wait_until(what: str, holds: Callable[[], object], interval: float = 0.2, timeout: float = 2.5 * TIMEOUT) -> None:
    assert within(timeout, holds, interval), f"timed out after {timeout} s waiting for: {what}"


def eventually(what: str, holds: Callable[[], object], interval: float = 0.2, timeout: float = TIMEOUT) -> None:
    wait_until(what, holds, interval, timeout)
