"""Records Apache Kafka's responses to seeded requests, and replays the requests against Janus."""

import argparse
import subprocess
import sys
from pathlib import Path

from harness.programs import Properties
from servers import SYSTEMS, cluster, empty_directory, require_private_network

ADDRESS = "localhost:9092"
# Nothing may happen in the background, where its timing would decide a response.
PROPERTIES = {
    "auto.create.topics.enable": "false",
    "log.retention.ms": "-1",
    "log.roll.ms": "1000000000000000",
    "group.consumer.session.timeout.ms": "900000",
    "group.consumer.max.session.timeout.ms": "900000",
    "group.consumer.assignment.interval.ms": "0",
    "group.streams.session.timeout.ms": "900000",
    "group.streams.max.session.timeout.ms": "900000",
    "group.streams.assignment.interval.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    "group.streams.assignor.offload.enable": "false",
    # With a higher limit, the brokers would choose different portions for the deliveries before the last.
    "group.share.delivery.count.limit": "3",
    "group.share.record.lock.duration.ms": "900000",
    "group.share.max.record.lock.duration.ms": "900000",
}
# One byte above Kafka's limit.
PLANTED = {"offset.metadata.max.bytes": "4097"}
PLANTED_REPORT = "OffsetCommit.Topics.Partitions.ErrorCode: OFFSET_METADATA_TOO_LARGE -> NONE"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the executable built from tests/compatibility/differential")
    parser.add_argument("out", type=Path, help="directory for the transcript and the servers' logs")
    parser.add_argument("--seed", default="1", help="seed of the first episode")
    parser.add_argument("--requests", default="20000")
    parser.add_argument("--reuse", action="store_true", help="replay the last transcript without recording")
    parser.add_argument("--systems", nargs="*", choices=[*SYSTEMS, "planted"], default=["raft", "zookeeper", "planted"])
    options = parser.parse_args()
    require_private_network()
    out = options.out.resolve()

    def execute(system: str, overrides: Properties, action: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        brokers = [{"listeners": f"PLAINTEXT://{ADDRESS}"}]
        with cluster(system, empty_directory(out / system), brokers, PROPERTIES | overrides):
            command = [options.program, action, ADDRESS, out / "transcript.jsonl", *arguments]
            return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)

    if not options.reuse:
        result = execute("kafka", {}, "record", options.seed, options.requests)
        print(result.stdout, flush=True)
        if result.returncode != 0:
            return 1
    passed = True
    for system in options.systems:
        if system == "planted":
            result = execute("raft", PLANTED, "replay")
            found = result.returncode != 0 and PLANTED_REPORT in result.stdout
            print(f"the planted difference was {'found' if found else 'NOT FOUND'}")
            passed &= found
        else:
            result = execute(system, {}, "replay")
            print(f"== {system}\n{result.stdout}", flush=True)
            passed &= result.returncode == 0
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
