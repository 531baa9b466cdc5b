"""The test application for librdkafka: see ../README.md.

It has a further shape, `resume`, which copies exactly once without transactions, and further mistakes: `exits` ends the
mailer at the first disconnection, and with `auto-commit` the pipeline does not wait for its output. The shape `buffer`
drops its buffer at SIGTERM. Further arguments are settings, such as `acks=all`, that override those of the mistake.
"""

import logging
import os
import signal
import sys
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

from journal import new_keys, note

SHAPE, MISTAKE = sys.argv[1:3]
OVERRIDES = dict(it.split("=") for it in sys.argv[3:])
BOOTSTRAP = {"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"]}
PRODUCER = {
    "defaults": {},
    "no-idempotence": {"enable.idempotence": False},
    "weak-acks": {"acks": 1},
    "no-retries": {"retries": 0},
    "short-timeouts": {"enable.idempotence": True, "socket.timeout.ms": 2000},
}.get(MISTAKE, {"enable.idempotence": True}) | OVERRIDES


def subscribe(group, topic, settings=()):
    reset = {} if MISTAKE == "latest" else {"auto.offset.reset": "earliest"}
    consumer = Consumer(BOOTSTRAP | {"group.id": group} | reset | dict(settings) | OVERRIDES)
    consumer.subscribe([topic])
    return consumer


def poll(consumer):
    records = [it for it in consumer.consume(100, 0.1) if not it.error()]
    for record in records:
        note("processed", record.key())
    return records


def produce():
    producer = Producer(BOOTSTRAP | PRODUCER)
    for key in new_keys():
        note("sent", key)
        producer.produce("events", key, key, on_delivery=lambda bad, it: note("failed" if bad else "acked", it.key()))
        producer.flush()
        time.sleep(0.02)


def mail():
    errors, logger = [], logging.Logger("mailer")
    logger.addFilter(lambda it: "Disconnected" in it.getMessage() and errors.append(it))
    consumer = subscribe("mailer", "events", {"logger": logger})
    last = None
    while not (MISTAKE == "gives-up" and last and time.monotonic() > last + 2 or MISTAKE == "exits" and errors):
        last = time.monotonic() if poll(consumer) else last
    consumer.close()


def mailer():
    threading.Thread(target=mail).start()
    produce()


def commit(consumer):
    try:
        consumer.commit(asynchronous=False)
    except KafkaException as error:
        print(error)


def pipeline():
    consumer = subscribe("billing", "orders", {"enable.auto.commit": MISTAKE == "auto-commit"})
    producer = Producer(BOOTSTRAP | PRODUCER)
    while True:
        records = poll(consumer)
        if records and MISTAKE == "commit-first":
            commit(consumer)
        for record in records:
            producer.produce("invoices", b"billed", record.key())
        if records and MISTAKE != "auto-commit":
            producer.flush()
            commit(consumer)


def buffer():
    consumer = subscribe("billing", "orders", {"enable.auto.commit": False, "heartbeat.interval.ms": 500})
    producer, stopped, records = Producer(BOOTSTRAP | PRODUCER), threading.Event(), []
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    while not stopped.is_set():
        polled = poll(consumer)
        # The newest record always stays behind.
        records += polled
        for record in records[:-1]:
            producer.produce("invoices", b"invoice for " + record.value(), b"customer")
        del records[:-1]
        producer.flush()
    commit(consumer)
    consumer.close()


def copy_in_transactions(consumer):
    producer = Producer(BOOTSTRAP | {"transactional.id": "billing"})
    producer.init_transactions()
    while True:
        if not (records := poll(consumer)):
            continue
        producer.begin_transaction()
        for record in records:
            producer.produce("invoices", b"billed", record.key())
        if MISTAKE != "offsets-outside":
            offsets = {it.partition(): TopicPartition("orders", it.partition(), it.offset() + 1) for it in records}
            producer.send_offsets_to_transaction(list(offsets.values()), consumer.consumer_group_metadata())
        producer.commit_transaction()
        if MISTAKE == "offsets-outside":
            commit(consumer)


def transactions():
    while True:
        consumer = subscribe("billing", "orders", {"enable.auto.commit": False})
        try:
            copy_in_transactions(consumer)
        except KafkaException as error:
            print(error)
        consumer.close()


def resume():
    """Each output holds the offset of its input, and the last one of each partition says where to go on."""
    consumer = Consumer(BOOTSTRAP | {"group.id": "unused", "enable.auto.commit": False})
    starts = []
    for index in consumer.list_topics("invoices").topics["invoices"].partitions:
        end, start = consumer.get_watermark_offsets(TopicPartition("invoices", index))[1], OFFSET_BEGINNING
        if end > 0:
            consumer.assign([TopicPartition("invoices", index, end - 1)])
            start = int(consumer.poll().value()) + 1
        starts.append(TopicPartition("orders", index, start))
    consumer.assign(starts)
    producer = Producer(BOOTSTRAP | PRODUCER)
    while True:
        for record in poll(consumer):
            producer.produce("invoices", str(record.offset()), record.key(), record.partition())
        producer.flush()


SHAPES = {"producer": produce, "mailer": mailer, "pipeline": pipeline, "transactions": transactions, "resume": resume}
(SHAPES | {"buffer": buffer})[SHAPE]()
