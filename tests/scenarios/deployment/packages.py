"""Packs programs with deploy/packages/build, once per checksum, and installs them as the manual says."""

import fcntl
import hashlib
import os
import re
import shutil
import tempfile
import time
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from harness.programs import binary, location, run
from machines import CACHE, HERE
from namespaces import write_script

REPOSITORY = HERE.parents[2]
PROGRAMS = ["janus", "janus-broker", "janus-controller"]
SOURCES = ["deploy/packages", "deploy/systemd", "docs", "README.md", "CHANGELOG.md", "NOTICE", "LICENSE"]
# In seconds. Packages that no run has used for this long are deleted.
RETENTION = 6 * 3600


def git(*words, **options):
    return run("git", "-C", REPOSITORY, *words, **options)


@dataclass(frozen=True)
class Release:
    # The operator's tool.
    janus: Path
    directory: Path

    def file(self, kind):
        """`kind` is deb or tarball."""
        return next(self.directory.glob("*.deb" if kind == "deb" else "*.tar.gz"))

    def checksum(self, program):
        return (self.directory / f"{program}.sha256").read_text()

    def install(self, machine, kind):
        file = machine.copy(self.file(kind), "/root")
        if kind == "deb":
            machine.run(f"dpkg --install {file}")
        else:
            machine.run(f"tar --extract --file {file} --directory /usr/local --strip-components 1 --no-overwrite-dir")
        machine.run(f"rm {file}")


def checksum(path):
    with open(path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def build(programs, source, commit, output):
    staged = source / "programs"
    staged.mkdir()
    output.mkdir()
    for program in PROGRAMS:
        run("strip", "--strip-debug", "-o", staged / program, programs / program)
        (output / f"{program}.sha256").write_text(checksum(staged / program))
    # Only the lab loads it.
    (staged / "libdisk_faults.so").touch()
    (staged / "linked-libraries").touch()
    # These packages are never shipped: their programs use the system's libraries, and they list no crates.
    for script in ("check-libraries", "licenses"):
        write_script(source / "deploy/packages" / script, "true")
    variables = [f"SOURCE_DATE_EPOCH={git('log', '-1', '--format=%ct', commit).strip()}", "DPKG_DEB_COMPRESSOR_LEVEL=1"]
    architecture = run("dpkg", "--print-architecture").strip()
    run("env", *variables, source / "deploy/packages/build", architecture, staged, staged / "janus", output)


def pack(programs, commit, archive):
    """`archive` is a tar file of the SOURCES."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / "packages.lock", "w") as lock, tempfile.TemporaryDirectory(dir=CACHE) as work:
        fcntl.flock(lock, fcntl.LOCK_EX)
        source = Path(work)
        run("tar", "--extract", "--directory", source, stdin=archive)
        inputs = [Path(__file__), *(programs / it for it in PROGRAMS), *sorted(source.glob("deploy/**/*"))]
        key = hashlib.sha256("".join(checksum(it) for it in inputs if it.is_file()).encode()).hexdigest()
        directory = CACHE / f"packages-{key[:16]}"
        if not directory.exists():
            build(programs, source, commit, source / "output")
            (source / "output").rename(directory)
        os.utime(directory)
        for other in CACHE.glob("packages-*"):
            if other.stat().st_mtime < time.time() - RETENTION:
                shutil.rmtree(other)
    return Release(programs / "janus", directory)


@cache
def current():
    archive = run("tar", "--create", "--directory", REPOSITORY, *SOURCES, stdin=b"")
    return pack(binary("janus").resolve().parent, "HEAD", archive)


@cache
def previous():
    programs = location("JANUS_RELEASED_BIN_DIR").resolve()
    commit = re.search(r"build (\w+)", run(programs / "janus", "--version"))[1]
    return pack(programs, commit, git("archive", commit, *SOURCES, stdin=b""))
