"""Confines a run to namespaces and a cgroup of its own, which end with it however it ends."""

import fcntl
import os
import shlex
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from harness.programs import run
from harness.waiting import within

# Set only inside the namespaces.
CGROUP = "MACHINES_CGROUP"
PREFIX = "janus-machines-"


def is_inside():
    return CGROUP in os.environ


def cgroup():
    return Path(os.environ[CGROUP])


def remove_cgroup(path):
    """Waits for its processes to end."""

    def is_removed():
        for directory, _, _ in os.walk(path, topdown=False):
            with suppress(OSError):
                os.rmdir(directory)
        return not path.exists()

    assert within(120, is_removed, 0.05), f"{path} still has processes"


def try_lock(directory):
    """A descriptor that holds the lock, or None if another process has it."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(descriptor)
        return None
    return descriptor


def create_cgroup():
    """The cgroup stays locked. One that is not has lost its run together with the janitor, and is removed."""
    mount = run("findmnt", "--noheadings", "--first-only", "--types", "cgroup2", "--output", "TARGET").strip()
    own = next(it[3:] for it in Path("/proc/self/cgroup").read_text().splitlines() if it.startswith("0::"))
    parent = Path(mount + own)
    descriptor = os.open(parent, os.O_RDONLY)
    fcntl.flock(descriptor, fcntl.LOCK_EX)
    for other in parent.glob(f"{PREFIX}*"):
        with suppress(FileNotFoundError):
            if (lock := try_lock(other)) is not None:
                remove_cgroup(other)
                os.close(lock)
    path = Path(tempfile.mkdtemp(prefix=PREFIX, dir=parent))
    try_lock(path)
    os.close(descriptor)
    return path


def start_janitor(clean_up):
    """Calls `clean_up` in another session once this process is dead. Returns a function that does it now."""
    reader, writer = os.pipe()
    if (pid := os.fork()) == 0:
        try:
            os.setsid()
            os.close(writer)
            os.read(reader, 1)
            clean_up()
        finally:
            os._exit(0)

    def finish():
        os.close(writer)
        os.waitpid(pid, 0)

    return finish


def write_script(path, text):
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


def write_entrance(out, pid):
    """The script checks the process's environment, because its id may be reused."""
    write_script(
        out / "enter",
        f"grep -qzxF {shlex.quote(f'{CGROUP}={cgroup()}')} /proc/{pid}/environ ||\n"
        "    { echo 'the machines are down' >&2; exit 1; }\n"
        f"exec nsenter --target {pid} --net --mount --pid=/proc/{pid}/ns/pid_for_children \\\n"
        f'    sh -c \'cd "$0" && . {shlex.quote(str(out))}/environment && exec "$@"\' "$PWD" "${{@:-bash}}"',
    )


def run_inside(out):
    """Runs this program again in the namespaces, and returns its exit status."""
    if os.geteuid() != 0:
        sys.exit("the machines need root")
    if try_lock(out) is None:
        sys.exit(f"another run uses {out}")
    path = create_cgroup()
    os.environ[CGROUP] = str(path)

    def clean_up():
        for name in ("enter", "environment"):
            (out / name).unlink(missing_ok=True)
        remove_cgroup(path)

    finish = start_janitor(clean_up)
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    # The kernel kills all machines when process 1 ends. That is a shell, which reaps orphans.
    command = "setpriv --pdeathsig KILL unshare --net --mount --pid --mount-proc --fork --kill-child bash -c"
    child = subprocess.Popen([*command.split(), '"$@" || exit', "machines", sys.executable, "-B", "-u", *sys.argv])
    write_entrance(out, child.pid)
    status = child.wait()
    finish()
    return status
