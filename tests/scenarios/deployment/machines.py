"""Machines with systemd, journald and sshd on a bridge, and the operator's ssh configuration for them."""

import os
import shlex
import shutil
import subprocess
from contextlib import ExitStack
from functools import cache
from pathlib import Path

import namespaces
from harness.programs import attempt, run
from harness.waiting import TIMEOUT, eventually
from namespaces import write_script

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("JANUS_MACHINES_CACHE", Path.home() / ".cache/janus/machines"))
NAMES = [f"kafka{number}.example" for number in range(1, 5)]
# From a range that is reserved for documentation.
ADDRESSES = {name: f"192.0.2.{number}" for number, name in enumerate(NAMES, 1)}
OPERATOR_ADDRESS = "192.0.2.254"
HOSTS = "127.0.0.1 localhost\n" + "".join(f"{address} {name}\n" for name, address in ADDRESSES.items())
USER = "deployer"
SUDOERS = f"/etc/sudoers.d/{USER}"
SUDO_RULE = f"{USER} ALL=(ALL) NOPASSWD: ALL\n"
HOST_KEY = "/etc/ssh/ssh_host_ed25519_key"
ROOT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"


@cache
def base_root():
    return subprocess.check_output([HERE / "make-root", CACHE], text=True, timeout=3600).strip()


def ip(words):
    run("ip", *words.split())


def new_key(path):
    """Returns the public key."""
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", path)
    return Path(f"{path}.pub").read_text()


class Machine:
    """The test works on it as root, without ssh."""

    def __init__(self, name, directory):
        self.name, self.directory = name, directory
        self.number = NAMES.index(name) + 1
        self.link = f"machine{self.number}"
        self.cgroup = namespaces.cgroup() / name
        self.process = self.pid = None

    def prepare(self, login_key):
        """Writes the files in which it differs from the base root. Returns its public host key."""
        files = {
            "/etc/hosts": HOSTS,
            "/etc/hostname": f"{self.name}\n",
            "/etc/machine-id": f"{os.urandom(16).hex()}\n",
            "/etc/ssh/authorized_keys": login_key,
            "/etc/ssh/sshd_config.d/test.conf": (
                f"HostKey {HOST_KEY}\nAuthorizedKeysFile /etc/ssh/authorized_keys\n"
                "PermitRootLogin no\nPasswordAuthentication no\n"
            ),
            SUDOERS: SUDO_RULE,
        }
        for path, text in files.items():
            target = self.directory / f"image{path}"
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_text(text)
        return new_key(self.directory / f"image{HOST_KEY}")

    def boot(self):
        self.cgroup.mkdir()
        shutil.copytree(self.directory / "image", self.directory / "files")
        unshare = "unshare --pid --fork --kill-child --mount --net --uts --ipc --cgroup --propagation private"
        join = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', self.cgroup]
        with open(self.directory / "boot.log", "w") as log:
            command = [*join, *unshare.split(), HERE / "boot", base_root(), self.directory, self.name]
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )

    def connect(self):
        def has_systemd():
            assert self.process.poll() is None, f"{self.name} did not boot: {(self.directory / 'boot.log').read_text()}"
            scope = self.cgroup / "init.scope/cgroup.procs"
            for pid in scope.read_text().split() if scope.exists() else []:
                if attempt("grep", "-qP", r"^NSpid:.*\t1$", f"/proc/{pid}/status").returncode == 0:
                    self.pid = int(pid)
            return self.pid

        eventually(f"systemd on {self.name}", has_systemd, 0.05)
        ip(f"link add {self.link} type veth peer name eth0 netns {self.pid}")
        ip(f"link set {self.link} master br0 up")
        self.run(f"ip link set lo up; ip address add {ADDRESSES[self.name]}/24 dev eth0; ip link set eth0 up")
        eventually(f"sshd on {self.name}", lambda: attempt("ssh", self.name, "sudo -n true").returncode == 0)

    def close(self):
        if self.pid:
            with open(self.directory / "journal.log", "ab") as log:
                log.write(self.attempt("journalctl --all --output short-precise", b"").stdout)
            attempt("ip", "link", "delete", self.link)
        if self.process:
            self.process.kill()
            self.process.wait()
        namespaces.remove_cgroup(self.cgroup)
        self.process = self.pid = None

    def replace(self):
        """A new machine takes over the name and the host key."""
        self.close()
        for name in ("files", "work"):
            shutil.rmtree(self.directory / name)
        self.boot()
        self.connect()

    def entrance(self):
        return ["nsenter", "--target", str(self.pid), "--all", "env", "-i", f"PATH={ROOT_PATH}", "HOME=/root"]

    def attempt(self, script, stdin=""):
        return attempt(*self.entrance(), "sh", "-ec", script, stdin=stdin, timeout=2 * TIMEOUT)

    def run(self, script, stdin=""):
        done = self.attempt(script, stdin)
        assert done.returncode == 0, f"on {self.name}, `{script}` failed:\n{done.stdout[-4000:]}{done.stderr}"
        return done.stdout

    def read(self, path):
        return self.run(f"cat {shlex.quote(path)}")

    def write(self, path, text):
        self.run(f"cat >{shlex.quote(path)}", text)

    def has(self, path):
        return self.attempt(f"test -e {shlex.quote(path)}").returncode == 0

    def copy(self, source, directory):
        """Copies a file or a directory into `directory`, and returns its path there."""
        archive = run("tar", "--create", "--directory", source.parent, source.name, stdin=b"")
        self.run(f"mkdir -p {directory}; tar --extract --directory {directory}", archive)
        return f"{directory}/{source.name}"

    def show(self, unit, name):
        return self.run(f"systemctl show --value --property {name} {unit}").strip()

    def journal(self, unit=None):
        selection = f"--unit {unit}" if unit else ""
        return self.run(f"journalctl --sync; journalctl --all --output cat {selection}", b"").decode(errors="replace")

    def set_connected(self, is_connected):
        ip(f"link set {self.link} {'up' if is_connected else 'down'}")

    def set_sudo(self, is_allowed):
        self.write(SUDOERS, SUDO_RULE if is_allowed else "")

    def change_host_key(self):
        self.run(f"mkdir /srv/key; mv {HOST_KEY}* /srv/key; ssh-keygen -q -t ed25519 -N '' -f {HOST_KEY}")
        self.run("systemctl restart ssh")

    def restore_host_key(self):
        self.run("mv /srv/key/* /etc/ssh; rmdir /srv/key; systemctl restart ssh")


class Machines(ExitStack):
    """While they run, the PATH has an `ssh` and an `scp` that know them, and `on HOST COMMAND...` for a root shell."""

    def __init__(self, root, count):
        super().__init__()
        assert namespaces.is_inside(), "the machines need namespaces of their own"
        self.root = root
        self.all = [Machine(name, root / name) for name in NAMES[:count]]

    def __enter__(self):
        try:
            self.create_network()
            self.configure_ssh()
            for machine in self.all:
                self.callback(machine.close)
                machine.boot()
            for machine in self.all:
                machine.connect()
        except BaseException:
            self.close()
            raise
        cases = "".join(f'{it.name}) shift; exec {shlex.join(it.entrance())} "${{@:-bash}}" ;;\n' for it in self.all)
        write_script(self.root / "bin/on", f'case $1 in\n{cases}esac\necho "no machine $1" >&2\nexit 2')
        return self.all

    def create_network(self):
        ip("link set lo up")
        ip("link add br0 type bridge")
        self.callback(ip, "link delete br0")
        # A bridge would otherwise change its address with its ports.
        ip("link set br0 address 02:00:00:00:00:01 up")
        ip(f"address add {OPERATOR_ADDRESS}/24 dev br0")
        (self.root / "hosts").write_text(HOSTS)
        run("mount", "--bind", self.root / "hosts", "/etc/hosts")
        self.callback(run, "umount", "--lazy", "/etc/hosts")

    def configure_ssh(self):
        ssh, programs = self.root / "ssh", self.root / "bin"
        ssh.mkdir()
        programs.mkdir()
        login_key = new_key(ssh / "key")
        (ssh / "known_hosts").write_text("".join(f"{it.name} {it.prepare(login_key)}" for it in self.all))
        (ssh / "config").write_text(
            f'User {USER}\nIdentityFile "{ssh}/key"\nIdentitiesOnly yes\nIdentityAgent none\n'
            f'UserKnownHostsFile "{ssh}/known_hosts"\nGlobalKnownHostsFile none\nUpdateHostKeys no\nConnectTimeout 20\n'
            # The default key exchange takes several times as long.
            "KexAlgorithms curve25519-sha256\n"
        )
        for name in ("ssh", "scp"):
            write_script(programs / name, f'exec {shlex.join([shutil.which(name), "-F", str(ssh / "config")])} "$@"')
        self.callback(os.environ.update, PATH=os.environ["PATH"])
        os.environ["PATH"] = f"{programs}:{os.environ['PATH']}"
