"""Operates the Helm chart under load, as docs/operations/kubernetes.md describes."""

import argparse
import base64
import json
import os
import tempfile
import time
from functools import partial
from pathlib import Path

import images
import rendering
from harness import logs, programs, waiting
from harness.load import TOPIC, Load

CHART = Path(__file__).resolve().parents[3] / "deploy/helm"
NODE = "10.77.0.1"
PARTITIONS = 6
VOLUMES = 60

attempt = partial(programs.attempt, timeout=900)
run = partial(programs.run, timeout=900)
wait_until = partial(waiting.wait_until, interval=1, timeout=240)


def retry(*command, timeout=240):
    deadline = time.monotonic() + timeout
    while (result := attempt(*command)).returncode != 0:
        assert time.monotonic() < deadline, f"{' '.join(command)}:\n{result.stdout}{result.stderr}"
        time.sleep(1)
    return result.stdout


def create_volumes():
    """There is no provisioner. A volume is never bound twice."""
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    volumes = []
    for number in range(VOLUMES):
        path = Path(f"/var/lib/volumes/{number}")
        path.mkdir(parents=True)
        spec = {
            "capacity": {"storage": "100Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        }
        metadata = {"name": f"volume-{number}"}
        volumes.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec})
    run("kubectl", "create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": volumes}))


class Release:
    """The release `janus` in its own namespace. ZooKeeper mode is tested secured, and raft mode with racks."""

    def __init__(self, mode, state):
        self.namespace, self.state, self.load = mode, state, None
        self.values = {
            "mode": mode,
            "image.repository": "localhost/janus",
            "image.tag": "test",
            "image.pullPolicy": "Never",
            "zookeeper.image": "localhost/janus:test",
            "security.enabled": "null" if mode == "zookeeper" else "false",
            "racks.enabled": json.dumps(mode == "raft"),
            "external.enabled": "true",
            "external.host": NODE,
            "networkPolicy.enabled": "true",
            "podTemplate.spec.securityContext.runAsUser": 999 if mode == "raft" else 100123,
        } | {f"{role}.resources.requests.cpu": "10m" for role in ("brokers", "controllers", "zookeeper")}

    def kubectl(self, words):
        return ("kubectl", "--namespace", self.namespace, *words.split())

    def janus(self, words):
        return retry(*self.kubectl(f"exec janus-broker-2 -- janus {words}"))

    def helm(self, changes):
        values = ",".join(f"{key}={value}" for key, value in (self.values | changes).items())
        options = ("--namespace", self.namespace, "--create-namespace", "--wait", "--timeout=6m")
        return ("helm", "upgrade", "--install", "janus", CHART, *options, "--set", values)

    def upgrade(self, changes):
        run(*self.helm(changes))
        self.values |= changes

    def expect_rejection(self, changes, reason):
        result = attempt(*self.helm(changes))
        assert result.returncode != 0 and reason in result.stderr, result.stderr

    def wait_until_healthy(self):
        retry(*self.kubectl("wait --for=condition=Ready pod -l app.kubernetes.io/name=janus --timeout=10s"))
        return json.loads(self.janus("status --wait -o json"))

    def pods(self):
        listed = json.loads(run(*self.kubectl("get pods -l app.kubernetes.io/name=janus -o json")))
        return {it["metadata"]["name"]: it["metadata"]["uid"] for it in listed["items"]}

    def secret(self, name, key):
        return base64.b64decode(json.loads(run(*self.kubectl(f"get secret {name} -o json")))["data"][key]).decode()

    def client(self, bootstrap):
        if self.values["security.enabled"] == "false":
            return {"bootstrap.servers": bootstrap}
        (self.state / "ca.crt").write_text(self.secret("janus-tls", "ca.crt"))
        return {
            "bootstrap.servers": bootstrap,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.state / "ca.crt"),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "admin",
            "sasl.password": self.secret("janus", "admin-password"),
        }

    def install(self):
        self.upgrade({})
        status = self.wait_until_healthy()
        assert status["mode"] == self.values["mode"], status
        racks = {broker["rack"] for broker in status["brokers"]}
        assert racks == {"zone-a" if self.values["racks.enabled"] == "true" else None}, racks
        self.janus(f"topics create {TOPIC} --partitions {PARTITIONS}")
        config = self.client(f"janus.{self.namespace}.svc.cluster.local:9092")
        self.load = Load(lambda: config, PARTITIONS)

    def reject_mistakes(self):
        self.expect_rejection({"brokers.replica": 4}, "replica")
        self.expect_rejection({"controllers.replicas": 5}, "cannot be changed")
        self.expect_rejection({r"config.node\.id": 5}, "the chart sets node.id")
        if self.values["mode"] == "raft":
            self.expect_rejection({"mode": "zookeeper"}, "first upgrade with zookeeper.enabled=true")

    def mirror(self):
        """The cluster is its own source, which a prefix allows."""
        properties = "bootstrap.servers=janus:9092\n"
        if self.values["security.enabled"] != "false":
            properties += retry(*self.kubectl("exec janus-broker-2 -- cat /tmp/client.properties"))
        run(*self.kubectl("create secret generic source --from-file=source.properties=/dev/stdin"), stdin=properties)
        self.janus("topics create original --partitions 1")
        run(*self.kubectl("exec -i janus-broker-2 -- janus produce original"), stdin="copied\n")
        before = self.pods()
        entry = {"sourceSecret": "source", "topics": "original$", "prefix": "copy."}
        run(*self.helm({f"mirrors.own.{key}": value for key, value in entry.items()}))
        promote = "janus mirror promote own --source /etc/janus/source/source.properties --yes"
        retry(*self.kubectl(f"exec deployment/janus-mirror-own -- {promote}"))
        assert self.janus("consume copy.original --from-beginning --until-end") == "copied\n"
        self.upgrade({})
        wait_until("only the copier's pod is gone", lambda: self.pods() == before)

    def lose_secret(self):
        self.upgrade({r"config.log\.retention\.hours": "null"})
        run(*self.kubectl("delete secret janus"))
        self.expect_rejection({}, "with the cluster id is missing")
        run("helm", "rollback", "janus", "--namespace", self.namespace, "--wait")

    def replace_all_pods(self):
        before = self.pods()
        self.upgrade({f"{role}.podAnnotations.roll": "once" for role in ("brokers", "controllers", "zookeeper")})
        assert not set(before.values()) & set(self.pods().values()), "a pod was not replaced"

    def take_down(self, pod):
        """An image that does not exist stops the server, and leaves its pod in place."""
        run(*self.kubectl(f"set image pod/{pod} {pod.split('-')[1]}=localhost/missing:test"))
        self.wait_for_event(pod, "ErrImageNeverPull")

    def bring_back(self, pod):
        run(*self.kubectl(f"set image pod/{pod} {pod.split('-')[1]}=localhost/janus:test"))

    def wait_for_event(self, pod, text):
        events = self.kubectl(f"get events --field-selector involvedObject.uid={self.pods()[pod]}")
        wait_until(f"{pod} reports {text}", lambda: text in run(*events))

    def expect_failed_hook(self, changes, reason):
        self.expect_rejection(changes, "pre-upgrade")
        log = run(*self.kubectl("logs job/janus-pre-upgrade"))
        assert reason in log, log

    def upgrade_while_a_broker_is_down(self):
        """So is a member of the quorum that holds the metadata."""
        is_raft = self.values["mode"] == "raft"
        role, member = ("controllers", "janus-controller-101") if is_raft else ("zookeeper", "janus-zookeeper-1")
        before = self.pods()
        self.take_down("janus-broker-1")
        self.take_down(member)
        self.expect_failed_hook({"brokers.podAnnotations.roll": "rejected"}, "broker 3 cannot stop")
        strict = {f"{role}.podAnnotations.roll": "rejected", "upgrade.check": "strict"}
        self.expect_failed_hook(strict, "2 cannot stop: the ")
        self.load.continues()
        self.bring_back(member)
        # An upgrade that replaces no pod is not checked.
        run(*self.helm({"upgrade.drainThrottle": "10MB"}), "--wait=hookOnly")
        assert self.pods() == before, "a pod was replaced"
        self.bring_back("janus-broker-1")

    def lose_a_broker_during_an_upgrade(self):
        before = self.pods()
        # The new pod of broker 3 stays pending until broker 1 is down.
        run("kubectl", "cordon", "node")
        self.values |= {"brokers.podTemplate.metadata.labels.roll": "interrupted"}
        run(*self.helm({"hooks.podTemplate.spec.nodeName": "node"}), "--wait=hookOnly")
        old = before["janus-broker-3"]
        wait_until("broker 3 is replaced", lambda: self.pods().get("janus-broker-3", old) != old)
        self.take_down("janus-broker-1")
        run("kubectl", "uncordon", "node")
        self.wait_for_event("janus-broker-3", "broker 2 cannot stop")
        assert attempt(*self.kubectl("wait --for=condition=Ready pod/janus-broker-3 --timeout=10s")).returncode != 0
        self.load.continues()
        assert self.pods()["janus-broker-2"] == before["janus-broker-2"], "broker 2 was replaced"
        self.bring_back("janus-broker-1")
        run(*self.kubectl("rollout status statefulset/janus-broker --timeout=6m"))

    def evict(self):
        def eviction(pod):
            body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
            path = f"/api/v1/namespaces/{self.namespace}/pods/{pod}/eviction"
            return attempt("kubectl", "create", "--raw", path, "-f", "-", stdin=json.dumps(body))

        before = self.pods()["janus-broker-1"]
        assert eviction("janus-broker-1").returncode == 0
        assert "disruption budget" in eviction("janus-broker-3").stderr
        while self.pods().get("janus-broker-1", before) == before:
            time.sleep(1)

    def delete_all_pods(self):
        run(*self.kubectl("delete pods -l app.kubernetes.io/name=janus"))

    def lose_volumes(self):
        pods = ["janus-broker-1", "janus-controller-102"]
        if self.values["mode"] == "zookeeper":
            pods.append("janus-zookeeper-1")
        run(*self.kubectl("delete pvc --wait=false " + " ".join(f"data-{pod}" for pod in pods)))
        run(*self.kubectl("delete pods " + " ".join(pods)))
        if self.values["mode"] == "raft":
            self.janus("quorum replace 102")

    def scale_up(self):
        before = self.pods()
        self.upgrade({"brokers.replicas": 4})
        assert before.items() <= self.pods().items(), "scaling restarted a pod"
        self.janus("topics move --balance")
        assert self.wait_until_healthy()["brokers"][3]["replicas"] > 0

    def cancel_slow_drain(self):
        self.janus("topics create large --partitions 1")
        self.janus("topics move large --to 4,1,2")
        records = "".join(f"{os.urandom(5000).hex()}\n" for _ in range(2000))
        run(*self.kubectl("exec -i janus-broker-2 -- janus produce large"), stdin=records)
        slow = {"brokers.replicas": 3, "upgrade.drainThrottle": "10KB", "upgrade.drainTimeoutSeconds": 5}
        self.expect_failed_hook(slow, "outlasted upgrade.drainTimeoutSeconds")
        described = json.loads(self.janus("topics describe large -o json"))
        assert sorted(described[0]["partitions"][0]["replicas"]) == [1, 2, 4], described
        # This needs all four brokers uncordoned.
        self.janus("topics create wide --partitions 1 --replication-factor 4")
        self.janus("topics delete wide --yes")

    def scale_down(self):
        self.upgrade({"brokers.replicas": 3})
        assert [it["id"] for it in self.wait_until_healthy()["brokers"]] == [1, 2, 3]

    def switch(self):
        mode = "raft" if self.values["mode"] == "zookeeper" else "zookeeper"
        if mode == "zookeeper":
            self.upgrade({"zookeeper.enabled": "true"})
        self.upgrade({"mode": mode, "zookeeper.enabled": "false"})
        deployed = json.loads(run("helm", "status", "janus", "--namespace", self.namespace, "-o", "json"))
        assert attempt("helm", "rollback", "janus", "--namespace", self.namespace).returncode != 0
        assert "cannot switch the mode" in run(*self.kubectl("logs job/janus-pre-rollback"))
        run("helm", "rollback", "janus", str(deployed["version"]), "--namespace", self.namespace, "--wait")
        assert self.wait_until_healthy()["mode"] == mode

    def uninstall(self):
        run("helm", "uninstall", "janus", "--namespace", self.namespace, "--wait")
        run(*self.kubectl("wait --for=delete pod --all --timeout=180s"))

    def run_backup(self, name, broker):
        """Returns whether the Job has succeeded, and the log of its first pod."""
        run(*self.kubectl(f"create job {name} --from=cronjob/janus-backup-{broker}"))
        status = self.kubectl(f"get job {name} -o jsonpath={{.status.succeeded}},{{.status.failed}}")
        wait_until(f"a pod of {name} ends", lambda: run(*status) != ",")
        outcome = run(*status) == "1,", run(*self.kubectl(f"logs job/{name}"))
        run(*self.kubectl(f"delete job {name} --cascade=foreground"))
        return outcome

    def is_backup_overdue(self):
        return "backup_overdue" in self.janus("status -o json")

    def back_up(self):
        """Returns the directory with the parts."""
        share = Path(f"/var/lib/backups/{self.namespace}")
        share.mkdir(parents=True)
        # This schedule does not come up during the test.
        values = {"enabled": "true", "volume.hostPath.path": share, "directory": "janus", "schedule": "0 0 29 2 *"}
        self.upgrade({f"backup.{key}": value for key, value in (values | {"rate": "50MB"}).items()})
        self.wait_until_healthy()
        wait_until("the backup is overdue", self.is_backup_overdue)
        has_succeeded, log = self.run_backup("unmounted", 1)
        assert not has_succeeded and "/mnt/backup/janus does not exist" in log, log
        directory = share / "janus"
        directory.mkdir()
        directory.chmod(0o777)
        has_succeeded, log = self.run_backup("first", 1)
        assert has_succeeded, log
        self.upgrade({"backup.schedule": "* * * * *"})
        wait_until("the CronJobs have backed up all brokers", lambda: not self.is_backup_overdue())
        self.upgrade({"backup.schedule": values["schedule"]})
        assert "deleted" in run(*self.kubectl("delete jobs -l janus/backup-of=janus-broker-3"))
        return directory

    def restore_log(self, pod):
        return retry(*self.kubectl(f"logs {pod} --container restore"))

    def leave_interrupted_restore(self, pod):
        volume = run(*self.kubectl(f"get pvc data-{pod} -o jsonpath={{.spec.volumeName}}"))
        directory = Path(run(*self.kubectl(f"get pv {volume} -o jsonpath={{.spec.local.path}}"))) / "broker"
        (directory / f"{TOPIC}-0").mkdir(parents=True)
        (directory / "unfinished-restore").touch()
        run("chown", "-R", str(self.values["podTemplate.spec.securityContext.runAsUser"]), directory)

    def lose_and_restore(self, janus):
        """Only the backup survives. Topic `single` has its only replica on a broker that is restored late."""
        self.janus("topics create single --partitions 1 --replication-factor 1 --config min.insync.replicas=1")
        self.janus("topics move single --to 3")
        produce = self.kubectl("exec -i janus-broker-2 -- janus produce single")
        run(*produce, stdin="saved\n")
        directory = self.back_up()
        self.uninstall()
        run(*self.kubectl("delete pvc,secret,configmap --all"))

        saved = directory.parent / "saved"
        run(janus, "restore", "--from", directory, "--part", "broker-1", "--files", saved)
        run(*self.kubectl(f"create secret generic janus --from-file={saved}/etc/janus/secrets"))
        # No volume matches this claim, until it is deleted.
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Ei"}}}
        claim = {"kind": "PersistentVolumeClaim", "metadata": {"name": "data-janus-broker-3"}, "spec": spec}
        run(*self.kubectl("create -f -"), stdin=json.dumps(claim | {"apiVersion": "v1"}))
        self.values |= {"restore.enabled": "true", "existingSecret": "janus"}
        run(*self.helm({"restore.before": "2000-01-01"}), "--wait=hookOnly")
        wait_until("the restore fails", lambda: "error: " in self.restore_log("janus-broker-1"))
        self.leave_interrupted_restore("janus-broker-1")
        run(*self.helm({"upgrade.check": "none"}), "--wait=hookOnly")
        self.delete_all_pods()
        status = self.kubectl("exec janus-controller-101 -- janus status -o json")
        wait_until("a controller is active", lambda: '"controller":{' in attempt(*status).stdout)
        run(*self.kubectl("delete pvc data-janus-broker-3"))
        run(*self.kubectl("delete pod janus-broker-3"))
        assert self.wait_until_healthy()["mode"] == self.values["mode"]
        for server in ("broker-1", "broker-3", "controller-101"):
            assert f"restored {server}" in self.restore_log(f"janus-{server}")
        assert run(*self.kubectl("get cronjob janus-backup-1 -o jsonpath={.spec.suspend}")) == "true"
        self.load.config = partial(self.client, f"{NODE}:31091")
        self.load.verify()

        run(*produce, stdin="new\n")
        self.delete_all_pods()
        self.wait_until_healthy()
        assert all("the volume has data" in self.restore_log(it) for it in self.pods() if "zookeeper" not in it)
        self.lose_volumes()
        self.wait_until_healthy()
        assert all("starts empty" in self.restore_log(it) for it in ("janus-broker-1", "janus-controller-102"))
        self.upgrade({"restore.enabled": "false"})
        self.wait_until_healthy()
        assert self.janus("consume single --from-beginning --until-end") == "saved\nnew\n"
        self.load.verify()
        has_succeeded, log = self.run_backup("after", 1)
        assert has_succeeded, log

    def check_logs(self):
        """The steps provoke errors."""
        logs.expect_errors("")
        with tempfile.TemporaryDirectory() as directory:
            for pod in (it for it in self.pods() if "zookeeper" not in it):
                Path(directory, pod).write_text(attempt(*self.kubectl(f"logs {pod}")).stdout)
            assert not (found := logs.findings(Path(directory).iterdir())), found

    def test(self, skipped, janus):
        steps = (self.install, self.reject_mistakes, self.mirror, self.lose_secret, self.replace_all_pods, self.evict)
        steps += (self.upgrade_while_a_broker_is_down, self.lose_a_broker_during_an_upgrade, self.delete_all_pods)
        steps += (self.lose_volumes, self.scale_up, self.cancel_slow_drain, self.scale_down, self.switch, self.switch)
        for step in (it for it in steps if it.__name__ not in skipped):
            began = time.monotonic()
            step()
            self.wait_until_healthy()
            wait = self.load.continues()
            print(f"{self.namespace}: {step.__name__}: {time.monotonic() - began:.0f} s, longest write {wait:.2f} s")
            self.check_logs()
        self.load.finish()
        self.load.verify()
        self.uninstall()
        is_raft = self.values["mode"] == "raft"
        self.expect_rejection({"security.enabled": json.dumps(is_raft)}, "cannot be changed")
        self.expect_rejection({"mode": "zookeeper" if is_raft else "raft"}, "install with that mode")
        self.upgrade({})
        self.wait_until_healthy()
        self.load.config = partial(self.client, f"{NODE}:31091")
        self.load.verify()
        print(f"{self.namespace}: all {self.load.sent} records are stored, also after a reinstallation")
        if "lose_and_restore" not in skipped:
            began = time.monotonic()
            self.lose_and_restore(janus)
            print(f"{self.namespace}: lose_and_restore: {time.monotonic() - began:.0f} s")
        self.uninstall()

    def save_logs(self):
        pods = attempt(*self.kubectl("get pods -o name")).stdout.split()
        for pod in pods:
            log = attempt(*self.kubectl(f"logs --all-containers --ignore-errors {pod}")).stdout
            log += attempt(*self.kubectl(f"describe {pod}")).stdout
            (self.state / "log" / f"{pod.removeprefix('pod/')}.log").write_text(log)
        print(attempt(*self.kubectl("get pods")).stdout, f"the logs are in {self.state / 'log'}", sep="")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("home", type=Path)
    parser.add_argument("binaries", type=Path)
    parser.add_argument("--mode", choices=("raft", "zookeeper"), action="append")
    parser.add_argument("--skip", nargs="+", default=(), metavar="STEP", help="steps to leave out, such as evict")
    options = parser.parse_args()
    images.load(options.home, options.binaries)
    retry("kubectl", "wait", "--for=condition=Ready", "node/node")
    rendering.test(CHART)
    create_volumes()
    for mode in options.mode or ("raft", "zookeeper"):
        release = Release(mode, options.home / "state")
        try:
            release.test(options.skip, options.binaries / "janus")
        except BaseException:
            release.save_logs()
            raise


if __name__ == "__main__":
    main()
