"""One broker's file enforces less than the cluster, by mistake and on purpose."""

import select
import urllib.error

import secured
from harness.logs import expect_errors
from harness.programs import attempt, binary, write_properties
from pki import PASSWORD, Provider, run
from revocation import FETCH, log_in
from schemas import Content
from servers import AUTHORIZER, STORES, ZOOKEEPER_LOGIN, ManualCluster, Server, eventually
from wire import METADATA, Connection, request, sized

LISTENER = "SASL_PLAINTEXT"
PLAIN = f"{secured.MODULES}.plain.PlainLoginModule required"
REFUSAL = "serves no client"
ON_PURPOSE = "janus.access.rules.optional"


def write_login() -> None:
    login = f'{PLAIN} username="alice" password="{PASSWORD}";'
    write_properties("alice", {"security.protocol": LISTENER, "sasl.mechanism": "PLAIN", "sasl.jaas.config": login})


def janus(broker: Server, words: str, **options):
    command = f"{binary('janus')} --bootstrap {broker.address(LISTENER)} --command-config alice --secret-file secret"
    return attempt(*f"{command} {words}".split(), **options)


def bob_reads(broker: Server) -> bool:
    def fetch() -> bytes:
        frame = FETCH.frame(Content(b"orders", values={"MaxBytes": 1000, "PartitionMaxBytes": 1000}))
        return log_in(broker, "bob").exchange(frame)

    eventually("the leader", lambda: "salary" in janus(broker, "consume orders --from-beginning --max 1").stdout)
    return b"salary" in fetch()


def is_refused(broker: Server, changes: dict[str, str]) -> bool:
    """Restarts the broker with these changes, which do not stay in its settings."""
    broker.stop()
    settings, logged = dict(broker.settings), len(broker.log())
    broker.settings |= changes
    broker.start()
    broker.settings = settings
    eventually("the outcome", lambda: REFUSAL in broker.log()[logged:] or broker.get("readyz"))
    return REFUSAL in broker.log()[logged:]


def weaker_broker(cluster: ManualCluster) -> None:
    expect_errors("access_rules_differ")
    cluster.plan(1, 2)
    first, second = cluster.brokers
    for server in cluster.servers:
        server.settings |= AUTHORIZER | {"janus.cluster.secret.file": "secret", "broker.session.timeout.ms": "3000"}
        server.settings["broker.heartbeat.interval.ms"] = "500"
    for broker in cluster.brokers:
        broker.settings |= {
            "listeners": broker.listeners(LISTENER, "PLAINTEXT"),
            "inter.broker.listener.name": LISTENER,
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.jaas.config": f'{PLAIN} user_alice="{PASSWORD}" user_bob="{PASSWORD}";',
        }
    cluster.start()
    write_login()
    for words in ("topics create orders", "topics move orders --to 2", "acls add --user e --operation read --group g"):
        assert (done := janus(first, words)).returncode == 0, done.stderr
    assert janus(first, "produce orders", stdin="salary\n").returncode == 0
    assert not bob_reads(second)

    for mistake, reason in (
        ({"authorizer.class.name": ""}, "lacks authorizer.class.name"),
        ({"janus.authorizer.audit.only": "true"}, "janus.authorizer.audit.only=true"),
        ({"allow.everyone.if.no.acl.found": "true"}, "allow.everyone.if.no.acl.found=true"),
    ):
        assert is_refused(second, mistake), mistake
        assert status_without_token(second, "recorder") == 401
        eventually("the reason in the status", lambda reason=reason: reason in janus(first, "status -o json").stdout)
        assert janus(first, "status").returncode != 0
        stranger = Connection(second, "PLAINTEXT").socket
        stranger.sendall(sized(request(METADATA, 0, bytes(4))))
        assert not select.select([stranger], [], [], 0.3)[0]

    with_bob = {"super.users": "User:alice;User:bob"}
    second.restart(with_bob)
    assert not bob_reads(second), "one file has made a super user"
    assert "User:bob is no super user" in janus(first, "status -o json").stdout
    first.restart(with_bob)
    eventually("the new super user", lambda: bob_reads(second))

    for changes in ({"authorizer.class.name": "", "super.users": "", ON_PURPOSE: "true"}, {ON_PURPOSE: ""}):
        for broker in cluster.brokers:
            broker.restart(changes)
    assert bob_reads(second), "the ACL that is left enforces nothing"
    assert status_without_token(second, "metrics") == 200
    first.restart(AUTHORIZER)
    assert not is_refused(second, {}), "not every broker has the authorizer yet"
    eventually("the difference in the status", lambda: "ACLs deny on broker 1" in janus(first, "status -o json").stdout)
    second.restart(AUTHORIZER)
    assert not bob_reads(second) and is_refused(second, {"authorizer.class.name": ""})


def status_without_token(server: Server, page: str) -> int:
    try:
        server.get(page, with_token=False)
    except urllib.error.HTTPError as error:
        return error.code
    return 200


def missing_client_authentication(cluster: ManualCluster) -> None:
    """Without an authorizer, the certificate alone keeps strangers out."""
    cluster.plan(1, 1)
    [controller], [broker] = cluster.controllers, cluster.brokers
    for server in cluster.servers:
        server.settings["janus.cluster.secret.file"] = "secret"
    broker.settings |= STORES | {"listeners": broker.listeners("SSL"), "ssl.client.auth": "required"}
    broker.settings |= {"security.inter.broker.protocol": "SSL", "initial.broker.registration.timeout.ms": "1000"}
    cluster.start()
    assert status_without_token(broker, "metrics") == status_without_token(controller, "recorder") == 401
    broker.stop()
    broker.settings["ssl.client.auth"] = ""
    refused = attempt(binary("janus-broker"), broker.write_config(), timeout=30)
    assert refused.returncode == 2 and "ssl.client.auth=required" in refused.stderr, refused.stderr


def listeners_without_a_login(cluster: ManualCluster) -> None:
    """An ACL for every user would also admit an anonymous one."""
    expect_errors("access_rules_differ")
    cluster.plan(1, 1)
    [controller], [broker] = cluster.controllers, cluster.brokers
    for server in cluster.servers:
        server.settings |= AUTHORIZER | {"janus.cluster.secret.file": "secret"}
    broker.settings |= STORES | {
        "listeners": broker.listeners(LISTENER, "SSL"),
        "inter.broker.listener.name": "SSL",
        "ssl.client.auth": "required",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.jaas.config": f'{PLAIN} user_alice="{PASSWORD}";',
    }
    cluster.start()
    write_login()
    with_plaintext = broker.listeners(LISTENER, "SSL", "PLAINTEXT")
    for change in (f"listeners={with_plaintext}", "listener.name.ssl.ssl.client.auth=none"):
        assert "requires a login" in janus(broker, f"config set broker 1 {change}").stderr, change
    unsigned = {"sasl.enabled.mechanisms": "PLAIN,OAUTHBEARER", "janus.sasl.oauthbearer.allow.unsigned": "true"}
    for mistake in ({"listeners": with_plaintext}, {"ssl.client.auth": ""}, unsigned):
        assert is_refused(broker, mistake), mistake
    broker.restart({ON_PURPOSE: "true"})
    assert '"degraded"' in janus(broker, "status -o json").stdout

    controller.stop()
    controller.settings |= {"authorizer.class.name": "", "janus.cluster.secret.optional": "true"}
    refused = attempt(binary("janus-controller"), controller.write_config(), timeout=60)
    assert refused.returncode == 1 and "the cluster enforces ACLs" in refused.stderr, refused.stderr


def missing_znode_acls(cluster: ManualCluster) -> None:
    cluster.mode = "zookeeper"
    cluster.plan(1, 0)
    [controller] = cluster.controllers
    controller.settings |= ZOOKEEPER_LOGIN | {"zookeeper.set.acl": "true"}
    cluster.start()
    controller.stop()
    controller.settings["zookeeper.set.acl"] = ""
    refused = attempt(binary("janus-controller"), controller.write_config(), timeout=30)
    assert refused.returncode == 2 and "set zookeeper.set.acl=true" in refused.stderr, refused.stderr


def missing_issuer(cluster: ManualCluster) -> None:
    cluster.plan(1, 1)
    [broker], provider = cluster.brokers, Provider()
    broker.settings |= {
        "listeners": broker.listeners("PLAINTEXT", LISTENER),
        "sasl.enabled.mechanisms": "OAUTHBEARER",
        "sasl.oauthbearer.jwks.endpoint.url": provider.url,
        "sasl.oauthbearer.expected.audience": "janus",
    }
    run(f"{binary('janus')} format --cluster-id 5L6g3nShT-eMCtK--X86sw --config {broker.write_config()}")
    refused = attempt(binary("janus-broker"), broker.write_config(), timeout=30)
    assert refused.returncode == 2 and "sasl.oauthbearer.expected.issuer" in refused.stderr, refused.stderr
