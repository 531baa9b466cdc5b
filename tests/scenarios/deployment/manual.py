"""Keeps machines up for work by hand."""

import os
import shlex
import shutil
import signal
import subprocess

import packages
from machines import Machines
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
