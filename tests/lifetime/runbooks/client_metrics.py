"""A subscription to the clients' metrics. The applications' later clients push theirs during all that follows."""

import json
import urllib.request
from contextlib import closing

from confluent_kafka import Producer

from execution import Execution
from harness.telemetry import subscribe
from operations import operation
from sites import Site


def exported(site: Site) -> str:
    opener, pages = urllib.request.build_opener(urllib.request.ProxyHandler({})), ""
    opener.addheaders = [("Authorization", f"Bearer {site.run('security metrics-token').json()['token']}")]
    for server in json.loads((site.data / "cluster.json").read_text())["servers"]:
        if server["role"] == "broker":
            with opener.open(f"http://127.0.0.1:{server['metrics_port']}/metrics", timeout=10) as response:
                pages += response.read().decode()
    return pages


@operation("subscribe to metrics", is_command=False)
def subscribe_to_metrics(step: Execution) -> None:
    admin, name = step.site.client_config("admin"), f"client-{next(step.world.numbers)}"
    with closing(step.site.connect(step.site.bootstrap.split(",")[0])) as broker:
        broker.log_in(admin["sasl.username"], admin["sasl.password"])
        subscribe(broker, "all", {"metrics": "*", "interval.ms": "500"})
    step.has_succeeded = True

    def is_exported() -> bool:
        # A client that has asked before its broker knew the subscription would wait for five minutes.
        producer = Producer(step.world.client_config() | {"client.id": name})
        producer.list_topics(timeout=10)
        producer.poll(1.5)
        return f'client_id="{name}"' in exported(step.site)

    step.promise("a broker exports a new client's series", is_exported)
