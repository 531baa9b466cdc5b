"""The source, the target and the copier of `make run NAME=mirror`."""

import json
import re
import shlex
import signal
import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any
from urllib.request import ProxyHandler, build_opener

from confluent_kafka.admin import AdminClient

from harness.local import LocalCluster
from harness.programs import Properties, attempt, binary, run, write_properties
from harness.waiting import wait_until
from servers import broker_count, cluster, daemon, is_running, java_with, send_signal

NAME = "migration"
TOPICS = r"shop\..*"
SHARE_GROUP = "workers"
# The copier has permissions on these groups, and none on those of another team.
OWN_GROUPS = ("java", "librdkafka", "franz-go", SHARE_GROUP)
FOREIGN_GROUPS = ("workshop-orders", "workshop-repairs")
WITHOUT_FOREIGN_GROUPS = "--exclude-groups workshop-.*"
UNIT = Path(__file__).resolve().parents[2] / "deploy/systemd/janus-mirror@.service"
METRICS = "127.0.0.1:9406"
NODES = (1, 2)
# A source broker's port is one of these plus its id. The copier dials the second, and the relay passes on to the third.
CLIENT_PORTS, COPIER_PORTS, RELAYED_PORTS = 7000, 7100, 7200
MECHANISM = "SCRAM-SHA-512"
SOURCE_PASSWORD, TARGET_PASSWORD = "known-to-the-source", "known-to-the-target"


def trust(authority: Path) -> Properties:
    return {"security.protocol": "SASL_SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": str(authority)}


def login(user: str, password: str) -> Properties:
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    jaas = f'{module} required username="{user}" password="{password}";'
    return {"sasl.mechanism": MECHANISM, "sasl.jaas.config": jaas}


class Side:
    """A cluster, as its super user sees it. `client` is for librdkafka, and `java` for Java and `janus`."""

    def __init__(self, data: Path, client: Properties, java: Properties) -> None:
        self.data, self.java, self.bootstrap = data, java, java["bootstrap.servers"]
        self.client: dict[str, Any] = client | {"log_level": 0}
        self.admin = AdminClient(self.client)
        self.file = write_properties(data / "administrator.properties", java)

    def attempt(self, words: str, *more: str | Path, login: Path | None = None) -> CompletedProcess[str]:
        connection = ("--bootstrap", self.bootstrap, "--command-config", login or self.file)
        return attempt(binary("janus"), *connection, *words.split(), *more, timeout=240)

    def janus(self, words: str, *more: str | Path, login: Path | None = None) -> str:
        done = self.attempt(words, *more, login=login)
        assert done.returncode == 0, f"janus {words} failed:\n{done.stdout}{done.stderr}"
        return done.stdout

    def partitions(self) -> dict[str, int]:
        topics = self.admin.list_topics(timeout=60).topics
        return {name: len(it.partitions) for name, it in topics.items() if not name.startswith("__")}


class Target(Side):
    """`janus up --secure`. The user `copier` gets only the permissions that the manual names."""

    def __init__(self, data: Path, bootstrap: str) -> None:
        self.authority = data / "security/ca.pem"
        self.password = (data / "security/admin.password").read_text().strip()
        address = {"bootstrap.servers": bootstrap}
        client = dict(re.findall(r"^([a-z.]+)=(.*)$", (data / "librdkafka.properties").read_text(), re.MULTILINE))
        super().__init__(data, client | address, address | trust(self.authority) | login("admin", self.password))
        (data / "copier.password").write_text(TARGET_PASSWORD)
        self.janus("users create copier --password-file", data / "copier.password")
        copier = trust(self.authority) | login("copier", TARGET_PASSWORD)
        self.copier_login = write_properties(data / "copier.properties", copier)

    def status(self) -> dict[str, dict[str, Any]]:
        """The mirror's topics by name, which is empty until the copier has created one."""
        mirrors = json.loads(self.janus("mirror status -o json"))["mirrors"]
        return {it["topic"]: it for mirror in mirrors for it in mirror["topics"]}

    def groups(self) -> dict[str, Any]:
        """What the status says about the mirror's groups, which is empty until the copier has reported it."""
        [mirror] = json.loads(self.janus(f"mirror status {NAME} -o json"))["mirrors"]
        return mirror["groups"] or {}


class Source(Side):
    """Apache Kafka. The test's own clients use a plaintext listener, and the copier has another."""

    def __init__(self, root: Path, security: Properties, received: list[bytearray]) -> None:
        address = {"bootstrap.servers": f"localhost:{CLIENT_PORTS + 1}"}
        super().__init__(root, address, address)
        self.is_secured, self.received = bool(security), received
        self.for_copier = {"bootstrap.servers": f"localhost:{COPIER_PORTS + 1}"} | security
        self.copier_file = write_properties(root / f"{NAME}.properties", self.for_copier)

    def limit_copier(self, bytes_per_second: int) -> None:
        self.janus(f"quotas set --user mirror consumer_byte_rate={bytes_per_second}")

    @contextmanager
    def stopped(self) -> Iterator[None]:
        # The first broker is also the controller, which the other needs for its controlled shutdown.
        brokers = [self.data / f"kafka-{node}" for node in reversed(NODES)]
        for broker in brokers:
            send_signal(broker, signal.SIGTERM)
            wait_until(f"{broker.name} to exit", lambda it=broker: not is_running(it))
        yield
        for broker in brokers:
            run("sh", "start", cwd=broker)
        wait_until("the source", lambda: all(broker_count(CLIENT_PORTS + it) == len(NODES) for it in NODES))


@contextmanager
def relay(port: int, to_port: int, received: list[bytearray]) -> Iterator[None]:
    """Passes connections on, and keeps what the client has sent on each."""

    def forward(sender: socket.socket, receiver: socket.socket, kept: bytearray) -> None:
        with suppress(OSError):
            while data := sender.recv(1 << 16):
                kept += data
                receiver.sendall(data)
        with suppress(OSError):
            receiver.shutdown(socket.SHUT_RDWR)

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError), socket.create_connection(("127.0.0.1", to_port)) as broker:
                threading.Thread(target=forward, args=(broker, self.request, bytearray()), daemon=True).start()
                received.append(kept := bytearray())
                forward(self.request, broker, kept)

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True
        request_queue_size = 128

    with Server(("127.0.0.1", port), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


@contextmanager
def start_target(root: Path, mode: str) -> Iterator[Target]:
    local = LocalCluster(root / "janus", "--timeout=240")
    # Long sessions keep a busy machine from causing failovers.
    settings = ("group.initial.rebalance.delay.ms=0", "broker.session.timeout.ms=18000", "log.cleaner.backoff.ms=500")
    servers = "--zookeepers=1" if mode == "zookeeper" else ""
    with local.running(f"--secure --mode {mode} --controllers=1 {servers} --set " + " --set ".join(settings)):
        yield Target(local.data, local.bootstrap)


def source_listeners(protocol: str, copier_ports: int) -> list[Properties]:
    def addresses(node: int, ports: int) -> str:
        return f"PLAINTEXT://localhost:{CLIENT_PORTS + node},{protocol}://localhost:{ports + node}"

    return [
        {"listeners": addresses(it, copier_ports), "advertised.listeners": addresses(it, COPIER_PORTS)} for it in NODES
    ]


# The retention is a default of the brokers, which the mirror must get as a setting of each topic.
SOURCE_SETTINGS = {
    "default.replication.factor": str(len(NODES)),
    "auto.create.topics.enable": "false",
    "log.retention.ms": str(90 * 86_400_000),
    "log.cleaner.backoff.ms": "500",
    "log.cleaner.dedupe.buffer.size": str(4 << 20),
}


@contextmanager
def start_plain_source(root: Path, home: Path) -> Iterator[Source]:
    """Relays record every byte that the copier sends."""
    received: list[bytearray] = []
    names = ("INTERNAL", "CONTROLLER", "PLAINTEXT", "RELAYED")
    protocols = {"listener.security.protocol.map": ",".join(f"{it}:PLAINTEXT" for it in names)}
    listeners = source_listeners("RELAYED", RELAYED_PORTS)
    with (
        cluster("kafka", root, listeners, SOURCE_SETTINGS | protocols, kafka_java=java_with(home)),
        relay(COPIER_PORTS + 1, RELAYED_PORTS + 1, received),
        relay(COPIER_PORTS + 2, RELAYED_PORTS + 2, received),
    ):
        yield Source(root, {}, received)


@contextmanager
def start_secured_source(root: Path, home: Path, target: Target) -> Iterator[Source]:
    """The target's logins are valid here too, and may do everything, so a copier that used them would get in."""
    keys = root / "security"
    run(binary("janus"), "security", "init", "--out", keys)
    settings = SOURCE_SETTINGS | {
        "sasl.enabled.mechanisms": MECHANISM,
        f"listener.name.sasl_ssl.{MECHANISM.lower()}.sasl.jaas.config": login("", "")["sasl.jaas.config"],
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": str(keys / "hosts/localhost/server.pem"),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS;User:admin;User:copier",
    }
    passwords = {"mirror": SOURCE_PASSWORD, "admin": target.password, "copier": TARGET_PASSWORD}
    users = [f"{MECHANISM}=[name={user},password={password}]" for user, password in passwords.items()]
    with cluster("kafka", root, source_listeners("SASL_SSL", COPIER_PORTS), settings, users, java_with(home)):
        yield Source(root, trust(keys / "ca.pem") | login("mirror", SOURCE_PASSWORD), [])


@dataclass
class Copier:
    """Runs the command line of the systemd unit, with the variables that its environment file would set."""

    source: Source
    target: Target
    directory: Path

    @contextmanager
    def running(self) -> Iterator[None]:
        unit = UNIT.read_text().replace("/usr/local/bin/janus", str(binary("janus")))
        unit = unit.replace("/etc/janus/mirrors", str(self.source.copier_file.parent))
        file = self.directory.with_name(UNIT.name.replace("@", f"@{NAME}"))
        file.write_text(unit)
        verified = attempt("systemd-analyze", "verify", file)
        # It only warns about an unknown key.
        assert verified.returncode == 0 and file.name not in verified.stderr, verified.stderr
        variables = dict(re.findall(r"^Environment=(\w+)=(.*)$", unit, re.MULTILINE)) | {
            "JANUS_BOOTSTRAP": self.target.bootstrap,
            "JANUS_COMMAND_CONFIG": str(self.target.copier_login),
            "MIRROR_TOPICS": TOPICS,
            "MIRROR_OPTIONS": f"--metrics {METRICS}",
        }
        [line] = re.findall(r"^ExecStart=(.*)$", unit.replace("%i", NAME), re.MULTILINE)
        command = []
        for word in shlex.split(line):
            is_split = re.fullmatch(r"\$\w+", word)
            command += (
                variables[word[1:]].split() if is_split else [re.sub(r"\${(\w+)}", lambda it: variables[it[1]], word)]
            )
        with daemon(self.directory, "env", *(f"{key}={value}" for key, value in variables.items()), *command):
            yield

    def restart(self) -> None:
        """Stops the copier as systemd would."""
        send_signal(self.directory, signal.SIGTERM)
        wait_until("the copier to exit", lambda: not is_running(self.directory))
        run("sh", "start", cwd=self.directory)

    def metrics(self) -> dict[str, float]:
        """The values by series, which is empty until the copier listens."""
        with suppress(OSError), build_opener(ProxyHandler({})).open(f"http://{METRICS}/metrics", timeout=60) as page:
            samples = (it.rpartition(" ") for it in page.read().decode().splitlines() if not it.startswith("#"))
            return {series: float(value) for series, _, value in samples}
        return {}
