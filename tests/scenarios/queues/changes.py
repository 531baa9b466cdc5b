"""A queue keeps working while replicas move, leaders change and settings change."""

import statistics
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from confluent_kafka import Consumer, Message, Producer, ShareConsumer

from cluster import Queue
from harness.waiting import TIMEOUT, eventually

KILLS = 15


def values(jobs: list[Message]) -> list[str]:
    return [it.value().decode() for it in jobs]


def moved_follower(queue: Queue) -> None:
    queue.up(3)
    queue.create("jobs", "min.insync.replicas=1")
    queue.move([1, 2])
    queue.configure("share.record.lock.duration.ms=60000")
    queue.write(range(10))
    holder = queue.worker()
    held = holder.take()
    queue.move([1, 3])
    queue.write(["new"])
    taken = values(queue.worker().work(11 - len(held)))
    assert not {*taken} & {*values(held)} and "new" in taken, taken
    holder.finish(held)
    eventually("a lag of 0", lambda: queue.lag() == 0)


def moved_leader(queue: Queue) -> None:
    """The worker's acknowledgements go with its next fetch, so it has records locked at most moves."""
    queue.up(2, "min.insync.replicas=1", "share.coordinator.state.topic.min.isr=1")
    queue.create("jobs", flags="--partitions 1 --replication-factor 2")
    counts, is_done = Counter(), threading.Event()

    def work() -> None:
        producer = Producer(queue.client)
        with closing(ShareConsumer(queue.client | {"group.id": "workers"})) as worker:
            worker.subscribe(["jobs"])
            while not is_done.is_set():
                producer.produce("jobs", "job")
                counts.update(it.delivery_count() for it in worker.poll(0.01))

    with ThreadPoolExecutor() as pool:
        worker = pool.submit(work)
        try:
            for move in range(30):
                before = counts.total()
                eventually("deliveries", lambda before=before: worker.done() or counts.total() > before)
                queue.move([1 + move % 2, 2 - move % 2])
        finally:
            is_done.set()
        worker.result()
    assert {*counts} == {1}, counts


def balancing(queue: Queue) -> None:
    """Workers hold their records for half a second, while the cluster balances onto a new broker."""
    queue.up(4)
    queue.janus("brokers cordon 4")
    queue.create("jobs", flags="--partitions 24 --replication-factor 3")
    before, deliveries, errors, is_done = queue.partitions(), Counter(), set(), threading.Event()

    def work() -> None:
        with closing(ShareConsumer(queue.client | {"group.id": "workers"})) as worker:
            worker.subscribe(["jobs"])
            while not is_done.is_set():
                jobs = list(worker.poll(0.1))
                deliveries.update((it.partition(), it.offset()) for it in jobs)
                time.sleep(0.5 * bool(jobs))
                errors.update(it.partition for it, error in worker.commit_sync(TIMEOUT).items() if error)

    producer, written = Producer(queue.client | {"enable.idempotence": True}), []

    def feed() -> bool:
        for index in range(24):
            producer.produce("jobs", "job", partition=index)
            written.append(index)
        return producer.flush(TIMEOUT) == 0

    def is_balanced() -> bool:
        replicas = [it["replicas"] for it in queue.partitions()]
        return sum(4 in it for it in replicas) >= 15 and all(len(it) == 3 for it in replicas)

    with ThreadPoolExecutor() as pool:
        workers = [pool.submit(work) for _ in range(3)]
        try:
            eventually("deliveries", lambda: feed() and len({index for index, _ in [*deliveries]}) == 24)
            queue.janus("brokers uncordon 4")
            queue.janus("config set broker default janus.balancing.enable=true")
            eventually("the balance", lambda: feed() and is_balanced(), timeout=4 * TIMEOUT)
            eventually("a lag of 0", lambda: queue.lag() == 0)
        finally:
            is_done.set()
        for it in workers:
            it.result()
    pairs = list(enumerate(zip(before, queue.partitions(), strict=True)))
    kept = {index for index, (old, new) in pairs if old["leader"] == new["leader"]}
    moved = {index for index, (old, new) in pairs if old["replicas"] != new["replicas"]}
    twice = Counter(index for (index, _), count in deliveries.items() if count > 1)
    print(f"  {len(written)} records; {len(moved & kept)} partitions moved and kept their leader; repeats: {twice}")
    assert len(deliveries) == len(written) and moved & kept
    assert not kept & ({*twice} | errors), (kept, twice, errors)


def changed_isolation_level(queue: Queue) -> None:
    queue.up(1)
    queue.create("jobs")
    queue.configure("share.isolation.level=read_committed")
    queue.write(["first"])
    producer = Producer(queue.client | {"transactional.id": "open", "transaction.timeout.ms": 600_000})
    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    producer.produce("jobs", "uncommitted")
    assert producer.flush(TIMEOUT) == 0
    queue.write(range(10))
    worker = queue.worker()
    assert values(worker.work(1)) == ["first"]
    assert not any(worker.poll() for _ in range(10))
    queue.configure("share.isolation.level=read_uncommitted")
    assert len(worker.work(11)) == 11


def elect_uncleanly(queue: Queue, old: int, new: int) -> None:
    queue.janus(f"stop broker {old}")
    queue.janus(f"start --no-wait broker {new}")
    eventually("the election", lambda: queue.partitions()[0]["leader"] == new)


def lose_records(queue: Queue, count: int) -> None:
    """Both replicas have 10 records, broker 1 has `count` more, and broker 2 is down."""
    internal = ("share.coordinator.state.topic.min.isr=1", "min.insync.replicas=1")
    queue.up(3, *internal, "janus.unclean.recovery.timeout.ms=1000")
    queue.create("jobs", "min.insync.replicas=1", "unclean.leader.election.enable=true")
    queue.move([1, 2])
    queue.write(range(10))
    with closing(queue.worker()) as worker:
        worker.work(10)
    for topic in ("__share_group_state", "__consumer_offsets"):
        queue.move([3], topic)
    queue.janus("stop broker 2")
    queue.write(f"a{it}" for it in range(count))


def lag_after_unclean_election(queue: Queue) -> None:
    lose_records(queue, 20)
    with closing(queue.worker()) as worker:
        worker.work(20)
    elect_uncleanly(queue, 1, 2)
    queue.write(range(15))
    eventually("the lag", lambda: queue.lag() == 15)


def two_unclean_elections(queue: Queue) -> None:
    lose_records(queue, 5)
    elect_uncleanly(queue, 1, 2)
    queue.write(f"b{it}" for it in range(5))
    with closing(queue.worker()) as worker:
        assert values(worker.work(5)) == [f"b{it}" for it in range(5)]
    elect_uncleanly(queue, 2, 1)
    assert values(queue.worker().work(5)) == [f"a{it}" for it in range(5)]


def delivery_gaps(queue: Queue) -> None:
    """Prints the longest time from sending a record to its delivery in each kill, for both types of group."""
    queue.up(3)
    queue.create("jobs", flags="--partitions 3 --replication-factor 3")
    queue.client |= {"reconnect.backoff.max.ms": 100}
    delays: dict[str, dict[int, float]] = {"share": {}, "consumer": {}}
    sent, is_done = [], threading.Event()

    def consume(kind: str, client: Consumer | ShareConsumer, poll: Callable[[], list[Message]]) -> None:
        with closing(client):
            client.subscribe(["jobs"])
            while not is_done.is_set():
                for number in (int(it.value()) for it in poll() if not it.error()):
                    delays[kind].setdefault(number, time.monotonic() - sent[number])

    def produce() -> None:
        producer = Producer(queue.client)
        while not is_done.wait(0.005):
            sent.append(time.monotonic())
            producer.produce("jobs", str(len(sent) - 1), partition=len(sent) % 3)

    def wait_for_records(count: int) -> int:
        end = len(sent) + count
        eventually("records", lambda: all(it in seen for seen in delays.values() for it in range(end)), interval=0.5)
        return end

    worker = ShareConsumer(queue.client | {"group.id": "workers"})
    reader = Consumer(queue.client | {"group.id": "readers", "auto.offset.reset": "earliest"})
    gaps: dict[str, list[float]] = {kind: [] for kind in delays}
    with ThreadPoolExecutor() as pool:
        pool.submit(consume, "share", worker, lambda: list(worker.poll(0.1)))
        pool.submit(consume, "consumer", reader, lambda: [it for it in [reader.poll(0.1)] if it is not None])
        pool.submit(produce)
        try:
            for kill in range(KILLS):
                start, leader = wait_for_records(200), queue.partitions()[kill % 3]["leader"]
                queue.janus(f"kill broker {leader}")
                end = wait_for_records(400)
                for kind, seen in delays.items():
                    gaps[kind].append(1000 * max(seen[it] for it in range(start, end)))
                queue.janus(f"start broker {leader}")
                queue.janus("status --wait")
                queue.janus("topics elect")
        finally:
            is_done.set()
    for kind, it in gaps.items():
        print(f"  {kind} group: median {statistics.median(it):.0f} ms, {min(it):.0f} to {max(it):.0f} ms")
