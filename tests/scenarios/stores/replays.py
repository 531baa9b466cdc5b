"""Runs the lab's suite, and checks that its replays draw nothing that did not happen, and no label over another."""

import json

from browser import chromium
from harness.programs import attempt, binary

# `janus lab list` starts with the suite in JSON. Its experiments run one by one, to lower their load.
SUITE_LENGTH = 10
REPEATS = {"controller-kill": 2, "quorum-leader-cut": 1, "live-switch": 2, "mode-switch": 2}
# How long a message that was already on its way may take, and how far a fault's times may be off.
SLACK_MS = 100
OVERLAPS = """[...document.querySelectorAll('.replay-chart > svg')].flatMap(chart => {
    const labels = [...chart.querySelectorAll('text')].map(it => [it.textContent, it.getBoundingClientRect()]);
    const shared = (a, b, low, high) => Math.min(a[high], b[high]) - Math.max(a[low], b[low]);
    return labels.flatMap(([one, a], index) => labels.slice(index + 1)
        .filter(([, b]) => shared(a, b, 'left', 'right') > 3 && shared(a, b, 'top', 'bottom') > 3)
        .map(([other]) => `"${one}" overlaps "${other}"`))
        .concat(labels.filter(([it]) => /^[A-Z?]\\d*$/.test(it)).map(([it]) => `"${it}" is no word`));
})"""


def role_at(lane, ms):
    return next((it["role"] for it in reversed(lane["roles"]) if it["at_ms"] <= ms), None)


def false_drawings(replay):
    lanes = replay["lanes"]
    for arrow in (it for it in replay["arrows"] if not it.get("is_lost")):
        lane, ms = lanes.get(arrow["to"], {"roles": [], "faults": []}), arrow["to_ms"]
        is_down = role_at(lane, ms - SLACK_MS) == role_at(lane, ms + SLACK_MS) == "down"
        faults = [what for start, end, what in lane["faults"] if start + SLACK_MS < ms < end - SLACK_MS]
        if is_down or any(it.startswith(("isolated", "paused")) for it in faults):
            yield f"{arrow} reaches a server that is down or cut off"
    for name, lane in lanes.items():
        for ms, is_leader, *_ in lane["replica"]:
            roles = {role_at(lane, at) for at in (ms - 1, ms, ms + 1)}
            was_fenced = any("fenced" in text or text == "started" for at, text in lane["events"] if at <= ms + 1)
            if not roles & ({"leader"} if is_leader else {"follower", "fenced"} if was_fenced else {"follower"}):
                yield f"{name} is drawn as {roles} at {ms} ms, but its sample has is_leader={is_leader}"


def check(directory):
    """Returns the number of problems in the results below `directory`."""
    problems, arrows, samples = [], 0, 0
    for path in sorted(directory.rglob("cycles/*.json")):
        repeat = json.loads(path.read_text())
        for replay in filter(None, [repeat["replay"], repeat.get("switch", {}).get("timelines")]):
            problems += [f"{path.relative_to(directory)}: {it}" for it in false_drawings(replay)]
            arrows += len(replay["arrows"])
            samples += sum(len(it["replica"]) for it in replay["lanes"].values())
    with chromium() as page:
        for path in sorted(it.parent / "report.html" for it in directory.rglob("cycles")):
            for width in (1280, 390):
                page.open(path.resolve().as_uri(), width)
                page.wait_for("document.querySelector('.replay-chart svg')")
                found = page.evaluate(OVERLAPS)
                found += ["it is too wide"] * (page.evaluate("document.documentElement.scrollWidth") > width)
                problems += [f"{path.relative_to(directory)} at {width} px: {it}" for it in found]
    print(f"{arrows} arrows and {samples} samples, {len(problems)} problems", *problems, sep="\n  ")
    assert arrows and samples
    return len(problems)


def run(directory, mode):
    listed = json.loads(attempt(binary("janus"), "lab", "list", "--output", "json").stdout)
    for name, repeats in ({it["name"]: 1 for it in listed[:SUITE_LENGTH]} | REPEATS).items():
        options = f"--mode {mode} --repeats {repeats} --set load.rate=10".split()
        # The replay of a run that exceeded a time limit must be true too.
        done = attempt(binary("janus"), "lab", "run", name, *options, "--out", directory / name, timeout=1800)
        assert any((directory / name).rglob("cycles/*.json")), done.stderr
    return check(directory)
