"""Raw Kafka and ZooKeeper connections, for what client libraries do not send."""

import base64
import hashlib
import hmac
import socket
import ssl
import struct

from pki import PASSWORD
from servers import Server

METADATA, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 3, 17, 18, 36
UNSUPPORTED_SASL_MECHANISM, ILLEGAL_SASL_STATE, SASL_AUTHENTICATION_FAILED = 33, 34, 58


def sized(data: bytes, width: int = 4) -> bytes:
    return len(data).to_bytes(width) + data


def request(key: int, version: int, body: bytes) -> bytes:
    return struct.pack(">hhih", key, version, 1, -1) + body


def plain(user: str = "alice", password: str = PASSWORD) -> bytes:
    return f"\0{user}\0{password}".encode()


def bearer(token: str) -> bytes:
    return f"n,,\x01auth=Bearer {token}\x01\x01".encode()


def scram_proof(first: bytes, challenge: bytes, password: str) -> bytes:
    nonce, salt, iterations = (field[2:] for field in challenge.split(b","))
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(salt), int(iterations))
    key, signed = hmac.digest(salted, b"Client Key", "sha256"), b"c=biws,r=" + nonce
    signature = hmac.digest(hashlib.sha256(key).digest(), b",".join([first[3:], challenge, signed]), "sha256")
    return signed + b",p=" + base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True)))


class Framed:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)

    def exchange(self, frame: bytes) -> bytes:
        self.socket.sendall(sized(frame))
        return self.receive()

    def receive(self) -> bytes:
        return self.read(int.from_bytes(self.read(4)))

    def read(self, length: int) -> bytes:
        data = bytearray()
        while len(data) < length:
            if not (part := self.socket.recv(length - len(data))):
                raise ConnectionResetError
            data += part
        return bytes(data)


class Connection(Framed):
    def __init__(self, server: Server, listener: str, certificate: str = "") -> None:
        super().__init__(server.ports[listener])
        if "PLAINTEXT" not in listener:
            context = ssl.create_default_context(cafile="truststore")
            if certificate:
                context.load_cert_chain(f"{certificate}.pem")
            self.socket = secured = context.wrap_socket(self.socket, server_hostname="localhost")
            self.certificate = ssl.DER_cert_to_PEM_cert(secured.getpeercert(binary_form=True) or b"")

    def handshake(self, mechanism: str, version: int = 1) -> int:
        return int.from_bytes(self.exchange(request(SASL_HANDSHAKE, version, sized(mechanism.encode(), 2)))[4:6])

    def authenticate(self, token: bytes) -> int:
        """Returns the error code, and keeps the rest of the response."""
        response = self.exchange(request(SASL_AUTHENTICATE, 1, sized(token)))
        error, message_length = struct.unpack_from(">hh", response, 4)
        self.challenge = response[12 + max(message_length, 0) : -8]
        self.lifetime_ms = int.from_bytes(response[-8:])
        return int(error)

    def login(self, mechanism: str, token: bytes) -> int:
        return self.handshake(mechanism) or self.authenticate(token)

    def is_served(self, key: int = METADATA) -> bool:
        try:
            return bool(self.exchange(request(key, 1, bytes(4) if key == METADATA else b"")))
        except (ConnectionError, ssl.SSLError):
            return False


class AnonymousSession(Framed):
    GET_DATA, SET_DATA, GET_CHILDREN, NO_AUTH = 4, 5, 8, -102

    def __init__(self, port: int) -> None:
        super().__init__(port)
        self.exchange(struct.pack(">iqiq", 0, 0, 30000, 0) + sized(bytes(16)))

    def call(self, operation: int, path: str, rest: bytes = b"\0") -> tuple[int, bytes]:
        response = self.exchange(struct.pack(">ii", 1, operation) + sized(path.encode()) + rest)
        return int.from_bytes(response[12:16], signed=True), response[20:]


def anonymous_znodes(port: int, *roots: str) -> dict[str, bytes]:
    """The znodes below `roots` that an anonymous session finds, with the values that it can read."""
    session, paths = AnonymousSession(port), list(roots)
    for path in paths:
        _, names = session.call(session.GET_CHILDREN, path)
        while names:
            end = 4 + int.from_bytes(names[:4])
            paths.append(f"{path.rstrip('/')}/{names[4:end].decode()}")
            names = names[end:]
    return {path: session.call(session.GET_DATA, path)[1] for path in paths}


def check_znodes_are_protected(port: int) -> None:
    """An anonymous session can neither change nor read the znodes of the cluster."""
    session, topic = AnonymousSession(port), "/brokers/topics/orders"
    paths = ["", "/brokers", "/brokers/ids/1", "/brokers/topics", topic, f"{topic}/partitions/0/state", "/controller"]
    paths += ["/controller_epoch", "/cluster/id", "/config/topics", "/config/users/alice", "/janus", "/janus/offset"]
    for path in (f"/janus{it}" for it in paths):
        # The version is wrong, so an unprotected znode stays unchanged.
        assert session.call(session.SET_DATA, path, struct.pack(">ii", 0, 1 << 30))[0] == session.NO_AUTH, path
        assert session.call(session.GET_DATA, path)[0] == session.NO_AUTH, path
