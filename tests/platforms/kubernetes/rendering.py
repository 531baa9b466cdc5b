"""Checks the manifests for the values that the one-node cluster cannot exercise."""

import base64
import json
import re
import tempfile
from pathlib import Path

from harness.programs import attempt, binary, run


def template(chart, values, *flags):
    return attempt("helm", "template", "janus", chart, *flags, "--values", "-", stdin=json.dumps(values), timeout=120)


def render(chart, values):
    """The specs by kind and name. kubectl converts the YAML."""
    rendered = template(chart, values)
    assert rendered.returncode == 0, rendered.stderr
    convert = ("kubectl", "label", "--local", "-f", "-", "a=b", "-o", r'jsonpath={@}{"\n"}')
    manifests = map(json.loads, run(*convert, stdin=rendered.stdout, timeout=120).splitlines())
    return {(it["kind"], it["metadata"]["name"]): it.get("spec") for it in manifests}


def pod_templates(chart):
    digest, mount = "sha256:" + "0" * 64, {"name": "tmp", "mountPath": "/var/tmp"}
    container = {"name": "broker", "volumeMounts": [mount], "securityContext": {"readOnlyRootFilesystem": False}}
    values = {
        "image": {"digest": digest},
        "platformAssignsUser": True,
        "podTemplate": {"spec": {"priorityClassName": "all", "volumes": [{"name": "extra", "emptyDir": {}}]}},
        "brokers": {"podTemplate": {"spec": {"priorityClassName": "own", "containers": [container]}}},
    }
    pods = {name: it["template"]["spec"] for (_, name), it in render(chart, values).items() if "template" in (it or {})}
    priorities = {name: it["priorityClassName"] for name, it in pods.items()}
    assert priorities == {"janus-broker": "own", "janus-controller": "all", "janus-pre-rollback": "all"}, priorities
    for pod in pods.values():
        assert [it["name"] for it in pod["volumes"]] == ["tmp", "chart", "secrets", "tls", "extra"], pod
        assert not {"runAsUser", "runAsGroup", "fsGroup"} & set(pod["securityContext"]), pod
        assert all(it["image"].endswith(f"@{digest}") for it in pod["containers"]), pod
    broker = pods["janus-broker"]["containers"][0]
    assert {"/tmp", "/var/tmp", "/var/lib/janus"} < {it["mountPath"] for it in broker["volumeMounts"]}, broker
    assert broker["securityContext"]["capabilities"] and not broker["securityContext"]["readOnlyRootFilesystem"], broker


def optional_resources(chart):
    assert not {"PodMonitor", "NetworkPolicy", "Certificate"} & {kind for kind, _ in render(chart, {})}
    clients, ranges = [{"podSelector": {"matchLabels": {"app": "shop"}}}], ["192.0.2.0/24"]
    values = {
        "podMonitor": {"enabled": True},
        "networkPolicy": {"enabled": True, "clients": clients},
        "security": {"enabled": True, "tlsSecret": "issued", "issuerRef": {"name": "ca"}},
        "external": {"enabled": True, "type": "LoadBalancer", "host": "b{id}.example.com", "sourceRanges": ranges},
    }
    specs = render(chart, values)
    tls = specs["PodMonitor", "janus"]["podMetricsEndpoints"][0]["tlsConfig"]
    certificate = specs["Certificate", "janus"]
    assert tls["ca"]["secret"]["name"] == certificate["secretName"] == "issued", tls
    assert {tls["serverName"], "b3.example.com"} < set(certificate["dnsNames"]), certificate
    assert specs["Service", "janus-broker-1-external"]["loadBalancerSourceRanges"] == ranges
    opened = {it["ports"][0]["port"]: it.get("from") for it in specs["NetworkPolicy", "janus"]["ingress"][1:]}
    assert opened == {9092: clients, 9404: None, 9095: None}, opened


def metric_relabelings(chart):
    def endpoint(**values):
        specs = render(chart, {"podMonitor": {"enabled": True} | values})
        return specs["PodMonitor", "janus"]["podMetricsEndpoints"][0]

    assert "metricRelabelings" not in endpoint()
    [rule] = endpoint(kafkaExporterRules=True)["metricRelabelings"]
    scrape_config = (Path(__file__).resolve().parents[3] / "deploy/prometheus/prometheus.yml").read_text()
    assert all(f"{key}: {rule[key]}\n" in scrape_config for key in ("regex", "replacement")), rule


def mirrors(chart):
    assert "Deployment" not in {kind for kind, _ in render(chart, {"mirrors": {"removed": None}})}
    plain = {"sourceSecret": "primary", "topics": "orders|a$"}
    own = {"groups": "billing", "prefix": "eu.", "rate": "5MB", "podTemplate": {"spec": {"priorityClassName": "own"}}}
    secured = {"security": {"enabled": True}, "podMonitor": {"enabled": True}}
    specs = render(chart, secured | {"mirrors": {"plain": plain, "full": plain | own}})
    first, second = (specs["Deployment", f"janus-mirror-{it}"] for it in ("plain", "full"))
    assert first["selector"]["matchLabels"] == first["template"]["metadata"]["labels"], first
    assert first["selector"] != second["selector"], first
    pod = second["template"]["spec"]
    [container] = pod["containers"]
    flags = ["--topics=orders|a$$", "--groups=billing", "--prefix=eu.", "--rate=5MB"]
    assert container["args"][0] == "full" and container["args"][3:] == flags, container
    assert first["template"]["spec"]["containers"][0]["args"][3:] == flags[:1], first
    assert pod["priorityClassName"] == "own" and pod["volumes"][-1]["secret"]["secretName"] == "primary", pod
    assert {it["name"] for it in container["volumeMounts"]} == {it["name"] for it in pod["volumes"]}, pod
    assert "JANUS_COMMAND_CONFIG" in {it["name"] for it in container["env"]}, container
    schemes = {it["port"]: it.get("scheme") for it in specs["PodMonitor", "janus"]["podMetricsEndpoints"]}
    assert schemes == {"metrics": "https", container["ports"][0]["name"]: None}, schemes
    without = render(chart, secured)
    for role in ("broker", "controller"):
        assert specs["StatefulSet", f"janus-{role}"] == without["StatefulSet", f"janus-{role}"], "a mirror restarts it"


def backups(chart):
    volume = {"volume": {"nfs": {"server": "files.example", "path": "/janus"}}, "directory": "a $(ID)"}
    assert render(chart, {"backup": volume}) == render(chart, {})
    # As with --reuse-values after a chart that had neither key.
    assert render(chart, {"backup": None, "restore": None}) == render(chart, {})
    brokers = {"replicas": 2, "podTemplate": {"spec": {"securityContext": {"fsGroup": 7}, "priorityClassName": "own"}}}
    values = {"backup": volume | {"enabled": True, "rate": "5MB"}, "brokers": brokers}
    specs = render(chart, values)
    assert {name for kind, name in specs if kind == "CronJob"} == {"janus-backup-1", "janus-backup-2"}
    pod = specs["CronJob", "janus-backup-2"]["jobTemplate"]["spec"]["template"]["spec"]
    assert pod["containers"][0]["args"] == ["--to=/mnt/backup/a $$(ID)", "--no-create", "--keep=3", "--rate=5MB"], pod
    assert pod["securityContext"]["fsGroup"] == 7 and "priorityClassName" not in pod, pod
    assert pod["automountServiceAccountToken"] is False, pod
    [term] = pod["affinity"]["podAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert list(term["labelSelector"]["matchLabels"].values()) == ["janus-broker-2"], term
    assert "nfs" not in json.dumps(specs["StatefulSet", "janus-broker"]), "a broker depends on the backup's storage"

    flags = {"before": "2027-01-01", "without": [3, 4], "acceptDataLoss": True, "acceptExpiration": True}
    specs = render(chart, values | {"mode": "zookeeper", "restore": flags | {"enabled": True}})
    assert "initContainers" not in specs["StatefulSet", "janus-zookeeper"]["template"]["spec"]
    for role in ("broker", "controller"):
        [container] = specs["StatefulSet", f"janus-{role}"]["template"]["spec"]["initContainers"]
        expected = "--before=2027-01-01 --without=3 --without=4 --accept-data-loss --accept-expiration"
        assert container["args"] == ["--from=/mnt/backup/a $$(ID)", *expected.split()], container


def initial_settings(chart):
    def settings(values, *flags):
        rendered = template(chart, values, "--show-only", "templates/configmap.yaml", *flags)
        assert rendered.returncode == 0, rendered.stderr
        return {it.strip() for it in rendered.stdout.splitlines()}

    source = (Path(__file__).resolve().parents[3] / "tools/deployment/src/lib.rs").read_text()
    lines = source.partition("const INITIAL_SETTINGS")[2].split('"')[1].splitlines()
    wanted = {it for it in lines if it and not it.startswith("#")}
    assert wanted and wanted <= settings({}), "the chart lacks a setting of `janus deploy init`"
    assert "janus.balancing.enable=false" in settings({"config": {"janus.balancing.enable": False}})
    parts = ("replication.factor", "min.insync", "min.isr", "flush", "check.expiration", "healing")
    assert not [it for it in settings({}) if any(part in it for part in parts)], "the chart repeats a default"
    for_rollback = {"default.replication.factor=3", "min.insync.replicas=2", "offsets.topic.replication.factor=3"}
    # A tool that only renders the chart does so for its upgrades too.
    declined = {"security": {"enabled": False}}
    for upgraded in (settings(declined, "--is-upgrade"), settings(declined | {"existingSecret": "own"})):
        assert not wanted & upgraded and for_rollback <= upgraded, upgraded


def security(chart):
    exposed = {"external": {"enabled": True, "type": "LoadBalancer", "host": "b{id}.example.com"}}
    assert "EXTERNAL:SASL_SSL" in template(chart, exposed).stdout
    assert "EXTERNAL:PLAINTEXT" in template(chart, exposed | {"security": {"enabled": False}}).stdout
    for undecided in (template(chart, {}, "--is-upgrade"), template(chart, {"existingSecret": "own"})):
        assert undecided.returncode != 0 and "set security.enabled" in undecided.stderr, undecided.stderr

    monitored = {"podMonitor": {"enabled": True}, "security": {"enabled": True}}
    for values, name in ((monitored, "janus-metrics"), (monitored | {"existingSecret": "own"}, "own")):
        [endpoint] = render(chart, values)["PodMonitor", "janus"]["podMetricsEndpoints"]
        assert endpoint["authorization"] == {"credentials": {"name": name, "key": "metrics-token"}}, endpoint
    data = dict(re.findall(r"^  (cluster-secret|metrics-token): (\S+)$", template(chart, monitored).stdout, re.M))
    with tempfile.NamedTemporaryFile() as secret:
        Path(secret.name).write_bytes(base64.b64decode(data["cluster-secret"]))
        token = run(binary("janus"), "security", "metrics-token", "--secret-file", secret.name)
    assert token.strip() == base64.b64decode(data["metrics-token"]).decode()


def invalid_values(chart):
    for values, reason in (
        ({"podTemplate": {"priorityClassName": "high"}}, "priorityClassName"),
        ({"podTemplate": {"metadata": {"labels": {"app.kubernetes.io/name": "x"}}}}, "the chart sets the label"),
        ({"podTemplate": {"spec": {"containers": [{"image": "x"}]}}}, "every item of containers needs a name"),
        ({"security": {"issuerRef": {"name": "ca"}}}, "security.issuerRef needs"),
        ({"external": {"enabled": True, "host": "x", "sourceRanges": ["192.0.2.0/24"]}}, "type=LoadBalancer"),
        ({"mirrors": {"standby": {"topics": ".*"}}}, "sourceSecret"),
        ({"mirrors": {"standby": {"sourceSecret": "s", "topics": ".*", "existing": True}}}, "existing"),
        ({"mirrors": {"Stand_by": {"sourceSecret": "s", "topics": ".*"}}}, "Stand_by"),
        ({"backup": {"enabled": True}}, "backup.volume must name one"),
        ({"restore": {"enabled": True}}, "backup.volume must name one"),
        ({"backup": {"directory": "a/../.."}}, "directory"),
    ):
        result = template(chart, values)
        assert result.returncode != 0 and reason in result.stderr, result.stderr


def test(chart):
    pod_templates(chart)
    optional_resources(chart)
    metric_relabelings(chart)
    mirrors(chart)
    backups(chart)
    initial_settings(chart)
    security(chart)
    invalid_values(chart)
