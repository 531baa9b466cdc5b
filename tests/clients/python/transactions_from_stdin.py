"""BOOTSTRAP TOPIC: runs one transaction per line of stdin, for end-to-end/storage/power_losses.rs.

A line is `NUMBER commit|abort PARTITION:KEY:VALUE...`, where an empty value is a tombstone.
The answer is `transaction NUMBER committed|aborted|unknown`.
"""

import sys

from confluent_kafka import KafkaException, Producer

TIMEOUT_S = 60
bootstrap, topic = sys.argv[1:]


def start() -> Producer:
    """Also ends the transaction that the previous producer left open."""
    producer = Producer(
        {
            "bootstrap.servers": bootstrap,
            "transactional.id": topic,
            "linger.ms": 0,
            "reconnect.backoff.max.ms": 500,
            "log_level": 2,
        }
    )
    producer.init_transactions(TIMEOUT_S)
    return producer


def run(producer: Producer, commit: bool, writes: list[str]) -> None:
    producer.begin_transaction()
    for write in writes:
        partition, key, value = write.split(":")
        producer.produce(topic, value or None, key, partition=int(partition))
    # An abort would discard the records that have not been sent.
    producer.flush(TIMEOUT_S)
    if commit:
        producer.commit_transaction(TIMEOUT_S)
    else:
        producer.abort_transaction(TIMEOUT_S)


def main() -> None:
    producer = start()
    for line in sys.stdin:
        number, action, *writes = line.split()
        commit = action == "commit"
        outcome = "committed" if commit else "aborted"
        try:
            run(producer, commit, writes)
        # The binding turns a fatal error inside a callback into SystemError.
        except (KafkaException, SystemError) as error:
            print(f"restart after {error}")
            outcome = "unknown" if commit else "aborted"
            producer = start()
        print(f"transaction {number} {outcome}")


main()
