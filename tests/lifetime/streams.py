"""A streams application without state. librdkafka has no streams protocol, so here it only fetches."""

import random
from contextlib import suppress
from typing import TYPE_CHECKING

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Message, TopicPartition

from clients import CONSUMER, fetched
from groups import ConsumerGroup
from harness.protocol import Connection, ResponseError
from harness.streams import UNSUPPORTED_VERSION, StreamsMember, Subtopology, Tasks
from notes import Fetched
from sites import PASSWORD

if TYPE_CHECKING:
    from world import World


class StreamThread:
    def __init__(self, member: StreamsMember, consumer: Consumer) -> None:
        self.member, self.consumer = member, consumer
        # The tasks that the consumer fetches, and the member's join in which it got them.
        self.assigned: tuple[Tasks, int] = (frozenset(), 0)

    def close(self) -> None:
        self.member.close()
        self.consumer.close()


class StreamsGroup(ConsumerGroup):
    """Uses the classic protocol while the cluster has no streams groups, so its next start converts the group."""

    def __init__(self, world: World) -> None:
        super().__init__(world, "classic", "shop.streams")

    def join(self) -> Consumer | StreamThread:
        site = self.world.active

        def connect(address: str) -> Connection:
            connection = site.connect(address)
            connection.log_in("shop", PASSWORD)
            return connection

        topology = [Subtopology(self.topic)]
        member = StreamsMember(self.name, topology, connect, lambda: random.choice(site.bootstrap.split(",")))
        member.start()
        config = {"group.id": self.name, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 500}
        return StreamThread(member, Consumer(self.world.client_config() | CONSUMER | config))

    def receive(self, member: Consumer | StreamThread) -> list[Message]:
        error = member.member.last_error if isinstance(member, StreamThread) else None
        if isinstance(error, ResponseError) and error.code == UNSUPPORTED_VERSION:
            self.close()
            self.member = super().join()
            return []
        if isinstance(member, StreamThread):
            self.last_error = f"{error}, with the tasks {sorted(member.member.active)} at epoch {member.member.epoch}"
        return super().receive(member)

    def poll(self, member: Consumer | StreamThread) -> list[Message]:
        if not isinstance(member, StreamThread):
            return super().poll(member)
        current = member.member.active, member.member.joins
        if current != member.assigned:
            member.consumer.assign(self.positions(member.consumer, current[0]))
            member.assigned = current
        return super().poll(member.consumer)

    def positions(self, consumer: Consumer, tasks: Tasks) -> list[TopicPartition]:
        """`assign` would ask for them only once, and fetch nothing if the coordinator has moved."""
        wanted = [TopicPartition(self.topic, index) for _, index in tasks]
        committed = consumer.committed(wanted, timeout=5) if wanted else []
        for it in committed:
            if it.error:
                raise KafkaException(it.error)
            if it.offset < 0:
                it.offset = OFFSET_BEGINNING
        return committed

    def finish(self, member: Consumer | StreamThread, messages: list[Message]) -> list[Fetched]:
        if not isinstance(member, StreamThread):
            return super().finish(member, messages)
        errors: dict[int, int] = {}
        with suppress(OSError, ResponseError):
            errors = member.member.commit(self.topic, {it.partition(): it.offset() + 1 for it in messages})
        return [fetched(it) for it in messages if errors.get(it.partition()) == 0]
