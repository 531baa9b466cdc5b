"""A cluster with every kind of listener and mechanism. Only alice is authorized, so principals are checked too."""

from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic

from pki import PASSWORD, Provider
from servers import AUTHORIZER, PROTOCOLS, STORES, ZOOKEEPER_LOGIN, ZOOKEEPER_TLS, ManualCluster, Server

MODULES = "org.apache.kafka.common.security"
MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]
JAAS_FILE = f"""KafkaServer {{
  {MODULES}.plain.PlainLoginModule required
    username="bob" password="{PASSWORD}" user_alice="{PASSWORD}" user_bob="{PASSWORD}";
  {MODULES}.scram.ScramLoginModule required username="alice" password="{PASSWORD}";
  {MODULES}.oauthbearer.OAuthBearerLoginModule required
    clientId="alice" clientSecret="{PASSWORD}" ssl.truststore.location="ca.crt";
}};"""


def start(cluster: ManualCluster, inter_broker_mechanisms: list[str]) -> Provider:
    """Starts one broker for each inter-broker mechanism. An empty one stands for the cluster secret alone."""
    provider = Provider()
    Path("server.jaas").write_text(JAAS_FILE)
    cluster.plan(1, len(inter_broker_mechanisms))
    for server in cluster.servers:
        server.settings |= STORES | AUTHORIZER | ZOOKEEPER_LOGIN | ZOOKEEPER_TLS
        server.settings |= {
            "janus.cluster.secret.file": "secret",
            "janus.metrics.ssl.enable": "true",
            "listener.security.protocol.map": f"{PROTOCOLS},CONTROLLER:SSL",
            "ssl.client.auth": "required",
            "zookeeper.set.acl": "true",
        }
        if "zookeeper.connect" in server.settings:
            server.settings["zookeeper.connect"] = f"127.0.0.1:{cluster.zookeeper_tls_port}/janus"
    for broker, mechanism in zip(cluster.brokers, inter_broker_mechanisms, strict=True):
        broker.settings |= {
            "listeners": broker.listeners("SSL", "SASL_SSL", "SASL_PLAINTEXT"),
            "security.inter.broker.protocol": "SASL_SSL",
            "sasl.mechanism.inter.broker.protocol": mechanism,
            "sasl.enabled.mechanisms": ",".join(MECHANISMS),
            "janus.jaas.file": "server.jaas",
            "ssl.principal.mapping.rules": "RULE:^CN=(.*),O=Example.*$/$1/L",
            "sasl.oauthbearer.jwks.endpoint.url": provider.url,
            "sasl.oauthbearer.token.endpoint.url": provider.url,
            "sasl.oauthbearer.expected.audience": "janus",
            "sasl.oauthbearer.expected.issuer": "provider",
            "listener.name.sasl_plaintext.plain.connections.max.reauth.ms": "2000",
        }
    cluster.start(*(f"--add-scram=SCRAM-SHA-{bits}=[name=alice,password={PASSWORD}]" for bits in (256, 512)))
    return provider


def librdkafka(broker: Server, protocol: str, mechanism: str = "") -> dict[str, str]:
    config = {"bootstrap.servers": broker.address(protocol), "security.protocol": protocol}
    config["ssl.ca.location"] = "truststore"
    if mechanism:
        config |= {"sasl.mechanism": mechanism, "sasl.username": "alice", "sasl.password": PASSWORD}
    if protocol == "SSL":
        config |= {"ssl.certificate.location": "alice.crt", "ssl.key.location": "alice.key"}
    return config


def create_topic(config: dict[str, str], replicas: int, in_sync: int) -> None:
    admin = AdminClient(config)
    topic = NewTopic("orders", replicas, replicas, config={"min.insync.replicas": str(in_sync)})
    admin.create_topics([topic])["orders"].result()
