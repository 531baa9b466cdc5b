"""No record's content stops a queue, and every record that is given up leaves a trace."""

from confluent_kafka import Message

from cluster import Queue
from harness.waiting import eventually

ENABLED = "errors.deadletterqueue.group.enable=true"
DEAD_LETTERS = "errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true"


def start(queue: Queue, *settings: str) -> None:
    """The settings are the dead-letter topic's."""
    queue.up(1)
    queue.create("jobs")
    queue.create("dlq.jobs", ENABLED, *settings)
    queue.configure(DEAD_LETTERS)


def header(letter: Message, name: str) -> bytes | None:
    return dict(letter.headers()).get(f"__dlq.errors.{name}")


def letters(queue: Queue) -> dict[int, Message]:
    eventually("a lag of 0", lambda: queue.lag() == 0)
    return {int(header(it, "offset")): it for it in queue.read("dlq.jobs")}


def dropped(queue: Queue, reason: str) -> float:
    return queue.metric(f'janus_share_dropped_records_total{{reason="{reason}"}}')


def large_rejected_record(queue: Queue) -> None:
    start(queue)
    queue.write(["x" * 1_048_400])
    queue.write(range(1, 3000))
    queue.worker().work(3000, rejected=(0, 5))
    found = {offset: (it.value(), header(it, "record.omitted")) for offset, it in letters(queue).items()}
    assert found == {0: (None, b"true"), 5: (b"5", None)}, found


def letters_above_the_request_limit(queue: Queue) -> None:
    queue.up(1, "socket.request.max.bytes=1200000")
    queue.create("jobs")
    queue.create("dlq.jobs", ENABLED)
    queue.configure(DEAD_LETTERS)
    sizes = [200_000, 1_040_000, 1]
    for size in sizes:
        queue.write(["x" * size])
    worker, held = queue.worker(), []
    eventually("the records", lambda: held.extend(worker.poll()) or held)
    worker.finish(held, rejected=range(3))
    worker.work(3 - len(held), rejected=range(3))
    assert [len(it.value()) for it in letters(queue).values()] == sizes


def small_compacted_dead_letter_topic(queue: Queue) -> None:
    """The jobs have no keys, and every tenth is too large for a letter."""
    start(queue, "cleanup.policy=compact", "max.message.bytes=2000")
    values = [str(it) * (1000 if it % 10 == 9 else 1) for it in range(10, 110)]
    queue.write(values)
    queue.worker().work(100, rejected=range(100))
    found = letters(queue)
    assert [found[it].value().decode() for it in range(100)] == [it if len(it) < 9 else "" for it in values]
    assert len({it.key() for it in found.values()}) == 100


def deleted_locked_record(queue: Queue) -> None:
    start(queue)
    queue.write(range(3))
    holder = queue.worker()
    held = holder.take()
    queue.write(range(3, 10))
    queue.janus("topics delete-records jobs --partition 0 --before 9 --yes")
    assert [it.offset() for it in queue.worker().work(1)] == [9]
    holder.finish(held, rejected=[0])
    assert {offset: header(it, "record.deleted") for offset, it in letters(queue).items()} == {0: b"true"}
    assert dropped(queue, "deleted") == 9 - len(held)


def group_consumes_its_letters(queue: Queue) -> None:
    start(queue)
    queue.write(["poison"])
    queue.worker("jobs", "dlq.jobs").work(2, rejected=[0])
    assert [header(it, "topic") for it in letters(queue).values()] == [b"jobs"]
    assert len(queue.read("dlq.jobs")) == dropped(queue, "rejected") == 1


def no_dead_letter_topic(queue: Queue) -> None:
    queue.up(1)
    queue.create("jobs")
    for name in ("jobs.failed", "dlq.a/b", "__dlq"):
        done = queue.attempt(f"config set group workers errors.deadletterqueue.topic.name={name}")
        assert done.returncode == 1 and "errors.deadletterqueue.topic.name" in done.stderr, done
    queue.configure("share.delivery.count.limit=2")
    queue.write(["poison"])
    for _ in range(2):
        worker = queue.worker()
        worker.take()
        worker.close()
    eventually("the count", lambda: dropped(queue, "delivery_limit") == 1)
