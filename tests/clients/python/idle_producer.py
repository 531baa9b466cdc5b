"""idle_producer.py BOOTSTRAP TOPIC CLIENT_ID: writes one record, and stays connected until its input ends."""

import sys

from confluent_kafka import Producer

bootstrap, topic, client_id = sys.argv[1:]
producer = Producer({"bootstrap.servers": bootstrap, "client.id": client_id})
producer.produce(topic, b"hello")
assert producer.flush(60) == 0
sys.stdin.read()
