"""Kills, restarts, the mode, the voters and feature levels."""

from collections.abc import Callable

from confluent_kafka.admin import AdminClient

from clients import layout
from execution import OUT_OF_ORDER, Execution
from operations import grid, operation, per_site
from sites import CONTROLLERS, TIMEOUT, Site, target
from world import World


def servers(world: World) -> list[dict[str, str]]:
    return per_site(world, lambda site: grid(server=[*site.servers(), "all"]))


def mode(site: Site) -> str:
    return site.status().get("mode", "")


def other_mode(site: Site) -> str:
    return "raft" if site.last_status.get("mode") == "zookeeper" else "zookeeper"


def controllers(world: World) -> list[dict[str, str]]:
    return per_site(world, lambda site: grid(controller=CONTROLLERS) * (other_mode(site) == "zookeeper"))


def processes(site: Site) -> dict[str, int]:
    """The servers that respond."""
    status = site.status()
    named = [(f"{role}-{it['id']}", it) for role in ("broker", "controller") for it in status.get(f"{role}s", [])]
    return {name: it["pid"] for name, it in named if it["contact"] == "responding"}


def voters(site: Site) -> set[int]:
    return {it["id"] for it in site.status().get("controllers", []) if it["voter"]}


def changes_metadata(step: Execution) -> Callable[[], bool]:
    def holds() -> bool:
        topic = f"probe-{next(step.world.numbers)}"
        if not step.site.run(f"topics create {topic} --partitions 1"):
            return False
        step.promise(
            "a client sees a new topic", lambda: topic in layout(AdminClient(step.site.client_config("admin")))
        )
        return bool(step.site.run(f"topics delete {topic} --yes"))

    return holds


def work_without(step: Execution) -> None:
    """The running applications must continue while one server is down."""
    if step["server"] != "all":
        step.world.flush()
        for application in step.world.applications.values():
            application.check()


def take_down(step: Execution, verb: str, undo: str) -> None:
    step.world.workers.forget_locks()
    # A second server that is down would leave too few replicas for the applications.
    if step.command(f"{verb} {target(step['server'])}") and step.mistake != "server-down":
        if verb != "pause":
            gone = step.site.servers() if step["server"] == "all" else [step["server"]]
            step.promise(f"{step['server']} is down", lambda: not processes(step.site).keys() & gone)
        work_without(step)
    step.run(undo)


@operation("kill", servers)
def kill(step: Execution) -> None:
    take_down(step, "kill", "start all")


@operation("stop", servers)
def stop(step: Execution) -> None:
    take_down(step, "stop", "start all")


@operation("pause", servers)
def pause(step: Execution) -> None:
    take_down(step, "pause", "resume all")


def bring_back(step: Execution, verb: str, words: str) -> None:
    step.signal(verb, step.options.get("server", "all"))
    step.command(words, must_end=True)
    step.promise("all servers respond", lambda: processes(step.site).keys() == {*step.site.servers()}, TIMEOUT)


@operation("resume", servers)
def resume(step: Execution) -> None:
    bring_back(step, "pause", f"resume {target(step['server'])}")


@operation("start", servers)
def start(step: Execution) -> None:
    bring_back(step, "kill", f"start {target(step['server'])}")


@operation("up", lambda world: per_site(world, lambda _: [{}]))
def up(step: Execution) -> None:
    bring_back(step, "kill", "up --detach")


@operation("down", lambda world: per_site(world, lambda _: [{}]))
def down(step: Execution) -> None:
    step.world.workers.forget_locks()
    if step.command("down") and step.mistake != "server-down":
        step.promise("no server responds", lambda: not processes(step.site))
    step.insist("up --detach")


def restart_servers(step: Execution, words: str, restarted: list[str]) -> None:
    step.world.workers.forget_locks()
    before = processes(step.site)
    if step.command(words):
        after = lambda: processes(step.site)  # noqa: E731
        step.promise(
            "each is a new process", lambda: all(after().get(it) not in (before[it], None) for it in restarted)
        )
    if not step.has_succeeded or step.mistake == "interrupted":
        step.insist("start all")


@operation("restart", servers)
def restart(step: Execution) -> None:
    restarted = step.site.servers() if step["server"] == "all" else [step["server"]]
    restart_servers(step, f"restart {target(step['server'])} --timeout 15", restarted)


@operation("roll", lambda world: per_site(world, lambda _: [{}]))
def roll(step: Execution) -> None:
    restart_servers(step, "roll --timeout 15", step.site.servers())


def is_switching(site: Site) -> bool:
    outcome = site.run("mode status")
    return not outcome or outcome.json()["switch"] is not None


@operation("mode switch", lambda world: per_site(world, lambda site: grid(to=[other_mode(site)])))
def switch(step: Execution) -> None:
    if step.command(f"mode switch --to {step['to']}"):
        step.promise(f"the mode is {step['to']}", lambda: mode(step.site) == step["to"])
        if step["to"] == "raft":
            step.promise("every controller votes", lambda: voters(step.site) == {*CONTROLLERS})
            step.signal("stop", *step.site.ensemble())
        step.promise("the metadata can change", changes_metadata(step), TIMEOUT)
    step.promise("the switch ends", lambda: not is_switching(step.site), TIMEOUT)


@operation("mode abort", lambda world: per_site(world, lambda site: grid(to=[other_mode(site)])), OUT_OF_ORDER)
def abort(step: Execution) -> None:
    """A broker that hangs delays the switch, so that the operator gives up on it."""
    before = mode(step.site)
    if step.is_in_order:
        step.signal("pause", f"broker-{step.site.brokers()[-1]}")
        with step.site.spawn(f"mode switch --to {step['to']} --quiet") as switch:
            while switch.poll() is None and not is_switching(step.site):
                pass
            switch.kill()
    outcome = step.command("mode abort")
    step.run("resume all")
    step.promise("no switch is in progress", lambda: not is_switching(step.site), TIMEOUT)
    # Without a switch in progress, the command succeeds and reports that it has aborted nothing.
    if outcome and outcome.json()["aborted"]:
        step.promise(f"the mode is still {before}", lambda: mode(step.site) == before)


def add_voter(step: Execution) -> str:
    return f"quorum add {step['controller']}@{step.site.endpoint(int(step['controller']))}"


@operation("quorum remove", controllers)
def remove_voter(step: Execution) -> None:
    if step.command(f"quorum remove {step['controller']}"):
        step.promise("it has no vote", lambda: int(step["controller"]) not in voters(step.site))
        step.promise("the metadata can change", changes_metadata(step), TIMEOUT)
    if int(step["controller"]) not in voters(step.site):
        step.insist(add_voter(step))


@operation("quorum add", controllers, OUT_OF_ORDER)
def add(step: Execution) -> None:
    is_removed = step.is_in_order and step.run(f"quorum remove {step['controller']}")
    if step.command(add_voter(step)):
        step.promise("it votes", lambda: int(step["controller"]) in voters(step.site))
    elif is_removed and int(step["controller"]) not in voters(step.site):
        step.insist(add_voter(step))


@operation("features finalize", lambda world: per_site(world, lambda _: [{}]))
def finalize(step: Execution) -> None:
    def is_final() -> bool:
        features = step.site.status().get("features") or {}
        levels = {it["max_level"] for it in features.get("servers") or []}
        finalized = features.get("finalized") or {}
        return levels == {finalized.get("janus.version")} and finalized.get("janus.fingerprint.version") == 1

    if step.command("features finalize --yes"):
        step.promise("the cluster has its servers' level", is_final)
