"""Follows docs/security/migration.md under load, then rotates the authority, the certificates and the secret."""

import hmac
from collections.abc import Callable
from pathlib import Path

from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from harness.load import Load
from harness.logs import expect_errors
from pki import PASSWORD, authority, issue, replace
from secured import create_topic, librdkafka
from servers import AUTHORIZER, PROTOCOLS, STORES, ZOOKEEPER_LOGIN, ZOOKEEPER_TLS, ManualCluster, Server, eventually
from wire import SASL_AUTHENTICATION_FAILED, Connection, Framed, check_znodes_are_protected


class Migration:
    def __init__(self, cluster: ManualCluster) -> None:
        self.cluster = cluster
        cluster.plan(3, 3)
        authority("ca2")
        # Clients and ZooKeeper read their trust store once, so they know both authorities from the start.
        replace("both.crt", "ca.crt", "ca2.crt")
        replace("truststore", "both.crt")
        cluster.start()
        self.client = librdkafka(cluster.brokers[0], "PLAINTEXT")
        create_topic(self.client, 3, 2)
        self.load = Load(lambda: self.client, 3)

    def settle(self) -> None:
        def total(name: str) -> float:
            return sum(sum(it.metrics(f"replicamanager_{name}")) for it in self.cluster.brokers)

        eventually("full ISRs", lambda: total("leadercount") == 3 and total("underreplicatedpartitions") == 0)
        self.load.continues()

    def roll(self, servers: list[Server], changes: dict[str, str], *listeners: str) -> None:
        print("rolling restart:", *changes, *listeners)
        for server in servers:
            server.restart(changes | ({"listeners": server.listeners(*listeners)} if listeners else {}))
            self.settle()

    def secure(self) -> None:
        cluster = self.cluster
        self.roll(cluster.servers, {"janus.cluster.secret.file": "secret", "janus.cluster.secret.optional": "true"})
        self.roll(cluster.servers, {"janus.cluster.secret.optional": ""})
        self.roll(cluster.servers, STORES | {"ssl.client.auth": "required", "janus.controller.ssl.optional": "true"})
        self.roll(cluster.servers, {"listener.security.protocol.map": f"{PROTOCOLS},CONTROLLER:SSL"})
        self.roll(cluster.controllers, {"janus.controller.ssl.optional": ""})
        if cluster.mode == "zookeeper":
            self.roll(cluster.servers, ZOOKEEPER_LOGIN | ZOOKEEPER_TLS)
            self.roll(cluster.brokers + cluster.controllers, {"zookeeper.set.acl": "true"})
        self.roll(cluster.brokers, {"sasl.enabled.mechanisms": "SCRAM-SHA-512"}, "PLAINTEXT", "SSL", "SASL_SSL")
        self.roll(cluster.servers, {"inter.broker.listener.name": "SSL"})
        admin, info = AdminClient(self.client), ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096)
        user = UserScramCredentialUpsertion("alice", info, PASSWORD.encode())
        admin.alter_user_scram_credentials([user])["alice"].result()
        del admin
        self.client = librdkafka(cluster.brokers[0], "SASL_SSL", "SCRAM-SHA-512") | {"ssl.ca.location": "both.crt"}
        self.load.continues()
        self.roll(cluster.servers, AUTHORIZER | {"janus.metrics.ssl.enable": "true"})
        self.roll(cluster.brokers, {}, "SSL", "SASL_SSL")

    def reload(self, change: Callable[[], object], *, secret: bool) -> None:
        def counts() -> list[int]:
            lines = [line for it in self.cluster.servers for line in it.get("metrics").splitlines()]
            lines = [it for it in lines if it.startswith("janus_credential_reloads") and ("secret" in it) == secret]
            return [int(line.split()[-1]) for line in lines]

        before = counts()
        change()
        eventually("every reload", lambda: all(new > old for old, new in zip(before, counts(), strict=True)))
        self.settle()

    def rotate(self) -> None:
        issue("renewed", "/CN=server", "ca2")
        self.reload(lambda: replace("keystore", "renewed.p12"), secret=False)
        if self.cluster.mode == "raft":
            self.reload(lambda: replace("truststore", "ca2.crt"), secret=False)
            assert not Connection(self.cluster.brokers[0], "SSL", "alice").is_served()
        signed = "".join(f"{part}\0" for part in ("janus", "5L6g3nShT-eMCtK--X86sw", "broker", 9)).encode()
        token = b"broker:9:" + hmac.digest(Path("secret").read_bytes(), signed, "sha256").hex().encode()
        holder = Connection(self.cluster.brokers[0], "SASL_SSL")
        assert holder.login("JANUS", token) == 0 and holder.is_served()
        Path("generated").write_text(f"{PASSWORD}-after-the-rotation")
        for step in (
            lambda: replace("secret.previous", "secret"),
            lambda: replace("secret.next", "generated"),
            lambda: Path("secret.next").replace("secret"),
            Path("secret.previous").unlink,
        ):
            self.reload(step, secret=True)
        assert not holder.is_served()
        assert Connection(self.cluster.brokers[0], "SASL_SSL").login("JANUS", token) == SASL_AUTHENTICATION_FAILED
        # Restarted servers have only the new credentials, so the others must be using them too.
        self.roll([self.cluster.controllers[0], self.cluster.brokers[1]], {})


def migrate(cluster: ManualCluster) -> None:
    expect_errors("access_rules_differ")
    migration = Migration(cluster)
    migration.secure()
    migration.rotate()
    migration.load.finish()
    migration.load.verify()
    for controller in cluster.controllers:
        plaintext = Framed(controller.ports["CONTROLLER"])
        plaintext.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        assert plaintext.read(1) == b"\x15", "a TLS alert"
    if cluster.mode == "zookeeper":
        check_znodes_are_protected(cluster.zookeeper_port)
