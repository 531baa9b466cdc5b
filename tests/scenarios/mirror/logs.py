"""Compacted topics keep what is equal and lose what was erased, and `status` does not misstate a topic's lag."""

import time

from harness.logs import expect_errors
from harness.waiting import TIMEOUT, eventually, within
from sites import NAME, ROUND, Site, Sites, numbered, send

COMPACTED = "cleanup.policy=compact"


def compacted_failback(sites: Sites) -> None:
    """Only `stock` has a record that the standby lacks, and that record may have replaced an older one."""
    primary, standby = sites.up()
    topics = ("prices", "stock")
    for topic in topics:
        primary.create(topic, 1000, COMPACTED)
    copier = sites.copy()
    copier.wait_for_copy(*topics)
    copier.kill()
    primary.write("stock", ["lost"])
    sites.fail_over()
    for topic in topics:
        standby.write(topic, ["new"])
    copier = sites.copy_back(*topics)
    with copier.paused():
        resumed = sites.resume_failback()
        assert [it["topic"] for it in resumed["truncations"]] == ["stock"], resumed
        assert primary.keys("prices") == numbered(range(1000))
    copier.wait_for_copy(*topics)
    for topic in topics:
        assert primary.keys(topic) == [*numbered(range(1000)), "new"], topic
    assert "prices" not in primary.janus("strays list")


def partial_resume(sites: Sites) -> None:
    primary, _ = sites.up()
    topics = ("orders", "payments")
    for topic in topics:
        primary.create(topic, 10)
    copier = sites.copy()
    copier.wait_for_copy(*topics)
    copier.kill()
    primary.write("payments", ["only-here"])
    sites.fail_over()
    sites.copy_back(*topics)
    assert sites.resume_failback("--exclude-topics payments")["topics"] == ["orders"]
    assert primary.states("failback") == {"orders": "following", "payments": "unverified"}
    assert primary.keys("payments")[-1] == "only-here"


def erased_key(sites: Sites) -> None:
    """While the copier is down, `delete.retention.ms` is lowered until the tombstone is gone, and then restored."""
    expect_errors("stopped topic users as stale")
    primary, standby = sites.primary, sites.standby
    primary.up("log.cleaner.backoff.ms=200")
    standby.up()
    primary.create("users", 0, COMPACTED, "segment.ms=100", "min.cleanable.dirty.ratio=0.01")
    primary.write("users", ["erased"])
    primary.write("users", ["kept"])
    copier = sites.copy()
    copier.wait_for_copy("users")
    copier.kill()
    primary.janus("config set topic users delete.retention.ms=100")
    primary.write("users", ["erased"], size=None)

    def is_erased() -> bool:
        # The cleaner leaves the active segment alone, and only an append rolls it.
        primary.write("users", ["roll"])
        return "erased" not in primary.keys("users")

    eventually("the source's cleaner", is_erased)
    primary.janus("config unset topic users delete.retention.ms")
    copier.start()
    standby.wait_for_state("users", "stale")
    standby.rejects(sites.promotion(), "users")
    standby.janus(f"mirror resume {NAME} --yes --source {primary.file()}")
    standby.janus(sites.promotion())
    assert set(standby.keys("users")) == {"kept", "roll"}


def two_copiers(sites: Sites) -> None:
    """The one that loses every race must not report an old age for a current copy."""
    primary, standby = sites.up()
    primary.create("orders", 10, partitions=4)
    copiers = [sites.copy(), sites.copy()]
    copiers[0].wait_for_copy("orders")
    producer, ages, deadline = primary.producer(), [], time.monotonic() + 4 * ROUND
    while time.monotonic() < deadline:
        for _ in range(10):
            send(producer, "orders", numbered(range(8)))
            time.sleep(0.05)
        ages.append(standby.mirrored("orders")["lag_ms"])
    assert all(it.process.poll() is None for it in copiers)
    assert None not in ages and max(ages) < ROUND * 1000, ages
    copiers[0].wait_for_copy("orders")


def check_lag(standby: Site, source_end: int, written: float) -> dict:
    """The source has ended at `source_end` since the time `written`."""
    asked = time.time()
    status = standby.mirrored("orders")
    is_fresh = status["lag_ms"] is not None and asked - status["lag_ms"] / 1000 > written
    end = standby.end("orders")
    assert end >= source_end or not is_fresh, f"the topic ends at {end} of {source_end}, but its status is {status}"
    return status


def throttled_source(sites: Sites) -> None:
    """Each batch is worth 18 s of the quota."""
    primary, standby = sites.up()
    primary.create("orders", 10)
    primary.janus("quotas set --default-client-id consumer_byte_rate=50000")
    copier = sites.copy()
    copier.wait_for_copy("orders")
    producer, notes = primary.producer(), set()
    for batch in range(1, 5):
        send(producer, "orders", ["large"], size=900_000)
        written = time.time()

        def observe(source_end: int = 10 + batch, written: float = written) -> None:
            notes.add(check_lag(standby, source_end, written)["problem"])

        within(ROUND / 2, observe)
    assert standby.end("orders") < 14, "the source did not throttle the copier"
    is_noted = within(TIMEOUT, lambda: observe() or any("throttl" in (it or "") for it in notes))
    assert is_noted, notes
    primary.janus("quotas set --default-client-id consumer_byte_rate=100000000")
    copier.wait_for_copy("orders")
    copier.wait_for("the end of the note", lambda: not standby.mirrored("orders")["problem"])
