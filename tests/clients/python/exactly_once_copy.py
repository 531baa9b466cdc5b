"""BOOTSTRAP: an exactly-once application, for end-to-end/mirroring. It runs until stdin is closed.

It writes unique values to `inputs`, and copies each to `outputs` in transactions of the group `copy`.
Every fourth transaction is aborted and repeated.
"""

import itertools
import os
import select
import sys
import threading
import uuid

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer

TIMEOUT_S = 60
STALL_S = 20
common = {"bootstrap.servers": sys.argv[1], "reconnect.backoff.max.ms": 500, "log_level": 2}


def restart() -> None:
    print("restart after a stall")
    os.execv(sys.executable, sys.orig_argv)


def send_offsets(outputs: Producer, consumer: Consumer) -> None:
    """librdkafka can block here beyond its timeout, after the group coordinator's broker has failed."""
    watchdog = threading.Timer(STALL_S, restart)
    watchdog.start()
    try:
        positions = consumer.position(consumer.assignment())
        outputs.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), TIMEOUT_S)
    finally:
        watchdog.cancel()


def rewind(consumer: Consumer) -> None:
    for partition in consumer.committed(consumer.assignment(), TIMEOUT_S):
        if partition.offset < 0:
            partition.offset = OFFSET_BEGINNING
        consumer.seek(partition)


def copy(inputs: Producer, consumer: Consumer) -> None:
    outputs = Producer({**common, "transactional.id": "copy", "transaction.timeout.ms": 10000})
    outputs.init_transactions(TIMEOUT_S)
    consumer.subscribe(["inputs"])
    for attempt in itertools.count(1):
        if select.select([sys.stdin], [], [], 0)[0]:
            return
        for _ in range(10):
            inputs.produce("inputs", str(uuid.uuid4()), str(uuid.uuid4()))
        values = [it.value() for it in consumer.consume(100, 0.05) if not it.error()]
        if not values:
            continue
        outputs.begin_transaction()
        for value in values:
            outputs.produce("outputs", value, value)
        send_offsets(outputs, consumer)
        outputs.flush(TIMEOUT_S)
        if attempt % 4 == 0:
            outputs.abort_transaction(TIMEOUT_S)
            rewind(consumer)
        else:
            outputs.commit_transaction(TIMEOUT_S)
            print("committed", len(values))


def main() -> None:
    inputs = Producer({**common, "enable.idempotence": True, "compression.type": "lz4"})
    while True:
        consumer = Consumer(
            {
                **common,
                "group.id": "copy",
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                "fetch.wait.max.ms": 50,
                "isolation.level": "read_committed",
                "session.timeout.ms": 6000,
                "heartbeat.interval.ms": 1000,
            }
        )
        try:
            copy(inputs, consumer)
            break
        # The binding turns a fatal error inside a callback into SystemError.
        except (KafkaException, SystemError) as error:
            print("restart after", error)
        finally:
            consumer.close()
    inputs.flush(TIMEOUT_S)


main()
