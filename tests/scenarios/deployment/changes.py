"""The kinds of change. Each makes the operator's edit, lets its body apply it, and checks what is special to the kind.

On leaving, the deployment must be in the planned state.
"""

from contextlib import contextmanager
from functools import wraps

import packages
import state
from deployment import BROKER, CONTROLLER, Deployment, names, step
from harness.load import TOPIC
from state import certificates, no_restart

# Only brokers read it, and only at their start.
SETTING = "max.incremental.fetch.session.cache.slots"


def change(function):
    @contextmanager
    @wraps(function)
    def checked(deployment, *arguments):
        yield from function(deployment, *arguments)
        state.check_planned(deployment)

    return checked


def edit_setting(deployment):
    deployment.settings[SETTING] = deployment.settings.get(SETTING, 77000) + 1
    deployment.set(SETTING, deployment.settings[SETTING])


def server_certificates(deployment):
    return {certificates(deployment.file(it, "server.pem").read_text())[0] for it in deployment.brokers}


def authorities(deployment):
    return set(certificates((deployment.directory / "ca.pem").read_text()))


@change
def first_start(deployment):
    """The hosts have no Janus yet."""
    deployment.edit("deploy update --package", deployment.release.file("tarball"))
    yield


@change
def setting(deployment):
    edit_setting(deployment)
    with no_restart(deployment.machines, CONTROLLER):
        yield


@change
def renewed_certificates(deployment):
    old = server_certificates(deployment)
    deployment.edit("security init --renew")
    with no_restart(deployment.machines):
        yield
    assert not old & server_certificates(deployment), "a certificate was not renewed"


@change
def new_ca(deployment):
    old = authorities(deployment)
    deployment.edit("security init --new-ca")
    both = authorities(deployment)
    assert old < both, "ca.pem must have the old and the new CA"
    yield
    assert authorities(deployment) == both - old, "ca.pem must have only the new CA"


@change
def added_host(deployment):
    fourth = deployment.machines[3]
    deployment.edit("deploy update --add", fourth.name)
    deployment.brokers.append(fourth)
    with no_restart(deployment.machines, CONTROLLER):
        yield


@change
def removed_host(deployment):
    """Its broker leads a partition of the load, and has the only replica of another topic."""
    fourth = deployment.machines[3]
    broker = deployment.id(fourth)
    single = f"only-on-{broker}"
    deployment.janus(f"topics move {TOPIC}:0 --to {broker},1,2")
    deployment.janus(f"topics create {single} --partitions 1 --replication-factor 1")
    deployment.janus(f"topics move {single} --to {broker}")
    deployment.edit("deploy update --remove", fourth.name)
    deployment.brokers.remove(fourth)
    with no_restart(deployment.machines, CONTROLLER):
        yield
    for topic, count in ((TOPIC, 3), (single, 1)):
        for partition in deployment.janus(f"topics describe {topic}")[0]["partitions"]:
            assert len(partition["replicas"]) == count and broker not in partition["replicas"], partition
    # It would keep its new broker from restarting.
    deployment.janus(f"topics delete {single} --yes")
    assert fourth.has("/var/lib/janus/broker/meta.properties"), "the broker's directory was deleted"


def move_controller(deployment, source, target):
    deployment.controllers = [target if it is source else it for it in deployment.controllers]
    deployment.edit("deploy update --controllers", names(deployment.controllers))
    yield
    assert source.has("/var/lib/janus/controller/meta.properties"), "the controller's directory was deleted"


@change
def controller_to_fourth_host(deployment):
    yield from move_controller(deployment, deployment.machines[2], deployment.machines[3])


@change
def controller_back(deployment):
    """The third host still has the directory of its earlier controller."""
    yield from move_controller(deployment, deployment.machines[3], deployment.machines[2])


@change
def switch_to_zookeeper(deployment):
    deployment.mode, deployment.ensemble = "zookeeper", deployment.machines[:3]
    deployment.edit("deploy update --mode zookeeper --ensemble", names(deployment.ensemble))
    yield


@change
def switch_to_raft(deployment):
    retired = deployment.ensemble
    deployment.mode, deployment.ensemble = "raft", []
    deployment.edit("deploy update --mode raft --no-ensemble")
    yield
    for machine in retired:
        machine.run("ls /var/lib/zookeeper/retired-*/snapshot.*")


def edit_package(deployment, kind):
    deployment.release = packages.current()
    deployment.edit("deploy update --package", deployment.release.file(kind))


@change
def upgrade(deployment, kind):
    finalized = deployment.janus("features")["finalized"]
    before = state.invocations(deployment.machines, (BROKER, CONTROLLER))
    edit_package(deployment, kind)
    yield
    assert state.differences(before, state.invocations(deployment.machines)) == set(before), "a server was left out"
    deployment.status()
    features = deployment.janus("features")
    assert features["finalized"] == finalized, f"a feature was finalized: {features}"


def deploy(root, machines, *flags):
    """A running cluster on the first three machines."""
    deployment = Deployment(root, machines, *flags)
    with step("first start"), first_start(deployment):
        deployment.apply()
    return deployment
