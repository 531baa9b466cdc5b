"""Follows docs/operations/migrate-from-kafka.md on three brokers of Apache Kafka in KRaft mode, under load.

Nodes 1 and 2 have both roles, node 3 is only a broker, and node 4 only a controller. Clients use SCRAM and ACLs, and
the servers also TLS.
"""

import argparse
import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from adoption import BROKERS, LOGIN, Adoption, Clients, read
from harness.programs import attempt, run, write_properties
from harness.waiting import wait_until
from servers import CLUSTER_ID, JAVA, empty_directory, is_running, require_private_network, send_signal

NODES = (1, 2, 3, 4)
# The Janus controller that replaces each voter.
SUCCESSORS = {1: 101, 2: 102, 4: 4}
PASSWORD = "store-secret"


class KraftAdoption(Adoption):
    def __init__(self, root: Path, libs: Path) -> None:
        super().__init__(root)
        self.kafka = (*JAVA, "-cp", f"{libs}/*")
        self.is_kafka_3 = any(libs.glob("kafka-clients-3.*"))
        write_properties(empty_directory(root / "kafka-4") / "server.properties", self.properties(4))
        keys = ("-keystore", root / "keys.p12", "-storepass", PASSWORD)
        run("keytool", "-genkeypair", *keys, "-keyalg", "EC", "-dname", "CN=node", "-ext", "SAN=dns:localhost")
        run("keytool", "-exportcert", *keys, "-rfc", "-file", root / "trusted.pem")
        for node in NODES:
            options = (f"--cluster-id={CLUSTER_ID}", "--add-scram=SCRAM-SHA-512=[name=admin,password=admin-secret]")
            run(*self.kafka, "kafka.tools.StorageTool", "format", self.config(node), *options)

    def properties(self, node: int) -> dict[str, str]:
        properties = super().properties(node)
        for key in ("broker.id", "zookeeper.connect", "inter.broker.protocol.version"):
            del properties[key]
        roles = {}
        if node in BROKERS:
            roles["broker"] = f"{properties['listeners']},SASL_SSL://localhost:{9200 + node}"
        if node in SUCCESSORS:
            roles["controller"] = f"QUORUM://localhost:{9300 + node}"
        if node == 2:
            properties["metadata.log.dir"] = f"{self.root}/data-2m"
        return properties | {
            "node.id": str(node),
            "process.roles": ",".join(roles),
            "listeners": ",".join(roles.values()),
            "listener.security.protocol.map": "SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL,QUORUM:SSL",
            "security.inter.broker.protocol": "SASL_SSL",
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": LOGIN,
            "listener.name.quorum.ssl.client.auth": "required",
            "controller.listener.names": "QUORUM",
            "controller.quorum.voters": ",".join(f"{it}@localhost:{9300 + it}" for it in SUCCESSORS),
            "controller.quorum.fetch.timeout.ms": "10000",
            "controller.quorum.request.timeout.ms": "10000",
            "broker.session.timeout.ms": "18000",
            "initial.broker.registration.timeout.ms": "300000",
            "ssl.keystore.type": "PKCS12",
            "ssl.keystore.location": f"{self.root}/keys.p12",
            "ssl.keystore.password": PASSWORD,
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": f"{self.root}/trusted.pem",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin;User:CN=node",
            "metadata.log.max.record.bytes.between.snapshots": "8192",
        }

    def config(self, node: int) -> str:
        return f"--config={self.root}/kafka-{node}/server.properties"

    def prepare(self, node: int) -> str:
        controllers = ",".join(f"{new}@localhost:{9300 + old}" for old, new in SUCCESSORS.items())
        own = f"--controller {SUCCESSORS[node]}" if node in SUCCESSORS else ""
        return (
            f"adopt prepare {self.config(node)} --controllers {controllers} {own} "
            f"--controller-dir {self.root}/metadata-{node} --out {self.root}/etc-{node}"
        )

    def use_a_share_group(self) -> None:
        """Leaves a queue in which offset 0 is accepted, 1 released once, and 2 not delivered yet."""
        self.janus("topics create jobs --partitions 1")
        self.janus("config set group workers share.auto.offset.reset=earliest")
        consume = "consume jobs --share-group workers --max 1"
        self.janus("produce jobs", stdin="done\n")
        assert self.janus(consume) == "done\n"
        self.janus("produce jobs", stdin="again\n")
        assert self.janus(f"{consume} --release") == "again\n"
        self.janus("produce jobs", stdin="new\n")

    def continue_the_share_group(self) -> None:
        rest = self.janus("consume jobs --share-group workers --until-end --format %v:%d")
        assert rest.split() == ["again:2", "new:1"], rest
        print("the share group continued where it was")

    def stop(self, node: int, how: signal.Signals = signal.SIGTERM) -> None:
        directory = self.root / f"kafka-{node}"
        if is_running(directory):
            send_signal(directory, how)
            wait_until(f"node {node} to stop", lambda: not is_running(directory))

    @contextmanager
    def on_kafka(self) -> Iterator[None]:
        with self.running({f"kafka-{node}": (*self.kafka, "kafka.Kafka", "server.properties") for node in NODES}):
            yield
            for node in (3, 2, 1, 4):
                self.stop(node)

    def prepare_and_undo(self) -> None:
        self.expect_blocker(f"{self.prepare(3)} --controller 101", "not among Kafka's voters")
        for node in NODES:
            self.janus(self.prepare(node))
        for node in (3, 4):
            command = (*self.kafka, "kafka.Kafka", self.root / f"kafka-{node}/server.properties")
            result = attempt(*command, timeout=120)
            assert result.returncode == 1, result
        for node in NODES:
            self.janus(f"adopt undo {self.config(node)}")
        for node in SUCCESSORS:
            shutil.rmtree(self.root / f"metadata-{node}")

    def test(self) -> None:
        record = self.root / "before.json"
        with self.on_kafka():
            slow = self.fill()
            if not self.is_kafka_3:
                self.use_a_share_group()
                self.janus("config set topic private max.decompressed.message.bytes=10000")
            self.janus("status --wait")
            before = self.observe()
            assert [it[3] for it in before["committed"]] == [b"committed"] and len(before["uncommitted"]) == 3
            self.janus(f"adopt verify --save {record}")
            plans = [self.janus(f"adopt plan {self.config(node)}") for node in NODES]
            print(plans[0], end="")
            assert ("KIP-896" in plans[0]) == self.is_kafka_3
            for node in NODES:
                self.expect_blocker(self.prepare(node), "running Apache Kafka")
        self.prepare_and_undo()

        with self.on_kafka():
            self.janus(f"adopt verify --against {record}")
            assert self.observe() == before
            print("Kafka rejected the prepared directories, and is unchanged after the undo")
            clients = Clients("classic" if self.is_kafka_3 else "consumer")
            # The successor of this voter is elected first, and will lack the topic.
            self.stop(4)
            self.janus("topics create late")
            clients.await_progress()
            self.janus("produce late", stdin="a\n")
            record.unlink()
            self.janus(f"adopt verify --save {record}")
            self.stop(3)
            self.stop(2)
            # Without a quorum, its controlled shutdown would take minutes to time out.
            self.stop(1, signal.SIGKILL)
        for node in NODES * 2:
            self.janus(self.prepare(node))

        with self.on_janus(SUCCESSORS):
            wait = clients.await_progress()
            verified = attempt(*self.command(f"adopt verify --against {record}"), timeout=300)
            print(verified.stdout, end="")
            assert verified.returncode == 0, verified
            if not self.is_kafka_3:
                self.continue_the_share_group()
            after = self.observe()
            assert after == before, (after, before)
            assert "Adopted Kafka's metadata" not in (self.root / "controller-4/log").read_text()
            print(f"adopted: records, offsets, configuration and permissions are equal; clients waited {wait:.1f} s")
            slow.commit_transaction()
            wait_until("the commit", lambda: [it[3] for it in read("ledger")] == [b"committed", b"open"])
            clients.finish()
            print(f"the open transaction committed; {clients.committed} others are stored once each")
        for node in NODES:
            self.expect_blocker(f"adopt undo {self.config(node)}", "a Janus broker has started")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("libs", type=Path, help="the directory of Kafka's jars")
    parser.add_argument("out", type=Path, help="directory for the servers' data and logs")
    options = parser.parse_args()
    require_private_network()
    KraftAdoption(empty_directory(options.out.resolve()), options.libs).test()


if __name__ == "__main__":
    main()
