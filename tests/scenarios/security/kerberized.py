"""Clients log in with Kerberos, while keytabs and rules change and the KDC fails."""

import contextlib
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import secured
from harness.gss import SecurityContext
from harness.kerberos import REALM, SERVICE, Realm
from harness.programs import attempt, binary, write_properties
from libraries import CLIENTS, kcat
from pki import PASSWORD, run
from servers import AUTHORIZER, CACHE, JAVA, STORES, ManualCluster, Server, eventually, free_port
from wire import SASL_AUTHENTICATION_FAILED, Connection, sized

LISTENER = "SASL_PLAINTEXT"
JAAS = "listener.name.sasl_plaintext.gssapi.sasl.jaas.config"
RULES = "sasl.kerberos.principal.to.local.rules"
# The second rule leaves out the principals with two components.
ALICE, OUTSIDER = "Alice/laptop", "eve/laptop"
NAME_RULES = f"RULE:[2:$1@$0](Alice@{REALM})s/@.*//L,RULE:[1:$1]"


@contextlib.contextmanager
def kerberized(cluster: ManualCluster) -> Iterator[tuple[Realm, Server]]:
    realm = Realm(Path(), free_port())
    try:
        for principal in (SERVICE, "other/localhost", ALICE, OUTSIDER, "bob"):
            realm.add(principal)
        Path("server.jaas").write_text(f"KafkaServer {{ {realm.jaas(SERVICE)} }};")
        cluster.plan(1, 1)
        [broker] = cluster.brokers
        for server in cluster.servers:
            server.settings |= AUTHORIZER | {"janus.cluster.secret.file": "secret"}
            server.settings["janus.zookeeper.allow.unprotected.credentials"] = "true"
        listeners = broker.listeners(LISTENER, "SASL_SSL")
        broker.settings |= STORES | {
            "listeners": listeners,
            "advertised.listeners": listeners.replace("127.0.0.1", "localhost"),
            "security.inter.broker.protocol": LISTENER,
            "sasl.mechanism.inter.broker.protocol": "GSSAPI",
            "sasl.enabled.mechanisms": "GSSAPI,SCRAM-SHA-256",
            "janus.jaas.file": "server.jaas",
            "listener.name.sasl_ssl.gssapi.connections.max.reauth.ms": "1000",
            RULES: NAME_RULES,
        }
        cluster.start(f"--add-scram=SCRAM-SHA-256=[name=alice,password={PASSWORD}]")
        secured.create_topic(secured.librdkafka(broker, LISTENER, "SCRAM-SHA-256"), 1, 1)
        yield realm, broker
    finally:
        realm.stop()


def librdkafka(broker: Server) -> dict[str, str]:
    return {
        "bootstrap.servers": f"localhost:{broker.ports[LISTENER]}",
        "security.protocol": LISTENER,
        "sasl.kerberos.min.time.before.relogin": "0",
    }


def log_in(broker: Server, service: str = SERVICE) -> int:
    """The error code of a login with the current tickets."""
    connection, context = Connection(broker, LISTENER), SecurityContext(service)
    error = connection.login("GSSAPI", context.ticket) or connection.authenticate(context.answer(connection.challenge))
    assert connection.is_served() == (error == 0)
    return error


def janus(broker: Server, words: str) -> bytes:
    login = f'{secured.MODULES}.scram.ScramLoginModule required username="alice" password="{PASSWORD}";'
    config = {"security.protocol": LISTENER, "sasl.mechanism": "SCRAM-SHA-256", "sasl.jaas.config": login}
    file = write_properties("admin.properties", config)
    return run(f"{binary('janus')} --bootstrap {broker.address(LISTENER)} --command-config {file} {words}")


def kerberos(cluster: ManualCluster) -> None:
    with kerberized(cluster) as (realm, broker):
        libraries_log_in(realm, broker)
        bad_tickets_fail(realm, broker)
        session_ends_with_its_ticket(realm, broker)
        keytab_changes(realm, broker)
        backup_has_the_keytab(realm, cluster)
        realm.kinit(OUTSIDER)
        janus(broker, f"config set broker 1 {RULES}=DEFAULT")
        eventually("the new rules", lambda: log_in(broker) == 0)
        realm.stop()
        assert log_in(broker) == 0, "a client that holds its ticket needs no KDC"
        mistakes_stop_the_broker(realm, broker)


def libraries_log_in(realm: Realm, broker: Server) -> None:
    """Only alice is authorized, so the mapped name is checked too."""
    config = {
        "bootstrap.servers": f"localhost:{broker.ports['SASL_SSL']}",
        "security.protocol": "SASL_SSL",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": "ca.crt",
        "sasl.kerberos.service.name": "kafka",
        "sasl.jaas.config": realm.jaas(ALICE),
        "test.reauthenticate": "true",
    }
    jars = Path(os.environ.get("KAFKA_BENCH_HOME", CACHE / "kafka-4.4.0"), "libs/*")
    file = write_properties("java.properties", config)
    run(f"{JAVA} {realm.java_option} -cp {jars} {CLIENTS}/java/SecureClient.java {file}")
    realm.kinit(ALICE)
    kcat(librdkafka(broker), "-P", b"from kcat\n")
    assert kcat(librdkafka(broker), "-C -e -o -1") == b"from kcat\n"
    realm.kinit("bob")
    assert b"Topic authorization failed" in kcat(librdkafka(broker), "-L")
    assert "User:bob" in broker.log()
    # After SaslHandshake 0, tokens have no headers, and the last one has no response.
    connection, context = Connection(broker, LISTENER), SecurityContext()
    assert connection.handshake("GSSAPI", version=0) == 0
    connection.socket.sendall(sized(context.answer(connection.exchange(context.ticket))))
    assert connection.is_served()
    assert not re.search("failed authentication.*GSSAPI", broker.log())


def bad_tickets_fail(realm: Realm, broker: Server) -> None:
    ticket, other = SecurityContext().ticket, SecurityContext().ticket
    assert Connection(broker, LISTENER).login("GSSAPI", ticket) == 0
    for token in (ticket, other[:-1] + bytes([other[-1] ^ 1]), other[:100], b"", b"\x60" + os.urandom(99)):
        assert Connection(broker, LISTENER).login("GSSAPI", token) == SASL_AUTHENTICATION_FAILED
    assert log_in(broker, "other/localhost") == SASL_AUTHENTICATION_FAILED
    realm.kinit(OUTSIDER)
    assert log_in(broker) == SASL_AUTHENTICATION_FAILED
    for reason in ("Request is a replay", "integrity check failed", f"gives {OUTSIDER}@{REALM} a user name"):
        assert reason in broker.log(), reason
    assert "GSSAPI: Success" not in broker.log()


def session_ends_with_its_ticket(realm: Realm, broker: Server) -> None:
    """The library adds the permitted clock skew to a ticket's lifetime."""
    config = realm.config.read_text()
    realm.config.write_text(config.replace("[libdefaults]", "[libdefaults]\n    clockskew = 1"))
    run(f"kinit -l 4s -k -t {realm.keytab(ALICE)} {ALICE}")
    connection, context = Connection(broker, LISTENER), SecurityContext()
    assert connection.login("GSSAPI", context.ticket) == 0
    assert connection.authenticate(context.answer(connection.challenge)) == 0 and connection.is_served()
    eventually("the end of the session", lambda: not connection.is_served())
    realm.config.write_text(config)


def keytab_changes(realm: Realm, broker: Server) -> None:
    def has_failed() -> bool:
        return broker.metrics("janus_credential_reload_failed", f"{LISTENER}-keytab") == [1]

    keytab = realm.renew(SERVICE)
    realm.kinit(ALICE)
    assert log_in(broker) == 0, "a ticket for the new key works at once"
    renewed = keytab.read_bytes()
    keytab.write_bytes(renewed[:10])
    eventually("the unusable keytab is reported", has_failed)
    assert log_in(broker) == 0, "the previous keys stay in use"
    keytab.write_bytes(renewed)
    eventually("the keytab is usable again", lambda: not has_failed())
    config = realm.config.read_text()
    realm.config.write_text(f"includedir /missing/\n{config}")
    eventually("the unusable krb5.conf is reported", lambda: has_failed() and "krb5.conf is unusable" in broker.log())
    realm.config.write_text(config)
    eventually("krb5.conf is usable again", lambda: not has_failed())


def backup_has_the_keytab(realm: Realm, cluster: ManualCluster) -> None:
    [broker], [controller] = cluster.brokers, cluster.controllers
    files = f"--broker {broker.write_config()} --controller {controller.write_config()}"
    run(f"{binary('janus')} backup --to backup {files}")
    saved = {it.read_bytes() for it in Path("backup").rglob("*") if it.is_file()}
    assert {realm.keytab(SERVICE).read_bytes(), realm.config.read_bytes()} <= saved


def mistakes_stop_the_broker(realm: Realm, broker: Server) -> None:
    broker.stop()
    Path("no-library").mkdir()
    Path("no-library/libgssapi_krb5.so.2").touch()
    without_library = ("LD_LIBRARY_PATH=no-library",)
    # Only the default realm completes this principal.
    short = realm.jaas(SERVICE).replace(f"@{REALM}", "").replace(SERVICE, "unknown")
    from_java = ("-u", "KRB5_CONFIG", f"KAFKA_OPTS=-Xmx1g {realm.java_option}")
    for environment, setting, expected in (
        (without_library, f"{RULES}=DEFAULT", "sasl.enabled.mechanisms: cannot load.*libgssapi-krb5-2"),
        ((), f"{JAAS}={realm.jaas('missing')}", "sasl.jaas.config: cannot read the keytab.*set keyTab"),
        (from_java, f"{JAAS}={short}", f"sasl.jaas.config: the keytab .* no usable key for unknown@{REALM}.*klist"),
        ((), f"{RULES}=DEFAULT,RULE:[1]", "local.rules: rule 2 is malformed.*write RULE"),
        ((), "janus.cluster.secret.file=", "set janus.cluster.secret.file"),
    ):
        done = attempt("env", *environment, binary("janus-broker"), broker.write_config(), "--override", setting)
        assert done.returncode == 2 and re.search(expected, done.stderr, re.DOTALL), done.stderr
    os.environ["LD_LIBRARY_PATH"] = "no-library"
    broker.restart({"sasl.enabled.mechanisms": "SCRAM-SHA-256"})
    assert b"orders" in janus(broker, "topics list")


def kerberos_system_calls(cluster: ManualCluster) -> None:
    """The broker's unit turns any other system call into EPERM, which would look like a failed login."""

    def members(name: str) -> set[str]:
        if not name.startswith("@"):
            return {name}
        lines = run(f"systemd-analyze syscall-filter {name}").decode().splitlines()[1:]
        return set().union(*(members(it.strip()) for it in lines if it.strip() and "#" not in it))

    unit = (CLIENTS.parents[1] / "deploy/systemd/janus-broker.service").read_text()
    allowed: set[str] = set()
    for names in re.findall("^SystemCallFilter=(.*)", unit, re.MULTILINE):
        calls = set().union(*map(members, names.removeprefix("~").split()))
        allowed = allowed - calls if names.startswith("~") else allowed | calls
    with kerberized(cluster) as (realm, broker):
        assert broker.process
        command = ("strace", "-f", "-o", "trace", "-p", str(broker.process.pid))
        with subprocess.Popen(command, stderr=subprocess.PIPE) as strace:
            assert strace.stderr and b"attached" in strace.stderr.readline()
            keytab_changes(realm, broker)
            strace.terminate()
    used = set(re.findall(r"^\d+ +(\w+)\(", Path("trace").read_text(), re.MULTILINE))
    assert "memfd_create" in used and used <= allowed, used - allowed
