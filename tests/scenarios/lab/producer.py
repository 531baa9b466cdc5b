"""waits|streams PROPERTY=VALUE...: writes several orders per second.

One that waits sends each order again until it is acknowledged, and only then sends the next.
"""

import itertools
import os
import sys
import time

from confluent_kafka import Producer

producer = Producer({"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"]} | dict(it.split("=") for it in sys.argv[2:]))


def is_done(number: int) -> bool:
    errors = []
    producer.produce("orders", f"order {number}", str(number), on_delivery=lambda error, _: errors.append(error))
    if sys.argv[1] == "waits":
        producer.flush()
        time.sleep(0.2)
    else:
        producer.poll(0)
    time.sleep(0.05)
    return not any(errors)


for number in itertools.count():
    while not is_done(number):
        print(f"order {number} has failed", flush=True)
