"""The test application for aiokafka: see ../README.md. Without idempotence, aiokafka retries only a rejected batch."""

import asyncio
import os
import sys
import time

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import KafkaError

from journal import new_keys, note

SHAPE, MISTAKE = sys.argv[1:]
BOOTSTRAP = {"bootstrap_servers": os.environ["BOOTSTRAP_SERVERS"]}
PRODUCER = {
    "defaults": {},
    "no-idempotence": {"acks": "all"},
    "weak-acks": {"acks": 1},
    "no-retries": {"acks": "all", "request_timeout_ms": 500},
    "short-timeouts": {"enable_idempotence": True, "request_timeout_ms": 2000},
}.get(MISTAKE, {"enable_idempotence": True})


def subscribe(group, topic, **settings):
    reset = {} if MISTAKE == "latest" else {"auto_offset_reset": "earliest"}
    return AIOKafkaConsumer(topic, group_id=group, **BOOTSTRAP, **reset, **settings)


async def poll(consumer):
    batches = await consumer.getmany(timeout_ms=100)
    records = [record for batch in batches.values() for record in batch]
    for record in records:
        note("processed", record.key)
    return records, {partition: batch[-1].offset + 1 for partition, batch in batches.items()}


async def produce():
    async with AIOKafkaProducer(**BOOTSTRAP, **PRODUCER) as producer:
        for key in new_keys():
            note("sent", key)
            try:
                await producer.send_and_wait("events", key, key)
                note("acked", key)
            except KafkaError:
                note("failed", key)
            await asyncio.sleep(0.02)


async def mail():
    async with subscribe("mailer", "events") as consumer:
        last = None
        while not (MISTAKE == "gives-up" and last and time.monotonic() > last + 2):
            last = time.monotonic() if (await poll(consumer))[0] else last


async def mailer():
    await asyncio.gather(mail(), produce())


async def commit(consumer, offsets):
    try:
        await consumer.commit(offsets)
    except KafkaError as error:
        print(error)


async def bill(producer, records):
    await asyncio.gather(*[await producer.send("invoices", b"billed", it.key) for it in records])


async def pipeline():
    consumer = subscribe("billing", "orders", enable_auto_commit=False)
    producer = AIOKafkaProducer(**BOOTSTRAP, **PRODUCER)
    async with consumer, producer:
        while True:
            records, offsets = await poll(consumer)
            if records and MISTAKE == "commit-first":
                await commit(consumer, offsets)
            await bill(producer, records)
            if records and MISTAKE != "commit-first":
                await commit(consumer, offsets)


async def copy_in_transactions():
    consumer = subscribe("billing", "orders", enable_auto_commit=False, isolation_level="read_committed")
    async with AIOKafkaProducer(**BOOTSTRAP, transactional_id="billing") as producer, consumer:
        while True:
            records, offsets = await poll(consumer)
            if not records:
                continue
            async with producer.transaction():
                await bill(producer, records)
                if MISTAKE != "offsets-outside":
                    await producer.send_offsets_to_transaction(offsets, "billing")
            if MISTAKE == "offsets-outside":
                await commit(consumer, offsets)


async def transactions():
    while True:
        try:
            await copy_in_transactions()
        except KafkaError as error:
            print(error)


asyncio.run({"producer": produce, "mailer": mailer, "pipeline": pipeline, "transactions": transactions}[SHAPE]())
