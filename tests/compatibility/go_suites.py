"""The suites of franz-go, Sarama and kafka-go, each with the cluster that its own CI uses."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.programs import Properties, binary, run
from harness.waiting import wait_until
from servers import cluster, daemon, is_listening
from suite import AUTHORIZER, FOLLOWER_FETCH, INITIAL_REBALANCE_DELAY, Outcomes, Suite, sasl_properties


class GoSuite(Suite):
    def __init__(self, home: Path, name: str, package: str, files: str) -> None:
        """Selects the tests in the files whose text matches `files`; the others need no broker."""
        self.name, self.source, self.programs, self.files = name, home / package, home / "bin", files

    def tests(self) -> list[str]:
        texts = [path.read_text() for path in sorted(self.source.glob("*_test.go"))]
        selected = "\n".join(text for text in texts if re.search(self.files, text))
        return re.findall(r"^func (Test\w+)\(\w+ \*testing\.T\)", selected, re.MULTILINE)

    def command(self, test: str) -> list[str]:
        return [str(self.programs / self.name), "-test.v", "-test.parallel=4", f"-test.run=^{test}$"]

    def outcomes(self, output: str) -> Outcomes:
        found = {name: outcome for outcome, name in re.findall(r"--- (PASS|FAIL|SKIP): (\S+) \(", output)}
        # A panic ends the process before the other subtests have reported.
        found = dict.fromkeys(re.findall(r"^=== RUN +(\S+)$", output, re.MULTILINE), "FAIL") | found
        return {
            name: outcome
            for name, outcome in found.items()
            if not any(child.startswith(f"{name}/") and outcome in ("PASS", found[child]) for child in found)
        }


class FranzGo(GoSuite):
    @contextmanager
    def environment(self, system: str, root: Path) -> Iterator[Properties]:
        brokers = [
            {"listeners": f"PLAINTEXT://localhost:{9092 + index},SASL_PLAINTEXT://localhost:{9192 + index}"}
            | sasl_properties("SASL_PLAINTEXT", "admin", "secret")
            for index in range(3)
        ]
        heartbeats = {"group.consumer.heartbeat.interval.ms": "500", "group.consumer.min.heartbeat.interval.ms": "500"}
        with cluster(system, root, brokers, heartbeats, ["SCRAM-SHA-256=[name=admin,password=secret]"]):
            yield {
                "KGO_SEEDS": "localhost:9092",
                "KGO_TEST_RECORDS": "10000",
                "KGO_TEST_MAX_TOPIC_PARTS": "7",
                "KGO_TEST_SCRAM": "admin:secret",
                "KGO_TEST_SCRAM_SEEDS": "localhost:9192",
                "KGO_TEST_OAUTH_SEEDS": "localhost:9192",
            }

    def command(self, test: str) -> list[str]:
        # This test skips its KIP-848 case unless the process has already connected to a broker.
        return [*super().command(test), f"-test.count={2 if test == 'TestGroupSimple' else 1}"]


class Sarama(GoSuite):
    # Each process recreates the same topics.
    concurrent = False

    @contextmanager
    def environment(self, system: str, root: Path) -> Iterator[Properties]:
        brokers, proxies = [], []
        for node in range(1, 6):
            port, proxy = 9090 + node, 29090 + node
            proxies.append({"name": f"kafka{node}", "listen": f"127.0.0.1:{proxy}", "upstream": f"127.0.0.1:{port}"})
            listeners = {"listeners": port, "advertised.listeners": proxy}
            broker = {key: f"PLAINTEXT://localhost:{value}" for key, value in listeners.items()}
            brokers.append(broker | FOLLOWER_FETCH | {"broker.rack": str(node)})
        (root / "proxies.json").write_text(json.dumps(proxies))
        with (
            daemon(root / "toxiproxy", self.programs / "toxiproxy", "-config", root / "proxies.json"),
            cluster(system, root, brokers, {"auto.create.topics.enable": "false", "default.replication.factor": "2"}),
        ):
            wait_until("Toxiproxy", lambda: is_listening(8474))
            yield {"TOXIPROXY_ADDR": "http://127.0.0.1:8474", "CLUSTER_DIR": str(root)}


class KafkaGo(GoSuite):
    # The tests share the names of some topics, groups and users.
    concurrent = False

    @contextmanager
    def environment(self, system: str, root: Path) -> Iterator[Properties]:
        broker = {"listeners": "PLAINTEXT://localhost:9092,SASL_PLAINTEXT://localhost:9093"}
        broker |= sasl_properties("SASL_PLAINTEXT", "adminplain", "admin-secret")
        users = [f"SCRAM-SHA-{bits}=[name=adminscram{bits},password=admin-secret-{bits}]" for bits in (256, 512)]
        shared = AUTHORIZER | INITIAL_REBALANCE_DELAY | {"message.max.bytes": "200000000"}
        with cluster(system, root, [broker], shared, users):
            run(binary("janus"), "topics", "create", "test-writer-0", "--bootstrap=localhost:9092")
            yield {"KAFKA_SKIP_NETTEST": "1"}

    def command(self, test: str) -> list[str]:
        # These three dereference nil on any broker, which would end the other subtests.
        return [*super().command(test), "-test.skip=^TestReaderConsumerGroup$/(verify_offset|commits_on_close)"]


def suites(home: Path) -> list[Suite]:
    return [
        FranzGo(home, "franz-go", "franz-go/pkg/kgo", r"newTestClient|tmpTopic|getSeedBrokers"),
        Sarama(home, "sarama", "sarama", r"//go:build functional"),
        KafkaGo(home, "kafka-go", "kafka-go", r"9092|newLocalClient"),
        KafkaGo(home, "kafka-go-sasl", "kafka-go/sasl", r"9093"),
    ]
