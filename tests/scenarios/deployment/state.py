"""Observes the hosts and the cluster, independently of what `janus deploy apply` prints."""

import re
import socket
import ssl
from contextlib import contextmanager

from deployment import BROKER, CONTROLLER, ZOOKEEPER, on_each, read_properties
from harness.waiting import TIMEOUT, eventually
from packages import checksum

TLS_PORTS = {BROKER: [9092, 9094, 9404], CONTROLLER: [9093, 9405]}
# Of these, the contents count. Of the programs, which are large, the inode and the time do.
CONFIGURATION = "/etc/janus /etc/zookeeper /etc/systemd/system /usr/lib/systemd/system/janus* /usr/local/lib/systemd"
PROGRAMS = "/usr/lib/janus /usr/local/lib/janus /usr/local/bin"


def invocations(machines, units=(BROKER, CONTROLLER, ZOOKEEPER)):
    """systemd's id of the current run of each unit that is not stopped, by host and unit."""
    found = {}
    for machine in machines:
        output = machine.run(f"systemctl show --property ActiveState,InvocationID {' '.join(units)}")
        for unit, values in zip(units, map(read_properties, output.split("\n\n")), strict=True):
            if values["ActiveState"] not in ("inactive", "failed"):
                found[machine.name, unit] = values["InvocationID"]
    return found


def differences(before, after):
    return {key for key in before.keys() | after.keys() if before.get(key) != after.get(key)}


def files(machines):
    script = (
        f"find {CONFIGURATION} -type f -exec sha256sum {{}} + -o -type l -printf '%l  %p\\n' || true\n"
        f"find {PROGRAMS} ! -type d -printf '%i,%T@  %p\\n' || true"
    )
    lines = [(it.name, *line.split("  ", 1)) for it in machines for line in it.run(script).splitlines()]
    return {(host, path): version for host, version, path in lines}


@contextmanager
def no_restart(machines, *units):
    """Of these units, or of any."""
    arguments = (machines, units) if units else (machines,)
    before = invocations(*arguments)
    yield
    changed = differences(before, invocations(*arguments))
    assert not changed, f"started or stopped: {sorted(changed)}"


@contextmanager
def no_change(machines):
    before = files(machines)
    with no_restart(machines):
        yield
    changed = differences(before, files(machines))
    assert not changed, f"changed files: {sorted(changed)}"


def certificates(text):
    pattern = "-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----"
    return [ssl.PEM_cert_to_DER_cert(it) for it in re.findall(pattern, text, re.DOTALL)]


def served_certificate(deployment, machine, port):
    """None unless the deployment's CA has signed it for this host."""
    context = ssl.create_default_context(cafile=deployment.directory / "ca.pem")
    context.load_cert_chain(deployment.directory / "admin.pem")
    try:
        with (
            socket.create_connection((machine.name, port), TIMEOUT) as plain,
            context.wrap_socket(plain, server_hostname=machine.name) as connection,
        ):
            return connection.getpeercert(binary_form=True)
    except ssl.SSLCertVerificationError:
        return None


def check_server(deployment, machine, unit):
    """It has the planned files and program, and serves the planned certificate."""
    for name in (f"{unit.removeprefix('janus-')}.properties", "server.pem", "ca.pem", "secret"):
        planned = deployment.file(machine, name)
        assert machine.read(f"/etc/janus/{name}") == planned.read_text(), f"{machine.name} does not have {planned}"
    assert machine.read("/etc/janus/ca.pem") == (deployment.directory / "ca.pem").read_text(), machine.name
    for name in ("server.pem", "secret"):
        assert machine.attempt(f"runuser -u nobody cat /etc/janus/{name}").returncode, f"anyone can read {name}"
    running = checksum(f"/proc/{machine.pid}/root/proc/{machine.show(unit, 'MainPID')}/exe")
    assert running == deployment.release.checksum(unit), f"{unit} on {machine.name} runs another program"
    planned = certificates(deployment.file(machine, "server.pem").read_text())[0]
    for port in TLS_PORTS[unit]:
        eventually(
            f"the planned certificate on {machine.name}:{port}",
            lambda port=port: served_certificate(deployment, machine, port) == planned,
        )


def check_host(deployment, machine):
    running = invocations([machine])
    roles = {BROKER: deployment.brokers, CONTROLLER: deployment.controllers, ZOOKEEPER: deployment.ensemble}
    for unit, hosts in roles.items():
        is_planned, where = machine in hosts, f"{unit} on {machine.name}"
        assert ((machine.name, unit) in running) == is_planned, f"{where} is {machine.show(unit, 'ActiveState')}"
        at_boot = machine.show(unit, "UnitFileState")
        assert (at_boot == "enabled") == is_planned, f"{where} is {at_boot}"
        if is_planned:
            assert machine.show(unit, "NeedDaemonReload") == "no", f"systemd has not loaded the unit {where}"
            if unit == ZOOKEEPER:
                assert machine.read("/etc/zookeeper/zoo.cfg") == deployment.file(machine, "zoo.cfg").read_text(), where
            else:
                check_server(deployment, machine, unit)


def check_cluster(deployment):
    status, mode = deployment.status(), deployment.janus("mode status")
    assert (status["health"], mode["mode"], mode["switch"]) == ("healthy", deployment.mode, None), (status, mode)
    brokers = {it["id"]: it["state"] for it in status["brokers"]}
    assert brokers == {deployment.id(it): "running" for it in deployment.brokers}, brokers
    controllers = {it["id"] for it in status["controllers"]}
    assert controllers == {100 + deployment.id(it) for it in deployment.controllers}, controllers
    assert deployment.mode != "raft" or all(it["voter"] for it in status["controllers"]), status["controllers"]
    for broker in brokers:
        for key, value in deployment.settings.items():
            (found,) = deployment.janus(f"config get broker {broker} {key}")
            assert found["value"] == str(value), f"broker {broker} runs with {found}"


def check_planned(deployment):
    """The hosts and the cluster are as the test has asked."""
    on_each(deployment.machines, lambda it: check_host(deployment, it))
    check_cluster(deployment)


def check_nothing_to_do(deployment):
    with no_change(deployment.machines):
        done = deployment.apply()
    assert "nothing to do" in done.stdout + done.stderr, done.stdout + done.stderr
