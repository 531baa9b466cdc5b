"""The applications that consume in a group: both consumer protocols, and share workers with dead letters."""

import re
import time
from collections import Counter
from contextlib import closing, suppress
from typing import TYPE_CHECKING

from confluent_kafka import AcknowledgeType, Consumer, KafkaException, Message, ShareConsumer, TopicPartition

from applications import DEAD_LETTERS, EVENTS, JOBS, Application, Load
from clients import CONSUMER, fetched
from failures import FatalFailure
from notes import Fate, Fetched
from sites import TIMEOUT

if TYPE_CHECKING:
    from world import World

# In seconds: how long a member waits for more records before it asks whether it would get new ones.
IDLE = 3
# In seconds: how long a member keeps its partitions if the coordinator has not recorded its leaving.
SESSION_TIMEOUT = 45


class Group(Application):
    STATES = ("running", "stopped", "backlog")

    def __init__(self, world: World, name: str, topic: str) -> None:
        super().__init__(world)
        self.name, self.topic = name, topic
        self.finished = self.notes.finished.setdefault(name, {})
        self.member = None
        self.last_error = ""

    def join(self):
        raise NotImplementedError

    def poll(self, member) -> list[Message]:
        raise NotImplementedError

    def finish(self, member, messages: list[Message]) -> list[Fetched]:
        """Returns the records whose completion the cluster has confirmed."""
        raise NotImplementedError

    def close(self) -> None:
        if self.member is not None:
            with suppress(KafkaException):
                self.member.close()
        self.member = None

    def receive(self, member) -> list[Message]:
        try:
            messages = self.poll(member)
        except KafkaException as error:
            self.last_error = error.args[0].name()
            time.sleep(0.1)
            return []
        self.last_error = next((it.error().name() for it in messages if it.error()), self.last_error)
        messages = [it for it in messages if not it.error()]
        if repeated := [it for it in map(fetched, messages) if self.finished.get(it.id) is not None]:
            self.world.report("group-repeated", f"{self.name} gets {len(repeated)} finished records, as {repeated[0]}")
            self.notes.roll_back_group(self.name, 0)
        return messages

    def process(self, member, messages: list[Message]) -> bool:
        confirmed = self.finish(member, messages) if messages else []
        noted = self.notes.topics[self.topic].records
        self.finished.update({it.id: self.notes.now() for it in confirmed if it.id in noted})
        return len(confirmed) == len(messages)

    def work(self, load: Load) -> None:
        if self.state == "backlog":
            self.close()
        self.world.feed(self.topic, load)
        if self.state != "backlog":
            self.catch_up()

    def reported_lag(self) -> range | None:
        """How many of the required records the lag promises. Offsets without such a record count as lag too."""
        outcome = self.world.active.run(f"groups describe {self.name}")
        if not outcome and not re.search("does not exist|GROUP_ID_NOT_FOUND", outcome.stderr):
            self.world.report("lag-wrong", str(outcome))
        rows = [it for it in outcome.json()["offsets"] if it["topic"] == self.topic] if outcome else []
        required = self.notes.topics[self.topic].required()
        known = {it["partition"]: it for it in rows if it["lag"] is not None and it["committed"] is not None}
        if not known or any(it.partition not in known for it in required):
            return None
        waiting = [it for it in required if known[it.partition]["committed"] <= it.offset < known[it.partition]["end"]]
        others = sum(max(it["end"] - it["committed"], 0) for it in known.values()) - len(waiting)
        lag = sum(it["lag"] for it in known.values())
        return range(lag - others, lag + 1)

    def has_other_members(self) -> bool:
        outcome = self.world.active.run(f"groups describe {self.name}")
        return bool(outcome) and len(outcome.json()["members"]) > 1

    def catch_up(self) -> None:
        """Consumes until nothing is unfinished. A probe that overtakes a record shows that the record was skipped."""
        lag, required = self.reported_lag(), {it.id for it in self.notes.topics[self.topic].required()}
        delivered, probes = set(), None
        start = last_delivery = time.monotonic()
        limit = TIMEOUT
        while self.notes.unfinished(self.name, self.topic) or (lag and len(delivered & required) < lag.start):
            self.member = self.member or self.join()
            messages = self.receive(self.member)
            delivered |= {fetched(it).id for it in messages}
            if not self.process(self.member, messages):
                self.close()
            now = time.monotonic()
            if messages:
                last_delivery = now
            elif now - last_delivery > IDLE and probes and probes <= self.finished.keys():
                break
            elif now - last_delivery > IDLE:
                # A group that starts at the log end gets only the probes that follow its first fetch.
                probes, last_delivery = {it.id for it in self.world.feed(self.topic, Load(1))}, now
            if limit == TIMEOUT and now - start > TIMEOUT - IDLE and self.has_other_members():
                limit += SESSION_TIMEOUT
            # A commit to a paused coordinator blocks until the member's session ends, after 45 s.
            if now - start > (limit if self.last_error != "_TIMED_OUT" else 3 * TIMEOUT):
                raise FatalFailure("group-stuck", f"{self.name} gets no new records; last error: {self.last_error}")
        if skipped := self.notes.unfinished(self.name, self.topic):
            self.world.report("group-skipped", f"{self.name} never gets {len(skipped)} records, as {min(skipped)}")
            self.finished.update(dict.fromkeys(skipped))
            self.world.configure_queue()
        elif lag and (count := len(delivered & required)) not in lag:
            self.world.report("lag-wrong", f"{self.name} has a lag of {lag[-1]}, and then gets {count} records")


class ConsumerGroup(Group):
    def __init__(self, world: World, protocol: str, name: str = "") -> None:
        super().__init__(world, name or f"shop.{protocol}", EVENTS)
        self.protocol = protocol

    def join(self) -> Consumer:
        config = {"group.id": self.name, "group.protocol": self.protocol, "auto.offset.reset": "earliest"}
        config |= {"fetch.wait.max.ms": 500}
        if self.protocol == "classic":
            config |= {"session.timeout.ms": 10_000, "heartbeat.interval.ms": 500}
        member = Consumer(self.world.client_config() | CONSUMER | config)
        member.subscribe([self.topic])
        return member

    def poll(self, member: Consumer) -> list[Message]:
        return member.consume(1000, 0.05)

    def finish(self, member: Consumer, messages: list[Message]) -> list[Fetched]:
        ends = {it.partition(): it.offset() + 1 for it in messages}
        try:
            results = member.commit(
                offsets=[TopicPartition(self.topic, *it) for it in ends.items()], asynchronous=False
            )
        except KafkaException as error:
            self.last_error = error.args[0].name()
            return []
        confirmed = {it.partition for it in results if not it.error}
        return [fetched(it) for it in messages if it.partition() in confirmed]


class Workers(Group):
    """They reject every fourth job. In the state `locked`, one worker holds jobs that it has not acknowledged."""

    STATES = (*Group.STATES, "locked")
    # In seconds, with a margin to the default of `share.record.lock.duration.ms`.
    LOCK_DURATION = 25

    def __init__(self, world: World) -> None:
        super().__init__(world, "shop.workers", JOBS)
        self.held: list[Message] = []
        # Until when, and under which leaders, the locks of the held jobs last.
        self.locked_until, self.leaders = 0.0, {}

    def join(self) -> ShareConsumer:
        config = {"group.id": self.name, "share.acknowledgement.mode": "explicit", "fetch.wait.max.ms": 100}
        member = ShareConsumer(self.world.client_config() | config)
        member.subscribe([self.topic])
        return member

    def poll(self, member: ShareConsumer) -> list[Message]:
        return list(member.poll(0.1))

    def finish(self, member: ShareConsumer, messages: list[Message]) -> list[Fetched]:
        def is_rejected(job: Fetched) -> bool:
            return job.offset % 4 == 3

        try:
            for it in messages:
                member.acknowledge(it, AcknowledgeType.REJECT if is_rejected(fetched(it)) else AcknowledgeType.ACCEPT)
            results = member.commit_sync(TIMEOUT / 4)
        except KafkaException as error:
            self.last_error = error.args[0].name()
            return []
        confirmed = {place.partition for place, error in results.items() if error is None}
        jobs = [it for it in map(fetched, messages) if it.partition in confirmed]
        # A job whose deletion was asked for needs no letter.
        required = {it.id for it in self.notes.topics[self.topic].required()}
        for job in (it for it in jobs if is_rejected(it) and it.id in required):
            self.notes.add(DEAD_LETTERS, job.key, Fate.REQUIRED, job.id)
        return jobs

    def current_leaders(self) -> dict[int, int]:
        return {index: it.leader for index, it in self.world.layout()[self.topic].items()}

    def work(self, load: Load) -> None:
        if self.held and self.state != "backlog" and not self.process(self.member, self.held):
            self.close()
        self.held = []
        super().work(load)
        if self.state == "locked":
            self.leaders, self.locked_until = self.current_leaders(), time.monotonic() + self.LOCK_DURATION
            self.world.feed(self.topic, load)
            self.member = self.member or self.join()
            while not self.held and time.monotonic() < self.locked_until:
                self.held = self.receive(self.member)

    def check(self) -> None:
        """A second worker must get none of the held jobs, unless their leader has changed."""
        super().check()
        if not self.held or time.monotonic() > self.locked_until:
            return
        taken = []
        # A new job shows that the second worker has fetched.
        self.world.feed(self.topic, Load(1))
        with closing(self.join()) as rival:
            deadline = time.monotonic() + TIMEOUT / 4
            while not taken and time.monotonic() < deadline:
                messages = self.receive(rival)
                taken += map(fetched, messages)
                self.process(rival, messages)
        leaders, held = self.current_leaders(), {fetched(it).id for it in self.held}
        self.leaders = {index: leader for index, leader in self.leaders.items() if leaders[index] == leader}
        twice = Counter(it.partition for it in taken if it.id in held and it.partition in self.leaders)
        if twice and time.monotonic() < self.locked_until:
            self.world.report("lock-broken", f"a second worker gets {twice.total()} locked jobs from the same leader")

    def forget_jobs_beyond_start(self) -> None:
        """The group may get a finished job again if an earlier one of its partition is not finished."""
        jobs = [it for it in self.notes.topics[self.topic].records.values() if it.offset >= 0]
        starts: dict[int, int] = {}
        for it in (it for it in jobs if self.finished.get(it.id) is None and it.fate is Fate.REQUIRED):
            starts[it.partition] = min(it.offset, starts.get(it.partition, it.offset))
        later = [it.id for it in jobs if it.id in self.finished and it.offset > starts.get(it.partition, it.offset)]
        self.finished.update(dict.fromkeys(later))

    def forget_locks(self) -> None:
        """A server is about to stop, so the leader may change and change back."""
        self.locked_until = 0

    def close(self) -> None:
        self.held = []
        super().close()
