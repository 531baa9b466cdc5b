"""A cluster of real processes in the working directory, configured key by key as an operator would."""

import hashlib
import os
import socket
import ssl
import subprocess
import urllib.request
from collections.abc import Callable
from pathlib import Path

from harness.programs import binary, write_properties
from harness.waiting import TIMEOUT, within
from pki import PASSWORD, authority, issue, replace, run

CLUSTER_ID = "5L6g3nShT-eMCtK--X86sw"
CACHE = Path.home() / ".cache/janus"
JAVA = "java -Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
ZOOKEEPER_JARS = f"{os.environ.get('KAFKA_ZOOKEEPER_HOME', CACHE / 'kafka-3.9.1')}/libs/*"
DIGEST = "org.apache.zookeeper.server.auth.DigestLoginModule required"
PROTOCOLS = "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,EXTRA:SASL_SSL"
STORES = {
    "ssl.keystore.location": "keystore",
    "ssl.keystore.password": PASSWORD,
    "ssl.truststore.location": "truststore",
}
ZOOKEEPER_LOGIN = {"janus.zookeeper.sasl.jaas.config": f'{DIGEST} username="janus" password="{PASSWORD}";'}
ZOOKEEPER_TLS = {"zookeeper.ssl.client.enable": "true"} | {f"zookeeper.{key}": it for key, it in STORES.items()}
AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:alice",
}
# Below the range that the kernel assigns.
PORTS = iter(range(30100 + os.getpid() % 16 * 50, 31000))


def free_port() -> int:
    while True:
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port := next(PORTS)))
            except OSError:
                continue
            return port


def eventually(what: str, holds: Callable[[], object]) -> None:
    """An OSError counts as not yet, because a server may be starting."""
    last: object = None

    def probe() -> object:
        nonlocal last
        try:
            return (last := holds())
        except OSError as error:
            last = error
            return False

    assert within(TIMEOUT, probe, interval=0.1), f"timed out waiting for {what}: {last}"


class Server:
    """A broker or controller. An empty setting is left out of its file."""

    def __init__(self, role: str, node: int) -> None:
        self.role, self.node, self.name = role, node, f"{role}-{node}"
        self.ports: dict[str, int] = {}
        self.process: subprocess.Popen[bytes] | None = None
        self.settings = {
            "node.id": str(node),
            "log.dirs": str(Path(self.name).absolute()),
            "listeners": self.listeners("PLAINTEXT" if role == "broker" else "CONTROLLER"),
            "listener.security.protocol.map": f"{PROTOCOLS},CONTROLLER:PLAINTEXT",
            "janus.metrics.listener": self.address("METRICS"),
            "janus.security.reload.interval.ms": "200",
            "broker.session.timeout.ms": "20000",
        }

    def address(self, listener: str) -> str:
        if listener not in self.ports:
            self.ports[listener] = free_port()
        return f"127.0.0.1:{self.ports[listener]}"

    def listeners(self, *names: str) -> str:
        return ",".join(f"{name}://{self.address(name)}" for name in names)

    def write_config(self) -> Path:
        return write_properties(f"{self.name}.properties", self.settings, omit_empty=True)

    def start(self) -> None:
        with Path(f"{self.name}.log").open("a") as log:
            self.process = subprocess.Popen([binary(f"janus-{self.role}"), self.write_config()], stderr=log)

    def wait(self) -> None:
        eventually(f"{self.name} to be ready", lambda: self.get("readyz"))

    def stop(self) -> None:
        assert self.process
        self.process.terminate()
        assert self.process.wait(TIMEOUT) == 0

    def restart(self, changes: dict[str, str]) -> None:
        self.stop()
        self.settings |= changes
        self.start()
        self.wait()

    def get(self, page: str, with_token: bool = True) -> str:
        assert self.process and self.process.poll() is None, f"{self.name} has exited"
        scheme = "https" if "janus.metrics.ssl.enable" in self.settings else "http"
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile="truststore"))
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)
        token = hashlib.sha256(b"janus-metrics:" + Path("secret").read_bytes()).hexdigest()
        opener.addheaders = [("Authorization", f"Bearer {token}")] * with_token
        with opener.open(f"{scheme}://{self.address('METRICS')}/{page}", timeout=TIMEOUT) as response:
            return str(response.read().decode())

    def metrics(self, *parts: str) -> list[float]:
        lines = (line for line in self.get("metrics").splitlines() if not line.startswith("#"))
        return [float(line.split()[-1]) for line in lines if all(part in line for part in parts)]

    def log(self) -> str:
        return Path(f"{self.name}.log").read_text()


class ManualCluster:
    """Each server is configured and started separately. Without further settings it has no security at all."""

    def __init__(self, mode: str) -> None:
        self.mode = mode
        self.controllers: list[Server] = []
        self.brokers: list[Server] = []
        self.zookeeper: subprocess.Popen[bytes] | None = None
        self.zookeeper_port, self.zookeeper_tls_port = free_port(), free_port()
        authority("ca")
        issue("server", "/CN=server")
        issue("alice", "/O=Example, Inc./CN=Alice")
        replace("keystore", "server.p12")
        replace("truststore", "ca.crt")
        Path("secret").write_text(f"{PASSWORD}-of-the-cluster")

    @property
    def servers(self) -> list[Server]:
        return self.controllers + self.brokers

    def plan(self, controllers: int, brokers: int) -> None:
        self.controllers = [Server("controller", 101 + index) for index in range(controllers)]
        self.brokers = [Server("broker", 1 + index) for index in range(brokers)]
        voters = ",".join(f"{it.node}@{it.address('CONTROLLER')}" for it in self.controllers)
        for server in self.servers:
            if self.mode == "zookeeper" and server.role == "controller":
                server.settings["zookeeper.connect"] = f"127.0.0.1:{self.zookeeper_port}/janus"
            else:
                server.settings["controller.quorum.voters"] = voters

    def start(self, *controller_format: str) -> None:
        if self.mode == "zookeeper":
            self.start_zookeeper()
        for server in self.servers:
            extra = controller_format if server.role == "controller" else ()
            run(f"{binary('janus')} format --cluster-id {CLUSTER_ID} --config {server.write_config()}", *extra)
            server.start()
        for server in self.servers:
            server.wait()

    def start_zookeeper(self) -> None:
        """Its client port takes both plaintext and TLS, and its secure port only TLS."""
        Path("zookeeper.jaas").write_text(f'Server {{ {DIGEST} user_janus="{PASSWORD}"; }};')
        config = {
            "dataDir": "./zookeeper",
            "admin.enableServer": "false",
            "forceSync": "no",
            "clientPort": str(self.zookeeper_port),
            "clientPortAddress": "127.0.0.1",
            "client.portUnification": "true",
            "secureClientPort": str(self.zookeeper_tls_port),
            "secureClientPortAddress": "127.0.0.1",
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
            "ssl.keyStore.location": "server.pem",
            "ssl.trustStore.location": "truststore",
            "ssl.trustStore.type": "PEM",
        }
        write_properties("zoo.cfg", config)
        java = f"{JAVA} -Djava.security.auth.login.config=zookeeper.jaas -cp {ZOOKEEPER_JARS}"
        command = f"{java} org.apache.zookeeper.server.ZooKeeperServerMain ./zoo.cfg"
        with Path("zookeeper.out").open("a") as log:
            self.zookeeper = subprocess.Popen(command.split(), stdout=log, stderr=log)

        def accepts() -> bool:
            output = Path("zookeeper.out").read_text()
            assert self.zookeeper.poll() is None, f"{output}\nZooKeeper, from {ZOOKEEPER_JARS}, has exited"
            with socket.create_connection(("127.0.0.1", self.zookeeper_tls_port)):
                return True

        eventually("ZooKeeper", accepts)

    def close(self) -> None:
        for process in filter(None, [*(server.process for server in self.servers), self.zookeeper]):
            process.kill()
            process.wait()
