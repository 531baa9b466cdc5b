"""Has the lab judge a generated service, and compares what it says with what the oracle finds."""

import json
import shlex
import socket
import sys
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

import lab
from lab import FAIL, HERE, PASS, Outcome
from oracle import LOCK_SECONDS, Truth, examine
from parts import EXACTLY_ONCE, Parts

PYTHON = (sys.executable, "-B")
SAMPLES = [
    {"id": 17, "status": "paid", "amount": 1250},
    {"id": 18, "status": "cancelled", "amount": 300},
    {"id": 19, "status": "paid", "amount": 99, "items": [{"sku": "A-1"}]},
    {"id": 20, "status": "paid", "amount": 4100},
    {"id": 21, "status": "paid", "amount": 7},
]
TIMEOUTS_MS = {"session.timeout.ms": 6000, "heartbeat.interval.ms": 1000}
LOSSES, DUPLICATES = {"lost", "abandoned", "skipped", "unprocessed"}, {"duplicated", "reprocessed"}


@dataclass
class Comparison:
    # What the oracle found, over all trials.
    truth: str = ""
    # Whether that breaks the required guarantee.
    is_provoked: bool = False
    mistakes: list[str] = field(default_factory=list)


def free_port() -> int:
    """Below the ports that the kernel gives to connections."""
    for port in range(21_000, 22_000):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
                return port
            except OSError:
                continue
    raise AssertionError("no port is free")


def options(parts: Parts, root: Path, is_verified: bool) -> list:
    words, values = ["--input-topic", "orders", "--require", parts.require, "--hang-s", "4"], {}
    if parts.sink == "topic":
        words += [f"--{parts.option}", "invoices"]
    elif is_verified:
        values["application.verify"] = shlex.join([*PYTHON, str(HERE / "stores.py"), *parts.words()])
    if parts.input == "template":
        values["application.input_value"] = '{"id": {n}, "status": "paid"}'
    elif parts.input == "sample":
        values["application.input_value"] = json.dumps(SAMPLES[0])
    elif parts.input == "file":
        (root / "samples.jsonl").write_text("".join(json.dumps(it) + "\n" for it in SAMPLES))
        words += ["--input-file", root / "samples.jsonl"]
    if parts.group in ("consumer", "share"):
        timeouts = TIMEOUTS_MS | ({"record.lock.duration.ms": LOCK_SECONDS * 1000} if parts.group == "share" else {})
        for key, value in timeouts.items():
            values |= {f"cluster.set.group.{parts.group}.{bound}{key}": value for bound in ("", "min.")}
    return words + lab.settings(values)


def judge(parts: Parts, root: Path, *more: str, is_verified: bool = True, **environment: str) -> Outcome:
    if parts.port == "fixed":
        environment["HEALTH_PORT"] = str(free_port())
    arguments = ["test", *options(parts, root, is_verified), *more]
    return lab.run(root, arguments, [*PYTHON, HERE / "service.py", *parts.words()], environment)


def breaks(parts: Parts, truth: Truth) -> bool:
    return bool(truth.lost or (truth.duplicated and parts.require == EXACTLY_ONCE))


def mistakes_in_run(parts: Parts, run: dict, truth: Truth, directory: Path) -> list[str]:
    counts = Counter()
    for finding in run.get("findings") or []:
        counts[finding["kind"]] += finding["count"]
    # The lab may count either orders or their outputs.
    may_have_lost = len(truth.lost + truth.undecided) * int(parts.outputs)
    has_complained = (directory / "complaint").exists() and run["verdict"] == "fail"
    mistakes = {
        f"passes, but {truth}": run["verdict"] == "pass" and breaks(parts, truth),
        f"fails a correct service: {run['reasons']}": run["verdict"] == "fail" and not parts.flaws(),
        f"reports too many losses: {counts}, but {truth}": max(counts[it] for it in LOSSES) > may_have_lost,
        f"reports too many duplicates: {counts}, but {truth}": max(counts[it] for it in DUPLICATES) > truth.surplus,
        "verifies before the service has caught up": has_complained and not may_have_lost and not truth.duplicated,
        f"either the cluster or the generator is wrong: {truth}": breaks(parts, truth) and not parts.flaws(),
    }
    return [mistake for mistake, applies in mistakes.items() if applies]


def compare(parts: Parts, outcome: Outcome) -> Comparison:
    result, truths = Comparison(), []
    for trial, run in outcome.runs():
        assert run.get("logs"), f"{trial} names no directory"
        truth = examine(parts, Path(run["logs"]), outcome.copies)
        assert truth.orders or run["verdict"] != "pass", f"{trial} passes, but the service got no order"
        result.mistakes += (f"{trial}: {it}" for it in mistakes_in_run(parts, run, truth, Path(run["logs"])))
        truths.append((trial, truth))
    (outcome.root / "oracle.txt").write_text("".join(f"{trial}: {truth}\n" for trial, truth in truths))
    lost, duplicated, undecided = (
        sum(len(getattr(truth, name)) for _, truth in truths) for name in ("lost", "duplicated", "undecided")
    )
    result.truth = f"{lost} lost, {duplicated} duplicated, {undecided} undecided in {len(truths)} trials"
    result.is_provoked = any(breaks(parts, truth) for _, truth in truths)

    contradictions = {
        "exactly once": lost or duplicated,
        "at least once": lost,
        "at most once": duplicated or not (lost or undecided),
    }
    for topic in outcome.report["topics"]:
        if contradictions.get(claim := lab.guarantee(topic)):
            result.mistakes.append(f"claims {claim} for {topic['topic']}")
    if outcome.status == PASS and result.is_provoked:
        result.mistakes.append("exits with 0")
    if outcome.status == FAIL and not parts.flaws():
        result.mistakes.append("exits with 1 for a correct service")
    return result
