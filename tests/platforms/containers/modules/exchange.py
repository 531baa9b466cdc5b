"""exchange.py default|kraft VALUE: starts a broker with Testcontainers, writes a record and reads it back."""

import sys
import time

from confluent_kafka import Consumer, Producer
from testcontainers.community.kafka import KafkaContainer

TOPIC = "greetings"


def exchange(servers: str, value: str) -> None:
    producer = Producer({"bootstrap.servers": servers})
    producer.produce(TOPIC, value)
    producer.flush(30)
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "readers", "auto.offset.reset": "earliest"})
    consumer.subscribe([TOPIC])
    for record in consumer.consume(1, 60):
        print("received", record.error() or record.value().decode())
    consumer.close()


def main(module: str, value: str) -> None:
    # with_kraft() takes the tag for a version of Confluent Platform.
    container = KafkaContainer("janus:7.0.0").with_kraft() if module == "kraft" else KafkaContainer("janus")
    start = time.monotonic()
    with container:
        print(f"ready in {(time.monotonic() - start) * 1000:.0f} ms")
        exchange(container.get_bootstrap_server(), value)
        print(b"".join(container.get_logs()).decode(), end="")


if __name__ == "__main__":
    main(*sys.argv[1:])
