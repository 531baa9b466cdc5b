"""Tests `janus lab test` in JANUS_BIN_DIR with generated services, frameworks, and services that once misled it."""

import argparse
import shutil
import sys
import time
from pathlib import Path

import findings
import frameworks
import lab
import seeds

SCENARIOS = {
    it.__name__: it
    for it in (
        findings.commit_before_output_with_other_key,
        findings.commit_before_outside_store,
        findings.commit_without_flush_at_sigterm,
        findings.default_session_timeout,
        findings.fixed_port,
        findings.consumer_without_evidence,
        findings.producer_that_retries_by_itself,
        findings.producer_in_isolated_region,
        findings.expiring_records,
        frameworks.quix_default,
        frameworks.quix_exactly_once,
        frameworks.faststream_default,
        frameworks.faststream_corrected,
        frameworks.streams_at_least_once,
        frameworks.streams_exactly_once,
        frameworks.streams_group,
    )
}
SEEDS = range(1, 61)


def passes(name: str, out: Path) -> bool:
    """Keeps the lab's output only after a failure."""
    root, start = lab.empty(out / name), time.monotonic()
    try:
        answer = SCENARIOS[name](root)
    except AssertionError as failure:
        print(f"FAILED {name} after {time.monotonic() - start:.0f} s: {failure}; see {root}", flush=True)
        return False
    shutil.rmtree(root)
    print(f"passed {name} in {time.monotonic() - start:.0f} s: {answer}", flush=True)
    return True


def seed_range(text: str) -> range:
    first, _, last = text.partition("-")
    if not (chosen := range(int(first), int(last or first) + 1)):
        raise ValueError(text)
    return chosen


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"scenarios: {', '.join(SCENARIOS)}")
    parser.add_argument("out", type=Path, help="directory for the results; a seed that has one does not run again")
    parser.add_argument("--seeds", type=seed_range, metavar="FIRST[-LAST]", help="only these generated services")
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, metavar="SCENARIO", help="only these scenarios")
    parser.add_argument("--again", action="store_true", help="repeat the seeds whose result was wrong or unknown")
    options = parser.parse_args()
    out, is_all = options.out.resolve(), not options.seeds and not options.only
    failed = [name for name in (SCENARIOS if is_all else options.only or ()) if not passes(name, out)]
    if (is_all or options.seeds) and not seeds.passes(options.seeds or SEEDS, out, options.again):
        failed.append("the generated services")
    print("".join(f"FAILED {it}\n" for it in failed), end="")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
