"""The pairs that seeds have tried, and those that never ran."""

from collections import Counter
from pathlib import Path

from operations import OPERATIONS
from player import Played
from script import Step
from world import World

# A kind, an operation, and what it met: the next operation, an application's state, or a mistake.
Pair = tuple[str, str, str]
TITLES = {
    "succeeds": "Operations that never exited with 0",
    "mistake": "Operations and the mistakes that they never met",
    "state": "Operations and the applications' states that they never met",
    "sequence": "Operations and those that never followed them",
}


def pairs_of(step: Step, previous: str, states: dict[str, str]) -> list[Pair]:
    pairs = [("runs", step.name, ""), *(("state", step.name, f"{name} {state}") for name, state in states.items())]
    pairs += [("sequence", previous, step.name)] * bool(previous)
    return pairs + [("mistake", step.name, it) for it in [step.options.get("mistake")] if it]


def tried_by(script: list[Played]) -> Counter[Pair]:
    tried, previous = Counter(), ""
    for it in script:
        if it.states:
            tried.update(pairs_of(it.step, previous, it.states) + [("succeeds", it.step.name, "")] * it.has_succeeded)
            previous = it.step.name
    return tried


def all_pairs() -> dict[str, dict[str, list[str]]]:
    applications = World(Path(), 0, {}).applications
    states = [f"{name} {state}" for name, it in applications.items() for state in it.STATES]
    return {
        "succeeds": {name: [""] for name in OPERATIONS},
        "mistake": {name: [*it.mistakes] for name, it in OPERATIONS.items()},
        "state": dict.fromkeys(OPERATIONS, states),
        "sequence": dict.fromkeys(OPERATIONS, [*OPERATIONS]),
    }


def describe(tried: Counter[Pair]) -> tuple[list[str], list[str]]:
    """A line of figures for each kind of pair, and the lines that list the pairs that never ran."""
    figures, details = [], []
    for kind, operations in all_pairs().items():
        missing = {name: [it for it in others if not tried[kind, name, it]] for name, others in operations.items()}
        figures.append(f"{TITLES[kind]}: {sum(map(len, missing.values()))} of {sum(map(len, operations.values()))}")
        details += ["", figures[-1], *(f"  {name}: {', '.join(it)}".rstrip(": ") for name, it in missing.items() if it)]
    return figures, details
