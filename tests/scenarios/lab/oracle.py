"""Finds the orders that a generated service really lost or duplicated in one trial, without asking the lab."""

import json
from collections import Counter
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

import journal
import segments
from parts import Parts
from stores import Output, open_store

# How long a share group keeps a record for the member that got it.
LOCK_SECONDS = 6


@dataclass
class Truth:
    """Lists the ids of orders. One whose offset was never committed is not lost."""

    orders: int = 0
    lost: list[int] = field(default_factory=list)
    duplicated: list[int] = field(default_factory=list)
    # Without an output, and with an acknowledgement whose result nobody saw.
    undecided: list[int] = field(default_factory=list)
    # The outputs that should not exist, because they repeat another.
    surplus: int = 0


def stored_in_topic(events: list[dict], cluster: Path) -> Counter[Output]:
    def output(record: segments.Record) -> Output:
        content = json.loads(record.value)
        return int(content["id"] if isinstance(content, dict) else content), int(record.headers["line"])

    records = segments.read(cluster, "invoices")
    present = set(map(output, records))
    written = {(it["id"], it["line"]) for it in events if it["event"] == "writing"}
    assert written >= present, f"no journal has the outputs {present - written}"
    for it in (it for it in events if it["event"] == "stored"):
        assert (it["id"], it["line"]) in present, f"the segments lack the acknowledged output {it}"
    return Counter(output(it) for it in records if it.is_committed)


def is_accepted(order: dict, events: list[dict], parts: Parts) -> bool | None:
    """Whether the share group is done with an order, given its last delivery. None if the journals cannot tell."""
    place = [order["partition"], order["offset"]]
    if any(it["event"] == "accepted" and place in it["records"] for it in events):
        return True
    here = [it for it in events if it.get("partition") == order["partition"]]
    # After its lock has expired, a record is delivered ahead of later ones. A new leader also releases it.
    expiry = order["at"] + LOCK_SECONDS + 2
    if any(it["event"] == "got" and it["offset"] > order["offset"] and it["at"] > expiry for it in here):
        return True
    was_tried = any(it["event"] == "accepting" and it["offset"] == order["offset"] for it in here)
    return None if was_tried or parts.commit == "auto" else False


def examine(parts: Parts, directory: Path, copies: Path) -> Truth:
    """Raises AssertionError if the evidence is incomplete or contradicts itself."""
    events = journal.read(directory)
    bugs = [it["error"] for it in events if it["event"] == "bug"]
    assert not bugs, f"the generated service has a bug: {bugs[0]}"
    orders = {it["id"]: it for it in events if it["event"] == "got"}
    if not orders:
        return Truth()
    clusters = {it["id"] for it in events if it["event"] == "cluster"}
    assert len(clusters) == 1, f"the journals name the clusters {clusters}"
    cluster = copies / clusters.pop()
    assert cluster.exists(), "the cluster's segments were not found"
    if parts.sink == "topic":
        stored = stored_in_topic(events, cluster)
    else:
        with closing(open_store(parts, directory)) as store:
            stored = store.outputs()
    committed = segments.committed_offsets(cluster)
    for partition, offset in (place for it in events if it["event"] == "committed" for place in it["positions"]):
        assert committed[partition] >= offset, f"the segments lack the commit of {offset} in partition {partition}"

    truth = Truth(len(orders), surplus=stored.total() - len(stored))
    for number, order in sorted(orders.items()):
        counts = [stored[number, line] for line in range(order["outputs"])]
        if any(it > 1 for it in counts):
            truth.duplicated.append(number)
        if 0 in counts:
            is_share = parts.group == "share"
            is_done = is_accepted(order, events, parts) if is_share else order["offset"] < committed[order["partition"]]
            if is_done is None:
                truth.undecided.append(number)
            elif is_done:
                truth.lost.append(number)
    return truth
