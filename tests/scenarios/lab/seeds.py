"""Runs a range of seeds. Each result is stored, so that a later run continues with the rest."""

import shutil
import statistics
import time
from dataclasses import dataclass, field
from pathlib import Path

import lab
from generated import compare, judge
from parts import generate

STATUSES = {lab.PASS: "pass", lab.FAIL: "fail", lab.UNKNOWN: "unknown"}


@dataclass
class Result:
    seed: int
    parts: list[str]
    verdict: str = "none"
    answers: str = ""
    truth: str = ""
    is_provoked: bool = False
    mistakes: list[str] = field(default_factory=list)
    seconds: float = 0

    def is_good(self) -> bool:
        return not self.mistakes and self.verdict != "unknown"

    def __str__(self) -> str:
        mark = "WRONG" if self.mistakes else "ok" if self.is_good() else "UNKNOWN"
        flaws = ", ".join(generate(self.seed).flaws()) or "correct"
        line = f"{mark} seed {self.seed} [{' '.join(self.parts)}] ({flaws})"
        line += f" | lab: {self.verdict}; {self.answers} | oracle: {self.truth} | {self.seconds:.0f} s"
        return line + "".join(f"\n    {it}" for it in self.mistakes)


def run_seed(seed: int, out: Path) -> Result:
    """Keeps the lab's output only if it was wrong or had no answer."""
    parts, root, start = generate(seed), lab.empty(out / f"seed-{seed}"), time.monotonic()
    result = Result(seed, parts.words())
    try:
        outcome = judge(parts, root)
        result.verdict, result.answers = STATUSES[outcome.status], outcome.answers()
        comparison = compare(parts, outcome)
        result.truth, result.is_provoked = comparison.truth, comparison.is_provoked
        result.mistakes = comparison.mistakes
    except AssertionError as failure:
        result.mistakes = [f"cannot be checked: {failure}"]
    result.seconds = time.monotonic() - start
    if result.is_good():
        shutil.rmtree(root)
    return result


def summarize(results: list[Result], out: Path) -> bool:
    wrong = [it.seed for it in results if it.mistakes]
    unknown = [it.seed for it in results if it.verdict == "unknown"]
    flawed = [it for it in results if generate(it.seed).flaws()]
    seconds = [it.seconds for it in results]
    print(f"{len(results)} seeds, {len(results) - len(flawed)} of them correct services")
    print(f"the lab is wrong about {len(wrong)}: {wrong}, and has no answer for {len(unknown)}: {unknown}")
    print(f"a seed took {statistics.median(seconds):.0f} s in the median, and at most {max(seconds):.0f} s")
    for it in (it for it in flawed if it.truth and not it.is_provoked):
        print(f"no trial provoked seed {it.seed}, which {' and '.join(generate(it.seed).flaws())}")
    if wrong or unknown:
        print(f"their reports and journals are in {out}")
    return not wrong and len(unknown) * 10 <= len(results)


def passes(seeds: range, out: Path) -> bool:
    results = []
    for seed in seeds:
        results.append(run_seed(seed, out))
        print(results[-1], flush=True)
    return summarize(results, out)
