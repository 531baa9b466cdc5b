"""Runs the test suites of Kafka clients against Janus or Apache Kafka. Skips the tests that already have a result."""

import argparse
import json
import os
import re
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path

import go_suites
import librdkafka
from harness.programs import Properties
from harness.waiting import TIMEOUT
from servers import SYSTEMS, check_running, empty_directory, require_private_network
from suite import HERE, KAFKA_VERSION, Outcomes, Suite

TEST_TIMEOUT = 15 * TIMEOUT
# For all suites of a client together. A suite whose tests skip themselves must not pass.
PASSES_MIN = {"librdkafka": 145, "franz-go": 77, "sarama": 76, "kafka-go": 220}
KNOWN_FAILURES = HERE / "known-failures.txt"


def load(out: Path, test: str) -> Outcomes:
    path = out / f"{test}.json"
    return dict(json.loads(path.read_text())) if path.exists() else {}


def run_test(suite: Suite, out: Path, variables: Properties, test: str) -> None:
    # Nothing is inherited that could name another cluster or a proxy.
    variables = variables | {"PATH": f"{HERE}/bin:{os.environ['PATH']}", "KAFKA_VERSION": KAFKA_VERSION}
    check_running(out / "cluster")
    log, start = out / f"{test}.log", time.monotonic()
    with log.open("w") as file:
        command = ["timeout", "--foreground", "--signal=KILL", str(TEST_TIMEOUT), *suite.command(test)]
        result = subprocess.run(command, cwd=suite.source, env=variables, stdout=file, stderr=file, check=False)
    outcomes = suite.outcomes(log.read_text(errors="replace"))
    if not outcomes or (result.returncode != 0 and "FAIL" not in outcomes.values()):
        outcomes[test] = "FAIL"
    pending = out / f"{test}.tmp"
    pending.write_text(json.dumps(outcomes))
    pending.rename(out / f"{test}.json")
    print(f"{min(outcomes.values())} {suite.name}/{test} ({time.monotonic() - start:.0f} s)", flush=True)


def report(suite: Suite, out: Path, tests: list[str]) -> bool:
    """Prints a suite's results, and returns whether every failure is a known one."""
    known = [line for line in KNOWN_FAILURES.read_text().splitlines() if line and not line.startswith("#")]
    counts: Counter[str] = Counter()
    for test in tests:
        for name, outcome in load(out, test).items():
            counts[outcome] += 1
            if outcome == "FAIL" and not any(fnmatchcase(f"{suite.name}/{name}", pattern) for pattern in known):
                counts["unexpected"] += 1
                print(f"UNEXPECTED {suite.name}/{name}: see {out / test}.log")
    print(
        f"{suite.name}: {counts['PASS']} passed, {counts['SKIP']} skipped, "
        f"{counts['FAIL']} failed ({counts['unexpected']} not in {KNOWN_FAILURES.name})"
    )
    return counts["unexpected"] == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("home", type=Path, help="where tests/setup/client-suites has built the suites")
    parser.add_argument("out", type=Path, help="directory for results and logs")
    parser.add_argument("--system", choices=SYSTEMS, default="raft")
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help="select tests by SUITE/TEST")
    parser.add_argument("--failed-on", choices=SYSTEMS, help="run the tests that have failed on this system")
    parser.add_argument("--jobs", type=int, default=4, help="tests to run at a time, where the suite allows it")
    options = parser.parse_args()
    require_private_network()
    home, results = options.home.resolve(), options.out.resolve()

    selections = []
    for suite in librdkafka.suites(home) + go_suites.suites(home):
        out = results / options.system / suite.name
        tests = [test for test in suite.tests() if options.only.search(f"{suite.name}/{test}")]
        if options.failed_on:
            tests = [test for test in tests if "FAIL" in load(results / options.failed_on / suite.name, test).values()]
        pending = [test for test in tests if options.failed_on == options.system or not load(out, test)]
        if pending:
            with (
                suite.environment(options.system, empty_directory(out / "cluster")) as variables,
                ThreadPoolExecutor(options.jobs if suite.concurrent else 1) as pool,
            ):
                list(pool.map(partial(run_test, suite, out, variables), pending))
        if tests:
            selections.append((suite, out, tests))
    if not selections:
        parser.error("no test is selected")
    passed = [report(*selection) for selection in selections]
    for client, minimum in PASSES_MIN.items() if not (options.only.pattern or options.failed_on) else ():
        own = [load(out, test) for suite, out, tests in selections if suite.name.startswith(client) for test in tests]
        if (count := sum([*it.values()].count("PASS") for it in own)) < minimum:
            print(f"TOO FEW: {count} tests of {client} have passed, instead of at least {minimum}")
            passed.append(False)
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
