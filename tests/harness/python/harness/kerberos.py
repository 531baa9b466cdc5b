"""A Kerberos realm with its own KDC on loopback."""

import os
import socket
import subprocess
from pathlib import Path

from harness.programs import run
from harness.waiting import wait_until

REALM = "JANUS.TEST"
SERVICE = "kafka/localhost"
CONFIG = """[libdefaults]
    default_realm = {realm}
    dns_lookup_kdc = false
    dns_lookup_realm = false
    dns_canonicalize_hostname = false
    qualify_shortname = ""
    rdns = false
    udp_preference_limit = 1
[kdcdefaults]
    kdc_listen = 127.0.0.1:{port}
    kdc_tcp_listen = 127.0.0.1:{port}
[realms]
    {realm} = {{
        kdc = 127.0.0.1:{port}
        database_name = {directory}/principals
        key_stash_file = {directory}/stash
    }}
[logging]
    default = FILE:{directory}/kdc.out
"""


class Realm:
    """Sets this process's environment, so that its children know no other realm and no other tickets."""

    def __init__(self, directory: Path, port: int) -> None:
        self.directory, self.port = directory.absolute(), port
        self.config = self.directory / "krb5.conf"
        self.config.write_text(CONFIG.format(realm=REALM, port=port, directory=self.directory))
        self.java_option = f"-Djava.security.krb5.conf={self.config}"
        os.environ["KRB5_CONFIG"] = os.environ["KRB5_KDC_PROFILE"] = str(self.config)
        os.environ["KRB5CCNAME"] = f"FILE:{self.directory}/tickets"
        os.environ["PATH"] += ":/usr/sbin"
        run("kdb5_util", "create", "-s", "-P", "master")
        self.kdc = subprocess.Popen(["krb5kdc", "-n"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait_until("the KDC", self.is_listening, timeout=30)

    def is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def add(self, principal: str) -> Path:
        run("kadmin.local", "addprinc", "-randkey", principal)
        return self.renew(principal)

    def renew(self, principal: str) -> Path:
        """Gives the principal a new key, which it adds to its keytab."""
        run("kadmin.local", "ktadd", "-k", self.keytab(principal), principal)
        return self.keytab(principal)

    def keytab(self, principal: str) -> Path:
        return self.directory / f"{principal.replace('/', '-')}.keytab"

    def jaas(self, principal: str) -> str:
        options = f'useKeyTab=true storeKey=true keyTab="{self.keytab(principal)}" principal="{principal}@{REALM}"'
        return f"com.sun.security.auth.module.Krb5LoginModule required {options};"

    def kinit(self, principal: str) -> None:
        """Replaces all tickets."""
        run("kinit", "-k", "-t", self.keytab(principal), principal)

    def stop(self) -> None:
        self.kdc.kill()
        self.kdc.wait()
