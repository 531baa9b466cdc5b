//! A machine's disk: ext4 on a loop device, which can lose power.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};
use tests::{Program, eventually};

const BYTES: u64 = 2 << 30;
/// `FS_IOC_SHUTDOWN` with `NOLOGFLUSH`, which stops a file system without writing anything more.
const SHUT_DOWN: &str = "import fcntl, os, struct, sys
for path in sys.argv[1:]:
    fcntl.ioctl(os.open(path, os.O_RDONLY), 0x8004587D, struct.pack('I', 2))";

pub(super) struct Disk {
    image: PathBuf,
    pub(super) mount_point: PathBuf,
}

impl Disk {
    pub(super) fn create(image: PathBuf, mount_point: PathBuf) -> Self {
        File::create(&image).unwrap().set_len(BYTES).unwrap();
        let mkfs = Program::new("mkfs.ext4").split_args("-q -E lazy_journal_init=1");
        mkfs.argument(&image).run_successfully();
        fs::create_dir_all(&mount_point).unwrap();
        let disk = Self { image, mount_point };
        disk.mount();
        disk
    }

    fn mount(&self) {
        let mount = Program::new("mount").split_args("-o loop,noinit_itable").argument(&self.image);
        mount.argument(&self.mount_point).run_successfully();
    }

    /// The processes that have a file of this disk open. Only those of the test's namespace are
    /// visible.
    fn users(&self) -> Vec<Pid> {
        let device = self.mount_point.metadata().unwrap().dev();
        let uses_disk = |process: &Path| {
            let mut files = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
            files.any(|it| it.path().metadata().is_ok_and(|it| it.dev() == device))
        };
        let processes = fs::read_dir("/proc").unwrap().flatten().filter(|it| uses_disk(&it.path()));
        processes.filter_map(|it| Pid::from_raw(it.file_name().to_str()?.parse().ok()?)).collect()
    }

    /// Kills the servers on this disk.
    pub(super) fn kill_users(&self) {
        signal(&self.users(), Signal::KILL);
        eventually("the servers have exited", || self.users().is_empty().then_some(()));
    }

    /// Makes what is on the device visible again. The page cache is lost.
    pub(super) fn remount(&self) {
        let unmount = || Program::new("umount").argument(&self.mount_point).run().status.success();
        eventually("the disk is unused", || unmount().then_some(()));
        // A mount namespace of an exiting server may still have the file system.
        eventually("the device is released", || {
            let devices = Program::new("losetup").argument("--associated").argument(&self.image);
            devices.run_successfully().is_empty().then_some(())
        });
        self.mount();
    }
}

/// Ends all servers on `disks` and all writes to them. No server notices that another has ended.
pub(super) fn cut_power(disks: &[Disk]) {
    let servers = Vec::from_iter(disks.iter().flat_map(Disk::users));
    signal(&servers, Signal::STOP);
    let python = Program::new("python3").argument("-c").argument(SHUT_DOWN);
    disks.iter().fold(python, |it, disk| it.argument(&disk.mount_point)).run_successfully();
    signal(&servers, Signal::KILL);
}

fn signal(servers: &[Pid], signal: Signal) {
    assert!(!servers.is_empty(), "no server uses the disk");
    for server in servers {
        // A container stops its second server once the first has ended.
        kill_process(*server, signal).ok();
    }
}
