"""Open connections whose password, user or certificate ends, and brokers during a rotation."""

import signal
import time
from pathlib import Path

import secured
from harness.programs import attempt, binary, write_properties
from pki import NEW_KEY, PASSWORD, Provider, authority, issue, replace, run
from revocation import long_poll
from servers import AUTHORIZER, STORES, ManualCluster, Server, eventually
from wire import Connection, scram_proof

LISTENER, SCRAM = "SASL_PLAINTEXT", "SCRAM-SHA-256"
GRACE = "janus.sasl.replaced.password.grace.ms"


def start(cluster: ManualCluster, brokers: int, settings: dict[str, str]) -> None:
    cluster.plan(1, brokers)
    for server in cluster.servers:
        server.settings |= {"janus.zookeeper.allow.unprotected.credentials": "true"} | settings
    for broker in cluster.brokers:
        broker.settings |= STORES | {
            "listeners": broker.listeners(LISTENER, "SSL"),
            "security.inter.broker.protocol": LISTENER,
            "sasl.enabled.mechanisms": f"{SCRAM},PLAIN,OAUTHBEARER",
            "sasl.oauthbearer.expected.audience": "janus",
            "sasl.oauthbearer.expected.issuer": "provider",
            "janus.sasl.oauthbearer.allow.unsigned": "true",
            "janus.jaas.file": "server.jaas",
            "ssl.client.auth": "required",
        }
    Path("server.jaas").write_text(secured.JAAS_FILE)
    login = f'{secured.MODULES}.scram.ScramLoginModule required username="root" password="{PASSWORD}";'
    write_properties("root", {"security.protocol": LISTENER, "sasl.mechanism": SCRAM, "sasl.jaas.config": login})


def add_users(*users: str) -> list[str]:
    return [f"--add-scram={SCRAM}=[name={it},password={PASSWORD}]" for it in users]


def janus(broker: Server, words: str, stdin: str = ""):
    command = f"{binary('janus')} --bootstrap {broker.address(LISTENER)} --command-config root {words}"
    return attempt(*command.split(), stdin=stdin)


def succeed(broker: Server, words: str, stdin: str = "") -> None:
    assert (done := janus(broker, words, stdin)).returncode == 0, done.stderr


def log_in(broker: Server, user: str, password: str = PASSWORD) -> Connection:
    connection, first = Connection(broker, LISTENER), f"n,,n={user},r=nonce".encode()
    assert connection.login(SCRAM, first) == 0
    assert connection.authenticate(scram_proof(first, connection.challenge, password)) == 0
    return connection


def start_authorized(cluster: ManualCluster) -> Server:
    everyone = {"super.users": "User:root", "allow.everyone.if.no.acl.found": "true"}
    start(cluster, 1, AUTHORIZER | everyone | {"janus.cluster.secret.file": "secret"})
    cluster.start(*add_users("root", "alice", "bob"))
    succeed(cluster.brokers[0], "topics create orders")
    return cluster.brokers[0]


def deleted_user(cluster: ManualCluster) -> None:
    broker = start_authorized(cluster)
    idle, waiting, other = log_in(broker, "bob"), log_in(broker, "bob"), log_in(broker, "alice")
    waiting.socket.sendall(long_poll(b"orders"))
    succeed(broker, "users delete bob --yes")
    succeed(broker, "users create bob", PASSWORD)
    succeed(broker, "produce orders", "later\n")
    assert waiting.socket.recv(1000) == b"" and not idle.is_served() and other.is_served()
    succeed(broker, "users delete root --yes")


def recreated_user(cluster: ManualCluster) -> None:
    """Broker 2 learns of the deletion and the creation in one update."""
    start(cluster, 2, {"janus.cluster.secret.file": "secret"})
    cluster.start(*add_users("root", "alice", "bob"))
    [controller], (first, second) = cluster.controllers, cluster.brokers
    leaked, other = log_in(second, "bob"), log_in(second, "alice")
    second.process.send_signal(signal.SIGSTOP)
    controller.restart({})
    succeed(first, "users delete bob --yes")
    succeed(first, "users create bob", "second")
    second.process.send_signal(signal.SIGCONT)
    eventually("the end of the session", lambda: not leaked.is_served())
    assert other.is_served()


def replaced_password(cluster: ManualCluster) -> None:
    broker = start_authorized(cluster)
    old, other = log_in(broker, "bob"), log_in(broker, "alice")
    slow, first = Connection(broker, LISTENER), b"n,,n=bob,r=nonce"
    assert slow.login(SCRAM, first) == 0
    succeed(broker, "users set-password bob", "second")
    assert slow.authenticate(scram_proof(first, slow.challenge, PASSWORD)) != 0, "a login that began earlier"
    new = log_in(broker, "bob", "second")
    assert old.is_served()
    succeed(broker, f"config set broker default {GRACE}=200")
    eventually("the end of the grace period", lambda: not old.is_served())
    assert new.is_served() and other.is_served()


def issue_until(name: str, seconds: int) -> None:
    Path("issued").touch()
    settings = "[ca] default_ca=c [c] database=issued rand_serial=yes policy=p copy_extensions=copy [p] CN=supplied"
    Path("ca.conf").write_text(settings.replace(" ", "\n"))
    run(f"openssl req {NEW_KEY} -keyout {name}.key -subj /CN={name} -addext keyUsage=digitalSignature -out request")
    end = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + seconds))
    signer = "-config ca.conf -cert ca.crt -keyfile ca.key -md sha256"
    run(f"openssl ca -batch {signer} -outdir . -enddate {end} -in request -out {name}.crt")
    replace(f"{name}.pem", f"{name}.key", f"{name}.crt")


def ended_certificate(cluster: ManualCluster) -> None:
    for name in ("partner", "guests"):
        authority(name)
        issue(f"of-{name}", f"/CN={name}-client", name)
    replace("truststore", "ca.crt", "partner.crt", "guests.crt")
    broker = start_authorized(cluster)
    issue_until("brief", 5)
    brief, own, partner, guest = (Connection(broker, "SSL", it) for it in ("brief", "alice", "of-partner", "of-guests"))
    assert all(it.is_served() for it in (brief, own, partner, guest))
    replace("truststore", "ca.crt", "guests.crt")
    eventually("the end of the partner's session", lambda: not partner.is_served())
    assert guest.is_served()
    succeed(broker, f"config set broker 1 listener.name.ssl.ssl.truststore.location={Path('ca.crt').absolute()}")
    eventually("the end of the guest's session", lambda: not guest.is_served())
    eventually("the expiry", lambda: not brief.is_served())
    assert own.is_served()


def replicates_after_restart(cluster: ManualCluster) -> None:
    first, *others = cluster.brokers
    succeed(first, f"topics create orders --replication-factor {len(cluster.brokers)}")
    succeed(first, f"topics move orders --to {','.join(str(it.node) for it in cluster.brokers)}")
    for broker in others:
        broker.restart({})
        eventually("the ISR", lambda broker=broker: broker.get("in-sync"))


def rotation_with_a_secret(cluster: ManualCluster) -> None:
    start(cluster, 2, {"janus.cluster.secret.file": "secret", "sasl.mechanism.inter.broker.protocol": SCRAM})
    cluster.start(*add_users("root", "alice"))
    succeed(cluster.brokers[0], "users set-password alice", "second")
    replicates_after_restart(cluster)


def rotation_without_a_secret(cluster: ManualCluster) -> None:
    """Here the brokers do log in with each mechanism."""
    start(cluster, 4, {"sasl.mechanism.inter.broker.protocol": SCRAM})
    url = Provider().url
    for broker, mechanism in zip(cluster.brokers, (SCRAM, SCRAM, "PLAIN", "OAUTHBEARER"), strict=True):
        broker.settings |= {f"sasl.oauthbearer.{it}.endpoint.url": url for it in ("jwks", "token")}
        broker.settings["sasl.mechanism.inter.broker.protocol"] = mechanism
    cluster.start(*add_users("root", "alice"))
    for words in ("users set-password alice", "users delete alice --yes"):
        assert "replication would stop" in janus(cluster.brokers[0], words, "second").stderr, words
    succeed(cluster.brokers[0], "users set-password alice", PASSWORD)
    replicates_after_restart(cluster)
