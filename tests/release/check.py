"""Runs the checks of a release and the campaigns. See docs/internals/releasing.md.

`check` exits with 0 if all selected checks have passed with the current sources, with 1 if one has failed, and
otherwise with 3.
"""

import argparse
import os
import signal
import sys
from pathlib import Path

import campaign
import jobs
import records
import sources
from jobs import Job

PASSED, FAILED, NOT_RUN, OUTDATED = "passed", "FAILED", "not run", "out of date"
BUDGET_MINUTES = 120


def status(check: Job, results: Path) -> str:
    result = records.read(results).get(check.name)
    if not result:
        return NOT_RUN
    return OUTDATED if result["sources"] != sources.digest(check) else PASSED if result["passed"] else FAILED


def run(check: Job, results: Path, state: Path, is_named: bool) -> None:
    """A check that was interrupted finds its files again, so one that can resume does."""
    with jobs.locked(state / f"{check.name}.lock") as lock:
        if check.obstacles() or (not is_named and status(check, results) in (PASSED, FAILED)):
            return
        digest, build = sources.digest(check), sources.build()
        out = state / f"{check.name}-{digest}"
        if status(check, results) == FAILED:
            jobs.discard(out)
        outcome = jobs.execute(check, out, lock, {"JANUS_BUILD": build})
        if sources.digest(check) != digest:
            jobs.discard(out)
            sys.exit(f"the sources have changed during {check.name}, so it has no result; run this again")
        with records.editing(results) as entries:
            times = {"seconds": outcome.seconds, "cpu_seconds": outcome.cpu_seconds}
            entries[check.name] = {"passed": not outcome.failure, "sources": digest, "build": build, **times}
        if outcome.failure:
            print(f"{check.name} has FAILED: {outcome.failure}", file=sys.stderr)


def report(checks: list[Job], selected: list[Job], results: Path) -> int:
    statuses, stored = {it.name: status(it, results) for it in checks}, records.read(results)
    rows = [("Part", "Check", "Result", "Build", "Minutes", "CPU minutes", "Note")]
    for check in checks:
        result, is_outdated = stored.get(check.name, {}), statuses[check.name] == OUTDATED
        times = [f"{result[it] / 60:.0f}" if result else "" for it in ("seconds", "cpu_seconds")]
        notes = [f"it had {'passed' if result['passed'] else 'failed'}"] if is_outdated else []
        notes += filter(None, [check.obstacles()] if statuses[check.name] != PASSED else [])
        rows.append((check.group, check.name, statuses[check.name], result.get("build", ""), *times, "; ".join(notes)))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths, strict=True)).rstrip())
    print()
    for part in dict.fromkeys(it.group for it in checks):
        names = [it.name for it in checks if it.group == part]
        passed = sum(statuses[it] == PASSED for it in names)
        minutes = sum(stored.get(it, {}).get("seconds", 0) for it in names) / 60
        print(f"{part}: {passed} of {len(names)} have passed; {minutes:.0f} of {BUDGET_MINUTES} minutes")
    found = {statuses[it.name] for it in selected}
    return 1 if FAILED in found else 0 if found == {PASSED} else 3


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("command", choices=["check", "table", "run", "campaign"])
    parser.add_argument("state", type=Path, help="directory for the logs, and for the files of failed jobs")
    parser.add_argument("--home", type=Path, default=Path(__file__).parent, help="directory of checks.toml")
    parser.add_argument("--part", default="", help="only this part")
    parser.add_argument("--feature", default="", help="only the checks that this feature affects")
    parser.add_argument("--names", default="", help="only these, even if they have a result")
    parser.add_argument("--minutes", type=float, default=20, help="no round of a campaign starts after this time")
    options = parser.parse_args()
    results, ledger, state = options.home / "results.json", options.home / "ledger.json", options.state.resolve()
    state.mkdir(parents=True, exist_ok=True)
    everything, names = jobs.load(options.home / "checks.toml"), options.names.split()
    checks = [it for it in everything if it.group != "campaigns"]
    campaigns = [it for it in everything if it not in checks]
    offered = {"run": everything, "campaign": campaigns}.get(options.command, checks)
    for what, wanted, known in (
        ("name", names, {it.name for it in offered}),
        ("part", options.part.split(), {it.group for it in checks}),
        ("feature", options.feature.split(), {feature for it in checks for feature in it.features}),
    ):
        if unknown := {*wanted} - known:
            parser.error(f"there is no {what} {', '.join(sorted(unknown))}; use {', '.join(sorted(known))}")
    selected = [
        it
        for it in offered
        if it.name in (names or [it.name])
        and it.group in (options.part.split() or [it.group])
        and (not options.feature or {*it.features} & {*options.feature.split()})
    ]
    if not selected:
        parser.error("no check is selected")
    if options.command in ("run", "campaign"):
        if len(names) != 1:
            parser.error(f"name one of {', '.join(it.name for it in offered)}")
        if options.command == "campaign":
            return campaign.advance(selected[0], ledger, state, options.minutes)
        out = state / f"{names[0]}-{sources.digest(selected[0])}-by-hand"
        os.execvp("make", selected[0].command(out, int(os.environ.get("SEED", "1"))))
    for check in selected if options.command == "check" else ():
        run(check, results, state, bool(names))
    exit_status, failures = report(checks, selected, results), campaign.unexplained(ledger)
    print(*(f"unexplained in {ledger.name}: {it}\n" for it in failures), sep="", end="")
    return 1 if failures and selected == checks else exit_status


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
