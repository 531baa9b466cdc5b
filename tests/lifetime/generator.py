"""Chooses steps by a seed, and prefers what no earlier seed has tried.

A seed uses the rows of a few features, so that their operations meet often. Each choice depends on the state that the
cluster has reached, so a seed does not repeat its steps; its saved script does.
"""

import random
from collections import Counter
from collections.abc import Iterator

from applications import OPTIONAL_TOPICS, STOCK
from operations import OPERATIONS, Operation
from pairs import Pair, pairs_of
from runbooks.security import DENIABLE
from script import Options, Step
from world import TOPICS, World

OPERATIONS_PER_SEED = 16
# Every seed has the rows of these features, and those of two others.
COMMON_FEATURES = {"topics", "any"}
FEATURES = sorted({it.row.feature for it in OPERATIONS.values()} - COMMON_FEATURES)


class Generator:
    def __init__(self, seed: int, tried: Counter[Pair]) -> None:
        self.random, self.tried = random.Random(seed), Counter(tried)
        self.features = {*COMMON_FEATURES, *self.random.sample(FEATURES, 2)}

    def cluster(self) -> Step:
        choose = self.random.choice
        options = {"mode": choose(("raft", "zookeeper")), "balancing": choose(("on", "off"))}
        # The level of the latest release, or that of the programs.
        options |= choose(({"level": "5"}, {}))
        options["denied"] = ",".join(it for it in DENIABLE if self.random.random() < 0.5)
        for topic in TOPICS:
            if topic not in OPTIONAL_TOPICS or self.random.random() < 0.5:
                options[topic] = f"{2 if topic == STOCK else choose((1, 2))}x{choose((2, 3))}"
        return Step("cluster", options)

    def prefer(self, kind: str, operation: str, candidates: list[str]) -> str:
        """A candidate that has met the operation N times is N + 1 times less likely."""
        return self.random.choices(candidates, [1 / (1 + self.tried[kind, operation, it]) for it in candidates])[0]

    def choose_operation(self, world: World, previous: str) -> tuple[Operation, Options]:
        choices = {it.name: it.choices(world) for it in OPERATIONS.values() if it.row.feature in self.features}
        possible = [name for name, options in choices.items() if options]
        # An operation that is rarely possible has run least, so it takes its chance.
        runs = {name: 1 + self.tried["runs", name, ""] for name in possible}
        weights = [1 / (runs[it] * (1 + self.tried["sequence", previous, it]) ** 2) for it in possible]
        name = self.random.choices(possible, weights)[0]
        return OPERATIONS[name], self.random.choice(choices[name])

    def choose_mistake(self, world: World, operation: Operation, options: Options) -> Options:
        is_copying = world.mirror and world.mirror.is_copying()
        mistakes = [it for it in operation.mistakes if it != "copier-down" or is_copying]
        if not mistakes or self.random.random() < 0.5:
            return {}
        mistake = self.prefer("mistake", operation.name, mistakes)
        details = {
            "interrupted": {"after": str(self.random.choice((20, 50, 100, 200, 500, 1000, 3000)))},
            "server-down": {"down": self.random.choice(world.site(options).servers())},
        }
        return {"mistake": mistake} | details.get(mistake, {})

    def steps(self, world: World) -> Iterator[Step]:
        previous = ""
        for _ in range(OPERATIONS_PER_SEED):
            operation, options = self.choose_operation(world, previous)
            for name, application in world.applications.items():
                if self.random.random() < 0.5:
                    states = [f"{name} {it}" for it in application.STATES]
                    state = self.prefer("state", operation.name, states).split()[1]
                    count, size = self.random.choice((3, 10, 30)), self.random.choice((100, 2000, 10000))
                    yield Step(name, {"state": state, "count": str(count), "size": str(size)})
            step = Step(operation.name, options | self.choose_mistake(world, operation, options))
            self.tried.update(pairs_of(step, previous, {name: it.state for name, it in world.applications.items()}))
            previous = operation.name
            yield step
        yield Step("wait")
