"""Wrong, expired and replayed credentials, and handshakes that never finish."""

import contextlib
import resource
import select
import socket
import time
from pathlib import Path
from urllib.error import HTTPError

import secured
import wire
from pki import PASSWORD, Provider, authority, issue
from servers import ManualCluster, Server, eventually
from wire import SASL_AUTHENTICATION_FAILED, Connection, bearer, plain, request, sized


def credentials(cluster: ManualCluster) -> None:
    provider = secured.start(cluster, [""])
    broker = cluster.brokers[0]
    sequence(broker)
    passwords(broker)
    tokens(broker, provider)
    certificates(broker)
    reauthentication(broker)
    missing_keys(broker, provider)


def missing_keys(broker: Server, provider: Provider) -> None:
    keys, provider.jwks = provider.jwks, {}
    broker.restart({})
    with contextlib.suppress(ConnectionError):
        Connection(broker, "SASL_SSL").handshake("OAUTHBEARER")
        raise AssertionError("clients retry only if the connection closes")
    with contextlib.suppress(HTTPError):
        assert not broker.get("in-sync")
    assert broker.metrics("oauth_keys_missing", "SASL_SSL") == [1]
    provider.jwks = keys
    eventually("the keys", lambda: broker.get("in-sync"))
    connection = Connection(broker, "SASL_SSL")
    assert connection.login("OAUTHBEARER", bearer(provider.token())) == 0 and connection.is_served()


def sequence(broker: Server) -> None:
    assert not Connection(broker, "SASL_SSL").is_served()
    assert Connection(broker, "SASL_SSL").handshake("GSSAPI") == wire.UNSUPPORTED_SASL_MECHANISM
    assert Connection(broker, "SSL", "alice").handshake("PLAIN") == wire.ILLEGAL_SASL_STATE
    unfinished = Connection(broker, "SASL_SSL")
    assert unfinished.login("SCRAM-SHA-256", b"n,,n=alice,r=x") == 0 and not unfinished.is_served()
    raw = Connection(broker, "SASL_SSL")
    assert raw.handshake("PLAIN", 0) == 0 and raw.exchange(plain()) == b"" and raw.is_served()
    oversized = Connection(broker, "SASL_PLAINTEXT")
    oversized.socket.sendall((50 << 20).to_bytes(4))
    assert oversized.socket.recv(1) == b"" and "announced 52428800 bytes" in broker.log()
    for password in (PASSWORD, "wrong"):
        pipelined = Connection(broker, "SASL_SSL")
        pipelined.handshake("PLAIN")
        login = request(wire.SASL_AUTHENTICATE, 1, sized(plain(password=password)))
        pipelined.socket.sendall(sized(login) + sized(request(wire.METADATA, 1, bytes(4))))
        pipelined.receive()
        assert bool(pipelined.socket.recv(1)) == (password == PASSWORD)


def passwords(broker: Server) -> None:
    for mechanism, token in [
        ("PLAIN", plain(password="wrong")),
        ("PLAIN", plain("carol")),
        ("PLAIN", b"alice" + plain("bob")),
        ("SCRAM-SHA-512", b"n,,n=carol,r=x"),
        ("SCRAM-SHA-512", b"n,,n=alice,r=x,tokenauth=true"),
        ("JANUS", b"broker:1:"),
        ("JANUS", b"broker:1:" + b"0" * 64),
    ]:
        connection = Connection(broker, "SASL_SSL")
        assert connection.login(mechanism, token) == SASL_AUTHENTICATION_FAILED and not connection.is_served(), token
    first = b"n,,n=alice,r=same"
    right, wrong, replay = (Connection(broker, "SASL_SSL") for _ in range(3))
    assert all(it.login("SCRAM-SHA-256", first) == 0 for it in (right, wrong, replay))
    proof = wire.scram_proof(first, right.challenge, PASSWORD)
    assert right.authenticate(proof) == 0 and right.is_served()
    assert replay.authenticate(proof) == SASL_AUTHENTICATION_FAILED
    assert wrong.authenticate(wire.scram_proof(first, wrong.challenge, "wrong")) == SASL_AUTHENTICATION_FAILED
    assert right.login("JANUS", b"broker:1:") == SASL_AUTHENTICATION_FAILED


def tokens(broker: Server, provider: Provider) -> None:
    def accepts(token: str) -> bool:
        connection = Connection(broker, "SASL_SSL")
        if connection.login("OAUTHBEARER", bearer(token)) == 0 and connection.challenge:
            assert connection.authenticate(b"\x01") == SASL_AUTHENTICATION_FAILED
        return connection.is_served()

    valid, now = provider.token(), int(time.time())
    assert accepts(valid)
    changes: list[tuple[str, object]] = [("exp", now - 600), ("exp", None), ("nbf", now + 600), ("sub", "")]
    for claim, value in [*changes, ("aud", "other"), ("aud", None), ("iss", "other"), ("iat", None)]:
        assert not accepts(provider.token("RS256", **{claim: value})), (claim, value)
    assert not accepts(provider.token("none")) and not accepts(provider.token("HS256"))
    assert not accepts(provider.token(sub="bob").rpartition(".")[0] + "." + valid.rpartition(".")[2])
    short = Connection(broker, "SASL_SSL")
    assert short.login("OAUTHBEARER", bearer(provider.token(exp=int(time.time()) + 1))) == 0 and not short.challenge
    eventually("the session to end with its token", lambda: not short.is_served())
    provider.rotate("second", leading_zeros=1)
    eventually("the new signing key", lambda: accepts(provider.token()))
    assert not accepts(valid)


def certificates(broker: Server) -> None:
    authority("other")
    issue("foreign", "/O=Example/CN=alice", "other")
    issue("expired", "/O=Example/CN=alice", days=-1)
    issue("unmapped", "/CN=alice")
    assert Connection(broker, "SSL", "alice").is_served()
    for name in ("", "foreign", "expired", "unmapped"):
        assert not Connection(broker, "SSL", name).is_served(), name


def reauthentication(broker: Server) -> None:
    renewed, other_user, other_mechanism = (Connection(broker, "SASL_PLAINTEXT") for _ in range(3))
    assert all(it.login("PLAIN", plain()) == 0 for it in (renewed, other_user, other_mechanism))
    assert other_user.login("PLAIN", plain("bob")) == SASL_AUTHENTICATION_FAILED and not other_user.is_served()
    assert other_mechanism.login("SCRAM-SHA-256", b"n,,n=alice,r=x") == SASL_AUTHENTICATION_FAILED
    assert renewed.login("PLAIN", plain()) == 0 and 0 < renewed.lifetime_ms <= 2000
    eventually("the session to expire", lambda: not renewed.is_served())


def peak_memory_mb(server: Server) -> int:
    assert server.process
    return int(Path(f"/proc/{server.process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) // 1024


def stalled(cluster: ManualCluster) -> None:
    secured.start(cluster, [""])
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    broker, began = cluster.brokers[0], time.monotonic()
    client = Connection(broker, "SASL_SSL")
    assert client.login("PLAIN", plain()) == 0
    partial_hello, partial_frame = b"\x16\x03\x01\x3f\xff" + bytes(16000), (65000).to_bytes(4) + bytes(64000)
    for server, listener, data, count in [
        (broker, "SASL_SSL", partial_hello, 5000),
        (broker, "SASL_PLAINTEXT", partial_frame, 5000),
        (cluster.controllers[0], "CONTROLLER", partial_hello, 1500),
    ]:
        before, sockets, closed = peak_memory_mb(server), [], select.poll()
        for index in range(count):
            sockets.append(socket.create_connection(("127.0.0.1", server.ports[listener])))
            sockets[-1].sendall(data if index % 10 else b"")
            closed.register(sockets[-1], select.POLLRDHUP)
            if index % 500 == 499:
                newcomer = Connection(server, listener, "alice")
                assert server is not broker or newcomer.login("PLAIN", plain()) == 0
                assert client.is_served()
        while count:
            assert (events := closed.poll(60_000)), f"{count} stalled connections stay open"
            for descriptor, _ in events:
                closed.unregister(descriptor)
            count -= len(events)
        growth = peak_memory_mb(server) - before
        print(f"{len(sockets)} stalled on {listener}: peak memory grew by {growth} MB")
        assert growth < 128
    assert sum(broker.metrics("failed_authentication_total")) == 10_000
    assert 0 < broker.log().count("failed authentication") <= time.monotonic() - began + 40
