"""A proxy that makes an HTTP server on loopback look distant."""

import fcntl
import os
import socket
import threading
import time
from contextlib import suppress
from urllib.parse import urlsplit

CHUNK_BYTES = 1 << 20


class DelayingProxy:
    """Holds each GET request for `delay_s`. Responses stay in the kernel, so they cost little CPU."""

    def __init__(self, url: str) -> None:
        self.server, self.delay_s = ("127.0.0.1", urlsplit(url).port), 0.0
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=256)
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            ends = self.listener.accept()[0], socket.create_connection(self.server)
            for end in ends:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for forward in (self.forward_requests, self.forward_responses):
                threading.Thread(target=forward, args=ends, daemon=True).start()

    def forward_requests(self, client: socket.socket, server: socket.socket) -> None:
        with suppress(OSError):
            while data := client.recv(CHUNK_BYTES):
                if data.startswith(b"GET /"):
                    time.sleep(self.delay_s)
                server.sendall(data)
        with suppress(OSError):
            server.shutdown(socket.SHUT_RDWR)

    @staticmethod
    def forward_responses(client: socket.socket, server: socket.socket) -> None:
        out, into = os.pipe()
        with client, server, open(out, "rb"), open(into, "wb"), suppress(OSError):
            fcntl.fcntl(into, fcntl.F_SETPIPE_SZ, CHUNK_BYTES)
            while left := os.splice(server.fileno(), into, CHUNK_BYTES):
                while left:
                    left -= os.splice(out, client.fileno(), left)
            client.shutdown(socket.SHUT_RDWR)
