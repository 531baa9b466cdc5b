"""Backups, their decay, and restores, by `docs/operations/backup.md`."""

from execution import ONE_MACHINE, OUT_OF_ORDER, Execution
from failures import FatalFailure
from operations import grid, operation
from runbooks.placement import placement
from runbooks.recovery import configure_again
from runbooks.servers import mode
from world import World


def chosen_machines(step: Execution) -> dict[int, list[str]]:
    machines = step.site.machines()
    return {
        number: it for number, it in machines.items() if step.mistake != ONE_MACHINE or number == int(step["first"])
    }


def on_machines(step: Execution, words: str) -> dict[int, bool]:
    """Runs a command on each machine. The operator makes the step's mistake on the first."""
    outcomes = {}
    for number, servers in sorted(chosen_machines(step).items(), key=lambda it: it[0] != int(step["first"])):
        files = " ".join(f"--{it.split('-')[0]} {step.site.config(it)}" for it in servers)
        outcomes[number] = (step.run if outcomes else step.command)(f"{words} {files}")
    return outcomes


@operation("backup", lambda world: grid(first=world.active.brokers()), ONE_MACHINE)
def back_up(step: Execution) -> None:
    backup = step.world.backup
    # A partition can be missed if it moves meanwhile. The manual then says to back up again.
    for _ in range(2):
        time, snapshot = step.notes.now(), step.notes.snapshot()
        outcomes = on_machines(step, f"backup --to {backup.directory} --wait 10s")
        for number in (number for number, outcome in outcomes.items() if outcome):
            backup.times[number], backup.snapshots[number] = time, snapshot
        verification = step.run(f"backup --verify {backup.directory}")
        is_whole = outcomes.keys() == step.site.machines().keys() and all(outcomes.values())
        if verification or not is_whole:
            break
    else:
        step.world.report("promise-broken", f"every machine has backed up, but {verification}")
    backup.verified = step.site.machines() if verification and backup.times else None
    in_sync = [len(it.isrs) for topic in placement(step.site).values() for it in topic.values()]
    backup.is_redundant, backup.is_corrupt = is_whole and min(in_sync) > 1 and step.mistake != "server-down", False


def decay(world: World) -> list[dict[str, str]]:
    is_allowed = world.backup.verified and world.backup.is_redundant and not world.backup.is_corrupt
    return grid(machine=world.active.brokers(), percent=range(0, 100, 10)) if is_allowed else []


@operation("corrupt backup", decay, is_command=False)
def corrupt(step: Execution) -> None:
    """Flips a bit in one file of one part. Another part has the same records."""
    part = step.world.backup.directory / f"broker-{step['machine']}"
    files = sorted(
        (it for it in part.rglob("*") if it.is_file() and it.stat().st_size), key=lambda it: it.stat().st_size
    )
    if files:
        path = files[len(files) * int(step["percent"]) // 100]
        contents = bytearray(path.read_bytes())
        contents[len(contents) // 2] ^= 1
        path.write_bytes(contents)
        step.world.backup.is_corrupt = step.has_succeeded = True


def restore_one_machine(step: Execution) -> None:
    """The cluster still runs, so it must lose nothing. If the restore is rejected, the machine starts empty."""
    servers = step.site.machines()[int(step["first"])]
    step.lose(*servers)
    if not all(on_machines(step, f"restore --from {step.world.backup.directory}").values()) or not step.run(
        "start all"
    ):
        step.lose(*servers)
        step.format(*servers)
        step.insist("start all")
    for controller in [it.split("-")[1] for it in servers if it.startswith("controller")]:
        if mode(step.site) == "raft" and step.site.problems(2):
            step.run(f"quorum replace {controller}")


def restorable(world: World) -> list[dict[str, str]]:
    return grid(first=world.active.brokers()) if world.backup.verified == world.active.machines() else []


@operation("restore", restorable, ONE_MACHINE, OUT_OF_ORDER)
def restore(step: Execution) -> None:
    world, words = step.world, f"restore --from {step.world.backup.directory}"
    if step.mistake == ONE_MACHINE:
        restore_one_machine(step)
        return
    if not step.is_in_order:
        on_machines(step, words)
        return
    with world.clients_stopped():
        step.signal("kill", "all")
        for server in [*step.site.servers(), *step.site.ensemble()]:
            step.site.wipe(server)
        since = min(world.backup.times.values())
        step.notes.roll_back(since)
        step.notes.require([*world.backup.snapshots.values()])
        world.lose_history(is_atomic=len({*world.backup.times.values()}) == 1)
        if failed := [it for it in on_machines(step, words).values() if not it]:
            raise FatalFailure("cluster-lost", f"the backup was verified, but {failed[0]}")
        step.insist("up --detach")
        configure_again(step, since)
