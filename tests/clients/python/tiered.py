"""BOOTSTRAP COMMAND SEED ...: librdkafka clients for end-to-end/tiering.

write SEED MEGABYTES TOPIC: two producers interleave transactions. Values begin with `committed` or `aborted`. It prints
how many records were committed.
fill-twins SEED TOPIC TOPIC: writes the same transactions, with timestamps out of order, to both topics.
compare-twins SEED TOPIC TOPIC: deletes records from both, and asserts that clients cannot tell them apart.
"""

import random
import sys
import time

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from harness.records import read_to_end

bootstrap, command, seed, *arguments = sys.argv[1:]
cluster = {"bootstrap.servers": bootstrap}
rng = random.Random(seed)


def transactional_producer(name):
    producer = Producer(cluster | {"transactional.id": name, "batch.size": 50_000, "retry.backoff.ms": 10})
    producer.init_transactions()
    return producer


def end_transaction(producer, outcome):
    assert producer.flush(60) == 0
    (producer.commit_transaction if outcome == "committed" else producer.abort_transaction)()


def write(megabytes, topic):
    producers = [transactional_producer(f"{topic}-{index}") for index in range(2)]
    outcomes, committed = {}, 0
    for turn in range(int(megabytes) * 4):
        producer = rng.choice(producers)
        if producer not in outcomes:
            producer.begin_transaction()
            outcomes[producer] = rng.choice(["committed", "committed", "aborted"])
        for index in range(50):
            producer.produce(topic, f"{outcomes[producer]} {seed}/{turn}/{index} ".ljust(5000, "x"), partition=0)
        committed += 50 * (outcomes[producer] == "committed")
        assert producer.flush(60) == 0
        if rng.random() < 0.2:
            end_transaction(producer, outcomes.pop(producer))
    for producer, outcome in outcomes.items():
        end_transaction(producer, outcome)
    print(committed)


def fill_twins(*topics):
    producer = transactional_producer("twins")
    # The markers, whose timestamps differ between the twins, are older than every record.
    base = int(time.time() + 1800) * 1000
    for turn in range(20):
        producer.begin_transaction()
        for index in range(rng.randrange(20, 200)):
            value = f"{turn}/{index} ".ljust(1000, "x")
            timestamp = base + rng.randrange(1000 * min(turn + 1, 21 - turn))
            for topic in topics:
                producer.produce(topic, value, partition=0, timestamp=timestamp)
        end_transaction(producer, rng.choice(["committed", "aborted"]))


def read(topic, isolation):
    config = cluster | {"group.id": "unused", "isolation.level": isolation, "auto.offset.reset": "error"}
    return [(it.offset(), it.timestamp(), it.value()) for it in read_to_end(config, topic, [0])]


def compare_twins(*topics):
    admin = AdminClient(cluster)

    def lookup(spec):
        futures = admin.list_offsets({TopicPartition(topic, 0): spec for topic in topics})
        found = [it.result(60) for it in futures.values()]
        assert len({(it.offset, it.timestamp) for it in found}) == 1, (vars(spec), [vars(it) for it in found])
        return found[0].offset

    for _ in range(4):
        for isolation in ["read_committed", "read_uncommitted"]:
            records, twin = (read(topic, isolation) for topic in topics)
            assert records == twin, f"{isolation}: {len(records)} and {len(twin)} records"
        for _, (_, timestamp), _ in rng.sample(records, 15):
            assert lookup(OffsetSpec.for_timestamp(timestamp + rng.randrange(-1, 1))) >= 0
        lookup(OffsetSpec.max_timestamp())
        start, end = lookup(OffsetSpec.earliest()), lookup(OffsetSpec.latest())
        start += rng.randrange(1, (end - start) // 3)
        deleted = admin.delete_records([TopicPartition(topic, 0, start) for topic in topics])
        assert [it.result().low_watermark for it in deleted.values()] == [start, start]
        assert lookup(OffsetSpec.earliest()) == start


{"write": write, "fill-twins": fill_twins, "compare-twins": compare_twins}[command](*arguments)
