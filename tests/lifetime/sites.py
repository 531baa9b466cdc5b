"""A secured local cluster, the `janus` commands that address it, and the settings of its clients."""

import json
import re
import shutil
import subprocess
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from harness import waiting
from harness.local import LocalCluster
from harness.programs import write_properties
from harness.protocol import Connection
from harness.waiting import within

# In seconds. Only a failing step waits this long.
TIMEOUT = waiting.TIMEOUT // 3
PASSWORD = "lifetime-password"
CONTROLLERS = (101, 102, 103)

# These make a cluster small, and let it do in seconds what it otherwise does in minutes.
SETTINGS = {
    "auto.create.topics.enable": "false",
    "broker.session.timeout.ms": "6000",
    "controller.quorum.election.timeout.ms": "1000",
    "group.consumer.assignment.interval.ms": "0",
    "group.consumer.heartbeat.interval.ms": "500",
    "group.consumer.min.heartbeat.interval.ms": "500",
    "group.initial.rebalance.delay.ms": "0",
    "group.share.assignment.interval.ms": "0",
    "group.share.heartbeat.interval.ms": "300",
    "group.share.min.heartbeat.interval.ms": "300",
    "group.streams.assignment.interval.ms": "0",
    "group.streams.heartbeat.interval.ms": "500",
    "group.streams.initial.rebalance.delay.ms": "0",
    "group.streams.min.heartbeat.interval.ms": "500",
    "leader.imbalance.check.interval.seconds": "5",
    "log.cleaner.backoff.ms": "1000",
    "log.retention.check.interval.ms": "1000",
    "offsets.topic.num.partitions": "2",
    "share.coordinator.state.topic.num.partitions": "2",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
    "transaction.state.log.num.partitions": "2",
    "zookeeper.session.timeout.ms": "6000",
}
# Those of a site that has a bucket.
TIER_SETTINGS = {
    "janus.remote.object.bytes": "65536",
    "janus.remote.upload.interval.ms": "1000",
    "log.local.retention.ms": "1000",
    "remote.log.manager.task.interval.ms": "500",
}
# What the operator has added to the brokers' files. A new broker's file may lack it.
EDITS = {
    "compression.type": "lz4",
    "log.retention.hours": "-1",
    "log.segment.bytes": "1048576",
    "offsets.retention.minutes": "43200",
}


@dataclass(frozen=True)
class Outcome:
    words: str
    status: int
    stdout: str
    stderr: str

    def __bool__(self) -> bool:
        return self.status == 0

    def __str__(self) -> str:
        words, message = re.sub(r"/\S*/lifetime-\w+/", "", self.words), " ".join(self.stderr.split())[-600:]
        return f"`janus {words}` exited with {self.status}: {message}"

    def json(self):
        return json.loads(self.stdout or "null")


class Site(LocalCluster):
    def __init__(self, data: Path, port: int, has_bucket: bool = False) -> None:
        super().__init__(data, "--output=json", timeout=6 * TIMEOUT)
        self.name, self.port = data.name, port
        self.has_bucket, self.bucket = has_bucket, data.parent / f"{data.name}-bucket"
        # False before the first start, and after the loss of the site.
        self.is_up = False
        # The status that the rules last saw, by which the next operation is chosen.
        self.last_status: dict = {}
        # The id of the backup from which the whole site was last restored.
        self.restored_from = ""
        # The brokers' JAAS entry, if clients can also log in with Kerberos.
        self.kerberos_entry = ""

    def spawn(self, words: str, user: str = "admin", **streams) -> subprocess.Popen:
        login = [] if user == "admin" else ["--command-config", self.java_properties(user)]
        timeout = [] if "--timeout" in words else ["--timeout", str(TIMEOUT)]
        return subprocess.Popen([*self.command, *login, *words.split(), *timeout], text=True, **streams)

    def run(self, words: str, user: str = "admin", stdin: str = "", kill_after: float | None = None) -> Outcome:
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        with self.spawn(words, user, **pipes) as process:
            try:
                output = process.communicate(stdin, timeout=kill_after or self.timeout)
            except subprocess.TimeoutExpired:
                process.kill()
                output = process.communicate()
        return Outcome(words, process.returncode, *output)

    def create(self, mode: str, options: str = "") -> None:
        options += f" --secure --mode {mode} --port {self.port}" + (" --zookeepers 1" if mode == "zookeeper" else "")
        settings = SETTINGS | EDITS
        if self.has_bucket:
            self.bucket.mkdir(exist_ok=True)
            settings |= TIER_SETTINGS | {"janus.remote.url": f"file://{self.bucket}"}
        if self.kerberos_entry:
            settings["listener.name.client.sasl.enabled.mechanisms"] = "SCRAM-SHA-512,GSSAPI"
            settings["listener.name.client.gssapi.sasl.jaas.config"] = self.kerberos_entry
        self.start(options, *(f"--set={key}={value}" for key, value in settings.items()))
        self.is_up = True
        self.status()

    def status(self) -> dict:
        """Has no verdict if the command reports none."""
        self.last_status = self.run("status --response-timeout-ms 4000").json() or {}
        self.bootstrap = self.last_status.get("bootstrap") or self.bootstrap
        return self.last_status

    def problems(self, seconds: float = TIMEOUT) -> list[str]:
        """Waits for the verdict `healthy`. Returns the problems if it is not reached."""
        if within(seconds, lambda: self.status().get("health") == "healthy", interval=0.7):
            return []
        return self.last_status.get("problems") or ["there is no verdict"]

    def brokers(self) -> list[int]:
        return sorted(int(it.name.removeprefix("broker-")) for it in self.data.glob("broker-*"))

    def servers(self) -> list[str]:
        return sorted(it.name for it in self.data.iterdir() if re.fullmatch(r"(broker|controller)-\d+", it.name))

    def ensemble(self) -> list[str]:
        return sorted(it.name for it in self.data.glob("zookeeper-*"))

    def machines(self) -> dict[int, list[str]]:
        """Machine N has broker N and controller 100 + N."""
        machines: dict[int, list[str]] = {}
        for server in self.servers():
            machines.setdefault(int(server.split("-")[1]) % 100, []).append(server)
        return machines

    def config(self, server: str) -> Path:
        return self.data / server / "server.properties"

    def cluster_id(self) -> str:
        return json.loads((self.data / "cluster.json").read_text())["cluster_id"]

    def endpoint(self, controller: int) -> str:
        return re.search(r"^listeners=\w+://(\S+)", self.config(f"controller-{controller}").read_text(), re.M)[1]

    def wipe(self, server: str) -> None:
        """Loses the disk of a server that is down."""
        with suppress(FileNotFoundError):
            shutil.rmtree(self.data / server / ("data/version-2" if server.startswith("zookeeper") else "data"))

    def java_properties(self, user: str, as_source: bool = False) -> Path:
        lines = (self.data / "client.properties").read_text().splitlines()
        properties = dict(line.split("=", 1) for line in lines)
        if user != "admin":
            module = "org.apache.kafka.common.security.scram.ScramLoginModule"
            properties["sasl.jaas.config"] = f'{module} required username="{user}" password="{PASSWORD}";'
        if as_source:
            properties["bootstrap.servers"] = self.bootstrap
        return write_properties(self.data / f"{user}{'-source' * as_source}.properties", properties)

    def client_config(self, user: str, password: str = PASSWORD) -> dict[str, object]:
        lines = (self.data / "librdkafka.properties").read_text().splitlines()
        config = dict(line.split("=", 1) for line in lines) | {"bootstrap.servers": self.bootstrap, "log_level": 0}
        config |= {"reconnect.backoff.max.ms": 500, "topic.metadata.refresh.interval.ms": 2000}
        # The defaults would wait a minute for a broker that hangs.
        config |= {"socket.timeout.ms": 10_000, "socket.connection.setup.timeout.ms": 5000}
        return config if user == "admin" else config | {"sasl.username": user, "sasl.password": password}

    def connect(self, address: str) -> Connection:
        return Connection(address, ca_file=str(self.data / "security/ca.pem"))


def target(server: str) -> str:
    """The words with which `janus kill` and its like name a server."""
    return server.replace("-", " ")
