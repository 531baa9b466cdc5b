"""Chooses steps by a seed, and prefers what no earlier seed has tried.

A seed uses the rows of a few features, so that their operations meet often. Each choice depends on the state that the
cluster has reached, so a seed does not repeat its steps; its saved script does.
"""

import math
import random
from collections import Counter
from collections.abc import Iterator
from statistics import mean

from applications import OPTIONAL_TOPICS, STOCK
from execution import COMMON_MISTAKES, LEAST_PERMISSIONS
from operations import OPERATIONS, Operation
from pairs import Pair, pairs_of
from runbooks.security import DENIABLE
from script import Options, Step
from world import TIERABLE, TOPICS, World

OPERATIONS_PER_SEED = 20
# Every seed has the rows of these features, and those of two others.
COMMON_FEATURES = {"topics", "any"}
FEATURES = sorted({it.row.feature for it in OPERATIONS.values()} - COMMON_FEATURES)
# The weight of a mistake that is peculiar to a runbook, and of options that name what a halted application uses.
EMPHASIS = 4


class Generator:
    def __init__(self, seed: int, tried: Counter[Pair], feature: str | None = None) -> None:
        self.random, self.tried = random.Random(seed), Counter(tried)
        self.features = {*COMMON_FEATURES, *filter(None, [feature])}
        while len(self.features) < len(COMMON_FEATURES) + 2:
            left = [it for it in FEATURES if it not in self.features]
            self.features.add(self.choose(left, self.feature_weight))

    def choose(self, candidates: list, weight):
        return self.random.choices(candidates, [*map(weight, candidates)])[0]

    def novelty(self, *pair: str) -> float:
        return 1 / (1 + self.tried[pair])

    def feature_weight(self, feature: str) -> float:
        """An operation that is rarely possible has run least, so its feature gets more seeds."""
        return mean(self.novelty("runs", it.name, "") for it in OPERATIONS.values() if it.row.feature == feature)

    def cluster(self) -> Step:
        choose = self.random.choice
        options = {"mode": choose(("raft", "zookeeper")), "balancing": choose(("on", "off"))}
        options["kerberos"] = choose(("on", "off"))
        tiered = {"tiered": ",".join(self.random.sample(TIERABLE, choose((3, 5, len(TIERABLE)))))}
        options |= tiered if "tier" in self.features else choose(({}, tiered))
        # The level of the previous release, or that of the programs.
        options |= choose(({"level": "6"}, {}, {}))
        options["denied"] = ",".join(it for it in DENIABLE if self.random.random() < 0.5)
        for topic in TOPICS:
            if topic not in OPTIONAL_TOPICS or self.random.random() < 0.5:
                options[topic] = f"{2 if topic == STOCK else choose((1, 2))}x{choose((2, 3))}"
        return Step("cluster", options)

    def choose_operation(self, world: World, previous: str) -> Operation:
        choices = {it.name: it.choices(world) for it in OPERATIONS.values() if it.row.feature in self.features}

        def weight(name: str) -> float:
            # An operation with more options and mistakes needs more runs.
            variety = (1 + math.log(len(choices[name]))) * (1 + len(OPERATIONS[name].mistakes))
            return variety * self.novelty("runs", name, "") * self.novelty("sequence", previous, name) ** 2

        return OPERATIONS[self.choose([name for name, options in choices.items() if options], weight)]

    def choose_options(self, world: World, choices: list[Options]) -> Options:
        halted = {it.topic for it in world.applications.values() if it.state not in ("running", "stopped")}
        return self.choose(choices, lambda it: EMPHASIS if it.get("topic") in halted else 1)

    def choose_mistake(self, world: World, operation: Operation, options: Options) -> Options:
        is_copying = world.mirror and world.mirror.is_copying()
        mistakes = [it for it in operation.mistakes if it != "copier-down" or is_copying]
        if not mistakes or self.random.random() < 0.5:
            return {}

        def weight(mistake: str) -> float:
            is_common = mistake in (*COMMON_MISTAKES, LEAST_PERMISSIONS)
            return self.novelty("mistake", operation.name, mistake) * (1 if is_common else EMPHASIS)

        mistake = self.choose(mistakes, weight)
        details = {
            "interrupted": {"after": str(self.random.choice((20, 50, 100, 200, 500, 1000, 3000)))},
            "server-down": {"down": self.random.choice(world.site(options).servers())},
        }
        return {"mistake": mistake} | details.get(mistake, {})

    def choose_state(self, operation: str, application: str, states: tuple[str, ...]) -> str:
        return self.choose([*states], lambda it: self.novelty("state", operation, f"{application} {it}"))

    def steps(self, world: World) -> Iterator[Step]:
        previous = ""
        for _ in range(OPERATIONS_PER_SEED):
            operation = self.choose_operation(world, previous)
            for name, application in world.applications.items():
                if self.random.random() < 0.5:
                    state = self.choose_state(operation.name, name, application.STATES)
                    count, size = self.random.choice((3, 10, 30)), self.random.choice((100, 2000, 10000))
                    yield Step(name, {"state": state, "count": str(count), "size": str(size)})
            # The operation may have become impossible meanwhile, for example because a copier has exited.
            if not (choices := operation.choices(world)):
                continue
            options = self.choose_options(world, choices)
            step = Step(operation.name, options | self.choose_mistake(world, operation, options))
            self.tried.update(pairs_of(step, previous, {name: it.state for name, it in world.applications.items()}))
            previous = operation.name
            yield step
        yield Step("wait")
