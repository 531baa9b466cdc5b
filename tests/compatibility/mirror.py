"""Migrates from Apache Kafka to Janus with `janus mirror`, as docs/operations/mirroring.md describes."""

import argparse
import re
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import ConfigResource, NewPartitions

import mirror_access as access
import mirror_groups as groups
import mirror_logs as logs
from harness.programs import Properties, location
from harness.waiting import wait_until
from mirror_clusters import (
    FOREIGN_GROUPS,
    NAME,
    SHARE_GROUP,
    TOPICS,
    WITHOUT_FOREIGN_GROUPS,
    Copier,
    Side,
    Source,
    Target,
    start_plain_source,
    start_secured_source,
    start_target,
)
from servers import check_running, empty_directory, require_private_network

REPOSITORY = Path(__file__).resolve().parents[2]
# The target's mode and the Java consumer's group protocol, by the source's version.
RUNS = {"3.9": ("zookeeper", "classic"), "4.4": ("raft", "consumer")}
PLAIN = "shop.none"
# The copier's quota in the secured source, in bytes per second.
QUOTA = 1_000_000


def settings(side: Side, topic: str) -> Properties:
    [described] = side.admin.describe_configs([ConfigResource("topic", topic)]).values()
    return {name: it.value for name, it in described.result().items()}


def has_copied_settings(source: Side, target: Side, topic: str) -> bool:
    """The target must have all that the manual lists. Kafka 3.9 lacks one of them."""
    manual = (REPOSITORY / "docs/operations/mirroring.md").read_text()
    items = re.findall(r"^- .*", manual.partition("## Topic settings")[2].partition("\n## ")[0], re.MULTILINE)
    wanted, found = settings(source, topic), settings(target, topic)
    return all(found[name] == wanted.get(name, found[name]) for name in re.findall(r"`(.*?)`", "".join(items)))


class Migration:
    """The steps, each of which continues from the previous one."""

    def __init__(self, source: Source, target: Target, copier: Copier, moving: list[groups.Application]) -> None:
        self.source, self.target, self.copier, self.applications = source, target, copier, moving
        self.metric_names: set[str] = set()
        self.exclusions = ""

    def wait_for(self, what: str, holds: Callable[[], object]) -> None:
        def holds_while_running() -> object:
            check_running(self.copier.directory.parent)
            try:
                return holds()
            except KafkaException:
                # A partition that is new, or whose broker has just restarted, may have no leader yet.
                return False

        wait_until(what, holds_while_running, interval=0.5, timeout=180)

    def metric(self, name: str, *labels: str) -> float | None:
        samples = self.copier.metrics()
        self.metric_names |= {it.partition("{")[0] for it in samples}
        values = [value for it, value in samples.items() if it.startswith(name) and all(x in it for x in labels)]
        return sum(values) if values else None

    def selected(self) -> dict[str, int]:
        return {it: count for it, count in self.source.partitions().items() if re.fullmatch(TOPICS, it)}

    def compare(self) -> None:
        source, target = self.source, self.target
        self.wait_for("the topics", lambda: target.partitions() == self.selected())
        topics = self.selected()
        self.wait_for("equal offsets", lambda: logs.ranges(target, topics) == logs.ranges(source, topics))
        self.wait_for("no lag", lambda: all(it["lag_records"] == 0 for it in target.status().values()))
        print(f"  {logs.compare(source, target, topics)} batches are equal")
        for topic in topics:
            self.wait_for(f"the settings of {topic}", lambda it=topic: has_copied_settings(source, target, it))

    def copy_existing_logs(self) -> None:
        self.compare()
        logs.check_coverage(self.target)
        assert self.metric("janus_mirror_topic_state", 'state="following"') == len(self.selected())
        assert settings(self.target, PLAIN)["retention.ms"] == str(3 * logs.MONTH_MS)

    def reject_writes(self) -> None:
        errors = []
        producer = Producer(self.target.client)
        producer.produce(PLAIN, "too early", on_delivery=lambda error, _: errors.append(error and error.code()))
        producer.flush(120)
        assert errors == [KafkaError.POLICY_VIOLATION], errors

    def reject_another_cluster(self) -> None:
        access.reject_another_cluster(self.source, self.target)

    def follow_changes(self) -> None:
        source = self.source
        logs.create(source, "shop.later", 2, {"retention.bytes": "123456789"})
        logs.produce(source, "shop.later", range(300), "snappy")
        source.admin.create_partitions([NewPartitions(PLAIN, 5)])[PLAIN].result()
        self.wait_for("the source's partitions", lambda: logs.offset_range(source, PLAIN, 4))
        logs.produce(source, PLAIN, range(300), partition=4)
        source.janus(f"config set topic {PLAIN} retention.ms=-1 max.message.bytes=2000000 flush.ms=77777")
        logs.delete_records(source, logs.TRIMMED, logs.LOG_START + 200)
        logs.produce(source, logs.EMPTIED, range(10))
        logs.interleave_transactions(source, logs.PAYMENTS, range(10, 14))
        logs.overwrite_and_compact(source, range(4, 8))
        self.compare()
        own = settings(self.target, PLAIN)
        assert (own["retention.ms"], own["max.message.bytes"]) == ("-1", "2000000") and own["flush.ms"] != "77777", own

    def outlast_the_source(self) -> None:
        """The restart also raises the source's leader epochs, which later batches and group offsets then have."""

        def is_reported(since_ms: float) -> bool:
            topics = self.target.status().values()
            return all(it["problem"] and it["source_seen_ms"] <= since_ms for it in topics)

        began_ms = time.time() * 1000
        with self.source.stopped():
            stopped_ms = time.time() * 1000
            self.wait_for("the outage in the status", lambda: is_reported(stopped_ms))
            self.copier.restart()
            self.wait_for("the new copier", lambda: self.metric("janus_mirror_lag_seconds"))
            self.wait_for("an older lag", lambda: min(it["lag_ms"] for it in self.target.status().values()) > 15_000)
            assert is_reported(stopped_ms), self.target.status()
            # The copier reports at least every 10 s.
            assert all(it["source_seen_ms"] > began_ms - 30_000 for it in self.target.status().values())
            [row] = [it for it in self.target.janus(f"mirror status {NAME} -o table").splitlines() if PLAIN in it]
            assert re.search(r"following.*source.*last read .* ago", row), row
            print(f"  {' '.join(row.split())}")
        logs.produce(self.source, PLAIN, range(300), partition=0)
        self.compare()
        assert logs.batches(logs.replicas(self.source, PLAIN, 0)[0])[-1].leader_epoch > 0
        self.wait_for("no problem", lambda: not any(it["problem"] for it in self.target.status().values()))

    def report_throttling(self) -> None:
        """Kafka never returns a batch that exceeds ten seconds of the quota. It responds without partitions."""
        source, target = self.source, self.target
        source.limit_copier(QUOTA // 20)
        # Each broker learns of the quota by itself.
        time.sleep(3)
        logs.send(Producer(source.client), PLAIN, [("large", bytes(900_000))], partition=0)
        written = time.time()

        def is_reported() -> bool:
            asked = time.time()
            status = target.status()[PLAIN]
            assert status["lag_ms"] is None or asked - status["lag_ms"] / 1000 < written, status
            return "throttl" in (status["problem"] or "") and asked > written + 15

        self.wait_for("the throttling in the status", is_reported)
        assert logs.offset_range(target, PLAIN, 0) != logs.offset_range(source, PLAIN, 0)
        source.limit_copier(QUOTA)
        self.compare()

    def copy_acls(self) -> None:
        access.copy_acls(self.source, self.target)

    def name_foreign_groups(self) -> None:
        """The source lists them, because `janus mirror acls` needed Describe on the cluster."""
        self.wait_for("the failed groups", lambda: self.target.groups().get("failed") == len(FOREIGN_GROUPS))
        warnings = self.target.attempt(f"mirror status {NAME}").stderr
        assert any(it in warnings for it in FOREIGN_GROUPS), warnings
        self.promotion_fails("workshop-")
        self.exclusions = WITHOUT_FOREIGN_GROUPS

    def start_queue(self) -> None:
        groups.create_queue(self.source)
        with closing(groups.worker(self.source)) as consumer:
            assert groups.work(consumer, groups.FINISHED[-1]) == list(groups.FINISHED)
            self.promotion_fails(f"group {SHARE_GROUP} still has members")
        logs.produce(self.source, groups.JOBS, groups.BACKLOG)

    def move_queue(self) -> None:
        groups.check_queue(self.source, self.target)

    def start_applications(self) -> None:
        for unread, application in zip((40, 70, 0), self.applications, strict=True):
            application.run(self.source, unread)

    def promotion(self) -> str:
        return f"mirror promote {NAME} --yes {self.exclusions} --source {self.source.copier_file}"

    def promotion_fails(self, reason: str) -> None:
        def gives_reason() -> bool:
            done = self.target.attempt(f"{self.promotion()} --timeout 3")
            assert done.returncode == 1, f"promoted although {reason}: {done.stdout}{done.stderr}"
            # Until the copier has caught up, that is the first difference.
            return reason in done.stderr

        self.wait_for(f"a promotion to fail with: {reason}", gives_reason)
        assert {it["state"] for it in self.target.status().values()} == {"following"}

    def reject_early_promotions(self) -> None:
        producer = logs.transactional(self.source, "open")
        producer.begin_transaction()
        logs.send(producer, logs.PAYMENTS, [("key", "open")])
        self.promotion_fails("has an open transaction")
        producer.commit_transaction(120)
        with closing(groups.member(self.source, "librdkafka")) as consumer:
            assert consumer.poll(120)
            self.promotion_fails("group librdkafka still has members")

    def promote(self) -> None:
        self.compare()
        self.target.janus(self.promotion(), login=self.target.copier_login)
        self.wait_for("the promotion", lambda: {it["state"] for it in self.target.status().values()} == {"promoted"})

    def move_applications(self) -> None:
        ends = logs.ranges(self.source, {logs.PAYMENTS: 3})
        for application in self.applications:
            application.run(self.target, unread=0)
            application.check(self.target)
            places = [tuple(map(int, it.split()[:2])) for it in application.read]
            crossed = {partition for partition, offset in places if offset > ends[logs.PAYMENTS, partition][1]}
            assert crossed, f"{application.name} has not read across a barrier"
            print(f"  {application.name} has read {len(application.read)} records, each once")

    def produce_to_every_topic(self) -> None:
        for topic in self.selected().keys() - {logs.COMPACTED, logs.PAYMENTS}:
            before = logs.records(self.source, topic)
            logs.produce(self.target, topic, range(9000, 9050))
            after = logs.records(self.target, topic)
            assert before.items() <= after.items() and len(after) == len(before) + 50, topic

    def report_late_writes(self) -> None:
        self.wait_for("the metric", lambda: self.metric("janus_mirror_left_records") == 0)
        logs.produce(self.source, PLAIN, range(7))
        self.wait_for("the status", lambda: self.target.status()[PLAIN]["left_records"] == 7)
        assert self.metric("janus_mirror_left_records") == 7

    def check_alerts(self) -> None:
        """The rules use only metrics that the copier has had."""
        rules = (REPOSITORY / "deploy/prometheus/mirror-alerts.yml").read_text()
        used = set(re.findall(r"janus_\w+", rules))
        assert used and used <= self.metric_names, used - self.metric_names

    def fill_source(self) -> None:
        logs.fill(self.source)
        if self.source.is_secured:
            self.source.limit_copier(QUOTA)
            for group in FOREIGN_GROUPS:
                self.source.janus(f"groups reset-offsets {group} --topic workshop.tools --to earliest --execute")

    def reject_mistakes(self) -> None:
        access.reject_mistakes(self.source, self.target)

    def check_received(self) -> None:
        access.check_received(self.source, self.target)

    def run(self) -> None:
        is_secured = self.source.is_secured
        run_steps(self.fill_source, self.reject_mistakes)
        with self.copier.running():
            run_steps(self.copy_existing_logs, self.reject_writes, self.reject_another_cluster, self.follow_changes)
            run_steps(self.outlast_the_source)
            if is_secured:
                run_steps(self.report_throttling, self.copy_acls, self.name_foreign_groups, self.start_queue)
            run_steps(self.start_applications, self.reject_early_promotions, self.promote, self.move_applications)
            run_steps(*[self.move_queue] * is_secured, self.produce_to_every_topic)
            run_steps(self.report_late_writes, self.check_alerts, *[self.check_received] * (not is_secured))


def run_steps(*steps: Callable[[], None]) -> None:
    for step in steps:
        print(f"{time.strftime('%H:%M:%S')} {step.__name__.replace('_', ' ')}")
        step()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the output of tests/setup/moving-members")
    parser.add_argument("out", type=Path, help="directory for the servers' data and logs")
    parser.add_argument("--source", choices=list(RUNS), action="append", help="only this version of Kafka")
    options = parser.parse_args()
    require_private_network()
    for version in options.source or RUNS:
        mode, protocol = RUNS[version]
        print(f"from Kafka {version} to Janus in {mode} mode")
        root = empty_directory(options.out.resolve() / version)
        kafka = empty_directory(root / "kafka")
        with (
            start_target(root, mode) as target,
            start_plain_source(kafka, location("KAFKA_ZOOKEEPER_HOME"))
            if version == "3.9"
            else start_secured_source(kafka, location("KAFKA_BENCH_HOME"), target) as source,
        ):
            copier = Copier(source, target, root / "copier")
            Migration(source, target, copier, groups.applications(options.programs.resolve(), protocol)).run()
    print("all migrations have passed")


if __name__ == "__main__":
    main()
