"""Continues a campaign from the ledger, round by round."""

import sys
import time
from pathlib import Path

import jobs
import records
import sources


def unexplained(ledger: Path) -> list[str]:
    failures = ((name, it) for name, entry in records.read(ledger).items() for it in entry["failures"])
    return [f"{name} with seed {it['seed']} of build {it['build']}" for name, it in failures if not it["explanation"]]


def advance(job: jobs.Job, ledger: Path, state: Path, minutes: float) -> int:
    """Runs at least one round, and starts none after `minutes` or after a failure. An interrupted round runs again."""
    if obstacles := job.obstacles():
        sys.exit(f"{job.name} cannot run: {obstacles}")
    deadline, build = time.monotonic() + 60 * minutes, sources.build()
    with jobs.locked(state / f"{job.name}.lock") as lock:
        while True:
            seed = records.read(ledger).get(job.name, {}).get("next_seed", 1)
            out = state / f"{job.name}-{seed}"
            jobs.discard(out)
            outcome = jobs.execute(job, out, lock, {"JANUS_BUILD": build}, seed)
            with records.editing(ledger) as entries:
                entry = entries.setdefault(job.name, {"seconds": 0, "failures": []})
                entry |= {"next_seed": seed + job.count, "seconds": entry["seconds"] + outcome.seconds}
                if outcome.failure:
                    entry["failures"].append({"seed": seed, "build": build, "explanation": ""})
            if outcome.failure:
                print(f"{job.name} has FAILED with seed {seed}: {outcome.failure}. Explain it in {ledger}")
                return 1
            if time.monotonic() >= deadline:
                print(f"{job.name} has passed up to seed {seed + job.count - 1}. Commit {ledger}")
                return 0
