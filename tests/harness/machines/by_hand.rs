//! Helpers that configure test machines manually, as an operator would without `janus deploy`.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};

use super::{COPIED, MACHINES, MEMORY, Machines, netns, run_command};

impl Machines {
    /// Writes a file on a machine. `path` is absolute.
    pub fn write_file(&self, number: usize, path: &str, text: &str) {
        let root = self.root(number);
        let file = root.join(&path[1..]);
        // Also create `COPIED`, the working directory of shells on this machine.
        for directory in [file.parent().unwrap(), &root.join(&COPIED[1..])] {
            fs::create_dir_all(directory).unwrap();
        }
        fs::write(file, text).unwrap();
    }

    /// Defines a unit that runs `command` as root.
    pub fn write_unit(&self, number: usize, unit: &str, command: &str) {
        let text = format!("[Service]\nUser=root\nGroup=root\nExecStart={command}\n");
        self.write_file(number, &format!("/etc/systemd/system/{unit}.service"), &text);
    }

    /// Replaces `/etc/hosts` everywhere. A name may have several addresses.
    pub fn write_hosts(&self, text: &str) {
        fs::write(self.folder.join(MEMORY).join("hosts"), text).unwrap();
        for number in MACHINES {
            self.write_file(number, "/etc/hosts", text);
            self.write_file(number, "/etc/host.conf", "multi on\n");
        }
    }

    /// Replaces a machine's IP address.
    pub fn set_address(&self, number: usize, address: &str) {
        run_command(&format!("ip -n {} address flush dev eth0", netns(number)));
        run_command(&format!("ip -n {} address add {address}/24 dev eth0", netns(number)));
    }

    /// Suspends a unit. Its port keeps accepting connections.
    pub fn pause_unit(&self, number: usize, unit: &str) {
        let pid = Pid::from_child(&self.servers.borrow()[&(number, unit.to_owned())]);
        kill_process(pid, Signal::STOP).unwrap();
    }
}
