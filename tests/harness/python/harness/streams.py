"""A member of a streams group, which takes and gives up its tasks at once."""

import struct
import threading
import uuid
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from dataclasses import dataclass

from harness.protocol import NO_TAGS, NULL, Connection, Response, ResponseError, array, compact, int32

OFFSET_COMMIT, FIND_COORDINATOR, HEARTBEAT = 8, 10, 88
UNKNOWN_MEMBER_ID, UNSUPPORTED_VERSION, FENCED_MEMBER_EPOCH = 25, 35, 110
# In seconds. Like Java's, a member that has no epoch or no coordinator does not wait for the heartbeat interval.
RETRY_BACKOFF = 0.1
EMPTY = array([])

# The subtopology and the partition of each task.
Tasks = frozenset[tuple[str, int]]


@dataclass(frozen=True)
class Subtopology:
    source: str
    changelog: str = ""

    def encode(self, number: int) -> bytes:
        changelogs = [compact(self.changelog) + struct.pack(">ih", 0, -1) + EMPTY + NO_TAGS] * bool(self.changelog)
        return compact(str(number)) + array([compact(self.source)]) + EMPTY + array(changelogs) + 3 * EMPTY + NO_TAGS


def encode_tasks(tasks: Tasks) -> bytes:
    names = {name for name, _ in tasks}
    return array(compact(it) + array(int32(index) for name, index in tasks if name == it) + NO_TAGS for it in names)


def decode_tasks(response: Response) -> Tasks | None:
    listed = response.structs(lambda: (response.text(), response.array(lambda: response.fields("i")[0])))
    return None if listed is None else frozenset((name, it) for name, indices in listed for it in indices or [])


class StreamsMember:
    """`connect` takes a broker's address. `bootstrap` names a broker at each call."""

    def __init__(
        self,
        group: str,
        topology: Iterable[Subtopology],
        connect: Callable[[str], Connection],
        bootstrap: Callable[[], str],
    ) -> None:
        self.group, self.connect, self.bootstrap = group, connect, bootstrap
        self.topology = b"\1" + int32(0) + array(it.encode(number) for number, it in enumerate(topology)) + NO_TAGS
        self.id, self.epoch, self.joins = str(uuid.uuid4()), 0, 0
        self.active: Tasks = frozenset()
        self.standby: Tasks = frozenset()
        self.last_error: Exception | None = None
        self.coordinator: Connection | None = None
        self.lock, self.has_left = threading.RLock(), threading.Event()

    def call(self, key: int, version: int, *fields: bytes) -> Response:
        if not self.coordinator:
            with closing(self.connect(self.bootstrap())) as broker:
                response = broker.call(FIND_COORDINATOR, 3, compact(self.group), b"\0")
            response.fields("i")
            response.check()
            _, host, [port] = response.fields("i"), response.text(), response.fields("i")
            self.coordinator = self.connect(f"{host}:{port}")
        try:
            response = self.coordinator.call(key, version, compact(self.group), *fields)
        except OSError:
            self.disconnect()
            raise
        response.fields("i")
        return response

    def disconnect(self) -> None:
        if self.coordinator:
            self.coordinator.close()
        self.coordinator = None

    def send_heartbeat(self, epoch: int) -> Response:
        identity = compact(self.id) + int32(epoch) + int32(0) + NULL + NULL
        joining = int32(30_000) + self.topology if epoch == 0 else int32(-1) + b"\xff"
        tasks = encode_tasks(self.active) + encode_tasks(self.standby) + EMPTY
        process = compact(self.id) + b"\xff" + EMPTY + NULL + NULL + b"\0"
        response = self.call(HEARTBEAT, 0, identity, joining, tasks, process)
        response.check()
        return response

    def beat(self) -> float:
        """Returns the seconds until the next heartbeat. A changed assignment is acknowledged at once, as in Java."""
        with self.lock:
            before = self.active, self.standby
            try:
                response = self.send_heartbeat(self.epoch)
            except (OSError, ResponseError) as error:
                self.last_error = error
                self.disconnect()
                if isinstance(error, ResponseError) and error.code in (UNKNOWN_MEMBER_ID, FENCED_MEMBER_EPOCH):
                    self.epoch, self.active, self.standby = 0, frozenset(), frozenset()
                return RETRY_BACKOFF
            self.joins += self.epoch == 0
            response.text()
            self.epoch, interval_ms, _, _ = response.fields("iiii")
            response.structs(lambda: (response.fields("b"), response.text()))
            active, standby = decode_tasks(response), decode_tasks(response)
            if active is not None and standby is not None:
                self.active, self.standby = active, standby
            self.last_error = None
            return interval_ms / 1000 if before == (self.active, self.standby) else 0

    def start(self) -> None:
        def run() -> None:
            pause = 0.0
            while not self.has_left.wait(pause):
                with self.lock:
                    pause = 0 if self.has_left.is_set() else self.beat()

        threading.Thread(target=run, daemon=True).start()

    def commit(self, topic: str, offsets: dict[int, int]) -> dict[int, int]:
        """The error code of each partition."""
        partitions = array(struct.pack(">iqi", *it, -1) + NULL + NO_TAGS for it in offsets.items())
        with self.lock:
            identity = int32(self.epoch) + compact(self.id) + NULL
            response = self.call(OFFSET_COMMIT, 9, identity, array([compact(topic) + partitions + NO_TAGS]))
        topics = response.structs(lambda: (response.text(), response.structs(lambda: response.fields("ih"))))
        return {index: code for _, results in topics or [] for index, code in results or []}

    def close(self) -> None:
        self.has_left.set()
        with self.lock:
            with suppress(OSError, ResponseError):
                self.send_heartbeat(-1)
            self.disconnect()
