"""BOOTSTRAP TOPIC: writes ten records in a transaction, prints `open`, and commits once stdin is closed."""

import sys

from confluent_kafka import Producer

TIMEOUT_S = 60
bootstrap, topic = sys.argv[1:]

producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": topic, "log_level": 2})
producer.init_transactions(TIMEOUT_S)
producer.begin_transaction()
for value in range(10):
    producer.produce(topic, str(value))
producer.flush(TIMEOUT_S)
print("open")
sys.stdin.read()
producer.commit_transaction(TIMEOUT_S)
