"""exposure.py MARKER DEPLOYMENT HOST NUMBER: asks every listening port of a test machine without credentials."""

import contextlib
import ipaddress
import os
import re
import socket
import ssl
import struct
import sys
from collections.abc import Iterator
from pathlib import Path

from schemas import Api, Content, schemas
from wire import anonymous_znodes, sized

LISTEN = "0A"
PAGES = ("metrics", "events", "recorder", "healthz", "readyz", "in-sync", "can-stop", "can-stop?allow-downtime", "")
FOUR_LETTER_WORDS = "conf cons crst dirs dump envi gtmk hash isro mntr ruok srvr stat wchc wchp wchs"
# Metadata, OffsetFetch, DescribeGroups, ListGroups, DescribeAcls, DescribeLogDirs and DescribeUserScramCredentials.
LISTINGS = {3: 0, 9: 2, 15: 0, 16: 0, 29: 1, 35: 1, 50: 0}

Address = tuple[str, int]


def listening() -> Iterator[Address]:
    for table in ("tcp", "tcp6"):
        for _, local, _, state, *_ in map(str.split, Path("/proc/net", table).read_text().splitlines()[1:]):
            host, port = local.split(":")
            address = ipaddress.ip_address(b"".join(bytes.fromhex(it)[::-1] for it in re.findall(".{8}", host)))
            if state == LISTEN:
                yield "127.0.0.1" if address.is_unspecified else str(address), int(port, 16)


def exchange(address: Address, request: bytes, context: ssl.SSLContext | None, host: str = "localhost") -> bytes:
    """Whatever arrives until the connection ends or falls silent."""
    response = b""
    with contextlib.ExitStack() as stack, contextlib.suppress(ssl.SSLError, ConnectionError, TimeoutError):
        connection = stack.enter_context(socket.create_connection(address, timeout=10))
        if context:
            connection = stack.enter_context(context.wrap_socket(connection, server_hostname=host))
        connection.sendall(request)
        while part := connection.recv(1 << 16):
            response += part
    return response


def exchanges(address: Address, *requests: bytes) -> bytes:
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
    return b"".join(exchange(address, it, context) for it in requests for context in (trusting, None))


def get(page: str, header: str = "Accept: */*") -> bytes:
    return f"GET /{page} HTTP/1.1\r\n{header}\r\n\r\n".encode()


def kafka(address: Address) -> bytes:
    frames = [sized(Api(schemas()[key], version).frame(Content())) for key, version in LISTINGS.items()]
    return exchanges(address, sized(struct.pack(">hhihi", 3, 0, 1, -1, 0)), *frames)


def controller(address: Address) -> bytes:
    return kafka(address) + exchanges(address, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")


def http(address: Address) -> bytes:
    probe = exchanges(address, get("healthz"))
    assert b"200 OK" in probe, probe
    return exchanges(address, *map(get, PAGES), get("metrics", "Authorization: Bearer wrong"))


def zookeeper(address: Address) -> bytes:
    words = b"".join(exchange(address, it.encode(), None) for it in FOUR_LETTER_WORDS.split())
    assert b"Mode: " in words
    return words + repr(anonymous_znodes(address[1], "/", "/janus/brokers/topics", "/janus/kafka-acl")).encode()


def ensemble(address: Address) -> bytes:
    return exchange(address, get(""), None)


PROBES = {9092: kafka, 9094: kafka, 9093: controller, 9404: http, 9405: http, 2181: zookeeper}
PROBES |= {2888: ensemble, 3888: ensemble}


def main(marker: str, deployment: str, host: str, number: str) -> None:
    with Path(f"/run/netns/machine-{number}").open() as namespace:
        os.setns(namespace, os.CLONE_NEWNET)
    addresses = sorted(set(listening()))
    assert {9092, 9093, 9094, 9404, 9405} <= {port for _, port in addresses}, addresses
    assert not (unknown := [it for it in addresses if it[1] not in PROBES]), f"unknown ports: {unknown}"
    leaks = [it[1] for it in addresses if marker.encode() in PROBES[it[1]](it)]
    assert not leaks, f"these ports name {marker}: {leaks}"
    context = ssl.create_default_context(cafile=Path(deployment, "ca.pem"))
    login = f"Authorization: Bearer {Path(deployment, 'metrics.token').read_text().strip()}"
    assert marker.encode() in exchange(("127.0.0.1", 9404), get("metrics", login), context, host)


if __name__ == "__main__":
    main(*sys.argv[1:])
