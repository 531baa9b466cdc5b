"""Reads segment files, and emulates what a power loss or a faulty disk does to them."""

import contextlib
import os
import struct
from pathlib import Path
from typing import NamedTuple

# With these settings the recovery point stays behind, however slowly a test runs.
NO_CHECKPOINTS = [
    "replica.high.watermark.checkpoint.interval.ms=3600000",
    "log.flush.offset.checkpoint.interval.ms=3600000",
    "log.flush.start.offset.checkpoint.interval.ms=3600000",
]
# Kafka's default, with which a power loss can take acknowledged records.
UNSYNCED = f"log.flush.interval.messages={2**63 - 1}"
# Base offset, length, attributes and record count.
HEADER = struct.Struct(">qi9xh34xi")
LOG_OVERHEAD, MAGIC_POSITION, CONTROL = 12, 16, 0x20


class Batch(NamedTuple):
    segment: Path
    position: int
    offset: int
    is_marker: bool
    data: bytes


def batches(log: Path) -> list[Batch]:
    while True:
        # A running broker may replace a segment.
        with contextlib.suppress(FileNotFoundError):
            return [batch for segment in sorted(log.glob("*.log")) for batch in segment_batches(segment)]


def segment_batches(segment: Path) -> list[Batch]:
    found, data, position = [], segment.read_bytes(), 0
    while position + HEADER.size <= len(data):
        offset, length, attributes, count = HEADER.unpack_from(data, position)
        end = position + LOG_OVERHEAD + length
        found.append(Batch(segment, position, offset, bool(attributes & CONTROL and count), data[position:end]))
        position = end
    return found


def recovery_point(log: Path) -> int:
    checkpoint = log.parent / "recovery-point-offset-checkpoint"
    entries = map(str.split, checkpoint.read_text().splitlines()[2:] if checkpoint.exists() else [])
    return next((int(offset) for topic, index, offset in entries if f"{topic}-{index}" == log.name), 0)


def lose_segment_end(first_lost: Batch) -> None:
    """A power loss of a killed broker. Later segments survive."""
    assert recovery_point(first_lost.segment.parent) <= first_lost.offset, "a power loss keeps flushed records"
    os.truncate(first_lost.segment, first_lost.position)


def corrupt(batch: Batch) -> None:
    invert_byte(batch, len(batch.data) // 2)


def corrupt_magic(batch: Batch) -> None:
    """Also stops a scan that reads only the headers."""
    invert_byte(batch, MAGIC_POSITION)


def invert_byte(batch: Batch, index: int) -> None:
    with batch.segment.open("r+b") as file:
        file.seek(batch.position + index)
        file.write(bytes([batch.data[index] ^ 0xFF]))
        # A disk changes no cached page.
        file.flush()
        os.fsync(file)
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def unmount(log_dir: Path) -> None:
    """Leaves an empty mount point. Unlike a real mount, this needs no root."""
    log_dir.rename(log_dir.with_suffix(".unmounted"))
    log_dir.mkdir()


def mount(log_dir: Path) -> None:
    log_dir.with_suffix(".unmounted").rename(log_dir)
