"""A proxy on every link between two controllers, which can drop, refuse or delay its traffic."""

import asyncio
import contextlib
import itertools
import socket
import threading
import time

from cluster import SinglePartitionCluster


class Link:
    """Carries the connections that one controller opens to another."""

    def __init__(self, loop: asyncio.AbstractEventLoop, target: str) -> None:
        self.loop, self.target = loop, target.rsplit(":", 1)
        self.is_dropping, self.one_way_s = False, 0.0
        self.writers: set[asyncio.StreamWriter] = set()
        self.server: asyncio.Server | None = None
        # A bound socket that does not listen keeps the port, and refuses connections.
        self.reserved = self.bind(0)
        self.port = self.reserved.getsockname()[1]
        self.accept()

    @staticmethod
    def bind(port: int) -> socket.socket:
        bound = socket.socket()
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        bound.bind(("127.0.0.1", port))
        return bound

    def accept(self) -> None:
        starting = asyncio.start_server(self.connect, sock=self.bind(self.port))
        self.server = asyncio.run_coroutine_threadsafe(starting, self.loop).result()

    def refuse(self) -> None:
        async def close() -> None:
            assert self.server
            self.server.close()
            for writer in self.writers:
                writer.transport.abort()

        asyncio.run_coroutine_threadsafe(close(), self.loop).result()

    async def connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        ends = {writer}
        self.writers |= ends
        with contextlib.suppress(OSError):
            # The handshake of a real link takes a round trip.
            await asyncio.sleep(2 * self.one_way_s)
            far_reader, far_writer = await asyncio.open_connection(*self.target)
            ends.add(far_writer)
            self.writers |= ends
            await asyncio.gather(self.carry(reader, far_writer), self.carry(far_reader, writer))
        self.writers -= ends
        for end in ends:
            end.close()

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        queue: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(1000)

        async def deliver() -> None:
            while True:
                due, data = await queue.get()
                while self.is_dropping or time.monotonic() < due:
                    await asyncio.sleep(0.005)
                if not data:
                    return writer.close()
                writer.write(data)

        delivering, data = asyncio.create_task(deliver()), b"."
        while data:
            try:
                data = await reader.read(1 << 16)
            except OSError:
                data = b""
            await queue.put((time.monotonic() + self.one_way_s, data))
        await delivering


def insert_proxies(cluster: SinglePartitionCluster) -> dict[tuple[int, int], Link]:
    """Returns the links by (from, to). They take effect when the controllers next start."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    endpoints = {it["id"]: it["endpoint"] for it in cluster.status()["controllers"]}
    links = {(one, other): Link(loop, endpoints[other]) for one, other in itertools.permutations(endpoints, 2)}
    for one in endpoints:
        addresses = ",".join(f"{to}=127.0.0.1:{it.port}" for (source, to), it in links.items() if source == one)
        with (cluster.data / f"controller-{one}/server.properties").open("a") as file:
            file.write(f"\njanus.peer.address.map={addresses}\n")
    return links
