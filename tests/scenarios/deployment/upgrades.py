"""Upgrades of a cluster that the previous release has deployed with its own tool, script and units."""

import errno

import changes
import packages
import state
from deployment import BROKER, CONTROLLER, Deployment, step
from load import Load

# Release 0.3.0, whose broker unit kills a process that calls `cachestat`.
STRICT_FILTER_COMMIT = "2dece881"
# With this setting, a broker calls it.
CACHE_SETTING = "janus.fetch.check.expiration.ms"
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


def check_cache_setting(deployment, load):
    """A broker that was restarted before systemd had the new unit would still run under the old filter."""
    with state.no_restart(deployment.machines):
        deployment.janus(f"config set broker default {CACHE_SETTING}=600000")
        load.continues(30)


def upgrade(root, machines, kind, prepare=lambda deployment: None):
    deployment = deploy_previous(root, machines, kind, prepare)
    with Load(deployment) as load:
        with step("edited unit"):
            check_edited_unit(deployment, kind)
        with changes.upgrade(deployment, kind), step("upgrade"):
            deployment.apply()
        with step("new units"):
            check_units(deployment, kind)
            check_cache_setting(deployment, load)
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


def install_strict_units(deployment):
    """As on a host that 0.3.0 has set up: later releases have left its units and its cluster.properties alone."""
    remove_packaged_units(deployment)
    deployment.set(CACHE_SETTING, None)
    for unit in UNITS:
        text = packages.git("show", f"{STRICT_FILTER_COMMIT}:deploy/systemd/{unit}.service")
        for machine in deployment.machines:
            machine.write(f"/etc/systemd/system/{unit}.service", text)


def strict_units(root, machines):
    upgrade(root, machines, "tarball", install_strict_units)
