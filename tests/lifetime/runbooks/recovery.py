"""Lost disks and lost metadata, by `docs/operations/recovery.md`, and the strays that losses leave."""

from confluent_kafka.admin import AdminClient

from applications import EVENTS, ORDERS, Load, Pipeline
from clients import layout, read
from execution import ONE_MACHINE, OUT_OF_ORDER, Execution
from harness.programs import write_properties
from operations import grid, operation, per_site
from runbooks.servers import controllers, mode, voters
from runbooks.tiers import claim_bucket
from sites import CONTROLLERS, TIMEOUT, Site
from world import TOPICS, World

CONTROLLER_SERVERS = tuple(f"controller-{it}" for it in CONTROLLERS)


def recovery_words(site: Site, command: str) -> str:
    endpoints = ",".join(f"{it}@{site.endpoint(it)}" for it in CONTROLLERS)
    return f"{command} --yes --controllers {endpoints} --cluster-id={site.cluster_id()}"


def add_missing_voters(step: Execution) -> None:
    for controller in sorted({*CONTROLLERS} - voters(step.site)):
        step.insist(f"quorum add {controller}@{step.site.endpoint(controller)}")


def abort_hanging_transactions(step: Execution) -> None:
    for it in step.insist("transactions list --hanging").json():
        place = f"--topic {it['topic']} --partition {it['partition']} --start-offset {it['start_offset']}"
        step.run(f"transactions abort {place} --yes")


def configure_again(step: Execution, since: int) -> None:
    """Repeats the changes that the metadata may lack."""
    world = step.world
    denials = world.denials[step.site.name]
    for topic in [topic for topic, time in denials.items() if time >= since]:
        del denials[topic]
    world.users.clear()
    if world.mirror and world.mirror.user != "admin":
        world.mirror.stop()
    if since == 0:
        world.create_users(step.site)
        world.allow_guest()
        for topic, partitions in layout(AdminClient(step.site.client_config("admin"))).items():
            configs = world.topic_configs(topic) + ["min.insync.replicas=1"] * (len(partitions[0].replicas) < 3)
            if configs and topic in TOPICS:
                step.insist(f"config set topic {topic} {' '.join(configs)}")
    world.configure_queue()


@operation("format", lambda world: per_site(world, lambda site: grid(broker=site.brokers())), OUT_OF_ORDER)
def lose_disk(step: Execution) -> None:
    """Every partition has at least two replicas, so nothing is lost."""
    server = f"broker-{step['broker']}"
    if step.is_in_order:
        step.lose(server)
    step.command(step.format_words(server), must_end=step.is_in_order)
    step.insist("start all")


@operation("quorum replace", controllers, OUT_OF_ORDER)
def lose_controller_disk(step: Execution) -> None:
    server = f"controller-{step['controller']}"
    if step.is_in_order:
        step.lose(server)
        step.format(server)
        step.insist("start --no-wait all")
    # The controller may not be listening yet.
    is_too_early = not step.command(f"quorum replace {step['controller']}") and not step.mistake
    if is_too_early or int(step["controller"]) not in voters(step.site):
        step.insist(f"quorum replace {step['controller']}")


def lose_store(step: Execution, lost: tuple[str, ...] = CONTROLLER_SERVERS) -> None:
    step.lose(*lost, *step.site.ensemble() * (mode(step.site) == "zookeeper"))
    step.format(*lost)
    step.insist("start --no-wait all")


def recover(step: Execution, command: str) -> None:
    """Waits for a plan that has every broker, as the manual does."""
    words = recovery_words(step.site, command)

    def is_complete() -> bool:
        plan = step.site.run(f"{words} --dry-run --output plain")
        return bool(plan) and "no report from brokers" not in plan.stdout

    step.world.workers.forget_locks()
    if step.is_in_order:
        step.promise("the plan lists every broker", is_complete, TIMEOUT)
    if not step.command(words) and step.is_in_order and step.site.status().get("controller") is None:
        step.insist(words)


@operation("mode recover", lambda world: per_site(world, lambda _: [{}]), OUT_OF_ORDER, ONE_MACHINE)
def recover_store(step: Execution) -> None:
    """With every broker's copy at hand, the metadata loses nothing."""
    if step.is_in_order:
        lose_store(step, CONTROLLER_SERVERS[:1] if step.mistake == ONE_MACHINE else CONTROLLER_SERVERS)
    recover(step, "mode recover")
    if step.mistake == ONE_MACHINE and not step.has_succeeded and mode(step.site) == "raft":
        step.insist(f"quorum replace {CONTROLLERS[0]}")
    add_missing_voters(step)
    claim_bucket(step)


@operation("quorum recover", controllers, OUT_OF_ORDER)
def recover_quorum(step: Execution) -> None:
    lost = [it for it in CONTROLLER_SERVERS if it != f"controller-{step['controller']}"] * step.is_in_order
    step.lose(*lost)
    recover(step, "quorum recover")
    step.format(*lost)
    step.insist("start --no-wait all")
    add_missing_voters(step)
    claim_bucket(step)


def rescue(step: Execution) -> None:
    """Follows "Locked out" in `docs/security/users.md`."""
    site, broker = step.site, step.site.brokers()[0]
    config, address = site.config(f"broker-{broker}"), f"127.0.0.1:{site.port + 900}"
    saved = config.read_text()
    settings = dict(it.split("=", 1) for it in saved.splitlines() if not it.startswith("#"))
    settings["listeners"] += f",RESCUE://{address}"
    settings["listener.security.protocol.map"] += ",RESCUE:SSL"
    settings["listener.name.rescue.ssl.client.auth"] = "required"
    settings["listener.name.rescue.ssl.principal.mapping.rules"] = "RULE:^CN=admin$/admin/"
    write_properties(config, settings)
    step.signal("stop", f"broker-{broker}")
    step.insist("start --no-wait all")
    client = dict(it.split("=", 1) for it in (site.data / "client.properties").read_text().splitlines())
    client = {key: value for key, value in client.items() if key.startswith("ssl")} | {"security.protocol": "SSL"}
    login = f"--bootstrap {address} --command-config {write_properties(site.data / 'rescue.properties', client)}"
    step.insist(f"{login} features finalize --yes --secret-file {site.data / 'secret'}")
    step.insist(f"{login} users set admin --password-file {site.data / 'security/admin.password'}")
    step.insist("users list")
    config.write_text(saved)
    step.insist(f"restart broker {broker}")


@operation("mode recover --use logs")
def rebuild_from_logs(step: Execution) -> None:
    with step.world.clients_stopped():
        lose_store(step)
        recover(step, "mode recover --use logs")
        rescue(step)
        add_missing_voters(step)
        claim_bucket(step)
        configure_again(step, since=0)


@operation("mode recover --accept-data-loss", lambda world: grid(survivor=world.active.brokers()), OUT_OF_ORDER)
def accept_loss(step: Execution) -> None:
    """One broker is down while the applications work, and then all others lose their disks."""
    if not step.is_in_order:
        step.command("mode recover --accept-data-loss --yes")
        return
    world, survivor = step.world, int(step["survivor"])
    since, before = step.notes.now(), world.layout()
    step.signal("stop", f"broker-{survivor}")
    for application in world.applications.values():
        if application.state == "running":
            application.work(Load())
    # Balancing may have moved a replica away from the survivor in the meantime.
    after = world.layout()
    with world.clients_stopped():
        lost = [f"broker-{it}" for it in step.site.brokers() if it != survivor]
        step.lose(*lost)
        step.format(*lost)
        # The operator also accepts the loss of what only a stopped broker has.
        is_kept = step.options.get("down") != f"broker-{survivor}"
        for topic in before.keys() & {*TOPICS}:
            for index, partition in before[topic].items():
                has_copy = survivor in partition.isrs and survivor in after[topic][index].replicas
                step.notes.roll_back_records(topic, since if is_kept and has_copy else 0, index)
        step.notes.roll_back_groups(0)
        step.notes.owed.clear()
        world.lose_history(is_atomic=False)
        step.insist("start --no-wait all")
        step.promise(
            "all brokers run", lambda: all(it["state"] == "running" for it in step.site.status()["brokers"]), TIMEOUT
        )
        step.command("mode recover --accept-data-loss --yes")
        if step.site.problems(TIMEOUT / 4):
            step.run("mode recover --accept-data-loss --yes")
        abort_hanging_transactions(step)
        # As in Kafka, a consumer group that is ahead of its log would skip the records that take the lost offsets.
        consumers = [(f"shop.{it}", EVENTS) for it in ("classic", "consumer", "streams")]
        for group, topic in (*consumers, (Pipeline.GROUP, ORDERS)):
            # If the record of a member's leaving was lost, the group has that member for a session timeout.
            step.insist(f"groups reset-offsets {group} --topic {topic} --to earliest --execute", seconds=TIMEOUT + 45)


def strays(site: Site, kind: str = "strays") -> list[dict]:
    return (site.run("strays list").json() or {}).get(kind, [])


def topics_with_strays(world: World) -> list[dict[str, str]]:
    def topics(site: Site) -> list[str]:
        has_strays = any(it["strays"] for it in site.last_status["brokers"])
        return sorted({it["topic"] for it in strays(site)} & {*TOPICS}) if has_strays else []

    return per_site(world, lambda site: grid(topic=topics(site)))


@operation("strays restore", topics_with_strays)
def restore_strays(step: Execution) -> None:
    name = f"restored-{next(step.world.numbers)}"
    if step.command(f"strays restore {step['topic']} --as {name} --allow-missing --yes"):
        # A transaction that looks open would hide the rest from a consumer that reads only committed records.
        contents = read(step.site.client_config("admin") | {"isolation.level": "read_uncommitted"}, [name])
        if name not in contents.records or contents.errors:
            step.world.report("promise-broken", f"the restored topic cannot be read to its end: {contents.errors}")
    step.run(f"topics delete {name} --yes")


@operation("strays delete", topics_with_strays)
def delete_strays(step: Execution) -> None:
    if step.command(f"strays delete {step['topic']} --yes"):
        step.promise("they are gone", lambda: all(it["topic"] != step["topic"] for it in strays(step.site)))


@operation("strays resume", topics_with_strays)
def resume_followers(step: Execution) -> None:
    """A halt ends by itself, so the command usually has nothing to do."""
    if step.command(f"strays resume {step['topic']} --yes"):
        step.promise("no follower is halted", lambda: not strays(step.site, "halted"))


@operation("metadata import")
def import_metadata(step: Execution) -> None:
    """Into a third cluster, which then has the topics and the logins of the applications."""
    export = step.world.directory / f"export-{next(step.world.numbers)}.json"
    if not step.run(f"metadata export {export}"):
        return
    empty = Site(export.with_suffix(""), step.world.port + 2000, step.site.has_bucket)
    try:
        empty.create("raft")
        if step.command(f"metadata import {export} --place-anew", empty):
            expected = step.world.layout().keys()
            imported = lambda: layout(AdminClient(empty.client_config("shop"))).keys()  # noqa: E731
            step.promise("the applications find their topics", lambda: imported() == expected)
    finally:
        empty.run("kill all")
