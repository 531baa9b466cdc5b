"""Runs Prometheus with the files of deploy/prometheus, and checks what dashboards for kafka_exporter would show."""

import json
import sys
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

from harness.local import LocalCluster
from harness.waiting import wait_until
from servers import daemon, empty_directory, require_private_network

CONFIG = Path(__file__).resolve().parents[2] / "deploy/prometheus/prometheus.yml"
# The sum of each metric, for three brokers and three partitions with ten records, of which a group has read four.
SUMS = {
    "kafka_brokers": 3,
    "kafka_broker_info": 3,
    "kafka_topic_partitions": 3,
    "kafka_topic_partition_current_offset": 30,
    "kafka_topic_partition_oldest_offset": 0,
    "kafka_topic_partition_leader": 1 + 2 + 3,
    "kafka_topic_partition_leader_is_preferred": 3,
    "kafka_topic_partition_replicas": 9,
    "kafka_topic_partition_in_sync_replica": 9,
    "kafka_topic_partition_under_replicated_partition": 0,
    "kafka_consumergroup_current_offset": 12,
    "kafka_consumergroup_current_offset_sum": 12,
    "kafka_consumergroup_lag": 18,
    "kafka_consumergroup_lag_sum": 18,
    "kafka_consumergroup_members": 0,
}


def query(expression: str) -> float | None:
    url = f"http://127.0.0.1:9090/api/v1/query?{urlencode({'query': expression})}"
    with suppress(OSError, IndexError), build_opener(ProxyHandler({})).open(url, timeout=30) as response:
        return float(json.load(response)["data"]["result"][0]["value"][1])
    return None


def expect(sums: dict[str, int]) -> None:
    """kafka_exporter's dashboard selects one instance, and Strimzi's sums over all."""
    selectors = ('topic=~"orders|"', 'topic=~"orders|",instance="janus/local"')
    wanted = {f"sum({name}{{{selector}}})": total for name, total in sums.items() for selector in selectors}
    wanted["sum(janus:consumergroup_lag)"] = sums["kafka_consumergroup_lag"]
    for expression, total in wanted.items():
        wait_until(f"{expression} = {total}", lambda it=expression: query(it) == wanted[it], interval=1)
    print(f"{len(wanted)} queries have the right values")


def main() -> None:
    require_private_network()
    prometheus, root = Path(sys.argv[1]).resolve(), empty_directory(Path(sys.argv[2]).resolve())
    cluster = LocalCluster(root / "cluster")

    def produce(count: int) -> None:
        for partition in range(3):
            cluster.janus(f"produce orders --partition {partition}", stdin="order\n" * count)

    with cluster.running():
        cluster.janus("topics create orders --partitions 3 --replication-factor 3")
        produce(4)
        cluster.janus("consume orders --group billing --from-beginning --max 12")
        produce(6)
        with daemon(root / "prometheus", prometheus, f"--config.file={CONFIG}", "--storage.tsdb.path=data"):
            expect(SUMS)
            cluster.janus("kill broker 1")
            degraded = {
                "kafka_brokers": 2,
                "kafka_broker_info": 2,
                "kafka_topic_partition_leader_is_preferred": 2,
                "kafka_topic_partition_in_sync_replica": 6,
                "kafka_topic_partition_under_replicated_partition": 3,
            }
            expect({name: total for name, total in SUMS.items() if not name.endswith("_leader")} | degraded)


if __name__ == "__main__":
    main()
