"""Scripts: one step per line, as `NAME: key=value ...`. The first step, `cluster`, describes the start."""

from dataclasses import dataclass, field
from pathlib import Path

Options = dict[str, str]


@dataclass(frozen=True)
class Step:
    name: str
    options: Options = field(default_factory=dict)

    def __str__(self) -> str:
        options = " ".join(f"{key}={value}" for key, value in self.options.items())
        return f"{self.name}: {options}" if options else self.name

    @staticmethod
    def parse(line: str) -> Step:
        name, _, options = line.partition(":")
        if malformed := [it for it in options.split() if "=" not in it]:
            raise ValueError(f"`{malformed[0]}` is no key=value")
        return Step(name.strip(), dict(it.split("=", 1) for it in options.split()))

    def without(self, key: str) -> Step:
        return Step(self.name, {name: value for name, value in self.options.items() if name != key})


def significant_lines(path: Path) -> list[tuple[int, str]]:
    """The lines that are neither empty nor comments, with their numbers."""
    try:
        lines = enumerate(map(str.strip, path.read_text(encoding="utf-8-sig").splitlines()), start=1)
    except UnicodeDecodeError:
        raise ValueError(f"{path}: save the file as UTF-8") from None
    return [(number, line) for number, line in lines if line and not line.startswith("#")]


def load(path: Path) -> list[Step]:
    steps = []
    for number, line in significant_lines(path):
        try:
            steps.append(Step.parse(line))
        except ValueError as error:
            raise ValueError(f"{path}:{number}: {error}") from None
    if not steps or steps[0].name != "cluster":
        raise ValueError(f"{path}: the first step must be `cluster`")
    return steps


def save(path: Path, steps: list[Step], comment: str) -> None:
    lines = [*(f"# {line}" for line in comment.splitlines()), *map(str, steps)]
    path.write_text("\n".join(lines) + "\n")
