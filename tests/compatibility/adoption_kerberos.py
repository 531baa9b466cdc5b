"""Adopts a Kerberized Kafka 4.4 while a streams group runs on it. The application must count each click once."""

import argparse
import json
import secrets
import signal
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from harness.kerberos import SERVICE, Realm
from harness.programs import attempt, binary, location, run, write_properties
from harness.waiting import wait_until
from servers import (
    CLUSTER_ID,
    JAVA,
    check_running,
    daemon,
    empty_directory,
    is_listening,
    is_running,
    java_with,
    require_private_network,
    send_signal,
)

BOOTSTRAP = "localhost:9092"
SCRAM = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="admin-secret";'
KCAT = ("kcat", "-b", BOOTSTRAP, "-Xsecurity.protocol=SASL_PLAINTEXT", "-Xsasl.kerberos.min.time.before.relogin=0")
CLICKS_PER_ROUND = 50


class KerberosAdoption:
    def __init__(self, root: Path, realm: Realm, classpath: str) -> None:
        self.root, self.realm, self.classpath, self.clicks = root, realm, classpath, Counter()
        for principal in (SERVICE, "shop", "eve"):
            realm.add(principal)
        self.config = write_properties(root / "server.properties", self.properties())
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.jaas.config": SCRAM}
        admin = write_properties(root / "admin.properties", login)
        self.command = (binary("janus"), "--bootstrap", BOOTSTRAP, "--command-config", admin, "--timeout=120")
        self.secret = root / "secret"
        self.secret.touch(mode=0o600)
        self.secret.write_text(secrets.token_hex())

    def properties(self) -> dict[str, str]:
        replicated = ("offsets.topic.replication.factor", "transaction.state.log.replication.factor")
        partitions = ("offsets.topic.num.partitions", "transaction.state.log.num.partitions")
        return dict.fromkeys((*replicated, *partitions, "transaction.state.log.min.isr"), "1") | {
            "node.id": "1",
            "process.roles": "broker,controller",
            "log.dirs": f"{self.root}/data",
            "listeners": f"SASL_PLAINTEXT://{BOOTSTRAP},QUORUM://localhost:9301",
            "listener.security.protocol.map": "SASL_PLAINTEXT:SASL_PLAINTEXT,QUORUM:SASL_PLAINTEXT",
            "controller.listener.names": "QUORUM",
            "controller.quorum.voters": "1@localhost:9301",
            "security.inter.broker.protocol": "SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "GSSAPI,SCRAM-SHA-256",
            "listener.name.quorum.sasl.enabled.mechanisms": "GSSAPI",
            "sasl.mechanism.inter.broker.protocol": "GSSAPI",
            "sasl.mechanism.controller.protocol": "GSSAPI",
            "sasl.kerberos.service.name": "kafka",
            "sasl.kerberos.principal.to.local.rules": "RULE:[1:app-$1],DEFAULT",
            "listener.name.sasl_plaintext.gssapi.sasl.jaas.config": self.realm.jaas(SERVICE),
            "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": SCRAM,
            "listener.name.quorum.gssapi.sasl.jaas.config": self.realm.jaas(SERVICE),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin;User:kafka",
            "broker.session.timeout.ms": "18000",
        }

    def janus(self, words: str) -> str:
        return run(*self.command, *words.split())

    def application(self) -> list[str | Path]:
        source = Path(__file__).resolve().parent / "streams/ProductViews.java"
        settings = ("group.protocol=streams", "replication.factor=1", "security.protocol=SASL_PLAINTEXT")
        login = ("sasl.kerberos.service.name=kafka", f"sasl.jaas.config={self.realm.jaas('shop')}")
        java = (*JAVA, self.realm.java_option, "-cp", self.classpath)
        return [*java, source, BOOTSTRAP, self.root / "state", *settings, *login]

    def count_clicks(self) -> list[str]:
        """Sends more clicks, and checks all counts. Returns the ids of the group's members."""
        products = [f"p{it % 7}" for it in range(CLICKS_PER_ROUND)]
        self.clicks.update(products)
        self.realm.kinit("eve")
        assert "Topic authorization failed" in run(*KCAT, "-L", "-t", "product_views")
        self.realm.kinit("shop")
        run(*KCAT, "-P", "-t", "cliques_do_site", stdin="".join(f'{{"product":"{it}"}}\n' for it in products))

        def counts() -> list[tuple[str, int]]:
            check_running(self.root)
            lines = run(*KCAT, "-Ceq", "-t", "product_views").splitlines()
            return sorted((it["product"], it["views"]) for it in map(json.loads, lines))

        expected = sorted((name, it + 1) for name, total in self.clicks.items() for it in range(total))
        wait_until("the counts", lambda: len(counts()) >= len(expected), interval=1)
        assert counts() == expected
        group = json.loads(self.janus("groups describe product-views --output json"))
        assert group["type"] == "streams", group
        return sorted(it["id"] for it in group["members"])

    def test(self, stack: ExitStack) -> None:
        kafka = (*java_with(location("KAFKA_BENCH_HOME")), self.realm.java_option)
        user = "--add-scram=SCRAM-SHA-256=[name=admin,password=admin-secret]"
        run(*kafka, "kafka.tools.StorageTool", "format", f"--config={self.config}", f"--cluster-id={CLUSTER_ID}", user)
        with daemon(self.root / "kafka", *kafka, "kafka.Kafka", self.config):
            wait_until("Kafka", lambda: check_running(self.root) or is_listening(9092))
            for topic in ("cliques_do_site", "product_views"):
                self.janus(f"topics create {topic} --partitions 2 --replication-factor 1")
            for resource in ("--topic *", "--group *", "--transactional-id *"):
                self.janus(f"acls add --principal User:app-shop --operation all {resource}")
            stack.enter_context(daemon(self.root / "application", *self.application()))
            members = self.count_clicks()
            plan = f"adopt plan --config {self.config}"
            print(self.janus(plan), end="")
            keytab = self.realm.keytab(SERVICE)
            keytab.rename(keytab.with_suffix(".moved"))
            blocked = attempt(*self.command, *plan.split())
            assert blocked.returncode == 1 and "cannot read the keytab" in blocked.stdout + blocked.stderr, blocked
            keytab.with_suffix(".moved").rename(keytab)
            send_signal(self.root / "kafka", signal.SIGTERM)
            wait_until("Kafka to stop", lambda: not is_running(self.root / "kafka"))
        places = f"--controller-dir {self.root}/metadata --out {self.root}/etc --secret-file {self.secret}"
        self.janus(f"adopt prepare --config {self.config} --controllers 101@localhost:9301 --controller 101 {places}")
        for role in ("controller", "broker"):
            stack.enter_context(daemon(self.root / role, binary(f"janus-{role}"), self.root / f"etc/{role}.properties"))
        wait_until("Janus", lambda: check_running(self.root) or is_listening(9092))
        assert self.count_clicks() == members
        print(f"adopted: the same {len(members)} stream threads counted {self.clicks.total()} clicks once each")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("classpath", help="the jars of Kafka Streams")
    parser.add_argument("out", type=Path, help="directory for the servers' data and logs")
    options = parser.parse_args()
    require_private_network()
    root = empty_directory(options.out.resolve())
    with ExitStack() as stack:
        realm = Realm(root, 8888)
        stack.callback(realm.stop)
        KerberosAdoption(root, realm, options.classpath).test(stack)


if __name__ == "__main__":
    main()
