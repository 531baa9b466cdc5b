"""Client libraries write and read replicated records with every protocol and mechanism."""

import os
import shutil
import time
from pathlib import Path

from confluent_kafka import Producer
from kafka import KafkaProducer
from kafka.net.sasl.oauth import AbstractTokenProvider

import secured
from harness.programs import write_properties
from pki import PASSWORD, run
from secured import MECHANISMS, MODULES, librdkafka
from servers import CACHE, JAVA, ManualCluster, Server
from wire import check_znodes_are_protected

CLIENTS = Path(__file__).resolve().parents[2] / "clients"
LOGINS = [("SSL", ""), ("SASL_PLAINTEXT", "SCRAM-SHA-256"), *(("SASL_SSL", name) for name in MECHANISMS)]


def kcat(config: dict[str, str], words: str, stdin: bytes = b"") -> bytes:
    return run(f"kcat -t orders -m 60 {words}", *(f"-X{key}={value}" for key, value in config.items()), stdin=stdin)


def confluent(broker: Server, protocol: str, mechanism: str, value: bytes) -> None:
    config: dict[str, object] = {**librdkafka(broker, protocol, mechanism), "log_level": 3}
    if mechanism == "OAUTHBEARER":
        config["oauth_cb"] = lambda _: (Path("token").read_text(), time.time() + 600)
    producer = Producer(config)
    producer.produce("orders", value)
    assert producer.flush(60) == 0


class FileToken(AbstractTokenProvider):
    def token(self) -> str:
        return Path("token").read_text()


def kafka_python(broker: Server, protocol: str, mechanism: str, value: bytes) -> None:
    producer = KafkaProducer(
        bootstrap_servers=broker.address(protocol),
        security_protocol=protocol,
        ssl_cafile="ca.crt",
        ssl_certfile="alice.crt",
        ssl_keyfile="alice.key",
        sasl_mechanism=mechanism or None,
        sasl_plain_username="alice",
        sasl_plain_password=PASSWORD,
        sasl_oauth_token_provider=FileToken(),
    )
    producer.send("orders", value).get(60)
    producer.close()


def prepare(cluster: ManualCluster, inter_broker_mechanisms: list[str]) -> Server:
    Path("token").write_text(secured.start(cluster, inter_broker_mechanisms).token())
    secured.create_topic(librdkafka(cluster.brokers[0], "SSL"), len(cluster.brokers), len(cluster.brokers))
    return cluster.brokers[0]


def native(cluster: ManualCluster) -> None:
    broker = prepare(cluster, ["", "PLAIN", "SCRAM-SHA-512", "OAUTHBEARER"])
    sent = []
    for protocol, mechanism in LOGINS:
        for send in (confluent, kafka_python):
            # Larger than the buffers of the TLS path.
            sent.append(os.urandom(300_000).hex().encode())
            send(broker, protocol, mechanism, sent[-1])
        # kcat cannot be given a signed token.
        if mechanism != "OAUTHBEARER":
            sent.append(f"{protocol} {mechanism}".encode())
            kcat(librdkafka(broker, protocol, mechanism), f"-P -p {len(sent) % 4}", sent[-1] + b"\n")
    assert sorted(kcat(librdkafka(broker, "SASL_SSL", "PLAIN"), "-C -e").splitlines()) == sorted(sent)
    assert not any(sum(it.metrics("failed_authentication_total")) for it in cluster.brokers)
    if cluster.mode == "zookeeper":
        check_znodes_are_protected(cluster.zookeeper_port)


def java(cluster: ManualCluster) -> None:
    broker = prepare(cluster, [""])
    url, files = Path("token").absolute().as_uri(), []
    for protocol, mechanism in [*LOGINS, ("SASL_PLAINTEXT", "PLAIN")]:
        modules = {"PLAIN": "plain.Plain", "OAUTHBEARER": "oauthbearer.OAuthBearer"}
        module = f"{MODULES}.{modules.get(mechanism, 'scram.Scram')}LoginModule"
        config = {
            "bootstrap.servers": broker.address(protocol),
            "security.protocol": protocol,
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": "ca.crt",
            "ssl.keystore.location": "alice.p12",
            "ssl.keystore.password": PASSWORD,
            "ssl.enabled.protocols": "TLSv1.2" if mechanism == "PLAIN" else "TLSv1.3",
            "sasl.mechanism": mechanism,
            "sasl.jaas.config": f'{module} required username="alice" password="{PASSWORD}";',
        }
        if mechanism == "OAUTHBEARER":
            config["sasl.oauthbearer.token.endpoint.url"] = url
            config["sasl.login.callback.handler.class"] = f"{MODULES}.oauthbearer.OAuthBearerLoginCallbackHandler"
        if (protocol, mechanism) == ("SASL_PLAINTEXT", "PLAIN"):
            config["test.reauthenticate"] = "true"
        files.append(f"{protocol}-{mechanism}.properties")
        write_properties(files[-1], config, omit_empty=True)
    jars = os.environ.get("KAFKA_CLIENTS_LIBS", CACHE / "kafka-4.3.0/libs")
    allowed = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}"
    run(f"{JAVA} {allowed} -cp {jars}/*", str(CLIENTS / "java/SecureClient.java"), *files)
    assert sum(broker.metrics("successful_reauthentication_total")) > 0


def franz_go(cluster: ManualCluster) -> None:
    assert shutil.which("go"), "Go is required: https://go.dev/dl"
    run("env CGO_ENABLED=0 go build -C", str(CLIENTS / "go/secure-client"), "-o", str(Path("franz").absolute()))
    broker = prepare(cluster, [""])
    for protocol, mechanism in LOGINS:
        secret = Path("token").read_text() if mechanism == "OAUTHBEARER" else PASSWORD
        run("./franz", broker.address(protocol), protocol, mechanism, secret)
