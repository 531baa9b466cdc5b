"""PART=VALUE...: checks a sink outside Kafka, as a user's `application.verify` would. Also has those sinks."""

import os
import sys
from collections import Counter
from contextlib import closing
from pathlib import Path

from parts import EXACTLY_ONCE, Parts

# An order's id, and which of its outputs this is.
Output = tuple[int, int]


def output_count(parts: Parts, order: int, status: str | None = None) -> int:
    is_dropped = {"none": False, "id": order % 4 == 3, "status": status == "cancelled"}[parts.filter]
    return 0 if is_dropped else int(parts.outputs)


class FileStore:
    """Appends to a file, which is the order's own if writes are to be idempotent."""

    def __init__(self, directory: Path, is_idempotent: bool) -> None:
        self.directory, self.is_idempotent = directory / "invoices", is_idempotent
        self.directory.mkdir(exist_ok=True)

    def add(self, order: int, line: int) -> None:
        if self.is_idempotent:
            (self.directory / f"{order}-{line}").touch()
        else:
            with (self.directory / "all").open("a") as file:
                file.write(f"{order}-{line}\n")

    def outputs(self) -> Counter[Output]:
        files = list(self.directory.iterdir())
        names = [name for it in files for name in ([it.name] if self.is_idempotent else it.read_text().split())]
        return Counter(tuple(map(int, it.split("-"))) for it in names)

    def close(self) -> None:
        pass


class SqliteStore:
    def __init__(self, directory: Path, is_idempotent: bool) -> None:
        import sqlite3

        # A paused instance may hold the lock.
        self.database = sqlite3.connect(directory / "invoices.db", timeout=120, isolation_level=None)
        self.database.execute("PRAGMA synchronous = OFF")
        key = ", PRIMARY KEY (id, line)" if is_idempotent else ""
        self.database.execute(f"CREATE TABLE IF NOT EXISTS invoices (id, line{key})")

    def add(self, order: int, line: int) -> None:
        self.database.execute("INSERT OR IGNORE INTO invoices VALUES (?, ?)", (order, line))

    def outputs(self) -> Counter[Output]:
        return Counter(self.database.execute("SELECT id, line FROM invoices"))

    def close(self) -> None:
        self.database.close()


def open_store(parts: Parts, directory: Path) -> FileStore | SqliteStore:
    return {"file": FileStore, "sqlite": SqliteStore}[parts.sink](directory, parts.idempotent == "yes")


def verify(parts: Parts, directory: Path) -> int:
    with closing(open_store(parts, directory)) as store:
        stored = store.outputs()
    orders = map(int, (directory / "inputs").read_text().split())
    missing = [it for it in orders if any(not stored[it, line] for line in range(output_count(parts, it)))]
    repeated = sorted({order for (order, _), count in stored.items() if count > 1 and parts.require == EXACTLY_ONCE})
    if missing or repeated:
        print(complaint := f"missing orders: {missing}, repeated orders: {repeated}")
        (directory / "complaint").write_text(complaint)
    return 1 if missing or repeated else 0


if __name__ == "__main__":
    sys.exit(verify(Parts.parse(sys.argv[1:]), Path(os.environ["JANUS_LAB_DIR"])))
