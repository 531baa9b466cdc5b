"""`promote` succeeds only if nothing is left in the source, and the copier never undoes it."""

from confluent_kafka.admin import NewPartitions

from harness.logs import expect_errors
from harness.waiting import TIMEOUT, eventually
from sites import NAME, ROUND, Copier, Site, Sites, numbered, throughout

FOLLOWING = {"orders": "following", "payments": "following"}
PROMOTED = {"orders": "promoted", "payments": "promoted"}


def start(sites: Sites, flags: str = "--topics .*") -> Copier:
    primary, standby = sites.up()
    for topic in FOLLOWING:
        primary.create(topic, 100)
    primary.commit("billing", "orders", 40)
    copier = sites.copy(flags)
    copier.wait_for_copy(*FOLLOWING)
    standby.wait_for_offset("billing", "orders", 40)
    return copier


def promotion_without_copier(sites: Sites) -> None:
    """A topic that the copier did not select is no obstacle."""
    primary, standby = sites.primary, sites.standby
    start(sites, "--topics orders|payments").kill()
    primary.create("unrelated", 5)
    primary.commit("billing", "orders", 50)
    standby.rejects(sites.promotion(), "billing")
    primary.commit("billing", "orders", 40)
    standby.janus(sites.promotion())
    assert standby.states() == PROMOTED
    standby.write("orders", ["new"])
    assert standby.keys("orders") == [*numbered(range(100)), "new"]


def new_topic_without_copier(sites: Sites) -> None:
    copier = start(sites)
    copier.kill()
    sites.primary.create("returns", 50)
    sites.standby.rejects(sites.promotion(), "returns")
    assert sites.standby.states() == FOLLOWING
    copier.start()
    sites.standby.janus(sites.promotion())
    assert sites.standby.keys("returns") == numbered(range(50))
    assert sites.standby.states() == PROMOTED | {"returns": "promoted"}


def recreated_topic(sites: Sites) -> None:
    expect_errors("stopped topic payments as replaced")
    primary, standby = sites.primary, sites.standby
    start(sites)
    primary.janus("topics delete payments --yes")
    primary.create("payments", 50)
    standby.wait_for_state("payments", "replaced")
    sites.fail_over("--topics payments")
    standby.rejects(sites.promotion(), "payments")
    assert standby.states()["orders"] == "following"
    standby.janus(sites.promotion("--exclude-topics payments"))
    assert standby.states() == PROMOTED


def records_after_partial_promotion(sites: Sites) -> None:
    standby = sites.standby
    start(sites)
    standby.janus(sites.promotion("--topics payments"))
    sites.primary.write("payments", ["late"])
    # The topic's own records must not hide that one.
    standby.write("payments", numbered(range(100, 110)))
    standby.rejects(sites.promotion(), "payments")
    assert standby.states()["orders"] == "following"


def exclusions(sites: Sites) -> None:
    """`promote` applies those of the copier, even if that is down."""
    primary, standby = sites.primary, sites.standby
    copier = start(sites, "--topics .* --exclude-topics scratch.* --exclude-groups moved")
    primary.create("scratch-1", 5)
    primary.commit("moved", "orders", 7)
    # An expression must match the whole name.
    primary.create("no-scratch", 5)
    primary.commit("moved-not", "orders", 8)
    copier.wait_for_copy("no-scratch")
    standby.wait_for_offset("moved-not", "orders", 8)
    assert standby.topics() == {"orders", "payments", "no-scratch"}
    assert standby.committed("moved", "orders") is None
    copier.kill()
    with primary.member("moved", "orders"):
        standby.janus(sites.promotion())
    assert standby.states() == PROMOTED | {"no-scratch": "promoted"}


def delete_orders(standby: Site) -> None:
    standby.janus("topics delete orders --yes")
    eventually("the deletion", lambda: "orders" not in standby.topics())


def stays_deleted(standby: Site) -> None:
    throughout(ROUND, "topic orders is deleted", lambda: "orders" not in standby.topics())


def reuse_orders(standby: Site) -> None:
    standby.create("orders", 3)
    assert standby.keys("orders") == numbered(range(3))
    assert standby.committed("billing", "orders") is None


def deleted_promoted_topic(sites: Sites) -> None:
    primary, standby = sites.primary, sites.standby
    copier = start(sites)
    standby.janus(sites.promotion())

    def check(late_records: int) -> None:
        primary.write("payments", ["late"])
        copier.wait_for("a report", lambda: standby.mirrored("payments")["left_records"] == late_records)
        stays_deleted(standby)

    delete_orders(standby)
    check(1)
    copier.restart()
    check(2)
    standby.janus(f"mode switch --to {'zookeeper' if standby.mode == 'raft' else 'raft'}")
    # The new controller then has only what the new store has.
    standby.janus("stop controller 101")
    standby.janus("start controller 101")
    copier.restart()
    check(3)
    reuse_orders(standby)


def deleted_last_topic(sites: Sites) -> None:
    """No topic is left to say that the mirror has existed."""
    standby = sites.standby
    copier = start(sites)
    sites.fail_over()
    copier.kill()
    standby.janus("topics delete payments --yes")
    delete_orders(standby)
    copier.start()
    stays_deleted(standby)
    assert standby.topics() == set()
    reuse_orders(standby)


def deleted_topic_beside_mirrored_ones(sites: Sites) -> None:
    primary, standby = sites.primary, sites.standby
    copier = start(sites)
    standby.janus(sites.promotion("--topics orders"))
    delete_orders(standby)
    primary.write("payments", ["later"])
    primary.create("returns", 5)
    primary.commit("billing", "payments", 60)
    copier.wait_for_copy("payments", "returns")
    standby.wait_for_offset("billing", "payments", 60)
    assert standby.topics() == {"payments", "returns"}, standby.topics()
    reuse_orders(standby)
    standby.janus(sites.promotion("--exclude-topics orders"))


def takeover_with_old_name(sites: Sites) -> None:
    primary, standby = sites.primary, sites.standby
    start(sites).kill()
    sites.fail_over()
    sites.copy("--topics .* --existing").fails(NAME)
    assert standby.states() == PROMOTED
    sites.copier(primary, standby, "second", "--topics .* --existing")
    standby.wait_for_state("orders", "unverified", "second")


def records_in_empty_or_added_partition(sites: Sites) -> None:
    primary, standby = sites.up()
    for topic in ("empty", "grown", "last"):
        primary.create(topic, 0 if topic == "empty" else 10)
    sites.copy().wait_for_copy("empty", "grown", "last")
    standby.janus(sites.promotion("--topics empty|grown"))
    primary.write("empty", numbered(range(50)))
    standby.rejects(sites.promotion(), "empty-0", "ends at 50")
    primary.admin.create_partitions([NewPartitions("grown", 2)])["grown"].result()
    producer = primary.producer()
    producer.produce("grown", "late", partition=1)
    assert producer.flush(TIMEOUT) == 0
    standby.rejects(sites.promotion("--exclude-topics empty"), "grown-1", "ends at 1")
    eventually("the report", lambda: standby.mirrored("grown")["left_records"] == 1)


def group_in_earlier_promoted_topic(sites: Sites) -> None:
    primary, standby = sites.primary, sites.standby
    start(sites)
    standby.janus(sites.promotion("--topics orders"))
    primary.commit("billing", "orders", 90)
    standby.rejects(sites.promotion(), "billing", "offset 90")
    standby.commit("billing", "orders", 95)
    standby.janus(sites.promotion())


def member_without_offsets(sites: Sites) -> None:
    start(sites)
    with sites.primary.member("new", "payments"):
        sites.standby.rejects(sites.promotion(), "group new")
        sites.standby.janus(sites.promotion("--topics orders"))


def names_that_match_nothing(sites: Sites) -> None:
    start(sites, "--topics orders|payments")
    sites.primary.create("returns", 5)
    done = sites.standby.attempt(sites.promotion("--topics orders|returns --groups biling"))
    assert done.returncode == 0 and "topic returns stays" in done.stderr and "--groups matches no" in done.stderr, done
