"""BOOTSTRAP count|offsets ID...: the workload of end-to-end/clients/exactly_once.rs, with the classic protocol."""

import itertools
import os
import random
import sys
import threading
import time
import uuid

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

TOPIC = "counters"
TIMEOUT_S = 60
bootstrap, command, *ids = sys.argv[1:]
rounds = ["none"]
common = {"bootstrap.servers": bootstrap, "reconnect.backoff.max.ms": 500, "log_level": 2}


def say(line: str) -> None:
    """Uses one write, so that neither threads nor a kill split the line."""
    sys.stdout.write(line + "\n")


def consumer_of(name: str) -> Consumer:
    return Consumer({**common, "group.id": name, "enable.auto.commit": False, "isolation.level": "read_committed"})


def stored_number(consumer: Consumer) -> int:
    [stored] = consumer.committed([TopicPartition(TOPIC, 0)], TIMEOUT_S)
    if stored.error:
        raise KafkaException(stored.error)
    return max(int(stored.offset), 0)


def count(name: str, consumer: Consumer) -> None:
    producer = Producer({**common, "transactional.id": name, "transaction.timeout.ms": 5000})
    producer.init_transactions(TIMEOUT_S)
    number = stored_number(consumer)
    for attempt in itertools.count():
        started_in = rounds[-1]
        commit = attempt % 4 != 0
        value = f"{name} {number} {uuid.uuid4() if commit else 'aborted'}"
        producer.begin_transaction()
        for copy in range(3):
            producer.produce(TOPIC, value, partition=(number + copy) % 6)
        offsets = [TopicPartition(TOPIC, 0, number + 1)]
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), TIMEOUT_S)
        producer.flush(TIMEOUT_S)
        time.sleep(random.uniform(0, 0.3))
        if commit:
            producer.commit_transaction(TIMEOUT_S)
            say(f"committed {started_in} {value}")
            number += 1
        else:
            producer.abort_transaction(TIMEOUT_S)


def run(name: str) -> None:
    consumer = consumer_of(name)
    while True:
        try:
            count(name, consumer)
        # The binding turns a fatal error inside a callback into SystemError.
        except (KafkaException, SystemError) as error:
            say(f"restart {name} {error}")


def main() -> None:
    if command == "offsets":
        for consumer in [consumer_of(name) for name in ids]:
            say(str(stored_number(consumer)))
    else:
        for name in ids:
            threading.Thread(target=run, args=[name], daemon=True).start()
        for line in sys.stdin:
            rounds.append(line.strip())
    os._exit(0)


main()
