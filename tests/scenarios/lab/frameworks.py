"""Services in three frameworks, with their default timeouts, must each get their true guarantee."""

from pathlib import Path

import lab
from harness.programs import location, run
from lab import FAIL, HERE, PASS

JAVA = ("java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
ORDER = {"application.input_value": '{"id": {n}, "amount": 1250}'}


def expect(root: Path, command: list, guarantee: str) -> str:
    outcome = lab.run(root, ["test", "--input-topic", "orders", "--topics", "invoices", *lab.settings(ORDER)], command)
    assert lab.guarantee(outcome.topic("invoices")).startswith(guarantee), f"not {guarantee}: {outcome.answers()}"
    status = PASS if guarantee == "exactly once" else FAIL
    assert outcome.status == status, f"status {outcome.status}; {outcome.answers()}"
    return outcome.answers()


def python(program: str, mode: str) -> list:
    return [location("FRAMEWORKS_HOME") / "bin/python", "-B", HERE / program, mode]


def java(root: Path, mode: str, protocol: str = "classic") -> list:
    libraries = location("STREAMS_LIBS") / "*"
    run("javac", "-proc:none", "-d", root, "-cp", libraries, HERE / "Billing.java")
    return [*JAVA, "-cp", f"{root}:{libraries}", "Billing", mode, protocol]


def quix_default(root: Path) -> str:
    return expect(root, python("quix_billing.py", "at-least-once"), "at least once")


def quix_exactly_once(root: Path) -> str:
    return expect(root, python("quix_billing.py", "exactly-once"), "exactly once")


def faststream_default(root: Path) -> str:
    """It commits in the background whatever it has polled, and only the leader acknowledges its writes."""
    return expect(root, python("faststream_billing.py", "default"), "loses and duplicates")


def faststream_corrected(root: Path) -> str:
    return expect(root, python("faststream_billing.py", "corrected"), "at least once")


def streams_at_least_once(root: Path) -> str:
    return expect(root, java(root, "at_least_once"), "at least once")


def streams_exactly_once(root: Path) -> str:
    return expect(root, java(root, "exactly_once_v2"), "exactly once")


def streams_group(root: Path) -> str:
    return expect(root, java(root, "exactly_once_v2", "streams"), "exactly once")
