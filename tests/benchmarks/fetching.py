"""A consumer that decodes no record, so that it leaves the cores to the servers."""

import socket
import struct
import time

from load import Topics

FETCH, VERSION = 1, 4
# The defaults of a Java consumer.
MAX_WAIT_MS, MAX_BYTES, PARTITION_MAX_BYTES = 500, 50 << 20, 1 << 20
REQUEST_HEADER = struct.Struct(">hhihiiiibi")
PARTITION_REQUEST = struct.Struct(">iqi")
PARTITION_RESPONSE = struct.Struct(">ihqqii")
# The base offset, the length, and the last offset delta.
BATCH = struct.Struct(">qi11xi")
BATCH_LENGTH_END = 12


def request(topic: bytes, offsets: dict[int, int]) -> bytes:
    body = REQUEST_HEADER.pack(FETCH, VERSION, 0, -1, -1, MAX_WAIT_MS, 1, MAX_BYTES, 0, 1)
    body += struct.pack(">h", len(topic)) + topic + struct.pack(">i", len(offsets))
    body += b"".join(PARTITION_REQUEST.pack(*it, PARTITION_MAX_BYTES) for it in offsets.items())
    return struct.pack(">i", len(body)) + body


def read_seconds(topics: Topics, records: int) -> float:
    """The time to fetch `records` from the start of one topic on a single broker. No offset may be skipped."""
    [topic], (host, port) = [it.encode() for it in topics.names], topics.bootstrap.split(":")
    offsets, response = dict.fromkeys(range(topics.partitions), 0), memoryview(bytearray(2 * MAX_BYTES))
    began = time.monotonic()
    with socket.create_connection((host, int(port))) as connection:
        while sum(offsets.values()) < records:
            connection.sendall(request(topic, offsets))
            [size] = struct.unpack(">i", connection.recv(4, socket.MSG_WAITALL))
            assert connection.recv_into(response, size, socket.MSG_WAITALL) == size, "the broker has disconnected"
            # The correlation id, the throttle time, the topic and two counts precede the partitions.
            position = 18 + len(topic)
            while position < size:
                partition, error, _, _, aborts, length = PARTITION_RESPONSE.unpack_from(response, position)
                assert not error and aborts <= 0, f"partition {partition} has the error {error}, or aborts"
                position += PARTITION_RESPONSE.size
                if length > 0:
                    # It goes last in the next request, which is fair to the others.
                    offsets[partition] = end_offset(response[position : position + length], offsets.pop(partition))
                    position += length
    return time.monotonic() - began


def end_offset(batches: memoryview, offset: int) -> int:
    while len(batches) >= BATCH.size:
        base_offset, length, last_delta = BATCH.unpack_from(batches)
        if BATCH_LENGTH_END + length > len(batches):
            break
        assert base_offset == offset, f"a batch starts at {base_offset} instead of {offset}"
        offset, batches = base_offset + last_delta + 1, batches[BATCH_LENGTH_END + length :]
    return offset
