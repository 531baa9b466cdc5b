"""scenario.py NAME MODE: runs one security scenario on its own cluster, then checks the servers' logs."""

import contextlib
import sys
import tempfile
from pathlib import Path

from budgets import budgets, budgets_of_every_api
from kerberized import kerberos, kerberos_system_calls
from leftovers import aborted_switch, backup_without_modes, private_directories
from libraries import franz_go, java, native
from migration import migrate
from pki import PASSWORD
from reconfiguration import dynamic
from rejections import credentials, stalled
from revocation import revocation
from rules import listeners_without_a_login, missing_client_authentication, missing_issuer, weaker_broker
from servers import ManualCluster
from sessions import (
    deleted_user,
    ended_certificate,
    recreated_user,
    replaced_password,
    rotation_with_a_secret,
    rotation_without_a_secret,
)

SCENARIOS = {it.__name__: it for it in (native, java, franz_go, credentials, stalled, dynamic, migrate)}
SCENARIOS |= {it.__name__: it for it in (revocation, budgets, budgets_of_every_api, kerberos, kerberos_system_calls)}
SCENARIOS |= {it.__name__: it for it in (weaker_broker, missing_client_authentication, missing_issuer, deleted_user)}
SCENARIOS |= {it.__name__: it for it in (replaced_password, ended_certificate, private_directories, aborted_switch)}
SCENARIOS |= {it.__name__: it for it in (rotation_with_a_secret, rotation_without_a_secret, backup_without_modes)}
SCENARIOS |= {it.__name__: it for it in (recreated_user, listeners_without_a_login)}


def main(name: str, mode: str) -> None:
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        cluster = ManualCluster(mode)
        try:
            SCENARIOS[name](cluster)
            for server in (it for it in cluster.servers if it.process):
                for line in server.log().splitlines():
                    assert not any(text in line for text in (PASSWORD, "panicked", " ERROR ")), line
        except BaseException:
            for log in [*sorted(Path().glob("*.log")), *Path().glob("*.out")]:
                print(f"--- {log}", *log.read_text().splitlines()[-12:], sep="\n", file=sys.stderr)
            raise
        finally:
            cluster.stop()


if __name__ == "__main__":
    main(*sys.argv[1:])
