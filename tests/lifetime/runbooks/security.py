"""ACLs, users, quotas, certificates and keytabs."""

import socket
import ssl
from contextlib import closing

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from applications import INVOICES, OPTIONAL_TOPICS, STOCK
from clients import CONSUMER, can_log_in, read
from execution import Execution
from harness.kerberos import SERVICE
from harness.waiting import within
from operations import grid, operation
from sites import TIMEOUT, Site
from world import World

DENIABLE = (INVOICES, STOCK, *OPTIONAL_TOPICS)
USERS = ("clerk", "courier")


def denied(world: World) -> dict[str, int]:
    return world.denials[world.active.name]


@operation("acls add", lambda world: grid(topic=[it for it in DENIABLE if it not in denied(world)]))
def deny(step: Execution) -> None:
    if step.command(f"acls add --user guest --deny --operation read --topic {step['topic']}"):
        denied(step.world)[step["topic"]] = step.notes.now()


@operation("acls remove", lambda world: grid(topic=denied(world)))
def allow(step: Execution) -> None:
    del denied(step.world)[step["topic"]]
    if step.command(f"acls remove --user guest --deny --operation read --topic {step['topic']} --yes"):
        step.promise("the guest reads it", lambda: not read(step.site.client_config("guest"), [step["topic"]]).errors)


def logs_in(step: Execution, password: str) -> bool:
    return can_log_in(step.site.client_config(step["user"], password))


def set_password(step: Execution, verb: str) -> None:
    user, new = step["user"], f"password-{next(step.world.numbers)}"
    old = step.world.users.pop(user, None)
    if step.command(f"users {verb} {user}", stdin=new):
        step.world.users[user] = new
        step.promise("the new password works", lambda: logs_in(step, new))
        step.promise("the old password fails", lambda: not old or not logs_in(step, old))


@operation("users create", lambda world: grid(user=[it for it in USERS if it not in world.users]))
def create_user(step: Execution) -> None:
    set_password(step, "create")


@operation("users set", lambda _: grid(user=USERS))
def set_user(step: Execution) -> None:
    set_password(step, "set")


@operation("users set-password", lambda world: grid(user=world.users))
def change_password(step: Execution) -> None:
    set_password(step, "set-password")


def receives(consumer: Consumer, value: bytes, seconds: float) -> bool:
    return within(seconds, lambda: any(it.value() == value for it in consumer.consume(100, 0.1)), interval=0)


@operation("users delete", lambda world: grid(user=world.users))
def delete_user(step: Execution) -> None:
    """The user is consuming a topic of its own. Its next record is written once every broker rejects the login."""
    user, site = step["user"], step.site
    password, topic = step.world.users.pop(user), f"private-{next(step.world.numbers)}"
    step.insist(f"topics create {topic} --partitions 1 --if-not-exists")
    step.insist(f"acls add --user {user} --operation read --topic {topic}")
    with closing(Consumer(site.client_config(user, password) | CONSUMER | {"group.id": topic})) as consumer:
        step.insist(f"produce {topic}", stdin="before")
        consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        step.promise("the user reads", lambda: receives(consumer, b"before", 1), seconds=TIMEOUT)
        if step.command(f"users delete {user} --yes"):
            step.promise("the login fails", lambda: not logs_in(step, password))
            site.problems()
            step.insist(f"produce {topic}", stdin="after")
            step.promise("the user reads nothing more", lambda: not receives(consumer, b"after", 2), seconds=0)
    step.insist(f"acls remove --user {user} --topic {topic} --yes")
    step.insist(f"topics delete {topic} --yes")


QUOTAS = grid(key=("producer_byte_rate", "consumer_byte_rate"))


def has_quota(step: Execution) -> bool:
    return step["key"] in step.site.run("quotas list --default-user").stdout


@operation("quotas set", lambda _: QUOTAS)
def set_quota(step: Execution) -> None:
    if step.command(f"quotas set --default-user {step['key']}=5000000"):
        step.promise("the quota is listed", lambda: has_quota(step))


@operation("quotas unset", lambda _: QUOTAS)
def unset_quota(step: Execution) -> None:
    step.run(f"quotas set --default-user {step['key']}=5000000")
    if step.command(f"quotas unset --default-user {step['key']}"):
        step.promise("the quota is gone", lambda: not has_quota(step))


def certificates(site: Site) -> set[bytes]:
    context = ssl.create_default_context(cafile=site.data / "security/ca.pem")
    found = set()
    for host, port in (it.split(":") for it in site.bootstrap.split(",")):
        with (
            socket.create_connection((host, port), 10) as plain,
            context.wrap_socket(plain, server_hostname=host) as tls,
        ):
            found.add(tls.getpeercert(binary_form=True))
    return found


@operation("security init")
def renew(step: Execution) -> None:
    before = certificates(step.site)
    if step.command(f"security init --renew --out {step.site.data / 'security'}") and not step.site.problems():
        step.promise("every broker has a new certificate", lambda: not certificates(step.site) & before, seconds=30)


@operation("renew keytab", lambda world: [{}] * bool(world.realm), is_command=False)
def renew_keytab(step: Execution) -> None:
    """The rules then log in with a ticket for the new key."""
    step.world.realm.renew(SERVICE)
    step.world.realm.kinit("guest")
    step.has_succeeded = True
