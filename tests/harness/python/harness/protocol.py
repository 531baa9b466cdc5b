"""Requests that no Python client library has. All of them use flexible versions."""

import base64
import hashlib
import hmac
import io
import secrets
import socket
import ssl
import struct
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
NULL = NO_TAGS = b"\0"

T = TypeVar("T")


class ResponseError(Exception):
    def __init__(self, code: int, message: str = "") -> None:
        super().__init__(f"error {code} {message}".strip())
        self.code = code


def varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + varint(value >> 7)


def int32(value: int) -> bytes:
    return struct.pack(">i", value)


def compact(value: str | bytes) -> bytes:
    data = value.encode() if isinstance(value, str) else value
    return varint(len(data) + 1) + data


def array(items: Iterable[bytes]) -> bytes:
    listed = list(items)
    return varint(len(listed) + 1) + b"".join(listed)


class Response(io.BytesIO):
    def fields(self, layout: str) -> tuple[Any, ...]:
        return struct.unpack(f">{layout}", self.read(struct.calcsize(f">{layout}")))

    def varint(self) -> int:
        [byte] = self.fields("B")
        return int(byte if byte < 128 else byte - 128 + (self.varint() << 7))

    def data(self) -> bytes:
        return self.read(max(self.varint() - 1, 0))

    def text(self) -> str:
        return self.data().decode()

    def array(self, item: Callable[[], T]) -> list[T] | None:
        length = self.varint()
        return [item() for _ in range(length - 1)] if length else None

    def structs(self, item: Callable[[], T]) -> list[T] | None:
        def tagged() -> T:
            value = item()
            assert self.varint() == 0, "the response has tagged fields"
            return value

        return self.array(tagged)

    def check(self) -> None:
        """Reads an error code and its message."""
        [code], message = self.fields("h"), self.text()
        if code:
            raise ResponseError(code, message)


class Connection:
    """A lost connection raises `OSError`."""

    def __init__(self, address: str, client_id: str = "test", ca_file: str = "", timeout: float = 10) -> None:
        host, _, port = address.rpartition(":")
        self.socket, self.client_id = socket.create_connection((host, int(port)), timeout), client_id.encode()
        if ca_file:
            self.socket = ssl.create_default_context(cafile=ca_file).wrap_socket(self.socket, server_hostname=host)

    def close(self) -> None:
        self.socket.close()

    def receive(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            if not (more := self.socket.recv(size - len(data))):
                raise ConnectionResetError("the broker has closed the connection")
            data += more
        return data

    def exchange(self, key: int, version: int, rest: bytes) -> Response:
        request = struct.pack(">hhih", key, version, 0, len(self.client_id)) + self.client_id + rest
        self.socket.sendall(int32(len(request)) + request)
        return Response(self.receive(int.from_bytes(self.receive(4)))[4:])

    def call(self, key: int, version: int, *fields: bytes) -> Response:
        response = self.exchange(key, version, NO_TAGS + b"".join(fields) + NO_TAGS)
        assert response.varint() == 0, "the header has tagged fields"
        return response

    def start_login(self, mechanism: str) -> None:
        request = struct.pack(">h", len(mechanism)) + mechanism.encode()
        [code] = self.exchange(SASL_HANDSHAKE, 1, request).fields("h")
        if code:
            raise ResponseError(code, f"for the mechanism {mechanism}")

    def authenticate(self, token: bytes) -> bytes:
        response = self.call(SASL_AUTHENTICATE, 2, compact(token))
        response.check()
        return response.data()

    def log_in(self, user: str, password: str) -> None:
        self.start_login("SCRAM-SHA-512")
        first = f"n={user},r={secrets.token_hex(12)}"
        challenge = self.authenticate(f"n,,{first}".encode()).decode()
        nonce, salt, iterations = (it[2:] for it in challenge.split(","))
        salted = hashlib.pbkdf2_hmac("sha512", password.encode(), base64.b64decode(salt), int(iterations))
        key, last = hmac.digest(salted, b"Client Key", "sha512"), f"c=biws,r={nonce}"
        signature = hmac.digest(hashlib.sha512(key).digest(), f"{first},{challenge},{last}".encode(), "sha512")
        proof = bytes(a ^ b for a, b in zip(key, signature, strict=True))
        self.authenticate(f"{last},p=".encode() + base64.b64encode(proof))
