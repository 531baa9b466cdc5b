"""Runs `janus lab`, and reads its report."""

import json
import os
import shlex
import shutil
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

import segments
from harness.programs import binary

HERE = Path(__file__).resolve().parent
PASS, FAIL, UNKNOWN = 0, 1, 3
TIMEOUT_SECONDS = 1200


@dataclass
class Outcome:
    root: Path
    status: int
    report: dict
    seconds: float

    @property
    def copies(self) -> Path:
        return self.root / "segments"

    def runs(self) -> list[tuple[str, dict]]:
        """Each with the name of its trial."""
        return [(trial["name"], run) for trial in self.report["trials"] for run in trial["runs"]]

    def topic(self, name: str) -> dict:
        found = [it for it in self.report["topics"] if it["topic"] == name]
        assert found, f"the report has no answer for {name}: {self.answers()}"
        return found[0]

    def answers(self) -> str:
        return "; ".join(f"{it['topic']}: {it['answer']}" for it in self.report["topics"])


def guarantee(topic: dict) -> str:
    return topic["guarantee"].replace("_", " ").replace("-", " ")


def settings(values: dict[str, object]) -> list[str]:
    return [word for key, value in values.items() for word in ("--set", f"{key}={value}")]


def empty(root: Path) -> Path:
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir(parents=True)
    return root


def run(root: Path, arguments: list, command: list | None = None, environment: dict[str, str] | None = None) -> Outcome:
    """Runs `janus lab ARGUMENTS -- COMMAND`. All its files, and those of its clusters, are in `root`."""
    clusters = empty(root / "clusters")
    words = [binary("janus"), "lab", *arguments, "--out", root / "out", "-o", "json"]
    words = list(map(str, words + (["--", *command] if command else [])))
    variables = {"TMPDIR": str(clusters)} | (environment or {})
    (root / "command").write_text(shlex.join([*(f"{key}={value}" for key, value in variables.items()), *words]) + "\n")
    start = time.monotonic()
    with (
        (root / "report.json").open("w") as report,
        (root / "progress.log").open("w") as progress,
        segments.keeping(clusters, root / "segments"),
        subprocess.Popen(words, stdout=report, stderr=progress, env=os.environ | variables) as process,
    ):
        try:
            status = process.wait(TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"the lab has not ended after {TIMEOUT_SECONDS} s") from None
        finally:
            # After SIGKILL, the lab would leave its clusters running.
            process.terminate()
    text = (root / "report.json").read_text()
    assert status in (PASS, FAIL, UNKNOWN) and text, f"status {status}: {(root / 'progress.log').read_text()[-500:]}"
    return Outcome(root, status, json.loads(text), time.monotonic() - start)
