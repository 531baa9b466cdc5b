"""conda.py PREFIX SPEC...: installs packages of conda-forge into PREFIX, on a machine without conda."""

import asyncio
import os
import sys

import rattler


async def install(prefix: str, specs: list[str]) -> None:
    records = await rattler.solve(["conda-forge"], specs, virtual_packages=rattler.VirtualPackage.detect())
    await rattler.install(records, prefix, show_progress=False)


asyncio.run(install(sys.argv[1], sys.argv[2:]))
# Skip the interpreter's shutdown, during which rattler's threads can crash it.
os._exit(0)
