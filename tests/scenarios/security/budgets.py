"""The memory and the connections that a user without ACLs can take."""

import contextlib
import os
import resource
import socket
import struct
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from rejections import peak_memory_mb
from revocation import FETCH, log_in, start
from schemas import Api, Content, served
from servers import ManualCluster, Server, eventually
from wire import API_VERSIONS, Connection, request, sized

ELEMENTS_MAX, FRAME_BYTES_MAX = 200_000, 100 << 20
# Makes the C library's allocator, which test builds use, return freed memory as jemalloc does.
ALLOCATOR = "glibc.malloc.mmap_threshold=65536:glibc.malloc.trim_threshold=65536:glibc.malloc.mxfast=0"


def memory_mb(server: Server) -> int:
    """The current size. Also resets the peak."""
    assert server.process
    Path(f"/proc/{server.process.pid}/clear_refs").write_text("5")
    return peak_memory_mb(server)


def budgets(cluster: ManualCluster, *, every_api: bool = False) -> None:
    os.environ["GLIBC_TUNABLES"] = f"{ALLOCATOR}:glibc.malloc.tcache_count=0"
    broker = start(cluster)
    idle_mb = memory_mb(broker)
    sessions(broker, idle_mb)
    for api in served(log_in(broker, "bob")):
        if every_api or (api.name, api.version) == ("DescribeGroups", 0):
            largest_requests(broker, api, idle_mb)
    eventually("the idle size", lambda: memory_mb(broker) < idle_mb + 48)
    print(f"{idle_mb} MiB before, {memory_mb(broker)} MiB after")
    long_polls_release_memory(broker)
    padded_polls_do_not_wait(broker)
    silent_connections(cluster)


def budgets_of_every_api(cluster: ManualCluster) -> None:
    budgets(cluster, every_api=True)


def sessions(broker: Server, idle_mb: int) -> None:
    connection = log_in(broker, "bob")

    def session_id(content: Content, padding: int = 0) -> int:
        return int.from_bytes(connection.exchange(FETCH.frame(content) + bytes(padding))[10:14])

    ids = [session_id(Content(), 16 << 20) for _ in range(6)]
    eventually("sessions to release their frames", lambda: memory_mb(broker) < idle_mb + 48)
    for values in ({}, {"SessionId": ids[0], "SessionEpoch": 1}):
        assert all(ids) and not session_id(Content(long=next(FETCH.body.arrays()), count=1000, values=values))


def largest(api: Api) -> Iterator[Content]:
    """For each array, the most elements with short names, and then with the longest ones."""
    yield Content()
    # An array of a common struct occurs wherever that struct does.
    for array, uses in Counter(api.body.arrays()).items():
        elements = len(list(array.arrays()))
        yield Content(b"x", array, (ELEMENTS_MAX - 2000) // elements // uses)
        longest = Content(b"x" * 32_000)
        strings = len(api.encode(array, array.kind, longest, 0)) // 32_000
        yield Content(longest.text, array, (ELEMENTS_MAX - 4000) // (elements + 250 * strings) // uses)


def largest_requests(broker: Server, api: Api, idle_mb: int) -> None:
    other = log_in(broker, "alice")

    def cost(content: Content, divisor: int) -> tuple[int, float]:
        frame = api.frame(Content(content.text, content.long, content.count // divisor))
        frame = sized(frame.ljust(FRAME_BYTES_MAX // divisor, b"\0"))
        connection, began = log_in(broker, "bob"), time.monotonic()
        connection.socket.sendall(frame)
        assert other.is_served() and connection.receive()
        assert peak_memory_mb(broker) < 512, api.name
        return peak_memory_mb(broker) - before_mb, time.monotonic() - began

    # The allocator keeps freed memory for some seconds, and a request that reuses it would seem to cost nothing.
    eventually(f"the idle size before {api.name}", lambda: memory_mb(broker) < idle_mb + 48)
    before_mb = memory_mb(broker)
    tenth_mb, tenth_s = map(max, zip(*(cost(content, 10) for content in largest(api)), strict=True))
    whole_mb, whole_s = map(max, zip(*(cost(content, 1) for content in largest(api)), strict=True))
    print(f"{api.name} v{api.version}: {whole_mb} MiB, {whole_s:.2f} s; a tenth: {tenth_mb} MiB, {tenth_s:.2f} s")
    assert tenth_mb < whole_mb / 4, api.name
    if arrays := list(api.body.arrays()):
        frame = api.frame(Content(long=arrays[-1], count=ELEMENTS_MAX + 100))
        with contextlib.suppress(ConnectionError):
            assert not log_in(broker, "bob").exchange(frame + bytes(8 << 20)), f"{api.name} has no limit"
        assert "janus.request.max.elements" in broker.log()


def long_polls_release_memory(broker: Server) -> None:
    """Only one of these frames fits into the memory for large requests."""
    empty = Content(long=next(FETCH.body.arrays()), count=0, values={"MaxWaitMs": 600_000, "MinBytes": 1})
    polling = log_in(broker, "bob")
    polling.socket.sendall(sized(FETCH.frame(empty) + bytes(70 << 20)))
    assert log_in(broker, "alice").exchange(FETCH.frame(Content()) + bytes(70 << 20)) and polling.receive()


def padded_polls_do_not_wait(broker: Server) -> None:
    """Topics without partitions are not denied, and would be held in memory for ten minutes."""
    for topics in (9_000, 20_000):
        body = struct.pack(">iiiibi", -1, 600_000, 1, 1 << 20, 0, topics) + (sized(b"x" * 20, 2) + bytes(4)) * topics
        assert log_in(broker, "bob").exchange(request(1, 4, body))


@contextlib.contextmanager
def silent(server: Server, listener: str, count: int) -> Iterator[None]:
    """The block must end while the newest connection is open, so it cannot have waited for their timeout."""
    with contextlib.ExitStack() as stack:
        for _ in range(count):
            newest = stack.enter_context(socket.create_connection(("127.0.0.1", server.ports[listener]), 60))
        began = time.monotonic()
        yield
        print(f"{server.name} {listener}: {time.monotonic() - began:.3f} s behind {count} silent connections")
        newest.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            assert newest.recv(1)


def silent_connections(cluster: ManualCluster) -> None:
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    controller, broker = cluster.servers
    for server in cluster.servers:
        with silent(server, "METRICS", 1000):
            assert server.get("healthz") and server.get("readyz") and server.get("metrics")
    address = ("127.0.0.1", controller.ports["CONTROLLER"])
    with silent(controller, "CONTROLLER", 1000), socket.create_connection(address, 60) as connection:
        assert connection.recv(1), "the settings of HTTP/2"
    with silent(broker, "PLAINTEXT", 60):
        assert Connection(broker, "PLAINTEXT").is_served(API_VERSIONS)
