"""Shortens a script for as long as it still fails. This module does no I/O."""

from collections.abc import Callable, Iterator

from script import Step

# Plays a candidate. If it still has the failure, returns the steps that led to it.
Attempt = Callable[[list[Step]], list[Step] | None]


def without_steps(steps: list[Step], count: int) -> Iterator[list[Step]]:
    for start in range(1, len(steps), count):
        yield steps[:start] + steps[start + count :]


def without_mistakes(steps: list[Step]) -> Iterator[list[Step]]:
    for index, step in enumerate(steps):
        if "mistake" in step.options:
            yield [*steps[:index], step.without("mistake").without("after").without("down"), *steps[index + 1 :]]


def shrink(steps: list[Step], attempt: Attempt) -> list[Step]:
    """Tries the last steps alone, and then leaves out ever smaller parts."""
    tried: set[str] = set()

    def improve(candidates: Iterator[list[Step]]) -> bool:
        nonlocal steps
        new = {text: it for it in candidates if (text := "\n".join(map(str, it))) not in tried and it != steps}
        for text, candidate in new.items():
            tried.add(text)
            if shorter := attempt(candidate):
                steps = shorter
                return True
        return False

    improve(steps[:1] + steps[-count:] for count in (2, 8, 24) if count < len(steps) - 1)
    count = len(steps) // 2
    while count > 1:
        if not improve(without_steps(steps, count)):
            count //= 2
        count = min(count, len(steps) // 2)
    while improve(without_steps(steps, 1)) or improve(without_mistakes(steps)):
        pass
    return steps
