"""BOOTSTRAP GROUP: a librdkafka consumer for end-to-end/protocol/consumer_groups.rs.

Each input line restarts it: "classic TOPIC" or "consumer REGEX". "exit" ends it.
"""

import select
import sys

from confluent_kafka import Consumer, KafkaException


def commit(consumer: Consumer) -> bool:
    try:
        consumer.commit(asynchronous=False)
    except KafkaException as error:
        print("retrying", error)
        return False
    return True


def consume(bootstrap: str, group: str, protocol: str, subscription: str) -> None:
    config: dict[str, str | int | bool] = {
        "bootstrap.servers": bootstrap,
        "group.id": group,
        "group.protocol": protocol,
        "client.id": f"librdkafka-{protocol}",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
    }
    if protocol == "classic":
        config |= {"heartbeat.interval.ms": 100, "partition.assignment.strategy": "cooperative-sticky"}
    else:
        subscription = f"^{subscription}"
    consumer = Consumer(config)
    consumer.subscribe([subscription], on_lost=lambda _, partitions: print("lost", partitions))
    is_committed = True
    while not select.select([sys.stdin], [], [], 0)[0]:
        for message in consumer.consume(100, 0.1):
            if message.error():
                print("error", message.error())
            else:
                print("read", message.value().decode())
                is_committed = False
        is_committed = is_committed or commit(consumer)
    consumer.close()


if __name__ == "__main__":
    while (line := input()) != "exit":
        consume(sys.argv[1], sys.argv[2], *line.split())
