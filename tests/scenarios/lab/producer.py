"""PROPERTY=VALUE...: writes one order at a time, and sends it again until it is acknowledged."""

import itertools
import os
import sys
import time

from confluent_kafka import Producer

producer = Producer({"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"]} | dict(it.split("=") for it in sys.argv[1:]))
errors = []
for number in itertools.count():
    start = time.monotonic()
    while True:
        producer.produce("orders", f"order {number}", str(number), on_delivery=lambda error, _: errors.append(error))
        producer.flush()
        if errors.pop() is None:
            break
        time.sleep(0.05)
    if (waited := time.monotonic() - start) > 1:
        print(f"order {number} waited {waited:.1f} s", flush=True)
    time.sleep(0.05)
