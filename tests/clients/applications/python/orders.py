"""Produces to the topic orders. The mistake: retries without idempotence. The argument `corrected` fixes it."""

import itertools
import os
import sys
import time

from confluent_kafka import Producer

corrected = sys.argv[1] == "corrected"
config = {"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"], "enable.idempotence": corrected}
config["client.id"] = "<b>orders</b>"
producer = Producer(config)
for number in itertools.count():
    producer.produce("orders", key=str(number), value=f"record {number}")
    producer.poll(0)
    time.sleep(0.01)
