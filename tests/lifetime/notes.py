"""What the applications were told. This module does no I/O.

An operation weakens the notes before it runs, by what it asks for, because a command that fails may still have taken
effect. It strengthens them after the command has exited with 0.
"""

import itertools
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from enum import Enum, auto


class Fate(Enum):
    # Acknowledged, or read by a consumer.
    REQUIRED = auto()
    # Not acknowledged, or excluded by a promise. It is required again once a consumer has read it.
    UNKNOWN = auto()
    # Its deletion was asked for.
    EXPENDABLE = auto()
    # Its deletion was confirmed.
    DELETED = auto()
    # In a transaction that no application has tried to commit.
    UNCOMMITTED = auto()


@dataclass
class Record:
    id: str
    key: str
    fate: Fate
    # When it got its fate.
    time: int
    partition: int = -1
    offset: int = -1
    checksum: int | None = None


@dataclass(frozen=True)
class Fetched:
    """A record as a consumer got it."""

    id: str
    key: str
    partition: int
    offset: int
    checksum: int | None = None


@dataclass
class Topic:
    # None while either is allowed.
    exists: bool | None = None
    # When it was last created or deleted.
    time: int = 0
    records: dict[str, Record] = field(default_factory=dict)
    # Ids that name no single record.
    ambiguous: set[str] = field(default_factory=set)

    def required(self) -> list[Record]:
        return [it for it in self.records.values() if it.fate is Fate.REQUIRED]


# The required records of each topic that exists.
Snapshot = dict[str, set[str]]


class Notes:
    def __init__(self, topics: Iterable[str]) -> None:
        # The logical clock, which also numbers the records.
        self.now: Callable[[], int] = itertools.count(1).__next__
        self.topics = {name: Topic() for name in topics}
        # For each group, when each record was confirmed as finished. None if the group may get the record again.
        self.finished: dict[str, dict[str, int | None]] = {}
        # When a group was sent back to its start, and what it had finished.
        self.rewinds: list[tuple[int, str, set[str]]] = []
        # The pipeline's inputs that must get an output, and those that may get more than one.
        self.owed: set[str] = set()
        self.repeatable: set[str] = set()

    def add(self, topic: str, key: str, fate: Fate, record_id: str = "") -> Record:
        time = self.now()
        record = Record(record_id or f"r{time}", key, fate, time)
        self.topics[topic].records[record.id] = record
        return record

    def forget(self, topic: str, records: Iterable[Record]) -> None:
        for record in records:
            del self.topics[topic].records[record.id]
            self.topics[topic].ambiguous.add(record.id)

    def decide(self, records: Iterable[Record], fate: Fate) -> None:
        for record in list(records):
            record.fate, record.time = fate, self.now()

    def expect_topic(self, name: str, exists: bool | None) -> None:
        self.topics[name].exists, self.topics[name].time = exists, self.now()

    def observe(self, topic: str, fetched: Iterable[Fetched]) -> None:
        for it in fetched:
            record = self.topics[topic].records.get(it.id)
            if record and (record.offset < 0 or record.fate is Fate.UNKNOWN):
                record.partition, record.offset = it.partition, it.offset
            if record and record.fate is Fate.UNKNOWN:
                self.decide([record], Fate.REQUIRED)

    def roll_back_records(self, topic: str, since: int, partition: int | None = None) -> None:
        """Allows a topic, or one of its partitions, to return to any state that it had at or after `since`."""
        weaker = {Fate.REQUIRED: Fate.UNKNOWN, Fate.DELETED: Fate.EXPENDABLE}
        for record in self.topics[topic].records.values():
            if (
                record.time >= since
                and record.fate in weaker
                and (partition is None or record.partition in (partition, -1))
            ):
                self.decide([record], weaker[record.fate])

    def roll_back_group(self, group: str, since: int) -> None:
        finished = self.finished.setdefault(group, {})
        finished.update({name: None for name, time in finished.items() if time is not None and time >= since})
        for time, name, records in self.rewinds:
            if name == group and time >= since:
                finished.update(dict.fromkeys(records))

    def rewind(self, group: str) -> None:
        """The group must get every record again."""
        self.rewinds.append((self.now(), group, {*self.finished[group]}))
        self.finished[group].clear()

    def roll_back_groups(self, since: int) -> None:
        for group in self.finished:
            self.roll_back_group(group, since)

    def roll_back(self, since: int) -> None:
        """Allows the whole cluster to return to any state that it had at or after `since`."""
        for name, topic in self.topics.items():
            self.roll_back_records(name, since)
            if topic.time >= since:
                self.expect_topic(name, None)
        self.roll_back_groups(since)

    def snapshot(self) -> Snapshot:
        return {name: {it.id for it in topic.required()} for name, topic in self.topics.items() if topic.exists}

    def require(self, snapshots: list[Snapshot]) -> None:
        """The cluster must again have what all of the snapshots have."""
        for name in set.intersection(*map(set, snapshots)):
            self.expect_topic(name, True)
            records = [self.topics[name].records[it] for it in set.intersection(*(it[name] for it in snapshots))]
            self.decide([it for it in records if it.fate is not Fate.REQUIRED], Fate.REQUIRED)

    def unfinished(self, group: str, topic: str) -> set[str]:
        return {it.id for it in self.topics[topic].required()} - self.finished.setdefault(group, {}).keys()
