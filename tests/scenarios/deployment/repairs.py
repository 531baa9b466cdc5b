"""Hosts that no longer match their deployment, through an operator's hand or a lost machine."""

import changes
import state
from deployment import BROKER, CONTROLLER, ZOOKEEPER, Deployment, on_each, set_property, step
from harness.programs import run
from harness.waiting import eventually
from state import no_change


def restarted_by(deployment):
    before = state.invocations(deployment.machines)
    deployment.apply()
    return state.differences(before, state.invocations(deployment.machines))


def use_own_key_store(deployment, machine, password):
    store, pem = deployment.file(machine, f"{password[:3]}.p12"), deployment.file(machine, "server.pem")
    run("openssl", "pkcs12", "-export", "-in", pem, "-out", store, "-passout", f"pass:{password}")
    deployment.file(machine, "passwords").write_text(f"store={password}\n")
    settings = {
        "config.providers": "file",
        "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
        "listener.name.client.ssl.keystore.location": f"/etc/janus/{store.name}",
        "listener.name.client.ssl.keystore.password": "${file:/etc/janus/passwords:store}",
    }
    for key, value in settings.items():
        set_property(deployment.file(machine, "broker.properties"), key, value)


def by_hand(root, machines):
    deployment = changes.deploy(root, machines)
    first, last = machines[0], machines[-1]
    with deployment.load() as load:
        with step("a replication address at which nothing listens"):
            file = deployment.file(last, "broker.properties")
            intact = file.read_text()
            file.write_text(intact.replace(f"{last.name}:9094", f"{last.name}:9049"))
            deployment.rejects("9049", "runs again")
            file.write_text(intact)
            state.check_nothing_to_do(deployment)
        with step("a setting that locks the clients out"):
            deployment.set("sasl.enabled.mechanisms", "SCRAM-SHA-256")
            deployment.rejects("authenticate", "runs again")
            deployment.set("sasl.enabled.mechanisms", None)
            # The controller of that broker's host has had the setting too.
            assert [unit for _, unit in restarted_by(deployment)] == [CONTROLLER]
        with step("a key store and its password, from a config provider"):
            for password in ("first-password", "second-password"):
                use_own_key_store(deployment, last, password)
                assert restarted_by(deployment) == {(last.name, BROKER)}
            assert last.run("stat --format %a /etc/janus/broker.properties").strip() == "640"
        with step("a new CA, while that key store is from the old one"):
            deployment.edit("security init --new-ca")
            deployment.rejects(last.name, "old CA")
            use_own_key_store(deployment, last, "third-password")
            deployment.apply()
        with step("a drop-in comes and goes"):
            drop_in = f"/etc/systemd/system/{BROKER}.service.d/own.conf"
            for command in (f"printf '[Service]\\nNice=1\\n' >{drop_in}", f"rm {drop_in}"):
                # The times of files and processes are compared in whole seconds.
                last.run(f"sleep 1; {command}; systemctl daemon-reload")
                assert restarted_by(deployment) == {(last.name, BROKER)}
        with step("files that were installed without a restart"):
            changes.edit_setting(deployment)
            deployment.start_by_hand("--update")
            eventually("the notice", lambda: changes.SETTING in str(deployment.status()["problems"]))
            eventually("all notices", lambda: all(it["conditions"] for it in deployment.status()["brokers"]))
            assert restarted_by(deployment) == {(it.name, BROKER) for it in machines}
        with step("a machine is replaced"):
            first.replace()
            deployment.apply()
        state.check_planned(deployment)
        load.continues()


def stopped_cluster(root, machines):
    """In ZooKeeper mode, where two empty servers would make the third one drop its data."""
    deployment = Deployment(root, machines, "--mode", "zookeeper")
    deployment.mode, deployment.ensemble = "zookeeper", machines[:3]
    with step("first start"), changes.first_start(deployment):
        deployment.apply()
    with step("a directory with data is omitted"), no_change(machines):
        deployment.set("log.dirs", "/srv/disk")
        assert "--abandon-directories" in deployment.try_apply("--overwrite").stderr
    with step("a disk is added, and ZooKeeper gets a setting"):
        deployment.set("log.dirs", "/var/lib/janus/broker,/srv/disk")
        for machine in machines:
            set_property(deployment.file(machine, "zoo.cfg"), "syncLimit", 20)
        assert restarted_by(deployment) == {(it.name, unit) for it in machines for unit in (BROKER, ZOOKEEPER)}
        assert all(it.has("/srv/disk/meta.properties") for it in machines)
    with step("all brokers fail at once"):
        on_each(machines, lambda it: it.run(f"systemctl stop {BROKER} {CONTROLLER}"))
        for machine in machines:
            set_property(deployment.file(machine, "broker.properties"), "janus.metrics.listener", "0.0.0.0:22")
        deployment.rejects("cannot bind", *(f"{it.name} runs again" for it in machines))
        state.check_cluster(deployment)
    with step("two of three machines are lost"):
        on_each(machines[1:], lambda it: it.replace())
        machines[0].run(f"systemctl disable --now {BROKER} {CONTROLLER} {ZOOKEEPER}")
        with no_change(machines):
            deployment.rejects("lost-machines")
