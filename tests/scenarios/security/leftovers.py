"""What a cluster leaves on disks, in a backup, and in an ensemble that it no longer needs."""

import os
import shutil
import signal
from pathlib import Path

from harness.programs import attempt, binary
from pki import PASSWORD, run
from servers import ManualCluster, eventually
from sessions import janus, log_in, start_authorized, succeed
from wire import anonymous_znodes


def open_to_others(root: Path) -> list[Path]:
    return [it for it in (root, *root.rglob("*")) if it.stat().st_mode & 0o007]


def private_directories(cluster: ManualCluster) -> None:
    os.umask(0o022)
    broker = start_authorized(cluster)
    assert not [it.name for it in cluster.servers if Path(it.name).stat().st_mode & 0o007]
    assert not open_to_others(next(Path(broker.name).glob("orders-*")))
    Path(broker.name).chmod(0o755)
    broker.restart({})
    assert Path(broker.name).stat().st_mode & 0o777 == 0o750, "a directory of an earlier release"


def aborted_switch(cluster: ManualCluster) -> None:
    """The switch waits for a broker that cannot reach the ensemble. The controller is killed once it has aborted."""
    broker, [controller] = start_authorized(cluster), cluster.controllers
    cluster.start_zookeeper()
    connect = f"127.0.0.1:{cluster.zookeeper_port}/janus"
    lost = {"janus.zookeeper.address.map": f"127.0.0.1:{cluster.zookeeper_port}={broker.address('UNUSED')}"}
    broker.restart(lost)
    controller.restart({"zookeeper.session.timeout.ms": "6000"})

    def has_credentials() -> bool:
        return b"stored_key" in b"".join(anonymous_znodes(cluster.zookeeper_port, "/").values())

    switch = f"--secret-file secret mode switch --to zookeeper --zookeeper {connect}"
    broker.wait()
    eventually("the copy", lambda: janus(broker, f"{switch} --timeout 2").returncode and has_credentials())
    succeed(broker, "--secret-file secret mode abort")
    assert controller.process
    controller.process.send_signal(signal.SIGKILL)
    controller.process.wait()
    controller.start()
    eventually("the removal", lambda: not has_credentials())
    broker.restart(dict.fromkeys(lost, ""))
    succeed(broker, switch)
    assert has_credentials() and log_in(broker, "bob").is_served()
    succeed(broker, "--secret-file secret mode switch --to raft")
    eventually("the removal after a switch", lambda: not has_credentials())
    assert log_in(broker, "bob").is_served()


def backup_without_modes(cluster: ManualCluster) -> None:
    """As on a share whose server decides the modes, chmod succeeds without an effect."""
    broker, [controller] = start_authorized(cluster), cluster.controllers
    for server in cluster.servers:
        paths = ("janus.cluster.secret.file", "ssl.keystore.location", "janus.jaas.file")
        server.settings |= {it: str(Path(server.settings[it]).absolute()) for it in paths if it in server.settings}
    succeed(broker, "produce orders", "kept\n")
    Path("backup/broker-1").mkdir(0o755, parents=True)
    run("cc -shared -x c -o modeless.so -", stdin=b"int chmod(const char *path, unsigned mode) { return 0; }")
    files = ("--broker", broker.write_config(), "--controller", controller.write_config())
    done = attempt("env", "LD_PRELOAD=./modeless.so", binary("janus"), "backup", "--to", "backup", *files)
    saved = b"".join(it.read_bytes() for it in Path("backup").rglob("*") if it.is_file())
    assert PASSWORD.encode() not in saved and Path("keystore").read_bytes() not in saved and b"bob" not in saved
    assert controller.write_config().read_bytes() in saved
    for outcome in (done, attempt(binary("janus"), "backup", "--verify", "backup")):
        needs = outcome.stderr.partition("A restore needs")[2]
        assert outcome.returncode == 0 and all(it in needs for it in ("keystore", "secret", "SCRAM")), outcome.stderr

    for server in reversed(cluster.servers):
        server.stop()
        shutil.rmtree(server.name)
    Path("secret").rename("away")
    Path("secret").write_text("another secret of the cluster")
    restore = (binary("janus"), "restore", "--from", "backup", *files)
    assert "need the cluster secret" in attempt(*restore).stderr and not Path(broker.name).exists()
    Path("away").rename("secret.previous")
    assert (done := attempt(*restore)).returncode == 0, done.stderr
    for server in cluster.servers:
        server.start()
    broker.wait()
    assert janus(broker, "consume orders --from-beginning --max 1").stdout == "kept\n"
