"""The ACL matrix: compares Janus with Apache Kafka for generated principals, ACL sets and requests of every API."""

import argparse
import os
import secrets
import shlex
import subprocess
import sys
from pathlib import Path

import differential
from harness.programs import binary
from servers import SYSTEMS, cluster, empty_directory, require_private_network

ADDRESS = "127.0.0.1:9092"
BROKER = {"listeners": f"PLAINTEXT://{ADDRESS},SASL_PLAINTEXT://127.0.0.1:9093"}
DIFFERENCES = "tests/compatibility/differential/authorization-differences.txt"
PROPERTIES = differential.PROPERTIES | {
    "auto.create.topics.enable": "true",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule "
    'required user_alice="alice" user_bob="bob";',
}


def execute(program: Path, out: Path, system: str, allow_everyone: str, requests: str) -> bool:
    """Records on Kafka, or replays on Janus. The cluster that starts on ZooKeeper switches back and forth."""
    root = empty_directory(out / system)
    secret = root / "secret"
    secret.write_text(secrets.token_hex())
    transcript = str(out / f"allow-everyone-{allow_everyone}.jsonl")
    arguments = ["replay", ADDRESS, transcript, DIFFERENCES]
    environment = dict(os.environ)
    if system == "kafka":
        arguments = ["record-acls", ADDRESS, transcript, "1", requests]
    elif system == "zookeeper":
        janus = [str(binary("janus")), f"--bootstrap={ADDRESS}", f"--secret-file={secret}"]
        switch = shlex.join([*janus, "--quiet", "mode", "switch", "--to"])
        environment["DIFFERENTIAL_SWITCH"] = (
            f"cd {shlex.quote(str(root))} && if [ -e on-raft ]; "
            f"then rm on-raft && {switch} zookeeper --zookeeper localhost:2181; else touch on-raft && {switch} raft; fi"
        )
    print(f"== {system}, allow.everyone.if.no.acl.found={allow_everyone}", flush=True)
    own = {"allow.everyone.if.no.acl.found": allow_everyone, "janus.cluster.secret.file": str(secret)}
    with cluster(system, root, [BROKER], PROPERTIES | own):
        return subprocess.run([program, *arguments], env=environment, check=False).returncode == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the executable built from tests/compatibility/differential")
    parser.add_argument("out", type=Path, help="directory for the transcripts and the servers' logs")
    parser.add_argument("--requests", default="5000")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=["kafka", "raft", "zookeeper"])
    parser.add_argument("--allow-everyone", nargs="+", choices=["false", "true"], default=["false", "true"])
    options = parser.parse_args()
    require_private_network()
    passed = all(
        execute(options.program, options.out.resolve(), system, allow_everyone, options.requests)
        for allow_everyone in options.allow_everyone
        for system in options.systems
    )
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
