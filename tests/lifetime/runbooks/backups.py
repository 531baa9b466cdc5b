"""Backups, their decay, and restores, by `backup.md` and `restore.md` in `docs/operations`."""

from pathlib import Path

from applications import INVOICES, ORDERS
from execution import ONE_MACHINE, OUT_OF_ORDER, Execution
from failures import FatalFailure
from harness.waiting import within
from notes import Snapshot
from operations import grid, operation
from runbooks.placement import placement
from runbooks.recovery import configure_again
from runbooks.servers import mode
from runbooks.tiers import claim_bucket
from runbooks.topic_restores import note_saved_topics
from sites import TIMEOUT, Outcome
from world import World

# The section of the manual that a restored broker names when a running cluster rejects it.
REPLACEMENT = "Replacing a machine"


def chosen_machines(step: Execution) -> dict[int, list[str]]:
    machines = step.site.machines()
    return {
        number: it for number, it in machines.items() if step.mistake != ONE_MACHINE or number == int(step["first"])
    }


def on_machines(step: Execution, words: str) -> dict[int, Outcome]:
    """Runs a command on each machine. The operator makes the step's mistake on the first."""
    outcomes = {}
    for number, servers in sorted(chosen_machines(step).items(), key=lambda it: it[0] != int(step["first"])):
        files = " ".join(f"--{it.split('-')[0]} {step.site.config(it)}" for it in servers)
        outcomes[number] = (step.run if outcomes else step.command)(f"{words} {files}")
    return outcomes


def promise_listed_runs(step: Execution, outcomes: list[Outcome]) -> None:
    saved = {(Path(it.json()["part"]).name, it.json()["started"]) for it in outcomes if it}
    listing = step.run(f"backup --list {step.world.backup.directory}")
    listed = {(it["part"], it["started"]) for it in listing.json()["runs"] if not it["error"]} if listing else set()
    if unlisted := sorted(saved - listed):
        step.world.report("promise-broken", f"the runs {unlisted} are not listed: {listing}")


@operation("backup", lambda world: grid(first=world.active.brokers()), ONE_MACHINE)
def back_up(step: Execution) -> None:
    backup = step.world.backup
    # A partition can be missed if it moves meanwhile. The manual then says to back up again.
    for _ in range(2):
        time, snapshot = step.notes.now(), step.notes.snapshot()
        outcomes = on_machines(step, f"backup --to {backup.directory} --wait 10s")
        for number in (number for number, outcome in outcomes.items() if outcome):
            backup.times[number], backup.snapshots[number] = time, snapshot
        promise_listed_runs(step, [*outcomes.values()])
        verification = step.run(f"backup --verify {backup.directory}")
        is_whole = outcomes.keys() == step.site.machines().keys() and all(outcomes.values())
        if verification or not is_whole:
            break
        backup.verified = None
        note_saved_topics(step, time, is_whole=True)
    else:
        step.world.report("promise-broken", f"every machine has backed up, but {verification}")
    backup.verified = step.site.machines() if verification and backup.times else None
    in_sync = [len(it.isrs) for topic in placement(step.site).values() for it in topic.values()]
    backup.is_redundant, backup.is_corrupt = is_whole and min(in_sync) > 1 and step.mistake != "server-down", False
    note_saved_topics(step, time, is_whole=is_whole)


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
        backup = step.world.backup
        backup.is_corrupt = step.has_succeeded = True
        # No later run repairs the files of a deleted topic.
        backup.topics = {name: it for name, it in backup.topics.items() if it.is_redundant}
        for it in backup.topics.values():
            it.is_redundant = False


def joins_the_cluster(step: Execution, broker: int) -> bool:
    """Starts a restored machine, and waits until its broker serves or is rejected."""
    log = step.site.data / f"broker-{broker}" / "server.log"
    earlier = log.read_bytes().count(REPLACEMENT.encode())

    def serves() -> bool:
        return any(it["id"] == broker and it["state"] == "running" for it in step.site.status().get("brokers", []))

    def is_logged() -> bool:
        return log.read_bytes().count(REPLACEMENT.encode()) > earlier

    step.run("start --no-wait all")
    if not within(TIMEOUT, lambda: is_logged() or serves()):
        step.world.report("promise-broken", f"the log of the restored broker {broker} does not name {REPLACEMENT}")
    elif is_logged():
        step.promise(
            f"`janus status` names {REPLACEMENT}",
            lambda: any(REPLACEMENT in it for it in step.site.status().get("problems", [])),
            TIMEOUT / 2,
        )
    return within(1, serves)


def restore_one_machine(step: Execution) -> None:
    """The cluster still runs, so it must lose nothing. It rejects the machine, which then starts empty."""
    machine = int(step["first"])
    servers = step.site.machines()[machine]
    step.lose(*servers)
    outcome = on_machines(step, f"restore --from {step.world.backup.directory}")[machine]
    if outcome and joins_the_cluster(step, machine):
        if outcome.json()["backup"]["id"] != step.site.restored_from:
            step.world.report("promise-broken", f"broker {machine} serves in a cluster that was not restored with it")
    else:
        step.lose(*servers)
        step.format(*servers)
        step.insist("start all")
    for controller in [it.split("-")[1] for it in servers if it.startswith("controller")]:
        if mode(step.site) == "raft" and step.site.problems(2):
            step.run(f"quorum replace {controller}")


def agree_to_expiration(step: Execution, outcomes: list[Outcome]) -> None:
    """Follows "Old backups". All records must stay."""

    def is_paused() -> bool:
        brokers = step.site.status().get("brokers", [])
        return any(it["name"] == "expiration_paused" for broker in brokers for it in broker.get("conditions") or [])

    if any(any(it.json()["expiring"].values()) for it in outcomes):
        step.promise("expiration is paused", is_paused)
    if is_paused():
        step.insist("config set broker default log.retention.ms=-1")
        step.insist("config unset broker default janus.expiration.paused")
        step.promise("expiration continues", lambda: not is_paused())


def without_deletions(world: World, snapshot: Snapshot, replaced: set[str]) -> Snapshot:
    """The bucket is not restored, so a tiered topic lacks what was deleted or lost after the backup."""
    kept = {name: {it.id for it in world.notes.topics[name].required()} for name in {*world.tiered} - replaced}
    return {name: it & kept.get(name, set()) if name in world.tiered else it for name, it in snapshot.items()}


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
        replaced = {it for it in world.tiered if step.notes.topics[it].time >= since}
        snapshots = [without_deletions(world, it, replaced) for it in world.backup.snapshots.values()]
        step.notes.roll_back(since)
        step.notes.require(snapshots)
        # A tier has later records than the backup has offsets.
        is_ahead = bool({ORDERS, INVOICES} & {*world.tiered})
        world.lose_history(is_atomic=len({*world.backup.times.values()}) == 1 and not is_ahead)
        outcomes = [*on_machines(step, words).values()]
        if failed := [it for it in outcomes if not it]:
            raise FatalFailure("cluster-lost", f"the backup was verified, but {failed[0]}")
        step.site.restored_from = outcomes[0].json()["backup"]["id"]
        step.insist("up --detach")
        claim_bucket(step, replaced)
        agree_to_expiration(step, outcomes)
        configure_again(step, since)
