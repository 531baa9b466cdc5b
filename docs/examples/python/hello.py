"""Produces a record and consumes it in a group. Arguments: BOOTSTRAP_SERVERS TOPIC."""

import sys

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

Settings = dict[str, str | int | bool]


def report_delivery(error: KafkaError | None, record: Message) -> None:
    if error is not None:
        raise KafkaException(error)
    print(f"produced hello at offset {record.offset()}")


def produce(common: Settings, topic: str) -> None:
    producer = Producer({**common, "acks": "all", "enable.idempotence": True})
    producer.produce(topic, b"hello", on_delivery=report_delivery)
    producer.flush()


def consume(common: Settings, topic: str) -> None:
    consumer = Consumer(
        {
            **common,
            "group.id": "hello",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "isolation.level": "read_committed",
        }
    )
    try:
        consumer.subscribe([topic])
        record = consumer.poll(60)
        if record is None:
            raise TimeoutError(f"no record in {topic} within 60 s")
        if record.error() is not None:
            raise KafkaException(record.error())
        print(f"consumed {record.value().decode()} at offset {record.offset()}")
        consumer.commit(record, asynchronous=False)
    finally:
        consumer.close()


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit("usage: hello.py BOOTSTRAP_SERVERS TOPIC")
    common: Settings = {
        "bootstrap.servers": sys.argv[1],
        "socket.timeout.ms": 5000,
        "socket.connection.setup.timeout.ms": 5000,
    }
    produce(common, sys.argv[2])
    consume(common, sys.argv[2])


if __name__ == "__main__":
    main()
