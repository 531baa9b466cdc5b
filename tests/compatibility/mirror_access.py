"""The arguments, logins and permissions of the check `mirror`: what is rejected, and what the source gets to see."""

import json
import struct

from confluent_kafka.admin import (
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    ResourcePatternType,
    ResourceType,
)

from harness.programs import Properties, binary, run, write_properties
from harness.waiting import wait_until
from mirror_clusters import (
    FOREIGN_GROUPS,
    NAME,
    OWN_GROUPS,
    TARGET_PASSWORD,
    TOPICS,
    WITHOUT_FOREIGN_GROUPS,
    Side,
    Source,
    Target,
    login,
    trust,
)
from servers import CLUSTER_ID

# Fetch, ListOffsets, Metadata, OffsetFetch, FindCoordinator, DescribeGroups, ListGroups, ApiVersions and
# DescribeConfigs. None of them logs in, or changes anything.
READING_APIS = {1, 2, 3, 9, 10, 15, 16, 18, 32}
# Nothing listens there.
WRONG_ADDRESS = "localhost:7999"


def acls(side: Side) -> set[tuple[str, ...]]:
    anything = (ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY)
    return {
        (
            it.principal,
            it.permission_type.name,
            it.operation.name,
            it.restype.name,
            it.resource_pattern_type.name,
            it.name,
        )
        for it in side.admin.describe_acls(AclBindingFilter(*anything)).result()
    }


def grant(side: Side, flags: str) -> None:
    """Waits for every broker, because the next command may ask any of them."""
    addresses = [f"{it.host}:{it.port}" for it in side.admin.list_topics(timeout=60).brokers.values()]
    before = side.janus("acls list")
    side.janus(f"acls add {flags}")
    for address in addresses:
        listing = (binary("janus"), "--bootstrap", address, "--command-config", side.file, "acls", "list")
        wait_until(f"the ACL on {address}", lambda it=listing: run(*it) != before)


def run_fails(source: Source, target: Target, file: Properties, reasons: tuple[str, ...], topics: str = TOPICS) -> None:
    """The copier exits with all of `reasons` in its message, and has created nothing."""
    before = target.partitions(), target.status().keys(), target.janus("groups list")
    path = write_properties(source.data / "rejected.properties", file)
    done = target.attempt(f"mirror run {NAME} --source", path, "--topics", topics, login=target.copier_login)
    message = done.stderr.strip()
    assert done.returncode in (1, 2) and all(it.lower() in message.lower() for it in reasons), (reasons, message)
    assert "password=" not in message and TARGET_PASSWORD not in message, message
    assert (target.partitions(), target.status().keys(), target.janus("groups list")) == before
    print(f"  rejected: {message.splitlines()[0]}")


def reject_mistakes(source: Source, target: Target) -> None:
    """Grants the permissions that the manual names one by one, so the copier ends up with no others."""
    correct = source.for_copier

    def fails(changes: Properties, *reasons: str, topics: str = TOPICS) -> None:
        run_fails(source, target, correct | changes, reasons, topics)

    fails({}, "Describe", "cluster", "target")
    grant(target, "--user copier --cluster --operation describe")
    fails({}, "Alter", "cluster", "target")
    grant(target, "--user copier --cluster --operation alter")
    fails({}, "Read permission", f"janus-mirror.{NAME}", "target")
    grant(target, f"--user copier --group janus-mirror.{NAME} --operation read")
    for group in OWN_GROUPS:
        grant(target, f"--user copier --group {group} --operation read,alter-configs,delete")

    fails({"bootstrap.servers": ""}, "bootstrap.servers")
    fails({"bootstrap.servers": WRONG_ADDRESS}, WRONG_ADDRESS, "source")
    fails(target.java, "the source and the target are both cluster")
    fails({}, "--topics", "shop.(", topics="shop.(")
    if source.is_secured:
        fails(login("mirror", "wrong"), "source", "authentication")
        fails(trust(target.authority), "source", "certificate")
        # The target's login would be accepted, so the copier must not fall back on it.
        fails({"sasl.jaas.config": ""}, "sasl.jaas.config")
        fails({}, "Describe", "source")
        grant(source, "--user mirror --topic shop. --prefixed --operation describe")
        fails({}, "Read permission on topic shop.", "source")
        grant(source, "--user mirror --topic shop. --prefixed --operation read")
        fails({}, "DescribeConfigs permission on topic shop.", "source")
        grant(source, "--user mirror --topic shop. --prefixed --operation describe-configs")
        for group in OWN_GROUPS:
            grant(source, f"--user mirror --group {group} --operation describe,describe-configs")
    fails({}, "no topic of the source matches --topics 'shop'", topics="shop")

    for flag, operation in (("read", "Read"), ("alter-configs", "AlterConfigs"), ("alter", "Alter")):
        fails({}, f"{operation} permission", "shop.", "target")
        grant(target, f"--user copier --topic shop. --prefixed --operation {flag}")


def reject_another_cluster(source: Source, target: Target) -> None:
    """The mirror exists, and its source's address now leads to another cluster."""
    other = target.admin.list_topics(timeout=60).cluster_id
    run_fails(source, target, target.java, (f"belongs to cluster {other}", CLUSTER_ID))
    done = target.attempt(f"mirror promote {NAME} --yes --source", target.file)
    assert done.returncode == 1 and f"belongs to cluster {other}" in done.stderr, done.stderr


def copy_acls(source: Source, target: Target) -> None:
    grant(source, "--user alice --topic shop.payments --group java --operation read")
    grant(source, "--user bob --deny --topic * --operation write")
    grant(source, "--user alice --topic workshop.tools --transactional-id java --operation write")
    grant(source, f"--user carol --group {FOREIGN_GROUPS[0]} --operation read")
    # No mirrored topic or selected group has these names.
    grant(source, f"--user bob --deny --topic shop.payroll --group {FOREIGN_GROUPS[1]} --operation read")
    grant(source, "--user bob --deny --transactional-id payroll --operation write")
    command, before = f"mirror acls {NAME} {WITHOUT_FOREIGN_GROUPS} --yes -o json --source", acls(target)
    done = target.attempt(command, source.copier_file)
    assert done.returncode == 1 and "source" in done.stderr and "cluster" in done.stderr.lower(), done.stderr
    assert acls(target) == before
    grant(source, "--user mirror --cluster --operation describe")
    report = json.loads(target.janus(command, source.copier_file))
    wanted = {it for it in acls(source) if it[3] in ("TOPIC", "GROUP") and not it[5].startswith("workshop")}
    wanted |= {it for it in acls(source) if it[1] == "DENY"}
    assert ("User:bob", "DENY", "WRITE", "TOPIC", "LITERAL", "*") in wanted, wanted
    wait_until("the copied ACLs", lambda: acls(target) == before | wanted)
    assert len(report["added"]) == len(wanted) and report["missing_users"] == ["alice", "bob", "mirror"], report
    assert {it["principal"] for it in report["extra"]} == {"User:copier"}, report
    assert sorted(it["name"] for it in report["not_copied"]) == ["java", "kafka-cluster"], report
    wait_until("a run that adds nothing", lambda: not json.loads(target.janus(command, source.copier_file))["added"])


def check_received(source: Source, target: Target) -> None:
    """All that the source has received is plain requests that read, so there was neither TLS nor a login."""
    apis = set()
    for sent in map(bytes, source.received):
        assert not any(it.encode() in sent for it in (TARGET_PASSWORD, target.password, "copier", "SCRAM"))
        at = 0
        while at + 6 <= len(sent):
            length, api = struct.unpack_from(">ih", sent, at)
            assert length > 0, sent[at : at + 20]
            apis.add(api)
            at += 4 + length
    assert {1, 9} <= apis <= READING_APIS, apis
