"""What the operator does for each row of `operations.md`. A runbook ends with all servers running."""

from operations import OPERATIONS, ROWS
from runbooks import (
    backups,
    client_metrics,
    mirrors,
    placement,
    positions,
    recovery,
    security,
    servers,
    tiers,
    topic_restores,
    topics,
)

__all__ = [
    "backups",
    "client_metrics",
    "mirrors",
    "placement",
    "positions",
    "recovery",
    "security",
    "servers",
    "tiers",
    "topic_restores",
    "topics",
]

assert OPERATIONS.keys() == ROWS.keys(), f"these rows have no runbook: {ROWS.keys() - OPERATIONS.keys()}"
