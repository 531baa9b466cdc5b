"""The real timer starts the real service, whose backup must have every record."""

from datetime import UTC, datetime, timedelta

import changes
from deployment import Deployment, step
from harness.load import TOPIC
from harness.programs import binary, run
from harness.waiting import TIMEOUT, eventually

DIRECTORY = "/var/backups/janus"
SERVICE, TIMER = "janus-backup.service", "janus-backup.timer"


def time_of_day(**delay):
    return f"{datetime.now(UTC) + timedelta(**delay):%H:%M}"


def has_finished(machine):
    has_exited = machine.show(SERVICE, "ExecMainExitTimestampMonotonic") != "0"
    return has_exited and machine.show(SERVICE, "ActiveState") in ("inactive", "failed")


def scheduled_backup(deployment, install_files):
    with deployment.load() as load:
        load.continues(20)
    with step("new schedule"):
        # Between 20 and 80 s from now.
        deployment.edit("deploy update --backup-at", time_of_day(seconds=80))
        install_files()
    with step("timer and service"):
        for machine in deployment.machines:
            assert machine.show(TIMER, "UnitFileState") == "enabled", machine.name
            eventually(f"a backup on {machine.name}", lambda it=machine: has_finished(it), 1, timeout=80 + TIMEOUT)
            assert machine.show(TIMER, "LastTriggerUSec") not in ("", "n/a"), f"no timer has fired on {machine.name}"
            assert machine.show(SERVICE, "Result") == "success", machine.journal(SERVICE)
    with step("verification and restore"):
        parts = deployment.root / "backup"
        parts.mkdir()
        for machine in deployment.machines:
            archive = machine.run(f"tar --create --directory {DIRECTORY} .", b"")
            run("tar", "--extract", "--directory", parts, stdin=archive)
        run(binary("janus"), "backup", "--verify", parts, "--max-age", "1h")
        deployment.janus(f"restore --topic {TOPIC} --as restored --from", parts)
        load.verify("restored")


def prepare(machines):
    """Returns the flags for a schedule that is not due during the test."""
    for machine in machines:
        machine.run(f"mkdir {DIRECTORY}")
    return "--backup-to", DIRECTORY, "--backup-at", time_of_day(hours=12)


def with_start(root, machines):
    deployment = Deployment(root, machines, *prepare(machines))
    with step("first start"):
        deployment.install("deb")
        deployment.start_by_hand()
    scheduled_backup(deployment, lambda: deployment.start_by_hand("--update"))


def with_apply(root, machines):
    deployment = changes.deploy(root, machines, *prepare(machines))
    scheduled_backup(deployment, deployment.apply)
