"""Real file systems in image files, as the log directories of a cluster. Needs root."""

import errno
import fcntl
import mmap
import os
import shutil
import struct
from pathlib import Path

from cluster import SinglePartitionCluster
from harness.programs import attempt, run

MIB = 1 << 20
FS_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2
MKFS = {
    "ext4": "mkfs.ext4 -q -m 0",
    "xfs": "mkfs.xfs -q",
    # Mixed block groups allow a small image. With a second copy, btrfs would repair a block itself.
    "btrfs": "mkfs.btrfs -q --mixed --data single --metadata single",
}


class Disk:
    """A sparse image that is mounted on a log directory."""

    def __init__(self, log_dir: Path) -> None:
        self.log_dir, self.image = log_dir, log_dir.with_suffix(".image")

    def create(self, file_system: str, size: int) -> None:
        """Moves the log directory of a stopped broker into a new image."""
        self.image.touch()
        os.truncate(self.image, size)
        run(*MKFS[file_system].split(), self.image)
        previous = self.log_dir.rename(self.log_dir.with_suffix(".previous"))
        self.log_dir.mkdir()
        self.mount()
        shutil.rmtree(self.log_dir / "lost+found", ignore_errors=True)
        # The broker sizes its reserve for the new disk.
        shutil.copytree(previous, self.log_dir, ignore=lambda *_: ["janus-reserved-space"], dirs_exist_ok=True)
        shutil.rmtree(previous)

    def mount(self) -> None:
        run("mount", "-o", "loop", self.image, self.log_dir)

    def unmount(self) -> None:
        run("umount", self.log_dir)

    def cut_power(self) -> None:
        """Stops ext4 or XFS without writing anything more. The next mount lacks the unsynced data."""
        directory = os.open(self.log_dir, os.O_RDONLY)
        try:
            fcntl.ioctl(directory, FS_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        finally:
            os.close(directory)

    def remount(self) -> None:
        self.unmount()
        self.mount()

    def flip_bit(self, content: bytes) -> None:
        """Corrupts the block that holds `content`, and any outdated copy of it. The broker must be stopped."""
        self.unmount()
        with self.image.open("r+b") as file, mmap.mmap(file.fileno(), 0) as image:
            while (position := image.find(content)) >= 0:
                image[position] ^= 1
        self.mount()

    def enable_quota(self) -> None:
        run("btrfs", "quota", "enable", self.log_dir)
        run("btrfs", "quota", "rescan", "--wait", self.log_dir)

    def set_quota(self, size: int) -> None:
        """Limits a btrfs file system without changing what `statvfs` reports."""
        run("btrfs", "qgroup", "limit", str(size), self.log_dir)


def start_on_disks(
    cluster: SinglePartitionCluster, brokers: int, file_system: str, size: int, *settings: str
) -> dict[int, Disk]:
    """Starts a cluster in which each broker's log directory is a file system of `size` bytes."""
    cluster.up(brokers, *settings)
    cluster.janus("stop all")
    disks = {broker: Disk(cluster.log_dir(broker)) for broker in range(1, brokers + 1)}
    for disk in disks.values():
        cluster.cleanup.callback(attempt, "umount", "--lazy", disk.log_dir)
        disk.create(file_system, size)
    cluster.janus("start all")
    return disks


def unreadable_segments(log: Path) -> list[Path]:
    found = []
    for segment in sorted(log.glob("*.log")):
        try:
            segment.read_bytes()
        except OSError as error:
            # A running broker may replace a segment.
            if error.errno not in (errno.EIO, errno.ENOENT):
                raise
            found.append(segment)
    return found
