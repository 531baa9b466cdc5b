"""The checks of the four rules, and their failures."""

from dataclasses import dataclass

# The rule of each check. A record that is lost after a failed command breaks rule 2 as well.
RULES = {
    "promise-broken": 1,
    "topic-returned": 1,
    "record-returned": 1,
    "command-unknown": 2,
    "command-crashed": 2,
    "server-panicked": 2,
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
