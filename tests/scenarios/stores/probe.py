"""A client that changes metadata and produces through every broker, whether or not its earlier requests completed.

It never backs off, so a time without a success is an outage of the cluster and not of a client library.
"""

import asyncio
import itertools
import struct
import threading
import time

from kafka.record.default_records import DefaultRecordBatchBuilder

TOPIC, PARTITIONS = "probe", 3
# How often each broker gets a request of each kind, and how long that may take, in seconds.
INTERVAL, TIMEOUT = 0.1, 1.5
PRODUCE, INCREMENTAL_ALTER_CONFIGS = 0, 44


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


class Broker:
    """Sends each request on a connection that has no other in flight."""

    def __init__(self, address):
        self.address, self.idle = address.rsplit(":", 1), []

    async def call(self, key, version, body):
        reader, writer = self.idle.pop() if self.idle else await asyncio.open_connection(*self.address)
        try:
            request = struct.pack(">hhi", key, version, 1) + string("probe") + body
            writer.write(struct.pack(">i", len(request)) + request)
            response = await reader.readexactly(*struct.unpack(">i", await reader.readexactly(4)))
        except BaseException:
            # The idle connections may be broken too.
            for _, each in [(reader, writer), *self.idle]:
                each.close()
            self.idle = []
            raise
        self.idle.append((reader, writer))
        return response[4:]


async def change_metadata(broker, number):
    config = string("retention.ms") + b"\0" + string(str(10**9 + number))
    body = struct.pack(">ib", 1, 2) + string(TOPIC) + struct.pack(">i", 1) + config + b"\0"
    response = await broker.call(INCREMENTAL_ALTER_CONFIGS, 0, body)
    return ["metadata"] if response[8:10] == b"\0\0" else []


async def produce(broker, _number):
    builder = DefaultRecordBatchBuilder(2, 0, False, -1, -1, -1, 1024)
    builder.append(0, None, None, b"x", [])
    batch = bytes(builder.build())
    body = struct.pack(">hhii", -1, -1, 1000, 1) + string(TOPIC) + struct.pack(">i", PARTITIONS)
    body += b"".join(struct.pack(">ii", index, len(batch)) + batch for index in range(PARTITIONS))
    results = (await broker.call(PRODUCE, 3, body))[4 + len(string(TOPIC)) + 4 : -4]
    return [index for index, error, _, _ in struct.iter_unpack(">ihqq", results) if error == 0]


class Probe:
    """`successes` has the wall-clock times at which "metadata" and each partition acknowledged a write."""

    def __init__(self, bootstrap):
        self.brokers = [Broker(it) for it in bootstrap.split(",")]
        self.successes = {subject: [] for subject in ["metadata", *range(PARTITIONS)]}
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=lambda: asyncio.run(self.run()))

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stopped.set()
        self.thread.join()

    async def run(self):
        async with asyncio.TaskGroup() as requests:
            for number, broker in enumerate(itertools.cycle(self.brokers)):
                if self.stopped.is_set():
                    return
                for request in (change_metadata, produce):
                    requests.create_task(self.attempt(request(broker, number)))
                await asyncio.sleep(INTERVAL / len(self.brokers))

    async def attempt(self, request):
        try:
            for subject in await asyncio.wait_for(request, TIMEOUT):
                self.successes[subject].append(time.time())
        except (OSError, TimeoutError, asyncio.IncompleteReadError):
            pass

    def is_served(self, since):
        return all(times and times[-1] > since for times in self.successes.values())

    def gaps(self, subjects, since, longer_than):
        pairs = (pair for subject in subjects for pair in itertools.pairwise(list(self.successes[subject])))
        return [(start, end) for start, end in pairs if start > since and end - start > longer_than]
