"""Services about which an earlier lab was wrong. Each scenario returns what the lab answered."""

import json
from pathlib import Path

import lab
from generated import PYTHON, compare, judge
from lab import FAIL, HERE, PASS, UNKNOWN, Outcome
from parts import EXACTLY_ONCE, Parts


def checked(parts: Parts, root: Path, status: int) -> Outcome:
    outcome = judge(parts, root)
    comparison = compare(parts, outcome)
    assert not comparison.mistakes, f"{comparison.mistakes}; {outcome.answers()}; the oracle: {comparison.truth}"
    assert outcome.status == status, f"status {outcome.status}; {outcome.answers()}; the oracle: {comparison.truth}"
    return outcome


def findings(runs: list[dict], field: str) -> set[str]:
    return {it.get(field) for run in runs for it in run.get("findings") or []}


def commit_before_output_with_other_key(root: Path) -> str:
    outcome = checked(Parts(require=EXACTLY_ONCE, commit="before", error="exit", key="changed"), root, FAIL)
    assert lab.guarantee(outcome.topic("invoices")) == "at most once", outcome.answers()
    return outcome.answers()


def commit_before_outside_store(root: Path) -> str:
    return checked(Parts(commit="before", sink="sqlite"), root, FAIL).answers()


def commit_without_flush_at_sigterm(root: Path) -> str:
    outcome = checked(Parts(batch="time", sigterm="commit", option="output-topic"), root, FAIL)
    assert "per deployment" in outcome.topic("invoices")["answer"], outcome.answers()
    return outcome.answers()


def default_session_timeout(root: Path) -> str:
    """After a crash, the group waits 45 s for the dead member."""
    outcome = judge(Parts(sink="file"), root, "--max-stall-ms", "20000", DEFAULT_TIMEOUTS="1")
    kinds = findings([run for _, run in outcome.runs()], "kind")
    assert outcome.status == FAIL and "slow_read" in kinds, f"status {outcome.status}, {kinds}; {outcome.answers()}"
    return outcome.answers()


def fixed_port(root: Path) -> str:
    outcome = checked(Parts(port="fixed"), root, PASS)
    not_shown = json.dumps(outcome.report.get("not_shown"))
    assert "twice" in not_shown, f"not shown: {not_shown}"
    # Only a crash of the service makes it repeat an order.
    assert lab.guarantee(outcome.topic("invoices")) == "at least once", outcome.answers()
    return f"{outcome.answers()}; {len(outcome.runs())} trials; not shown: {not_shown}"


def consumer_without_evidence(root: Path) -> str:
    outcome = judge(Parts(sink="file"), root, is_verified=False)
    assert outcome.status == UNKNOWN, f"status {outcome.status}; {outcome.answers()}"
    assert "application.verify" in json.dumps(outcome.report), "the report does not name application.verify"
    return outcome.answers()


def run_producer(root: Path, experiment: str, *arguments: str) -> dict:
    (root / "experiment.toml").write_text(experiment)
    outcome = lab.run(root, ["run", root / "experiment.toml"], [*PYTHON, HERE / "producer.py", *arguments])
    (run,) = outcome.report["runs"]
    assert outcome.status == FAIL, f"status {outcome.status}: {run['reasons']}"
    return run


OUTAGE = """
about = "All brokers crash"
repeats = 1
application = { topics = ["orders"], allow = ["duplicated", "reordered"] }
load.partitions = 3
limits.write_gap_ms = 3000
fault = [{ at_s = 1, kill = "brokers", for_s = 6 }]
"""


def producer_that_retries_by_itself(root: Path) -> str:
    """Each attempt is a new record with a new timestamp, and most never leave the client."""
    run = run_producer(root, OUTAGE, "waits", "retries=0", "message.timeout.ms=1000")
    assert "slow_write" in findings([run], "kind"), run["reasons"]
    return str(run["reasons"])


ISOLATION = """
about = "The application's region is cut off"
repeats = 1
application = { topics = ["orders"], region = "a" }
topology = { regions = ["a", "b", "c"], delay_ms = 5 }
load.partitions = 3
limits.write_gap_ms = 3000
fault = [{ at_s = 1, cut = "region a", for_s = 9 }]
"""


def producer_in_isolated_region(root: Path) -> str:
    """A shorter timeout would not have helped, because no other broker could be reached."""
    run = run_producer(root, ISOLATION, "streams", "enable.idempotence=true")
    assert "long_request_timeout" not in findings([run], "cause"), run["reasons"]
    return str(run["reasons"])


def expiring_records(root: Path) -> str:
    """The lab's own producer sends expired records again under a new epoch, which is not the cluster's fault."""
    values = {"load.rate": 20, "load.producer.message.timeout.ms": 2500}
    runs = lab.run(root, ["run", "leader-pause", *lab.settings(values)]).report["runs"]
    blamed = [it["reasons"] for it in runs if it["verdict"] == "fail" and "duplicated" in str(it["reasons"])]
    assert runs and not blamed, blamed
    return ", ".join(it["verdict"] for it in runs)
