"""Each group is carried over or named, whatever happens to the others."""

import json
import re
import time
from contextlib import closing

from confluent_kafka import ShareConsumer

from failovers import GROUP, Application
from harness.waiting import TIMEOUT, eventually
from sites import NAME, Copier, Site, Sites, numbered, send, throughout

SHARE_SETTINGS = {
    "share.auto.offset.reset": "earliest",
    "share.isolation.level": "read_committed",
    "share.delivery.count.limit": "3",
    "errors.deadletterqueue.topic.name": "dlq.jobs",
}


def start(sites: Sites, *settings: str) -> Copier:
    """The settings are the standby's."""
    primary, standby = sites.primary, sites.standby
    primary.up()
    standby.up(*settings)
    primary.create("orders", 100)
    primary.commit("billing", "orders", 40)
    primary.commit("shipping", "orders", 30)
    copier = sites.copy()
    copier.wait_for_copy("orders")
    standby.wait_for_offset("billing", "orders", 40)
    standby.wait_for_offset("shipping", "orders", 30)
    return copier


def summary(standby: Site) -> dict:
    return standby.mirror().get("groups") or {}


def foreign_group(sites: Sites) -> None:
    """With Describe on the cluster, the source lists a group that the copier may not describe."""
    primary, standby = sites.primary, sites.standby
    primary.up(secure=True)
    standby.up()
    primary.add_user(
        "mirror",
        "--topic orders --operation read,describe-configs",
        "--group billing --operation describe,describe-configs",
        "--cluster --operation describe",
    )
    for topic, group in (("orders", "billing"), ("salaries", "other-team")):
        primary.create(topic, 100)
        primary.commit(group, topic, 40)
    copier = sites.copy(user="mirror")
    copier.wait_for_copy("orders")
    standby.wait_for_offset("billing", "orders", 40)
    copier.wait_for("the failed group in the status", lambda: summary(standby).get("failed") == 1)
    assert "other-team" in summary(standby)["warning"], summary(standby)
    status = standby.attempt(f"mirror status {NAME}")
    assert status.returncode == 0 and "other-team" in status.stderr, status.stderr
    primary.commit("billing", "orders", 60)
    standby.wait_for_offset("billing", "orders", 60)
    standby.rejects(sites.promotion(user="mirror"), "other-team")
    assert standby.states() == {"orders": "following"}
    standby.janus(sites.promotion("--exclude-groups other-team", user="mirror"))


def oldest_group(sites: Sites) -> None:
    """A member in the standby keeps its group's offsets from being copied."""
    primary, standby = sites.primary, sites.standby
    copier = start(sites)
    with standby.member("shipping", "orders"):
        primary.commit("shipping", "orders", 70)
        changed = time.monotonic()
        primary.commit("billing", "orders", 80)
        standby.wait_for_offset("billing", "orders", 80)
        copier.wait_for("the group's problem", lambda: summary(standby).get("problem"))
        age_ms = (time.monotonic() - changed) * 1000
        found = summary(standby)
        assert (found["count"], found["oldest"]) == (2, "shipping") and "members" in found["problem"], found
        assert found["age_ms"] >= age_ms, f"the offset has differed for {age_ms} ms: {found}"
        primary.janus("kill all")
        for command in (f"mirror status {NAME} -o table", f"mirror failover {NAME} --yes"):
            done = standby.attempt(command)
            line = r"the offsets of group .?shipping.? are the oldest, as of .* ago.*members"
            assert done.returncode == 0 and re.search(line, done.stdout + done.stderr), done


def offsets_at_start_of_transactions(sites: Sites) -> None:
    """Whenever the copier asks, the group has an offset in an open transaction."""
    primary, standby = sites.up()
    primary.create("in", 1000)
    primary.create("out")
    application, processed = Application(primary), 0
    application.begin(1)
    copier = sites.copy()
    copier.wait_for_copy("in")

    def process_one() -> bool:
        nonlocal processed
        send(application.producer, "out", [str(processed)])
        time.sleep(0.5)
        copied = standby.committed(GROUP, "in") or 0
        assert copied <= processed, f"offset {copied} was copied before it was committed"
        with copier.paused():
            application.commit()
            processed += 1
            application.begin(processed + 1)
        return copied >= 5

    copier.wait_for("the group's offset to advance", process_one)
    sites.fail_over()
    assert set(numbered(range(standby.committed(GROUP, "in")))) <= set(standby.keys("out"))


def unchanged_offset(sites: Sites) -> None:
    """It does not expire a minute after it was first copied, when the source has been lost for 20 s."""
    standby = sites.standby
    start(sites, "offsets.retention.minutes=1", "offsets.retention.check.interval.ms=500")
    standby.commit("local", "orders", 1)
    throughout(40, "the group has its offset", lambda: standby.committed("billing", "orders") == 40)
    sites.primary.janus("kill all")
    eventually("a younger offset expires", lambda: standby.committed("local", "orders") is None, timeout=60 + TIMEOUT)
    sites.fail_over()
    assert standby.committed("billing", "orders") == 40, "the offset has expired"


def deleted_group(sites: Sites) -> None:
    """A group that only the standby has ever had keeps its offsets."""
    primary, standby = sites.primary, sites.standby
    copier = start(sites)
    standby.commit("local", "orders", 5)
    primary.janus("groups delete billing --yes")
    standby.wait_for_offset("billing", "orders", None)
    assert standby.committed("shipping", "orders") == 30
    copier.kill()
    primary.janus("groups delete shipping --yes")
    copier.start()
    standby.wait_for_offset("shipping", "orders", None)
    standby.janus(sites.promotion())
    assert standby.committed("local", "orders") == 5


def member_in_progress_group(sites: Sites) -> None:
    primary, standby = sites.primary, sites.standby
    copier = start(sites)
    with standby.member(f"janus-mirror.{NAME}", "orders"):
        primary.create("prices", 20, "cleanup.policy=compact")
        primary.commit("billing", "orders", 50)
        copier.wait_for("the compacted topic", lambda: standby.end("prices") == 20)
        standby.wait_for_offset("billing", "orders", 50)


def work(site: Site, flags: str) -> list[str]:
    return site.janus(f"consume jobs --share-group workers --format %k {flags}").split()


def start_queue(sites: Sites) -> Copier:
    """The share group has finished 10 records, and 100 wait."""
    primary, _ = sites.up()
    primary.create("jobs", 10)
    primary.create("dlq.jobs", 0, "errors.deadletterqueue.group.enable=true")
    primary.janus("config set group workers " + " ".join(map("=".join, SHARE_SETTINGS.items())))
    assert work(primary, "--max 10") == numbered(range(10))
    primary.write("jobs", numbered(range(10, 110)))
    copier = sites.copy()
    copier.wait_for_copy("jobs", "dlq.jobs")
    return copier


def share_settings(site: Site) -> dict[str, str]:
    return {it["key"]: it["value"] for it in site.json("config get group workers")}


def start_offsets(site: Site) -> list[int]:
    done = site.attempt("groups describe workers -o json")
    return [it["committed"] for it in json.loads(done.stdout)["offsets"]] if done.returncode == 0 else []


def share_group_promotion(sites: Sites) -> None:
    standby = sites.standby
    start_queue(sites)
    standby.janus(sites.promotion())
    delivered = work(standby, "--until-end")
    assert delivered == numbered(range(10, 110)), f"the group gets {len(delivered)} records: {delivered[:3]}"
    assert share_settings(standby) == SHARE_SETTINGS, share_settings(standby)
    standby.write("jobs", ["poison"])
    assert work(standby, "--max 1 --reject") == ["poison"]
    eventually("the dead letter", lambda: standby.records("dlq.jobs"))


def share_group_failover(sites: Sites) -> None:
    """The start offset and the settings follow the source's."""
    primary, standby = sites.primary, sites.standby
    copier = start_queue(sites)
    copier.wait_for("the start offset", lambda: start_offsets(standby) == [10])
    assert work(primary, "--max 100") == numbered(range(10, 110))
    primary.write("jobs", numbered(range(110, 130)))
    primary.janus("config set group workers share.delivery.count.limit=4")
    primary.janus("config unset group workers share.auto.offset.reset")
    copier.wait_for_copy("jobs")
    copier.wait_for("the next start offset", lambda: start_offsets(standby) == [110])
    copier.wait_for("the changed settings", lambda: share_settings(standby) == share_settings(primary))
    primary.janus("kill all")
    sites.fail_over()
    assert work(standby, "--until-end") == numbered(range(110, 130))


def share_group_members(sites: Sites) -> None:
    primary, standby = sites.primary, sites.standby
    start_queue(sites)
    assert len(work(primary, "--max 100")) == 100
    with closing(ShareConsumer({"bootstrap.servers": primary.bootstrap, "group.id": "workers"})) as member:
        member.subscribe(["jobs"])
        eventually("the member", lambda: (member.poll(0.1), primary.json("groups describe workers")["members"])[1])
        standby.rejects(sites.promotion(), "workers", "members")
    standby.janus(sites.promotion())
    assert work(standby, "--until-end") == []


def share_group_that_has_not_started(sites: Sites) -> None:
    primary, standby = sites.up()
    primary.create("jobs", 20)
    primary.janus("config set group workers share.auto.offset.reset=earliest")
    sites.copy().wait_for_copy("jobs")
    standby.janus(sites.promotion())
    assert work(standby, "--until-end") == numbered(range(20))


def lowered_offset(sites: Sites) -> None:
    """It does not wait for an open transaction."""
    primary, standby = sites.up()
    primary.create("in", 100)
    primary.create("out")
    primary.commit("billing", "in", 100)
    sites.copy()
    standby.wait_for_offset("billing", "in", 100)
    producer = Application(primary).producer
    producer.begin_transaction()
    send(producer, "out", ["open"])
    primary.commit("billing", "in", 7)
    standby.wait_for_offset("billing", "in", 7)
