"""Keeps machines up for work by hand."""

import argparse
import os
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import namespaces
import packages
from machines import NAMES, Machines, base_root
from namespaces import write_script


def keep_up(out, count, is_shell):
    """Returns when the shell exits, or without one when `stop` is run."""
    root = out / "manual"
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir()
    releases = {"": packages.current()}
    if "JANUS_RELEASED_BIN_DIR" in os.environ:
        releases["OLD_"] = packages.previous()
    with Machines(root, count) as machines:
        variables = {
            "PATH": f"{releases[''].janus.parent}:{os.environ['PATH']}",
            "HOSTS": ",".join(it.name for it in machines[:3]),
        }
        for prefix, release in releases.items():
            variables |= {f"{prefix}{kind.upper()}": str(release.file(kind)) for kind in ("deb", "tarball")}
        write_script(root / "bin/stop", f"kill -USR1 {os.getpid()}")
        signal.signal(signal.SIGUSR1, signal.default_int_handler)
        (out / "environment").write_text("".join(f"export {k}={shlex.quote(v)}\n" for k, v in variables.items()))
        print(f"{count} machines are up, without Janus. The commands: janus, ssh, scp, `on HOST COMMAND...`, stop")
        print(f"The variables: {', '.join(variables)}. From elsewhere: {out}/enter COMMAND...")
        try:
            if is_shell:
                return subprocess.call("bash", cwd=root, env=os.environ | variables)
            signal.pause()
        except KeyboardInterrupt:
            pass
    return 0


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path, metavar="WORKDIR", help="directory for the machines' files")
    parser.add_argument("--prepare", action="store_true", help="only make the machines' root, which needs the network")
    parser.add_argument("--up", action="store_true", help="start no shell, and wait for `WORKDIR/enter COMMAND...`")
    parser.add_argument("--machines", type=int, default=len(NAMES), choices=range(1, len(NAMES) + 1), help="how many")
    options = parser.parse_args()
    os.umask(0o022)
    base_root()
    if options.prepare:
        return 0
    out = options.out.resolve()
    out.mkdir(parents=True, exist_ok=True)
    return keep_up(out, options.machines, not options.up) if namespaces.is_inside() else namespaces.run_inside(out)


if __name__ == "__main__":
    sys.exit(main())
