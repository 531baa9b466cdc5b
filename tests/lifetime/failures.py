"""The checks of the four rules, their failures, and the list of those that are known."""

import re
from dataclasses import dataclass
from pathlib import Path

from script import Step, significant_lines

KNOWN_FAILURES = Path(__file__).with_name("known-failures.txt")

# The rule of each check. A record that is lost after a failed command breaks rule 2 as well.
RULES = {
    "promise-broken": 1,
    "topic-returned": 1,
    "record-returned": 1,
    "command-unknown": 2,
    "command-crashed": 2,
    "cluster-lost": 2,
    "cluster-unhealthy": 2,
    "topic-unreadable": 3,
    "record-lost": 3,
    "record-misplaced": 3,
    "record-changed": 3,
    "record-foreign": 3,
    "record-uncommitted": 3,
    "write-rejected": 3,
    "login-failed": 3,
    "output-missing": 3,
    "output-repeated": 3,
    "group-stuck": 3,
    "group-skipped": 3,
    "group-repeated": 3,
    "lock-broken": 3,
    "lag-wrong": 3,
    "denial-ignored": 4,
    # The test itself has crashed or hung, so nothing was judged.
    "test-failed": 0,
}


@dataclass(frozen=True)
class Failure:
    check: str
    detail: str

    def __str__(self) -> str:
        return f"rule {RULES[self.check]}, {self.check}: {self.detail}"


class FatalFailure(Exception):
    """A failure after which the script cannot continue."""

    def __init__(self, check: str, detail: str) -> None:
        super().__init__(detail)
        self.failure = Failure(check, detail)


@dataclass(frozen=True)
class KnownFailure:
    name: str
    # Searched for in `CHECK: DETAIL`.
    symptom: re.Pattern
    # Each is searched for in a step that has succeeded, and in this order.
    causes: list[re.Pattern]
    # None may be found between the last cause and the step that has failed.
    ends: list[re.Pattern]

    def explains(self, failure: Failure, steps: list[Step], failed: Step) -> bool:
        """`steps` are those that have succeeded, up to and including the one with the failure."""
        last = max((index for index, it in enumerate(steps) if self.causes[-1].search(str(it))), default=None)
        if last is None or not self.symptom.search(f"{failure.check}: {failure.detail}"):
            return False
        earlier, later = map(str, steps[:last]), [str(it) for it in steps[last + 1 :] if it is not failed]
        is_caused = all(any(cause.search(it) for it in earlier) for cause in self.causes[:-1])
        return is_caused and not any(end.search(it) for end in self.ends for it in later)


def known_failures(path: Path = KNOWN_FAILURES) -> list[KnownFailure]:
    known: list[KnownFailure] = []
    for number, line in significant_lines(path):
        keyword, _, text = line.partition(" ")
        try:
            if keyword == "failure":
                name, _, symptom = text.partition(" ")
                known.append(KnownFailure(name, re.compile(symptom.strip()), [], []))
            elif keyword in ("after", "until") and known:
                (known[-1].causes if keyword == "after" else known[-1].ends).append(re.compile(text.strip()))
            else:
                raise ValueError(f"{path}:{number}: expected `failure NAME SYMPTOM`, `after STEP` or `until STEP`")
        except re.error as error:
            raise ValueError(f"{path}:{number}: {error}") from None
    if vague := [it.name for it in known if not it.causes or not it.symptom.pattern]:
        raise ValueError(f"{path}: {vague[0]} needs a symptom and at least one step")
    return known
