"""Subscribes to the metrics of clients."""

from harness.protocol import NO_TAGS, Connection, array, compact

INCREMENTAL_ALTER_CONFIGS = 44
CLIENT_METRICS, SET = b"\x10", b"\0"


def subscribe(broker: Connection, name: str, config: dict[str, str]) -> None:
    entries = array(compact(key) + SET + compact(value) + NO_TAGS for key, value in config.items())
    resources = array([CLIENT_METRICS + compact(name) + entries + NO_TAGS])
    response = broker.call(INCREMENTAL_ALTER_CONFIGS, 1, resources, b"\0")
    response.fields("i")
    response.varint()
    response.check()
