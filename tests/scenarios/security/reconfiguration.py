"""Certificates, listeners and connection limits change while a broker runs."""

import select
import time
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

import secured
from pki import PASSWORD, authority, issue, replace
from servers import ManualCluster, Server, eventually
from wire import API_VERSIONS, Connection, plain, request, sized


class Configs:
    def __init__(self, broker: Server) -> None:
        self.admin = AdminClient(secured.librdkafka(broker, "SSL"))

    def alter(self, key: str, value: str | None) -> str:
        """Returns the error message, if any."""
        operation = AlterConfigOpType.SET if value else AlterConfigOpType.DELETE
        entry = ConfigEntry(key, value, incremental_operation=operation)
        resource = ConfigResource("broker", "1", incremental_configs=[entry])
        try:
            self.admin.incremental_alter_configs([resource])[resource].result()
        except KafkaException as error:
            return str(error)
        return ""


def dynamic(cluster: ManualCluster) -> None:
    secured.start(cluster, [""])
    broker = cluster.brokers[0]
    configs = Configs(broker)

    def apply(key: str, value: str | None) -> None:
        before = broker.log().count("applied the dynamic")
        assert not (error := configs.alter(key, value)), error
        eventually(key, lambda: broker.log().count("applied the dynamic") > before)

    certificates(broker, configs)
    for key, error in [
        ("clinet.ssl.client.auth", "unknown listener"),
        ("sasl_ssl.ssl.client.auht", "unknown key"),
        ("sasl_plaintext.ssl.client.auth", "without TLS"),
        ("metrics.ssl.client.auth", "cannot be changed dynamically"),
    ]:
        assert error in configs.alter(f"listener.name.{key}", "required"), key
    assert "cannot be changed or removed" in configs.alter("listeners", broker.listeners("SASL_SSL"))
    apply("listeners", f"{broker.settings['listeners']},{broker.listeners('EXTRA')}")
    eventually("the added listener", lambda: not Connection(broker, "EXTRA").is_served())
    broker.restart({})
    eventually("the listener after a restart", lambda: Connection(broker, "EXTRA"))
    added = Connection(broker, "EXTRA")
    assert added.login("PLAIN", plain()) == 0 and added.is_served()
    apply("listeners", None)
    eventually("its connections to close", lambda: not added.is_served())

    apply("max.connections.per.ip", "10")
    connections = [Connection(broker, "SASL_PLAINTEXT") for _ in range(30)]
    served = sum(it.is_served(API_VERSIONS) for it in connections)
    assert 0 < served < 10 and sum(broker.metrics("connection_count")) == 10
    apply("max.connections.per.ip.overrides", "127.0.0.1:100")
    assert Connection(broker, "SASL_PLAINTEXT").is_served(API_VERSIONS)

    apply("max.connections", "1")
    waiting = Connection(broker, "SASL_PLAINTEXT")
    waiting.socket.sendall(sized(request(API_VERSIONS, 1, b"")))
    assert not select.select([waiting.socket], [], [], 0.3)[0]
    assert Connection(broker, "SASL_SSL").is_served(API_VERSIONS), "the inter-broker listener has its own count"
    apply("max.connections", None)
    assert waiting.receive()

    apply("listener.name.sasl_plaintext.max.connection.creation.rate", "10")
    began = time.monotonic()
    assert all(Connection(broker, "SASL_PLAINTEXT").is_served(API_VERSIONS) for _ in range(20))
    assert time.monotonic() - began >= 1, "a lower bound, which load cannot break"


def certificates(broker: Server, configs: Configs) -> None:
    def serves(name: str) -> bool:
        return Connection(broker, "SASL_SSL").certificate == Path(f"{name}.crt").read_text()

    issue("renewed", "/CN=server", days=60)
    issue("expired", "/CN=server", days=-1)
    established = Connection(broker, "SSL", "alice")
    replace("keystore", "renewed.key", "server.crt")
    eventually("the failed reload", lambda: broker.metrics("reload_failed", '"SASL_SSL"') == [1])
    assert serves("server")
    authority("other")
    issue("foreign", "/CN=server", "other")
    replace("keystore", "foreign.pem")
    eventually("the trial of all three stores between servers", lambda: broker.log().count("rejects this one") >= 3)
    assert serves("server")
    replace("keystore", "renewed.pem")
    eventually("the renewed certificate", lambda: serves("renewed"))
    [expiry] = broker.metrics("certificate_expiry", '"SASL_SSL"', "keystore")
    assert round((expiry - time.time()) / 86400) == 60 and established.is_served()

    location = "listener.name.sasl_ssl.ssl.keystore.location"
    assert "cannot read" in configs.alter(location, "missing") and "expired" in configs.alter(location, "expired.pem")
    assert "not in the trust store" in configs.alter(location, "foreign.pem")
    assert not configs.alter(location, "server.p12")
    eventually("the dynamic key store", lambda: serves("server"))
    for key in ("ssl.keystore.password", "listener.name.sasl_ssl.plain.sasl.jaas.config"):
        assert "does not store passwords" in configs.alter(key, PASSWORD)
    [response] = configs.admin.describe_configs([ConfigResource("broker", "1")]).values()
    described = {name: entry.value for name, entry in response.result().items()}
    assert described[location] == "server.p12" and PASSWORD not in str(described) + broker.get("metrics")
