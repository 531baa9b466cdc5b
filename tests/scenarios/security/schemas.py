"""Builds a request of any API from its schema, with one of its arrays as long as a test wants."""

import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from wire import API_VERSIONS, Connection, request

DIRECTORY = Path(__file__).resolve().parents[3] / "proto/kafka/schemas"
WIDTHS = {"bool": 1, "int8": 1, "int16": 2, "uint16": 2, "int32": 4, "int64": 8, "float64": 8, "uuid": 16}
# Values with which a request reaches the authorizer.
VALUES = {"Acks": 1, "ResourceType": 2, "SessionEpoch": 0, "PartitionMaxBytes": 1 << 20}


def includes(versions: str, version: int) -> bool:
    first, _, last = versions.replace("+", "-999").partition("-")
    return versions != "none" and int(first) <= version <= int(last or first)


def varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + varint(value >> 7)


@dataclass(eq=False)
class Field:
    name: str
    kind: str
    default: int = 0
    children: list[Field] = field(default_factory=list)
    is_nullable: bool = False

    def arrays(self) -> Iterator[Field]:
        if self.kind.startswith("[]"):
            yield self
        for child in self.children:
            yield from child.arrays()


@dataclass
class Content:
    """Every string starts with `text`. The array `long` has `count` different elements, and the others have one."""

    text: bytes = b"orders"
    long: Field | None = None
    count: int = 1
    values: dict[str, int] = field(default_factory=dict)


class Api:
    """One version of a request, without its tagged fields."""

    def __init__(self, schema: str, version: int) -> None:
        head, *lines = schema.splitlines()
        attributes = dict(re.findall(r"(\w+)=(\S+)", head))
        self.name, self.key, self.version = head.split()[1].removesuffix("Request"), int(attributes["key"]), version
        self.flexible = includes(attributes["flexible"], version)
        self.body = Field(self.name, self.name)
        parents = [self.body]
        structs: dict[str, list[Field]] = {}
        for line in lines:
            name, kind, versions = line.split()[:3]
            default = re.search(r"default=(-?\d+)", line)
            children = structs.setdefault(kind.removeprefix("[]"), [])
            child = Field(name.rstrip(":"), kind, int(default[1]) if default else 0, children, " nullable=" in line)
            del parents[(len(line) - len(line.lstrip())) // 2 :]
            if includes(versions, version) and " tag=" not in line and name != "struct":
                parents[-1].children.append(child)
            parents.append(child)

    def frame(self, content: Content) -> bytes:
        header = request(self.key, self.version, bytes(self.flexible))
        return header + self.encode(self.body, self.name, content, 0)

    def length(self, length: int, width: int) -> bytes:
        return varint(length + 1) if self.flexible else length.to_bytes(width)

    def encode(self, at: Field, kind: str, content: Content, index: int) -> bytes:
        if kind.startswith("[]"):
            count = content.count if at is content.long else 1
            return self.length(count, 4) + b"".join(self.encode(at, kind[2:], content, it) for it in range(count))
        if kind in WIDTHS:
            value = content.values.get(at.name, VALUES.get(at.name, at.default or index * (WIDTHS[kind] > 2)))
            return value.to_bytes(WIDTHS[kind], signed=True)
        if kind == "string":
            text = content.text + (b"%x" % index if index else b"")
            return self.length(len(text), 2) + text
        if kind in ("bytes", "records"):
            return self.length(0, 4)
        if at.is_nullable and kind == at.kind:
            return b"\xff"
        return b"".join(self.encode(it, it.kind, content, index) for it in at.children) + bytes(self.flexible)


def schemas() -> dict[int, str]:
    text = "\n".join(path.read_text() for path in DIRECTORY.glob("*.schema"))
    return {int(it[1]): it[0] for it in re.finditer(r"^request \w+ key=(\d+).*(\n .*)*", text, re.MULTILINE)}


def served(connection: Connection) -> Iterator[Api]:
    """The first and the last version of every API that the broker advertises, except those of the login."""
    known = schemas()
    for key, first, last in struct.iter_unpack(">hhh", connection.exchange(request(API_VERSIONS, 0, b""))[10:]):
        oldest = int(re.findall(r"versions=(\d+)", known[key])[0])
        apis = (Api(known[key], version) for version in sorted({max(first, oldest), last}))
        yield from (it for it in apis if not it.name.startswith("Sasl"))
