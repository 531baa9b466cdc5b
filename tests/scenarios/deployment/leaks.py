"""No secret appears in the output of `janus deploy apply`, in a process's arguments or in a journal."""

import os
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

import changes
import state
from deployment import Deployment, step
from harness.waiting import eventually

# A password that a server accepts without using it in this cluster.
PASSWORD_KEY = "zookeeper.ssl.keystore.password"
# Unlike a look at /proc, this misses no short-lived process.
STRACE = ["strace", "--follow-forks", "--quiet=all", "--trace=execve,execveat", "--string-limit=131072"]


def sshd(machine):
    return int((machine.cgroup / "system.slice/ssh.service/cgroup.procs").read_text().split()[0])


@contextmanager
def tracing_logins(machine, file):
    eventually("the end of all logins", lambda: machine.run("pgrep --count sshd").strip() == "1")
    pid = sshd(machine)
    with subprocess.Popen([*STRACE, f"--output={file}", f"--attach={pid}"]) as tracer:
        try:
            eventually("strace", lambda: f"TracerPid:\t{tracer.pid}\n" in Path(f"/proc/{pid}/status").read_text())
            yield
        finally:
            tracer.terminate()


def secrets_of(deployment):
    found = {it: (deployment.directory / it).read_text().strip() for it in ("secret", "admin.password")}
    found["zookeeper.password"] = (deployment.directory / "zookeeper.password").read_text().strip()
    for file in [deployment.directory / "ca-key.pem", *deployment.directory.glob("hosts/*/server.pem")]:
        # The first line of a key is mostly the same for all.
        found[str(file)] = file.read_text().split("PRIVATE KEY-----\n")[1].splitlines()[1]
    return found


def secrets(root, machines):
    deployment = Deployment(root, machines)
    deployment.install("deb")
    passwords = {f"the {it} password": os.urandom(12).hex() for it in ("first", "second", "edited")}
    first, second, edited = passwords.values()
    traces = [root / f"{name}.trace" for name in ("operator", *(it.name for it in machines))]
    traced = {"prefix": [*STRACE, "--seccomp-bpf", "--output-append-mode", f"--output={traces[0]}"]}

    with ExitStack() as stack:
        for machine, file in zip(machines, traces[1:], strict=True):
            stack.enter_context(tracing_logins(machine, file))
        deployment.set(PASSWORD_KEY, first)
        with step("first start"):
            deployment.apply(**traced)
            state.check_planned(deployment)
        with step("new password"):
            deployment.set(PASSWORD_KEY, second)
            assert PASSWORD_KEY in deployment.apply("--dry-run", **traced).stdout
            deployment.apply("--output", "json", **traced)
            state.check_planned(deployment)
        with step("password edited on a host"):
            path = "/etc/janus/broker.properties"
            machines[0].write(path, machines[0].read(path).replace(second, edited))
            deployment.rejects(machines[0].name, **traced)
            deployment.apply("--overwrite", **traced)
        with step("switch_to_zookeeper"), changes.switch_to_zookeeper(deployment):
            deployment.apply(**traced)

    places = {str(it): it.read_text() for it in [deployment.log(), *traces]}
    assert '"ssh"' in places[str(traces[0])] and all('"sudo"' in places[str(it)] for it in traces[1:]), "empty trace"
    for machine in machines:
        places[f"the journal of {machine.name}"] = machine.journal()
        places[f"the arguments of a service on {machine.name}"] = machine.run("ps -eww -o args")
    known = secrets_of(deployment) | passwords
    leaks = [f"{name} is in {place}" for name, value in known.items() for place in places if value in places[place]]
    assert not leaks, leaks
