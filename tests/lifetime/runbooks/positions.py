"""The positions of groups, and transactions."""

from applications import EVENTS, JOBS, Pipeline
from execution import OUT_OF_ORDER, Execution
from groups import Group
from operations import grid, operation

GROUPS = ("classic", "consumer", "streams", "workers")


def stopped_group(step: Execution) -> Group:
    group = step.world.applications[step["group"]]
    if step.is_in_order:
        group.close()
    return group


def restart_from_earliest(step: Execution, group: Group, words: str) -> None:
    step.notes.roll_back_group(group.name, 0)
    if step.command(words):
        step.notes.rewind(group.name)


@operation("groups delete", lambda _: grid(group=GROUPS), OUT_OF_ORDER)
def delete(step: Execution) -> None:
    group = stopped_group(step)
    restart_from_earliest(step, group, f"groups delete {group.name} --yes")
    if group.topic == JOBS:
        step.world.configure_queue()


@operation("groups reset-offsets", lambda _: grid(group=GROUPS, to=("earliest", "latest")), OUT_OF_ORDER)
def reset(step: Execution) -> None:
    group = stopped_group(step)
    words = f"groups reset-offsets {group.name} --topic {group.topic} --to {step['to']} --execute"
    words += " --share" * (group.topic == JOBS)
    if step["to"] == "earliest":
        restart_from_earliest(step, group, words)
        return
    step.world.flush()
    skipped = step.notes.unfinished(group.name, group.topic)
    with step.world.producer.paused():
        group.finished.update(dict.fromkeys(skipped))
        if step.command(words):
            group.finished.update(dict.fromkeys(skipped, step.notes.now()))


@operation("consume", lambda _: grid(group=("classic", "consumer")))
def consume(step: Execution) -> None:
    """Joins an application's group in place of its member."""
    group = stopped_group(step)
    expected = step.notes.unfinished(group.name, EVENTS)
    with step.world.producer.paused():
        group.finished.update(dict.fromkeys(expected))
        outcome = step.command(f"consume {EVENTS} --group {group.name} --from-beginning --until-end")
    if outcome:
        group.finished.update(dict.fromkeys(expected, step.notes.now()))
        if step.mistake not in ("repeated", "interrupted"):
            unprinted = [it for it in expected if f'"value":"{it}' not in outcome.stdout]
            step.promise("every unfinished record was printed", lambda: not unprinted, seconds=0)


@operation("transactions abort")
def abort(step: Execution) -> None:
    if step.command(f"transactions abort {Pipeline.GROUP} --yes") and step.world.pipeline.open:
        step.promise("the fenced producer cannot commit", lambda: not step.world.pipeline.try_to_commit(), seconds=0)
