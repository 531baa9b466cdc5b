"""Mistakes that `janus deploy apply` must stop at, or take back."""

import shutil
import signal

import changes
import state
from deployment import APPLY_TIMEOUT, BROKER, CONTROLLER, set_property, step
from harness.programs import binary, run
from harness.waiting import eventually
from state import no_change, no_restart

METRICS_PORT = 9414
PORT_IS_TAKEN = "Address already in use"


def stops(deployment, title, *reasons):
    with step(title), no_change(deployment.machines):
        deployment.rejects(*reasons)


def key_store(root, machines):
    """Only the last host's is bad, so every host must be checked before any is changed."""
    deployment = changes.deploy(root, machines)
    last, path = machines[-1], "/etc/ssl/janus.pem"
    with deployment.load() as load:
        for machine in machines[:-1]:
            machine.run(f"cp -p /etc/janus/server.pem {path}")
        deployment.set("ssl.keystore.location", path)
        stops(deployment, "missing key store", last.name, path)
        last.run(f"cp -p /etc/janus/server.pem {path}; truncate --size 300 {path}")
        stops(deployment, "corrupt key store on a host", last.name, path)
        deployment.set("ssl.keystore.location", None)

        file = deployment.file(last, "server.pem")
        intact = file.read_text()
        file.write_text(intact[:300])
        stops(deployment, "corrupt key store in the deployment", last.name, "server.pem")
        file.write_text(intact)

        state.check_nothing_to_do(deployment)
        state.check_planned(deployment)
        load.continues()


def first_failure(machine):
    """When its broker first found the port taken, in seconds of the monotonic clock that all machines share."""
    lines = machine.run(f"journalctl --unit {BROKER} --output short-monotonic").splitlines()
    return next(float(it[1 : it.index("]")]) for it in lines if PORT_IS_TAKEN in it)


def rollback(root, machines):
    """All brokers get a new metrics port, which another process has on the second host."""
    deployment = changes.deploy(root, machines)
    victim, path = machines[1], "/etc/janus/broker.properties"
    victim.run(f"systemd-run --unit holder systemd-socket-activate --listen 0.0.0.0:{METRICS_PORT} --accept true")
    eventually("the other process", lambda: victim.run(f"ss -Hltn sport = {METRICS_PORT}"))
    previous = {it: it.read(path) for it in machines}
    for machine in machines:
        set_property(deployment.file(machine, "broker.properties"), "janus.metrics.listener", f"0.0.0.0:{METRICS_PORT}")

    with deployment.load() as load:
        before, files = state.invocations(machines), state.files([victim])
        with step("rollback"), no_restart(machines, CONTROLLER):
            deployment.rejects(victim.name, PORT_IS_TAKEN)
        assert victim.show(BROKER, "SubState") == "running", "the broker was not started again"
        assert victim.read(path) == previous[victim], "the broker's file was not restored"
        changed = {it for _, it in state.differences(files, state.files([victim]))}
        assert not changed & {f"/etc/janus/{it}" for it in ("controller.properties", "server.pem")}, changed
        state.check_cluster(deployment)
        restarted = state.differences(before, state.invocations(machines))
        for machine in set(machines) - {victim}:
            # Whether or not its turn had come, a host has the files that its broker runs.
            if (machine.name, BROKER) in restarted:
                assert machine.read(path) == deployment.file(machine, "broker.properties").read_text(), machine.name
                started = int(machine.show(BROKER, "ExecMainStartTimestampMonotonic")) / 1e6
                assert started < first_failure(victim), f"the roll went on to {machine.name}"
            else:
                assert machine.read(path) == previous[machine], f"{machine.name} has files that it does not run"
        load.continues()

        victim.run("systemctl stop holder")
        with step("the same change with a free port"):
            deployment.apply()
        for machine in machines:
            assert BROKER in machine.run(f"ss -Hltnp sport = {METRICS_PORT}"), machine.name
        state.check_nothing_to_do(deployment)
        state.check_cluster(deployment)


def hosts(root, machines):
    """A change waits for all hosts, while something is wrong with the last."""
    deployment = changes.deploy(root, machines)
    last, path = machines[-1], "/etc/janus/broker.properties"
    with deployment.load() as load, changes.setting(deployment):
        last.change_host_key()
        stops(deployment, "changed host key", last.name)
        last.restore_host_key()

        last.set_sudo(False)
        stops(deployment, "missing sudo", last.name, "sudo")
        last.set_sudo(True)

        last.set_connected(False)
        stops(deployment, "unreachable host", last.name)
        last.set_connected(True)
        deployment.status()
        load.continues()

        last.write(path, f"{last.read(path)}num.io.threads=3\n")
        stops(deployment, "edited file", last.name, "broker.properties")
        with step("--overwrite"):
            deployment.apply("--overwrite")


def other_cluster(root, machines):
    deployment = changes.deploy(root, machines)
    fourth, other = machines[3], root / "other-cluster"
    run(binary("janus"), "deploy", "init", "--hosts", fourth.name, "--out", other)
    deployment.release.install(fourth, "tarball")
    fourth.run(f"{fourth.copy(other / 'hosts' / fourth.name, '/root')}/start --no-start")
    checksums = "find /var/lib/janus -type f -exec sha256sum {} + | sort"
    data = fourth.run(checksums)

    changes.edit_setting(deployment)
    deployment.edit("deploy update --add", fourth.name)
    stops(deployment, "another cluster's host", fourth.name, "cluster")
    fourth.run("rm -r /etc/janus")
    stops(deployment, "another cluster's data alone", fourth.name, "cluster")
    assert fourth.run(checksums) == data, "the other cluster's data has changed"


def two_runs(root, machines):
    """The first run is paused in the middle of its roll."""
    deployment = changes.deploy(root, machines)
    copy = root / "copy"
    with deployment.load(), changes.setting(deployment):
        shutil.copytree(deployment.directory, copy, symlinks=True)
        before = state.invocations(machines)
        with deployment.applying() as first:
            eventually("a restart", lambda: first.poll() is not None or state.invocations(machines) != before, 0.05)
            first.send_signal(signal.SIGSTOP)
            assert first.poll() is None, f"the first run has ended; see {deployment.log()}"
            with step("second run from the same directory"):
                deployment.rejects("another")
            with step("second run from a copy"):
                deployment.rejects("another", directory=copy)
            first.send_signal(signal.SIGCONT)
            with step("rest of the first run"):
                assert first.wait(APPLY_TIMEOUT) == 0, f"the first run has failed; see {deployment.log()}"
