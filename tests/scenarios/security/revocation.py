"""Requests that wait behind a long poll while their user loses its ACLs or its session."""

import select
import time
from pathlib import Path

from confluent_kafka import Producer

import secured
from harness.programs import binary, write_properties
from pki import PASSWORD, encode, run
from schemas import Api, Content, schemas, served
from servers import AUTHORIZER, ManualCluster, Server, eventually
from wire import Connection, bearer, plain, sized

LISTENER = "SASL_PLAINTEXT"
FETCH = Api(schemas()[1], 11)
# The broker chooses no id for a fetch session or a client instance, which would differ between two responses.
REPEATABLE = Content(values={"SessionEpoch": -1, "ClientInstanceId": 7})


def start(cluster: ManualCluster) -> Server:
    """One broker with default limits, where alice is a super user and bob has no ACLs."""
    cluster.plan(1, 1)
    broker, module = cluster.brokers[0], f"{secured.MODULES}.plain.PlainLoginModule required"
    for server in cluster.servers:
        server.settings |= AUTHORIZER | {"janus.cluster.secret.file": "secret"}
    users = f'{module} user_alice="{PASSWORD}" user_bob="{PASSWORD}";'
    broker.settings |= {
        "listeners": broker.listeners("PLAINTEXT", LISTENER),
        "listener.name.plaintext.max.connections": "50",
        "sasl.enabled.mechanisms": "PLAIN,OAUTHBEARER",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": users,
        "janus.sasl.oauthbearer.allow.unsigned": "true",
    }
    cluster.start()
    Path("passwords").write_text(f"alice={PASSWORD}")
    client = {
        "security.protocol": LISTENER,
        "sasl.mechanism": "PLAIN",
        "sasl.jaas.config": f'{module} username="alice" password="${{file:passwords:alice}}";',
        "config.providers": "file",
        "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
    }
    write_properties("alice", client)
    janus(broker, "topics create orders")
    return broker


def janus(broker: Server, words: str) -> bytes:
    return run(f"{binary('janus')} --bootstrap {broker.address(LISTENER)} --command-config alice {words}")


def log_in(broker: Server, user: str) -> Connection:
    connection = Connection(broker, LISTENER)
    assert connection.login("PLAIN", plain(user)) == 0
    return connection


def long_poll(topic: bytes) -> bytes:
    return sized(FETCH.frame(Content(topic, values={"MaxWaitMs": 600_000, "MinBytes": 1})))


def revocation(cluster: ManualCluster) -> None:
    broker = start(cluster)
    apis = list(served(log_in(broker, "bob")))
    removed_acls(broker, apis)
    ended_sessions(broker, apis)
    removed_quota(broker)
    log_in(broker, "alice").exchange(Api(schemas()[21], 0).frame(Content(b"bell", values={"Offset": -1})))
    eventually("the audit entry", lambda: "deleted the records of bell-0 below offset 1" in broker.log())


def removed_acls(broker: Server, apis: list[Api]) -> None:
    producer = Producer(secured.librdkafka(broker, LISTENER, "PLAIN"))

    def produce(topic: str, value: bytes) -> None:
        producer.produce(topic, value, partition=0)
        assert producer.flush(60) == 0

    for topic in ("bell", "bell1"):
        janus(broker, f"topics create {topic}")
    for resource in ("--cluster", "--topic *", "--group *", "--transactional-id *"):
        janus(broker, f"acls add --user bob --operation all {resource}")
    produce("bell1", b"collected")
    collecting, values = log_in(broker, "bob"), {"MaxWaitMs": 600_000, "MinBytes": 10_000}
    collecting.socket.sendall(sized(FETCH.frame(Content(b"bell", next(FETCH.body.arrays()), 2, values))))
    queued = {api: log_in(broker, "bob") for api in apis}
    for api, connection in queued.items():
        connection.socket.sendall(long_poll(b"bell") + sized(api.frame(REPEATABLE)))
    janus(broker, "acls remove --user bob --yes")
    produce("bell", b"revoked")
    responses = {api: (it.receive(), it.receive()) for api, it in queued.items()}
    fresh = log_in(broker, "bob")
    for api, (polled, response) in responses.items():
        assert b"revoked" not in polled and response == fresh.exchange(api.frame(REPEATABLE)), (api.name, api.version)
    assert b"collected" not in collecting.receive() and b"orders" in janus(broker, "topics list")


def ended_sessions(broker: Server, apis: list[Api]) -> None:
    queued = {api: Connection(broker, LISTENER) for api in apis}
    for api, connection in queued.items():
        parts = (b'{"alg":"none"}', b'{"sub":"alice","exp":%f}' % (time.time() + 2))
        assert connection.login("OAUTHBEARER", bearer("".join(f"{encode(it)}." for it in parts))) == 0
        connection.socket.sendall(long_poll(b"orders") + sized(api.frame(REPEATABLE)))
    for api, connection in queued.items():
        # On a slow machine, the session may end even before the long poll starts.
        data = connection.socket.makefile("rb").read()
        assert len(data) <= 4 + int.from_bytes(data[:4]), api.name
    assert sum(broker.metrics("expired_connections_killed")) == len(apis)


def removed_quota(broker: Server) -> None:
    janus(broker, "quotas set --user bob producer_byte_rate=1")
    frame = Api(schemas()[0], 3).frame(Content()) + bytes(10_000)
    muted, closed = log_in(broker, "bob"), log_in(broker, "bob")
    for connection in (muted, closed):
        connection.exchange(frame)
        connection.socket.sendall(sized(frame))
    closed.socket.close()
    eventually("the muted socket to close", lambda: broker.metrics("connection_count", LISTENER) == [1])
    assert not select.select([muted.socket], [], [], 0)[0]
    janus(broker, "quotas unset --user bob producer_byte_rate")
    assert muted.receive()
