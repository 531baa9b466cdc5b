"""What an operator does to a cluster over time: each change is one edit and one `apply`, under load."""

import changes
import state
from deployment import step


def carry_out(deployment, load, *kinds):
    for kind in kinds:
        with step(f"{kind.__name__}, with its checks"):
            with kind(deployment), step(kind.__name__):
                deployment.apply()
            state.check_nothing_to_do(deployment)
            load.continues()


def check_plan(deployment, document):
    """That of a broker setting."""
    found = {it["host"]: it for it in document["hosts"]}
    for machine in deployment.brokers:
        plan = found[machine.name]
        assert any(it.endswith("broker.properties") for it in plan["files"]), plan
        assert (plan["keys"], plan["restarts"]) == ([changes.SETTING], [f"broker {deployment.id(machine)}"]), plan


def year(root, machines):
    deployment = changes.deploy(root, machines)
    with deployment.load() as load:
        with step("setting, with dry runs and checks"), changes.setting(deployment):
            with state.no_change(machines):
                text = deployment.apply("--dry-run").stdout
                check_plan(deployment, deployment.apply_json("--dry-run", "--remote-command", "ssh {host}"))
            assert changes.SETTING in text and all(it.name in text for it in deployment.brokers), text
            assert str(deployment.settings[changes.SETTING]) not in text, f"the plan has a value:\n{text}"
            with step("setting"):
                check_plan(deployment, deployment.apply_json())
        with step("nothing to do"):
            state.check_nothing_to_do(deployment)
        carry_out(
            deployment,
            load,
            changes.renewed_certificates,
            changes.new_ca,
            changes.added_host,
            changes.removed_host,
            changes.switch_to_zookeeper,
            changes.switch_to_raft,
        )


def controllers(root, machines):
    deployment = changes.deploy(root, machines)
    with deployment.load() as load:
        carry_out(deployment, load, changes.added_host, changes.controller_to_fourth_host, changes.controller_back)
