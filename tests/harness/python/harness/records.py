"""Reads topics with confluent_kafka."""

from collections.abc import Iterator, Sequence
from contextlib import closing

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, TopicPartition

from harness.waiting import TIMEOUT


def read_to_end(config: dict, topic: str, partitions: Sequence[int], ignore_errors: bool = False) -> Iterator[Message]:
    with closing(Consumer(config | {"enable.partition.eof": True})) as consumer:
        consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in partitions])
        ended = set()
        while len(ended) < len(partitions):
            message = consumer.poll(TIMEOUT)
            assert message is not None, f"reading partitions {list(partitions)} of {topic} timed out"
            if not message.error():
                yield message
            elif message.error().code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
            elif not ignore_errors:
                raise KafkaException(message.error())
