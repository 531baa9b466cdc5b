"""What the runner needs to know about a client's test suite."""

from abc import ABC, abstractmethod
from contextlib import AbstractContextManager
from pathlib import Path

from harness.programs import Properties

HERE = Path(__file__).resolve().parent
KAFKA_VERSION = "4.4.0"
AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}
FOLLOWER_FETCH = {"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}
# Kafka's default. Some tests expect consumers that start together to join the same generation.
INITIAL_REBALANCE_DELAY = {"group.initial.rebalance.delay.ms": "3000"}

# PASS, FAIL or SKIP, by the name of a test or subtest.
Outcomes = dict[str, str]


class Suite(ABC):
    name: str
    # The working directory of the tests.
    source: Path
    # Whether tests may run at the same time on one cluster.
    concurrent = True

    @abstractmethod
    def tests(self) -> list[str]: ...

    @abstractmethod
    def environment(self, system: str, root: Path) -> AbstractContextManager[Properties]:
        """Starts a cluster, and yields the environment variables that point the tests at it."""

    @abstractmethod
    def command(self, test: str) -> list[str]: ...

    @abstractmethod
    def outcomes(self, output: str) -> Outcomes: ...


def sasl_properties(listener: str, plain_user: str, password: str) -> Properties:
    """Enables every mechanism. OAUTHBEARER accepts unsigned tokens, as the suites require."""
    modules = {
        "PLAIN": f'plain.PlainLoginModule required user_{plain_user}="{password}"',
        "SCRAM-SHA-256": "scram.ScramLoginModule required",
        "SCRAM-SHA-512": "scram.ScramLoginModule required",
        "OAUTHBEARER": 'oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="broker"',
    }
    return {"sasl.enabled.mechanisms": ",".join(modules)} | {
        f"listener.name.{listener}.{mechanism}.sasl.jaas.config".lower(): f"org.apache.kafka.common.security.{module};"
        for mechanism, module in modules.items()
    }
