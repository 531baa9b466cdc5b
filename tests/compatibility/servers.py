"""Runs Janus or Apache Kafka from the same properties, on the fixed ports that the suites expect."""

import os
import secrets
import shlex
import shutil
import signal
import socket
import struct
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from harness import logs
from harness.programs import Properties, binary, location, run, write_properties
from harness.waiting import wait_until

SYSTEMS = ("raft", "zookeeper", "kafka")
JAVA = ("java", "-Xmx1g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
CLUSTER_ID = "Y29tcGF0aWJpbGl0eS0wMQ"
CONTROLLER = "localhost:9300"


def require_private_network() -> None:
    """The suites delete topics on localhost:9092, so nothing but their own cluster may be reachable."""
    routes = Path("/proc/net/route").read_text().splitlines()[1:]
    if routes or is_listening(9092):
        sys.exit("this test needs its own network namespace; run it through make, as root")


def empty_directory(path: Path) -> Path:
    shutil.rmtree(path, ignore_errors=True)
    path.mkdir(parents=True)
    return path


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def broker_count(port: int) -> int:
    """The number of brokers in a Metadata response."""
    with suppress(OSError, struct.error), socket.create_connection(("127.0.0.1", port), timeout=5) as connection:
        connection.sendall(struct.pack(">ihhihi", 14, 3, 1, 0, -1, 0))
        return int(struct.unpack_from(">iii", connection.recv(4096))[2])
    return 0


@contextmanager
def daemon(directory: Path, *command: str | Path) -> Iterator[None]:
    """Runs a server through the files `start`, `pid` and `log`, which bin/docker also uses."""
    directory.mkdir(exist_ok=True)
    (directory / "start").write_text(f"{shlex.join(map(str, command))} </dev/null >>log 2>&1 &\necho $! >pid\n")
    run("sh", "start", cwd=directory)
    try:
        yield
    finally:
        with suppress(ProcessLookupError):
            send_signal(directory, signal.SIGKILL)
        wait_until(f"{directory.name} to exit", lambda: not is_running(directory))
        (directory / "pid").unlink()
    if Path(command[0]).name.startswith("janus"):
        assert not (found := logs.findings([directory / "log"])), found


@contextmanager
def zookeeper(root: Path) -> Iterator[None]:
    options = ("-Dzookeeper.admin.enableServer=false", "-cp", "/usr/share/java/zookeeper.jar")
    with daemon(root / "zookeeper", *JAVA, *options, "org.apache.zookeeper.server.ZooKeeperServerMain", "2181", "data"):
        wait_until("ZooKeeper", lambda: is_listening(2181))
        yield


def send_signal(directory: Path, number: signal.Signals) -> None:
    os.kill(int((directory / "pid").read_text()), number)


def is_running(directory: Path) -> bool:
    try:
        status = Path("/proc", (directory / "pid").read_text().strip(), "status").read_text()
        # The ports stay bound until the last thread has exited.
        return "zombie" not in status or "Threads:\t1\n" not in status
    except OSError:
        return False


def check_running(root: Path) -> None:
    for pid in root.glob("*/pid"):
        if not is_running(pid.parent):
            raise RuntimeError(f"{pid.parent} has exited:\n{(pid.parent / 'log').read_text()[-2000:]}")


def java_with(kafka_home: Path) -> tuple[str, ...]:
    return (*JAVA, "-cp", f"{kafka_home}/libs/*")


def broker_properties(system: str, node: int, overrides: Properties) -> Properties:
    """Adds a listener for replication. Kafka's first broker is also its controller, which saves a JVM."""
    internal = f",INTERNAL://localhost:{9200 + node}"
    properties = overrides | {
        "node.id": str(node),
        "listeners": overrides["listeners"] + internal,
        "advertised.listeners": overrides.get("advertised.listeners", overrides["listeners"]) + internal,
    }
    if system != "kafka":
        return properties | {"controller.quorum.bootstrap.servers": CONTROLLER}
    if node == 1:
        properties["listeners"] += f",CONTROLLER://{CONTROLLER}"
    return properties | {
        "process.roles": "broker,controller" if node == 1 else "broker",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": f"1@{CONTROLLER}",
        "controller.quorum.append.linger.ms": "0",
        "group.coordinator.append.linger.ms": "0",
    }


def common_properties(brokers: int) -> Properties:
    protocols = ",".join(f"{name}:{name}" for name in ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"))
    return {
        "listener.security.protocol.map": f"INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,{protocols}",
        "inter.broker.listener.name": "INTERNAL",
        "broker.session.timeout.ms": "18000",
        "group.initial.rebalance.delay.ms": "0",
        "offsets.topic.num.partitions": str(brokers),
        "offsets.topic.replication.factor": str(min(brokers, 3)),
        "transaction.state.log.num.partitions": str(brokers),
        "transaction.state.log.replication.factor": str(min(brokers, 3)),
        "transaction.state.log.min.isr": "1",
        "share.coordinator.state.topic.num.partitions": str(brokers),
        "share.coordinator.state.topic.replication.factor": str(min(brokers, 3)),
        "share.coordinator.state.topic.min.isr": "1",
    }


@contextmanager
def cluster(
    system: str,
    root: Path,
    brokers: Sequence[Properties],
    shared: Properties,
    scram_users: Sequence[str] = (),
    kafka_java: Sequence[str] = (),
) -> Iterator[None]:
    """A new cluster with one controller. `brokers` holds each broker's own properties, including `listeners`."""
    shared = common_properties(len(brokers)) | shared
    if system != "kafka":
        secret = root / "secret"
        secret.touch(mode=0o600)
        secret.write_text(secrets.token_hex())
        shared |= {"janus.cluster.secret.file": str(secret), "janus.sasl.oauthbearer.allow.unsigned": "true"}
    users = [f"--add-scram={user}" for user in scram_users]

    def start(name: str, program: str, properties: Properties) -> None:
        directory = empty_directory(root / name)
        file = write_properties(
            directory / "server.properties", shared | properties | {"log.dirs": f"{directory}/data"}
        )
        formatting = ["format", f"--config={file}", f"--cluster-id={CLUSTER_ID}"]
        if "CONTROLLER://" in properties["listeners"]:
            formatting += users
        if system == "kafka":
            java = kafka_java or java_with(location("KAFKA_BENCH_HOME"))
            run(*java, "kafka.tools.StorageTool", *formatting)
            stack.enter_context(daemon(directory, *java, "kafka.Kafka", file))
        else:
            run(binary("janus"), *formatting)
            stack.enter_context(daemon(directory, binary(program), file))

    def is_ready() -> bool:
        check_running(root)
        ports = [int(broker["listeners"].split(",")[0].rpartition(":")[2]) for broker in brokers]
        return all(broker_count(port) == len(brokers) for port in ports)

    with ExitStack() as stack:
        controller = {"node.id": "101", "listeners": f"CONTROLLER://{CONTROLLER}"}
        if system == "zookeeper":
            stack.enter_context(zookeeper(root))
            controller["zookeeper.connect"] = "localhost:2181"
            controller["janus.zookeeper.allow.unprotected.credentials"] = "true"
        else:
            controller["controller.quorum.voters"] = f"101@{CONTROLLER}"
        if system != "kafka":
            start("controller", "janus-controller", controller)
        for node, overrides in enumerate(brokers, start=1):
            start(f"kafka-{node}", "janus-broker", broker_properties(system, node, overrides))
        wait_until("the brokers", is_ready)
        yield
        check_running(root)
