"""The tests of librdkafka that need a broker, in its scenarios, group protocols and security protocols."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from harness.programs import Properties, location, run, write_properties
from servers import cluster
from suite import AUTHORIZER, FOLLOWER_FETCH, HERE, INITIAL_REBALANCE_DELAY, Outcomes, Suite, sasl_properties

PORTS = {"PLAINTEXT": 9092, "SSL": 9192, "SASL_SSL": 9292}
PASSWORD = "test-password"


@dataclass
class Librdkafka(Suite):
    name: str
    source: Path
    # Selects the tests whose source matches.
    pattern: str = ""
    scenario: str = "default"
    group_protocol: str = "classic"
    client_auth: str = "required"
    client: Properties = field(default_factory=dict)

    def tests(self) -> list[str]:
        table = (self.source / "test.c").read_text().partition("struct test tests[] = {")[2].partition("{NULL}")[0]
        numbers = {
            entry[:4]
            for entry in table.split("_TEST(")[1:]
            if not re.search(r"TEST_F_LOCAL|TEST_F_MANUAL|TEST_F_KNOWN_ISSUE\b|^\w+_mock,", entry)
            and ("noautocreate" in entry) == (self.scenario == "noautocreate")
        }
        files = sorted(path for path in self.source.glob("0*.c*") if path.name[:4] in numbers)
        return [path.stem for path in files if re.search(self.pattern, path.read_text())]

    def command(self, test: str) -> list[str]:
        # librdkafka misreports a TLS error if it is preempted until the broker has responded to its first message.
        priority = ["chrt", "--fifo", "1"] if test.startswith("0097") else []
        # The runner aborts at its exit if the test is an argument.
        return [*priority, "env", f"TESTS={test[:4]}", "./test-runner", "-p1", "-L", "-s", self.scenario]

    def outcomes(self, output: str) -> Outcomes:
        rows = re.findall(r"^\|\S* (\d{4}_\w+) +\| +(PASS|FAIL|SKIP)\w+ \|(.*)", output, re.MULTILINE)
        outcomes = {name: outcome for name, outcome, note in rows if outcome != "SKIP" or is_own_skip(note)}
        # The message of a failure names the subtest, and the runner may abort before its summary.
        for name, subtest in re.findall(r'### Test "(\d{4}_\w+)(?: \((\w+))?[^"]*" failed', output):
            outcomes.pop(name, None)
            outcomes[f"{name}/{subtest}".rstrip("/")] = "FAIL"
        return outcomes

    @contextmanager
    def environment(self, system: str, root: Path) -> Iterator[Properties]:
        protocol = self.client.get("security.protocol", "PLAINTEXT")
        client = self.client | {"bootstrap.servers": f"127.0.0.1:{PORTS[protocol]}"}
        broker = dict(FOLLOWER_FETCH)
        variables = {
            "LD_LIBRARY_PATH": "../src:../src-cpp",
            # Relaxes the tests' assertions on timing.
            "CI": "true",
            "TEST_CONSUMER_GROUP_PROTOCOL": self.group_protocol,
            "KAFKA_PATH": str(HERE),
            "KAFKA_JARS": str(location("KAFKA_CLIENTS_LIBS")),
            "BROKERS": "127.0.0.1:9092",
        }
        if protocol != "PLAINTEXT":
            variables |= create_certificates(root) | {"SSL_client_auth": self.client_auth}
            client |= {
                "ssl.ca.location": variables["SSL_all_cas_pem"],
                "ssl.certificate.location": variables["SSL_pub_pem"],
                "ssl.key.location": variables["SSL_priv_pem"],
                "ssl.key.password": PASSWORD,
            }
            broker |= {
                "ssl.keystore.type": "PKCS12",
                "ssl.keystore.location": variables["SSL_pkcs"],
                "ssl.keystore.password": PASSWORD,
                "ssl.truststore.type": "PEM",
                "ssl.truststore.location": variables["SSL_all_cas_pem"],
                "ssl.client.auth": self.client_auth,
            }
        if protocol == "SASL_SSL":
            broker |= sasl_properties(protocol, "myuser", PASSWORD) | {"connections.max.reauth.ms": "10000"}
        brokers = []
        for index in range(3):
            listeners = [f"{name}://127.0.0.1:{PORTS[name] + index}" for name in sorted({"PLAINTEXT", protocol})]
            brokers.append(broker | {"listeners": ",".join(listeners), "broker.rack": f"RACK{index + 1}"})
        shared = AUTHORIZER | INITIAL_REBALANCE_DELAY
        shared |= {
            "auto.create.topics.enable": str(self.scenario == "default").lower(),
            "num.partitions": "4",
            "default.replication.factor": "3",
            "group.min.session.timeout.ms": "1000",
            # As before Kafka 4.3: the tests expect an assignment in the response to the first heartbeat.
            "group.consumer.assignment.interval.ms": "0",
            "group.share.min.record.lock.duration.ms": "1000",
        }
        with cluster(system, root, brokers, shared, [f"SCRAM-SHA-512=[name=myuser,password={PASSWORD}]"]):
            yield variables | {"RDKAFKA_TEST_CONF": str(write_properties(root / "test.conf", client))}


def is_own_skip(note: str) -> bool:
    """Whether a test skipped itself. The summary also lists the tests that the command line excluded."""
    reason = re.sub(r"\x1b\[\d+m", "", note).partition("|")[2].strip()
    return bool(reason) and not reason.startswith("Filtered")


def create_certificates(root: Path) -> Properties:
    """Creates a CA, and one certificate for brokers and clients, in every format that the tests load."""
    request = "req -x509 -newkey rsa:2048 -noenc -days 2"
    extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    for command in (
        f"{request} -subj /CN=ca -keyout ca_key -out all_cas_pem",
        f"{request} -subj /CN=localhost -keyout priv_pem -out pub_pem -CA all_cas_pem -CAkey ca_key {extensions}",
        "x509 -in all_cas_pem -outform DER -out ca_der",
        "x509 -in pub_pem -outform DER -out pub_der",
        "pkey -in priv_pem -outform DER -out priv_der",
        f"pkcs12 -export -in pub_pem -inkey priv_pem -certfile all_cas_pem -passout pass:{PASSWORD} -out pkcs",
    ):
        run("openssl", *command.split(), cwd=root)
    files = ("all_cas_pem", "ca_der", "pub_pem", "pub_der", "priv_pem", "priv_der", "pkcs")
    return {f"SSL_{name}": str(root / name) for name in files} | {"SSL_password": PASSWORD}


def suites(home: Path) -> list[Suite]:
    source = home / "librdkafka/tests"
    ssl = {"security.protocol": "SSL"}
    sasl = {"security.protocol": "SASL_SSL"}
    login = sasl | {"sasl.username": "myuser", "sasl.password": PASSWORD}
    token = sasl | {"enable.sasl.oauthbearer.unsecure.jwt": "true", "sasl.oauthbearer.config": "principal=admin"}
    return [
        Librdkafka("librdkafka", source),
        Librdkafka("librdkafka-noautocreate", source, scenario="noautocreate"),
        Librdkafka("librdkafka-kip848", source, r"subscribe\(|main_0153", group_protocol="consumer"),
        Librdkafka("librdkafka-ssl", source, "main_(0012|0097)", client=ssl),
        Librdkafka("librdkafka-ssl-requested", source, "main_0097", client_auth="requested", client=ssl),
        Librdkafka("librdkafka-plain", source, "main_(0012|0097|0135)", client=login | {"sasl.mechanism": "PLAIN"}),
        Librdkafka("librdkafka-scram", source, "main_(0135|0142)", client=login | {"sasl.mechanism": "SCRAM-SHA-512"}),
        Librdkafka("librdkafka-oauth", source, "main_0142", client=token | {"sasl.mechanism": "OAUTHBEARER"}),
    ]
