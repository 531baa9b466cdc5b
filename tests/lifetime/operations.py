"""Joins the rows of `operations.md` with their runbooks."""

import itertools
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from execution import COMMON_MISTAKES, LEAST_PERMISSIONS, Execution
from script import Options
from world import World

TABLE = Path(__file__).with_name("operations.md")

# Every set of options with which an operation makes sense now.
Choices = Callable[[World], list[Options]]


@dataclass(frozen=True)
class Row:
    feature: str
    # `OPERATION RESOURCE` for the cluster that the command addresses, under "", and for a mirror's "source".
    permissions: dict[str, list[str]]


@dataclass(frozen=True)
class Operation:
    name: str
    row: Row
    runbook: Callable[[Execution], None]
    choices: Choices
    mistakes: tuple[str, ...]


def read_rows() -> dict[str, Row]:
    table = next(it for it in TABLE.read_text().split("\n\n") if it.startswith("| Operation |"))
    rows = {}
    for line in table.splitlines()[2:]:
        name, feature, permissions = (it.strip(" `") for it in line.split("|")[1:4])
        sides = [it.rpartition(":") for it in permissions.split(";") if it]
        rows[name] = Row(feature, {side.strip(): [it.strip() for it in acls.split(",")] for side, _, acls in sides})
    return rows


ROWS = read_rows()
OPERATIONS: dict[str, Operation] = {}


def grid(**values: Iterable) -> list[Options]:
    return [dict(zip(values, map(str, it), strict=True)) for it in itertools.product(*values.values())]


def per_site(world: World, choices: Callable) -> list[Options]:
    """`choices` takes a site."""
    standby = [it | {"site": "standby"} for it in choices(world.standby)] if world.standby.is_up else []
    return choices(world.active) + standby


def operation(name: str, choices: Choices = lambda _: [{}], *mistakes: str, is_command: bool = True):
    def register(runbook: Callable[[Execution], None]):
        row = ROWS[name]
        common = (*COMMON_MISTAKES, *[LEAST_PERMISSIONS] * bool(row.permissions)) if is_command else ()
        OPERATIONS[name] = Operation(name, row, runbook, choices, (*common, *mistakes))
        return runbook

    return register
