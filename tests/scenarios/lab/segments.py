"""Keeps the log segments of the lab's temporary clusters, and reads them as a `read_committed` consumer would.

A journal cannot say what became of a write that was in flight at a kill. A consumer could, but the lab would take it
for a part of the service. So the segments get hard links, which outlive their cluster.
"""

import re
import struct
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from kafka.record.default_records import DefaultRecordBatch

TOPICS = ("invoices", "__consumer_offsets")
# Of a batch: the base offset, the length of the rest, and the leader epoch.
HEADER = struct.Struct(">qii")
COMMIT_MARKER = 1


class Record(NamedTuple):
    key: bytes
    value: bytes
    headers: dict[str, bytes]
    is_committed: bool


def link(clusters: Path, copies: Path) -> None:
    for meta in clusters.glob("*/*/broker-*/data/meta.properties"):
        if not (cluster := re.search(r"^cluster\.id=(.+)$", meta.read_text(), re.MULTILINE)):
            continue
        for segment in (it for topic in TOPICS for it in meta.parent.glob(f"{topic}-*/*.log")):
            copy = copies / cluster[1] / segment.parent.name / meta.parent.parent.name / segment.name
            if not copy.exists() or not copy.samefile(segment):
                copy.parent.mkdir(parents=True, exist_ok=True)
                copy.with_suffix(".new").hardlink_to(segment)
                copy.with_suffix(".new").replace(copy)


@contextmanager
def keeping(clusters: Path, copies: Path) -> Iterator[None]:
    """Links the segments that appear under `clusters` to `copies`/CLUSTER_ID/PARTITION/BROKER."""
    is_over = threading.Event()

    def watch() -> None:
        while not is_over.wait(1):
            # A cluster can be deleted at any time.
            with suppress(FileNotFoundError):
                link(clusters, copies)

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


def batches(replica: Path) -> list[bytes]:
    found = []
    for segment in sorted(replica.glob("*.log")):
        data, start = segment.read_bytes(), 0
        while start + HEADER.size <= len(data):
            end = start + 12 + HEADER.unpack_from(data, start)[1]
            if end < start + HEADER.size or end > len(data):
                break
            found.append(data[start:end])
            start = end
    return found


def progress(log: list[bytes]) -> tuple[int, int]:
    offset, _, epoch = HEADER.unpack_from(log[-1]) if log else (-1, 0, -1)
    return epoch, offset


def read_partition(directory: Path) -> list[Record]:
    """From the most recent replica."""
    records, undecided = [], defaultdict(list)
    for batch in map(DefaultRecordBatch, max(map(batches, directory.iterdir()), key=progress)):
        for it in batch:
            if batch.is_control_batch:
                is_committed = it.type == COMMIT_MARKER
                records += (it._replace(is_committed=is_committed) for it in undecided.pop(batch.producer_id, []))
            else:
                record = Record(it.key, it.value, dict(it.headers), not batch.is_transactional)
                (undecided[batch.producer_id] if batch.is_transactional else records).append(record)
    return records + [it for transaction in undecided.values() for it in transaction]


def read(cluster: Path, topic: str) -> list[Record]:
    # A directory with a longer name has retired records, which are in no log.
    partitions = (it for it in cluster.glob(f"{topic}-*") if it.name.removeprefix(f"{topic}-").isdigit())
    return [record for it in partitions for record in read_partition(it)]


def committed_offsets(cluster: Path) -> dict[int, int]:
    """The highest offset that was committed for each partition. A service has one group and one input topic."""
    offsets = defaultdict(int)
    for record in read(cluster, "__consumer_offsets"):
        # A key has a version, which is 1 for an offset, and ends with the partition. A value begins with a version.
        if record.is_committed and record.value and record.key.startswith(b"\0\1"):
            partition = int.from_bytes(record.key[-4:])
            offsets[partition] = max(offsets[partition], int.from_bytes(record.value[2:10]))
    return offsets
