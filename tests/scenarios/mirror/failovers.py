"""Whenever the standby takes over, the group's offset has its outputs and its remaining inputs there."""

import re
from contextlib import closing

from confluent_kafka import AcknowledgeType, Consumer, ShareConsumer, TopicPartition

from harness.waiting import TIMEOUT, eventually
from sites import NAME, Copier, Site, Sites, numbered, send

GROUP = "app"
RATE = "--rate 100KB"
# The copier takes half a second for one such output.
LARGE = 50_000


class Application:
    """Writes one record to `out` for each of `in`, in the transaction that commits its offset."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.producer = site.producer({"transactional.id": GROUP, "transaction.timeout.ms": 600_000})
        self.producer.init_transactions(TIMEOUT)
        with closing(Consumer(site.consumer_config(GROUP))) as consumer:
            self.group = consumer.consumer_group_metadata()

    def begin(self, offset: int) -> None:
        self.producer.begin_transaction()
        self.producer.send_offsets_to_transaction([TopicPartition("in", 0, offset)], self.group, TIMEOUT)

    def commit(self) -> None:
        self.producer.commit_transaction(TIMEOUT)

    def process(self, until: int, size: int = 10) -> None:
        start = self.site.committed(GROUP, "in") or 0
        keys = [it.key().decode() for it in self.site.records("in") if start <= it.offset() < until]
        self.begin(until)
        send(self.producer, "out", keys, size)
        self.commit()
        self.site.wait_for_offset(GROUP, "in", until)


def start(sites: Sites) -> tuple[Application, Copier]:
    """Both sites have 100 inputs, of which 20 are processed."""
    primary, standby = sites.up()
    primary.create("in", 100)
    primary.create("out")
    application = Application(primary)
    application.process(20)
    copier = sites.copy(f"--topics in|out {RATE}")
    copier.wait_for_copy("in", "out")
    standby.wait_for_offset(GROUP, "in", 20)
    return application, copier


def finish(site: Site, inputs: int) -> None:
    """Runs the application after a failover. Then each of the first `inputs` must have an output."""
    assert site.committed(GROUP, "in") is not None, "the group has no offset"
    Application(site).process(site.end("in"))
    eventually("the last transaction has ended", lambda: site.stable_end("out") == site.end("out"))
    missing = sorted(set(range(inputs)) - set(map(int, site.keys("out"))))
    assert not missing, f"{len(missing)} of {inputs} inputs have no output: {missing[0]} to {missing[-1]}"


def delete_copied_inputs(sites: Sites, size: int) -> Copier:
    application, copier = start(sites)
    application.process(100, size)
    sites.primary.delete_records("in", 100)
    return copier


def delete_uncopied_inputs(sites: Sites, size: int) -> Copier:
    """The source's log then starts after the standby's end, so the copier can continue only by emptying that log."""
    application, copier = start(sites)
    copier.kill()
    sites.primary.write("in", numbered(range(100, 130)))
    application.process(120, size)
    sites.primary.delete_records("in", 120)
    copier.start()
    return copier


def fail_over_while_outputs_lag(sites: Sites, copier: Copier) -> None:
    primary, standby = sites.primary, sites.standby
    later = standby.end("out") + 12
    copier.wait_for("some of the outputs", lambda: standby.end("out") >= later)
    primary.janus("kill all")
    inputs = standby.end("in")
    sites.fail_over()
    assert len(standby.keys("out")) == 20, "the output did not lag"
    finish(standby, inputs)


def catch_up(sites: Sites, copier: Copier, processed: int) -> None:
    """A deletion is only delayed, and at no time does it pass inputs whose outputs are missing."""
    primary, standby = sites.primary, sites.standby
    outputs_end = primary.end("out")

    def has_deleted() -> bool:
        # The outputs are read last, because they only grow.
        start, offset = standby.log_start("in"), standby.committed(GROUP, "in")
        has_outputs = standby.stable_end("out") >= outputs_end
        assert has_outputs or (start <= 20 and offset <= 20), f"the log starts at {start}, and the group is at {offset}"
        return start == offset == processed

    copier.wait_for("the deletion and the offset", has_deleted)
    copier.wait_for_copy("in", "out")
    assert standby.keys("in") == primary.keys("in")


def failover_with_deleted_inputs(sites: Sites) -> None:
    fail_over_while_outputs_lag(sites, delete_copied_inputs(sites, LARGE))


def failover_with_uncopied_inputs(sites: Sites) -> None:
    fail_over_while_outputs_lag(sites, delete_uncopied_inputs(sites, LARGE))


def deletion_follows_outputs(sites: Sites) -> None:
    catch_up(sites, delete_copied_inputs(sites, LARGE // 5), 100)


def gap_follows_outputs(sites: Sites) -> None:
    catch_up(sites, delete_uncopied_inputs(sites, LARGE // 5), 120)


def truncate_outputs(sites: Sites) -> tuple[Copier, dict]:
    """A failback removes 80 outputs that only the primary had. Its copier is down."""
    application, copier = start(sites)
    copier.kill()
    application.process(100)
    sites.fail_over()
    copier = sites.copy_back("in", "out")
    copier.kill()
    resumed = sites.resume_failback()
    assert [it["topic"] for it in resumed["truncations"]] == ["out"], resumed
    return copier, resumed


def failover_after_resume(sites: Sites) -> None:
    _, resumed = truncate_outputs(sites)
    sites.primary.janus("mirror failover failback --yes")
    finish(sites.primary, 100)
    assert [it["group"] for it in resumed["rewound_offsets"]] == [GROUP], resumed


def offsets_return_after_resume(sites: Sites) -> None:
    copier, _ = truncate_outputs(sites)
    assert sites.primary.committed(GROUP, "in") == 0, f"the group is at {sites.primary.committed(GROUP, 'in')}"
    Application(sites.standby).process(60)
    copier.start()
    sites.primary.wait_for_offset(GROUP, "in", 60)
    assert sites.primary.keys("out") == numbered(range(60))


def leaderless_partition(sites: Sites) -> None:
    """The other topics can fail over without it."""
    primary, standby = sites.primary, sites.standby
    primary.up()
    standby.up("min.insync.replicas=1", brokers=2)
    for topic in ("orders", "returns"):
        primary.create(topic, 10)
    sites.copy().wait_for_copy("orders", "returns")
    standby.janus("topics move returns --to 2")
    eventually("the move", lambda: standby.json("topics describe returns")[0]["partitions"][0]["replicas"] == [2])
    standby.janus("stop broker 2")
    standby.rejects(f"mirror failover {NAME} --yes", "returns")
    sites.fail_over("--exclude-topics returns")
    assert standby.states() == {"orders": "promoted", "returns": "following"}
    standby.write("orders", ["new"])
    standby.janus("start broker 2")
    sites.fail_over()
    standby.write("returns", ["new"])
    assert standby.keys("returns") == [*numbered(range(10)), "new"]


def advice_for_busy_group(sites: Sites) -> None:
    """A failover cannot reset a group with members. The command that it recommends exists."""
    primary, standby = sites.up()
    primary.create("orders", 10)
    sites.copy().wait_for_copy("orders")
    with standby.member("local", "orders") as member:
        member.commit(offsets=[TopicPartition("orders", 0, 500)], asynchronous=False)
        done = standby.attempt(f"mirror failover {NAME} --yes")
    assert done.returncode == 0 and "group local has members" in done.stderr, done.stderr
    commands = re.findall(r"`janus ([a-z -]+)`", done.stderr)
    assert commands, done.stderr
    for command in commands:
        standby.janus(f"{command} --help")


def failback_with_groups_of_the_old_primary(sites: Sites) -> None:
    """A share group forgets the jobs whose outputs are removed, and a group that was never copied is named."""
    primary, standby = sites.up()
    primary.create("jobs", 20)
    primary.create("out")
    primary.janus("groups reset-offsets workers --share --topic jobs --to 0 --execute")
    copier = sites.copy()
    copier.wait_for_copy("jobs", "out")
    copier.wait_for("the share group", lambda: "workers" in standby.janus("groups list"))
    copier.kill()
    explicit = {"group.id": "workers", "share.acknowledgement.mode": "explicit"}
    with closing(ShareConsumer(primary.client | explicit)) as worker:
        worker.subscribe(["jobs"])
        jobs = []
        eventually("the jobs", lambda: jobs.extend(worker.poll(0.1)) or jobs)
        for job in jobs:
            worker.acknowledge(job, AcknowledgeType.ACCEPT if job.offset() else AcknowledgeType.RELEASE)
        worker.commit_sync(TIMEOUT)
    primary.write("out", numbered(range(1, 20)))
    primary.commit("late", "jobs", 20)
    sites.fail_over()
    sites.copy_back("jobs", "out")
    assert sites.resume_failback()["local_groups"] == ["late"]
    primary.janus(f"mirror promote failback --yes --source {standby.file()}")
    assert len(primary.janus("consume jobs --share-group workers --format %k --until-end").split()) == 20
