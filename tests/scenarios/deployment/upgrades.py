"""Upgrades of a cluster that the previous release has deployed with its own tool, script and units."""

import errno

import changes
import packages
import state
from deployment import BROKER, CONTROLLER, Deployment, step

UNITS = (BROKER, CONTROLLER)


def deploy_previous(root, machines, kind, prepare=lambda deployment: None):
    deployment = Deployment(root, machines, release=packages.previous())
    with step("first start of the previous release"):
        deployment.install(kind)
        prepare(deployment)
        deployment.start_by_hand()
        state.check_planned(deployment)
    return deployment


def check_edited_unit(deployment, kind):
    """The edit is made as by `systemctl edit --full`, and undone afterwards."""
    machine, path = deployment.machines[1], f"/etc/systemd/system/{BROKER}.service"
    was_there, original = machine.has(path), machine.read(machine.show(BROKER, "FragmentPath"))
    machine.write(path, original.replace("[Service]\n", "[Service]\nNice=1\n"))
    machine.run("systemctl daemon-reload")
    changes.edit_package(deployment, kind)
    with state.no_change(deployment.machines):
        deployment.rejects(machine.name, f"{BROKER}.service")
    machine.write(path, original)
    machine.run("systemctl daemon-reload" if was_there else f"rm {path}; systemctl reenable {BROKER}")


def check_units(deployment, kind):
    for machine in deployment.machines:
        for unit in UNITS:
            shipped = (packages.REPOSITORY / f"deploy/systemd/{unit}.service").read_text()
            expected = shipped.replace("/usr/local/bin/", "/usr/bin/") if kind == "deb" else shipped
            path = machine.show(unit, "FragmentPath")
            assert machine.read(path) == expected, f"{path} on {machine.name} is not the new unit"
        assert machine.show(BROKER, "SystemCallErrorNumber") == str(errno.EPERM), machine.name
        if kind == "deb":
            machine.run("dpkg --verify janus-streaming | (! grep .)")


def upgrade(root, machines, kind, prepare=lambda deployment: None):
    deployment = deploy_previous(root, machines, kind, prepare)
    with deployment.load() as load:
        with step("edited unit"):
            check_edited_unit(deployment, kind)
        with changes.upgrade(deployment, kind), step("upgrade"):
            deployment.apply()
        with step("new units"):
            check_units(deployment, kind)
            load.continues()
        with step("nothing to do"):
            state.check_nothing_to_do(deployment)
        if kind == "deb":
            with step("rollback"):
                deployment.edit("deploy update --package", packages.previous().file(kind))
                deployment.apply()
                deployment.release = packages.previous()
                state.check_planned(deployment)
                load.continues()


def tarball(root, machines):
    upgrade(root, machines, "tarball")


def deb(root, machines):
    upgrade(root, machines, "deb")


def remove_packaged_units(deployment):
    """As after `make install`, which makes `./start` put the units into /etc/systemd/system."""
    for machine in deployment.machines:
        machine.run("rm -r /usr/local/lib/systemd")


def units_of_start(root, machines):
    upgrade(root, machines, "tarball", remove_packaged_units)
