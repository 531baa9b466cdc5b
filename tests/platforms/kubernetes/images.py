"""Imports the test's images into containerd, without a registry or an image builder."""

import hashlib
import io
import json
import subprocess
import tarfile
from pathlib import Path

PROGRAMS = ("janus", "janus-broker", "janus-controller")
PATH = "PATH=/usr/local/bin:/usr/bin:/bin:/usr/share/zookeeper/bin"


def digest(path):
    with path.open("rb") as file:
        return "sha256:" + hashlib.file_digest(file, "sha256").hexdigest()


def add_json(archive, name, value):
    text = json.dumps(value).encode()
    member = tarfile.TarInfo(name)
    member.size = len(text)
    archive.addfile(member, io.BytesIO(text))


def load(home: Path, binaries: Path):
    """Both images are the Debian root with Janus and ZooKeeper. The sandbox image only has another command."""
    programs = home / "state/programs.tar"
    with tarfile.open(programs, "w") as layer:
        for program in PROGRAMS:
            layer.add(binaries / program, f"usr/local/bin/{program}")
    layers = {"base.tar": home / "base.tar", "programs.tar": programs}
    rootfs = {"type": "layers", "diff_ids": [digest(path) for path in layers.values()]}
    command = ["ctr", "--namespace", "k8s.io", "images", "import", "-"]
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as ctr,
        tarfile.open(fileobj=ctr.stdin, mode="w|", bufsize=1 << 20) as archive,
    ):
        manifest = []
        for image, entrypoint in (("janus", []), ("pause", ["sleep", "infinity"])):
            config = {"Env": [PATH], "Entrypoint": entrypoint}
            add_json(archive, image, {"architecture": "amd64", "os": "linux", "config": config, "rootfs": rootfs})
            manifest.append({"Config": image, "RepoTags": [f"localhost/{image}:test"], "Layers": list(layers)})
        add_json(archive, "manifest.json", manifest)
        for name, path in layers.items():
            archive.add(path, name)
    assert ctr.returncode == 0, "the images were not imported"
