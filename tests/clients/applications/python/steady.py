"""Produces 10,000 records per second. Prints the CPU time and memory of the lab, which runs the proxy."""

import itertools
import json
import os
import time
from pathlib import Path

from confluent_kafka import Producer

producer = Producer({"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"], "enable.idempotence": True})
start = time.monotonic()
for number in itertools.count():
    producer.produce("steady", key=str(number), value=bytes(1000))
    if number % 10 == 0:
        producer.poll(0)
        time.sleep(max(0, start + number / 10_000 - time.monotonic()))
    if number in (50_000, 250_000):
        producer.flush()
        stat = Path(f"/proc/{os.getppid()}/stat").read_text().rpartition(") ")[2].split()
        cpu_s = (int(stat[11]) + int(stat[12])) / os.sysconf("SC_CLK_TCK")
        memory = int(stat[21]) * os.sysconf("SC_PAGE_SIZE")
        print(json.dumps([number, time.monotonic(), cpu_s, memory]), flush=True)
