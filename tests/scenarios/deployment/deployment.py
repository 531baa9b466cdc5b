"""The operator's directory and commands, and the state that the test has asked for with them."""

import json
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import packages
from harness.load import TOPIC, Load
from harness.programs import attempt, binary, run
from harness.waiting import TIMEOUT

BROKER, CONTROLLER, ZOOKEEPER = "janus-broker", "janus-controller", "zookeeper"
PARTITIONS = 8
# In seconds.
APPLY_TIMEOUT = 5 * TIMEOUT
# A busy machine must not look like a failure.
TIMEOUTS = {
    "broker.session.timeout.ms": 20000,
    "controller.quorum.election.timeout.ms": 3000,
    "zookeeper.session.timeout.ms": 18000,
}


@contextmanager
def step(title):
    start = time.monotonic()
    try:
        yield
    except BaseException:
        print(f"  {title}: FAILED after {time.monotonic() - start:.1f} s")
        raise
    print(f"  {title}: {time.monotonic() - start:.1f} s")


def on_each(machines, action):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(action, machines))


def names(machines):
    return ",".join(it.name for it in machines)


def read_properties(text):
    return dict(re.findall(r"^([\w.]+)=(.*)$", text, re.MULTILINE))


def set_property(file, key, value):
    """Without a value, it removes the key."""
    lines = [it for it in file.read_text().splitlines() if not it.startswith(f"{key}=")]
    file.write_text("\n".join(lines + [f"{key}={value}"] * (value is not None)) + "\n")


class Deployment:
    """A secured cluster that starts on the first three machines. `release` writes its first files."""

    def __init__(self, root, machines, *flags, release=None):
        self.root, self.machines = root, machines
        self.directory = root / "my-cluster"
        self.release = release or packages.current()
        self.brokers, self.controllers, self.ensemble = machines[:3], machines[:3], []
        self.mode = "raft"
        # Those that every broker must have in force.
        self.settings = {}
        self.bootstrap = ",".join(f"{it.name}:9092" for it in self.brokers)
        self.edit("deploy init --hosts", names(self.brokers), *flags)
        for key, value in TIMEOUTS.items():
            self.set(key, value)

    def edit(self, words, *arguments):
        run(self.release.janus, *words.split(), *arguments, "--out", self.directory)

    def set(self, key, value):
        set_property(self.directory / "cluster.properties", key, value)

    def file(self, machine, name):
        return self.directory / "hosts" / machine.name / name

    def id(self, machine):
        hosts = json.loads((self.directory / "deployment.json").read_text())["hosts"]
        return next(it["id"] for it in hosts if it["name"] == machine.name)

    def client(self):
        properties = read_properties((self.directory / "librdkafka.properties").read_text())
        return properties | {"bootstrap.servers": self.bootstrap, "reconnect.backoff.max.ms": 500, "log_level": 0}

    def load(self):
        """A client reads its CA file only once, so the load gets the text, and notices a change."""

        def config():
            client = self.client()
            return {"ssl.ca.pem": Path(client.pop("ssl.ca.location")).read_text(), **client}

        self.janus(f"topics create {TOPIC} --partitions {PARTITIONS}")
        return Load(config, PARTITIONS)

    def janus(self, words, *arguments):
        """Returns the JSON output of a command for the running cluster."""
        flags = ["--bootstrap", self.bootstrap, "--secret-file", self.directory / "secret", f"--timeout={TIMEOUT}"]
        flags += ["--command-config", self.directory / "client.properties", "--output", "json"]
        output = run(binary("janus"), *flags, *words.split(), *arguments, timeout=3 * TIMEOUT)
        return json.loads(output) if output.strip() else None

    def status(self):
        return self.janus("status --wait --response-timeout-ms 10000")

    def install(self, kind):
        on_each(self.brokers, lambda it: self.release.install(it, kind))

    def start_by_hand(self, flags=""):
        """Copies each host's directory, and runs its `./start`."""

        def start(machine):
            copy = machine.copy(self.file(machine, ""), "/root")
            machine.run(f"cd {copy}; ./start {flags}; rm -r {copy}")

        self.edit("deploy update")
        on_each(self.brokers, start)
        self.status()

    def apply_command(self, *flags, directory=None):
        return [binary("janus"), "deploy", "apply", "--out", directory or self.directory, *flags]

    def log(self):
        """Has the output of every `apply`."""
        return self.root / "apply.log"

    def try_apply(self, *flags, directory=None, prefix=()):
        done = attempt(*prefix, *self.apply_command(*flags, directory=directory), timeout=APPLY_TIMEOUT)
        with open(self.log(), "a") as log:
            log.write(f"$ apply {' '.join(flags)}\n{done.stdout}{done.stderr}exit status {done.returncode}\n")
        return done

    def apply(self, *flags, **options):
        done = self.try_apply(*flags, **options)
        assert done.returncode == 0, f"apply exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done

    def apply_json(self, *flags):
        document = json.loads(self.apply("--output", "json", *flags).stdout)
        assert document["done"] or "--dry-run" in flags, document
        return document

    def rejects(self, *reasons, **options):
        """`apply` fails, and has all `reasons` on stderr; the plan on stdout names hosts and files anyway."""
        done = self.try_apply(**options)
        assert done.returncode > 0, f"apply exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        assert all(it in done.stderr for it in reasons), f"apply does not name {reasons}:\n{done.stderr}"

    @contextmanager
    def applying(self):
        """An `apply` in the background, which leads its own process group."""
        with open(self.log(), "a") as log:
            print("$ apply &", file=log, flush=True)
            process = subprocess.Popen(
                self.apply_command(), stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        try:
            yield process
        finally:
            process.kill()
            process.wait()
