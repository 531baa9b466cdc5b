"""What a check can need. Each function returns why this machine cannot run it, or nothing."""

import os
import re
import shutil
import socket
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path


def root() -> str:
    return "" if os.geteuid() == 0 else "needs root"


def debian_version() -> str:
    with suppress(OSError):
        return Path("/etc/debian_version").read_text()
    return ""


def debian() -> str:
    return "" if debian_version() else "needs Debian"


def debian_12() -> str:
    return "" if debian_version().startswith("12.") else "needs Debian 12"


def linux_6_7() -> str:
    release = os.uname().release
    is_recent = [int(it) for it in re.findall(r"\d+", release)[:2]] >= [6, 7]
    return "" if is_recent else f"needs Linux 6.7 to run arm64 under QEMU, and this is {release}"


def cgroup2() -> str:
    return "" if "cgroup2" in Path("/proc/filesystems").read_text() else "needs cgroup2"


def go() -> str:
    return "" if shutil.which("go") else "needs Go"


def micromamba() -> str:
    return "" if shutil.which("micromamba") else "needs micromamba"


def internet() -> str:
    with suppress(OSError):
        socket.getaddrinfo("github.com", 443)
        return ""
    return "needs github.com, which does not resolve"


NEEDS: dict[str, Callable[[], str]] = {
    it.__name__: it for it in (root, debian, debian_12, linux_6_7, cgroup2, go, micromamba, internet)
}
