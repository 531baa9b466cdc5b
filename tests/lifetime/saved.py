"""What a backup must have of each topic, by the notes at its time. This module does no I/O."""

from dataclasses import dataclass, replace

from notes import Fate, Notes, Topic

# The default of `janus backup --keep`.
RUNS_KEPT = 3


@dataclass(frozen=True)
class Definition:
    partitions: int
    # None during a reassignment.
    replicas: int | None
    settings: dict[str, str]


# The committed offset of each group and partition.
Offsets = dict[tuple[str, int], int]


@dataclass
class SavedTopic:
    # When the oldest run began from which a restore may take it.
    time: int
    topic: Topic
    # These two are None if the runs of the machines may disagree.
    definition: Definition | None = None
    offsets: Offsets | None = None
    # Every partition has several intact copies.
    is_redundant: bool = False
    # The most runs that a machine has made since the topic was deleted.
    later_runs: int = 0

    @staticmethod
    def of(topic: Topic, since: int) -> SavedTopic:
        """Follows a backup that began at `since`. It may lack the records that were acknowledged meanwhile."""
        records = {name: replace(it) for name, it in topic.records.items()}
        for it in records.values():
            if it.fate is Fate.REQUIRED and it.time >= since:
                it.fate = Fate.UNKNOWN
        return SavedTopic(since, Topic(True, since, records, {*topic.ambiguous}))

    def mixed_with(self, later: SavedTopic) -> SavedTopic:
        """Only some machines have made the later run, so each partition may come from either."""
        records, absent = {}, (Fate.DELETED, Fate.UNCOMMITTED)
        for name, new in later.topic.records.items():
            old = self.topic.records[name].fate if name in self.topic.records else Fate.DELETED
            agree = old is new.fate or (old in absent and new.fate in absent)
            records[name] = replace(new, fate=new.fate if agree else Fate.UNKNOWN)
        return SavedTopic(self.time, Topic(True, self.time, records, later.topic.ambiguous))

    def restore(self, notes: Notes, name: str) -> None:
        """The topic must again be as it was saved, and have nothing else."""
        notes.expect_topic(name, True)
        for record in notes.topics[name].records.values():
            saved = self.topic.records.get(record.id)
            # A transaction that committed after the backup may return with a failover.
            if saved and saved.fate is not Fate.UNCOMMITTED:
                notes.decide([record], saved.fate)
            elif record.fate is not Fate.UNCOMMITTED:
                notes.decide([record], Fate.DELETED)
