"""Produces to the topic sensors. The mistake: the default request timeout. The argument `corrected` fixes it."""

import itertools
import os
import sys
import time

from confluent_kafka import Producer

corrected = sys.argv[1] == "corrected"
config = {"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"], "enable.idempotence": True}
if corrected:
    config |= {"socket.timeout.ms": 2000, "topic.metadata.refresh.interval.ms": 1000}
producer = Producer(config)
for number in itertools.count():
    producer.produce("sensors", key=str(number), value=f"record {number}")
    producer.poll(0)
    time.sleep(0.01)
