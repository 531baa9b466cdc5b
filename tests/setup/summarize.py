"""summarize.py TARGET COMMAND...: runs a nextest command for a target of the Makefile.

It ends with one line for each failed test: its name, its message, and the command that repeats it. The lines are also
saved as target/nextest/TARGET.failures.
"""

import re
import shlex
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

REPORTS = Path("target/nextest")
MESSAGE_CHARACTERS_MAX = 240
# The first panic is the cause. Later ones come from the harness, or from threads that waited for the first.
PANIC = re.compile(
    r" panicked at \S+\n(.*?)(?=^note: run with|^stack backtrace:|^thread '|^the test failed|\Z)",
    re.MULTILINE | re.DOTALL,
)
RETURNED_ERROR = re.compile(r"^(Error: .*)", re.MULTILINE)


def message(case: ElementTree.Element, failure: ElementTree.Element) -> str:
    output = case.findtext("system-err", "")
    cause = PANIC.search(output) or RETURNED_ERROR.search(output)
    lines = [line.strip() for line in (cause[1] if cause else "").splitlines() if line.strip()]
    if not lines:
        return failure.get("type", "failed")
    # A failed program's message starts with its command line, and ends with its error.
    parts = lines if len(lines) <= 3 else [lines[0], "...", lines[-1]]
    width = MESSAGE_CHARACTERS_MAX // min(len(lines), 2)
    text = " ".join(part if len(part) <= width else f"{part[:width]}..." for part in parts)
    return "".join(it if it.isprintable() else " " for it in text)


def failures(report: Path, target: str) -> str:
    lines = []
    # nextest copies a test's output even if XML does not allow its characters.
    text = re.sub("[\\x00-\\x08\\x0b-\\x1f\\ufffe\\uffff]", " ", report.read_text(errors="replace"))
    for case in ElementTree.fromstring(text).iter("testcase"):
        for failure in case.findall("failure") + case.findall("error"):
            name = case.get("name")
            selected = shlex.quote(f"binary_id(={case.get('classname')}) & test(={name})")
            lines.append(f"FAILED {name}: {message(case, failure)} | make {target} FILTER={selected}\n")
    return "".join(lines)


def reports() -> set[tuple[Path, int]]:
    return {(path, path.stat().st_mtime_ns) for path in REPORTS.glob("*/junit.xml")}


def main(target: str, command: list[str]) -> int:
    earlier = reports()
    status = subprocess.run(command, check=False).returncode
    for report, _ in reports() - earlier:
        text = failures(report, target)
        (REPORTS / f"{target}.failures").write_text(text)
        print(text, end="", file=sys.stderr)
    return status


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1], sys.argv[2:]))
    except KeyboardInterrupt:
        sys.exit(130)
