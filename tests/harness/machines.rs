//! Simulates three machines on one host, each with its own network namespace and file system.
//!
//! ```text
//!  unshare: namespaces of mounts, network and processes, which end with the test, whatever happens
//!  ├─ test, load, janus          192.0.2.254 ── bridge ─┬──────────┬──────────┐
//!  ├─ ip netns machine-1  192.0.2.1  eth0 ── port-1 ────┘          │          │
//!  │    overlay of this system: /etc/janus, /var/lib/janus, ...    │          │
//!  ├─ ip netns machine-2  192.0.2.2  eth0 ── port-2 ───────────────┘          │
//!  └─ ip netns machine-3  192.0.2.3  eth0 ── port-3 ──────────────────────────┘
//! ```
//!
//! The machines are set up by the commands of `docs/operations/deployment.md` with the files of
//! `janus deploy init`, and run the `ExecStart` lines of its units as the users that these name.
//! What is written to a machine's file system stays in memory and is gone with the test.

mod by_hand;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use admin_client::Bootstrap;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::cluster::{binaries, janus};
use crate::modes::{Mode, test_name};
use crate::{Program, eventually, logs, print_uncaptured};

/// The environment variable that passes the test's directory to the process inside the namespaces.
const INSIDE: &str = "JANUS_TEST_INSIDE";

/// The subdirectory of the test's directory that holds the machines' file systems. Logs are kept
/// outside it.
const MEMORY: &str = "machines";

/// The name of a marker file. The process inside the namespaces creates it to prove that it found
/// and started the test.
const STARTED: &str = "started";

/// The machines that a cluster begins with.
const MACHINES: [usize; 3] = [1, 2, 3];

/// A machine that joins later.
pub const FOURTH_MACHINE: usize = 4;

/// The test machines' IP prefix. It is reserved for documentation (RFC 5737), so no real host uses
/// it.
const NETWORK: &str = "192.0.2";

/// Where a machine's deployment files are copied to.
const COPIED: &str = "/srv/janus";

/// A fake `systemctl` that records its arguments for [`Machines::run_admin_script`], because the machines
/// have no systemd.
const SYSTEMCTL: &str = "#!/bin/sh\necho \"$*\" >>/srv/systemctl\n";

/// A shell script, run as `sh -c SANDBOX sh ROOT PATHS COMMAND...`. It runs COMMAND in a chroot in
/// which only PATHS and `/tmp` are writable, like `ProtectSystem=strict`. If PATHS is empty,
/// everything stays writable.
const SANDBOX: &str = r#"
root=$1
for path in /tmp $2; do [ ! -e "$root$path" ] || mount --rbind "$root$path" "$root$path"; done
[ -z "$2" ] || mount -o remount,bind,ro "$root"
shift 2
exec chroot "$root" "$@"
"#;

/// Runs a test on three machines in each mode, as PID 1 of new namespaces. Requires root.
pub fn with_machines(test: impl FnOnce(&Machines)) {
    run_in_modes(&Mode::both(), MachineSetup::Deployed, test);
}

/// Like [`with_machines`], with TLS, SCRAM and ACLs. It starts in ZooKeeper mode, so that the
/// cluster can switch both ways.
pub fn with_secured_machines(test: impl FnOnce(&Machines)) {
    run_in_modes(&[Mode::ZooKeeper], MachineSetup::Secured, test);
}

/// Like [`with_secured_machines`], starting in `mode`.
pub fn with_secured_machines_in(mode: Mode, test: impl FnOnce(&Machines)) {
    run_in_modes(&[mode], MachineSetup::Secured, test);
}

/// Three machines with the programs installed, but without configuration or servers.
pub fn with_bare_machines(test: impl FnOnce(&Machines)) {
    run_in_modes(&[Mode::Raft], MachineSetup::Bare, test);
}

#[derive(Clone, Copy, PartialEq)]
enum MachineSetup {
    Bare,
    Deployed,
    Secured,
}

fn run_in_modes(modes: &[Mode], setup: MachineSetup, test: impl FnOnce(&Machines)) {
    let name = test_name();
    if let Some(folder) = std::env::var_os(INSIDE) {
        let mode = Mode::both()[0];
        let begin = Instant::now();
        let machines = Machines::start(mode, setup, PathBuf::from(folder));
        test(&machines);
        logs::assert_no_errors_or_loops(&machines.logs(), &machines.expected_errors.borrow());
        print_uncaptured(format!(
            "  {name} in {mode} mode: {:.1} s",
            begin.elapsed().as_secs_f64()
        ));
        return;
    }
    assert!(
        rustix::process::geteuid().is_root(),
        "{name} makes network namespaces, bridges and mounts: run it as root, on a kernel with \
         overlayfs, where iproute2 and util-linux are installed"
    );
    modes.iter().for_each(|mode| rerun_in_namespaces(&name, *mode));
}

/// Reruns the test in new namespaces. That process is killed when this thread exits, which also
/// removes its servers, networks and mounts.
fn rerun_in_namespaces(name: &str, mode: Mode) {
    let mut folder = tempfile::tempdir().unwrap();
    let status = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "unshare", "--mount", "--net", "--pid", "--mount-proc"])
        .args(["--fork", "--kill-child"])
        .arg(std::env::current_exe().unwrap())
        .args([name, "--exact", "--nocapture", "--include-ignored"])
        .env(INSIDE, folder.path())
        .env("JANUS_TEST_MODE", mode.to_string())
        .status()
        .unwrap_or_else(|error| panic!("run setpriv and unshare of util-linux: {error}"));
    if std::env::var_os("JANUS_TEST_KEEP").is_some() {
        folder.disable_cleanup(true);
        eprintln!("the logs of {name}: {}", folder.path().display());
    }
    assert!(status.success(), "{name} failed in {mode} mode; what it said stands above");
    assert!(folder.path().join(STARTED).exists(), "there is no test {name}");
}

/// Three machines with a server of every role on each.
#[derive(Debug)]
pub struct Machines {
    pub mode: Mode,
    /// `HOST:PORT,...` of the brokers.
    pub bootstrap: Bootstrap,
    /// The test's directory. The parent process outside the namespaces removes it, because the
    /// mounts in it are not visible to that process.
    folder: PathBuf,
    secure: bool,
    servers: RefCell<BTreeMap<(usize, String), Child>>,
    expected_errors: RefCell<Vec<&'static str>>,
}

impl Machines {
    /// Where every machine mounts [`Self::shared_dir`].
    pub const SHARED_DIR: &str = "/mnt/shared";
    const UNITS: [&str; 3] = ["zookeeper", "janus-controller", "janus-broker"];

    /// Sets three machines up and starts all their servers.
    fn start(mode: Mode, setup: MachineSetup, folder: PathBuf) -> Self {
        let secure = setup == MachineSetup::Secured;
        File::create(folder.join(STARTED)).unwrap();
        let endpoints = MACHINES.map(|number| format!("{}:9092", host(number)));
        let mut machines = Self {
            mode,
            bootstrap: Bootstrap::plaintext(endpoints.join(",")),
            folder,
            secure,
            servers: RefCell::default(),
            expected_errors: RefCell::default(),
        };
        machines.create_network();
        if setup == MachineSetup::Bare {
            MACHINES.into_iter().for_each(|number| machines.create_machine(number));
            return machines;
        }
        machines.generate_deployment();
        if secure {
            machines.bootstrap.credentials = admin_client::Credentials::read(
                &machines.deployment_dir().join("client.properties"),
            )
            .unwrap();
        }
        MACHINES.into_iter().for_each(|number| machines.add_machine(number));
        machines
    }

    fn generate_deployment(&self) {
        let hosts = MACHINES.map(host).join(",");
        let secure = if self.secure { "" } else { "--insecure" };
        let init =
            janus(&format!("deploy init --hosts {hosts} --mode {} {secure} --out", self.mode));
        init.argument(self.deployment_dir()).run_successfully();
    }

    /// Adds a machine with a broker to the deployment, and starts it.
    pub fn add_host(&self, number: usize) {
        let update = janus(&format!("deploy update --add {} --out", host(number)));
        update.argument(self.deployment_dir()).run_successfully();
        self.add_machine(number);
    }

    /// The directory that `janus deploy` writes.
    pub fn deployment_dir(&self) -> PathBuf {
        self.folder.join("deployment")
    }

    /// Creates a machine, copies its files, and starts it as in `docs/operations/deployment.md`.
    pub fn add_machine(&self, number: usize) {
        self.create_machine(number);
        self.install_and_start(number);
    }

    /// Kills a machine's servers, and starts over with an empty file system.
    pub fn wipe_and_reinstall(&self, number: usize) {
        Self::UNITS.iter().for_each(|unit| self.kill_unit(number, unit));
        let wipe =
            "/etc/janus /var/lib/janus /disk1 /var/lib/zookeeper/version-2 /etc/zookeeper/zoo.cfg";
        self.shell(number, &format!("rm -rf {wipe}")).run_successfully();
        self.install_and_start(number);
    }

    /// Destroys the three machines. The new ones have only the programs, and give other user ids to
    /// the servers.
    pub fn replace_all_with_bare_machines(&self) {
        for number in MACHINES {
            Self::UNITS.iter().for_each(|unit| self.kill_unit(number, unit));
        }
        for number in MACHINES {
            run_command(&format!("umount --lazy {}", self.root(number).display()));
            let folder = self.folder.join(MEMORY).join(netns(number));
            run_command(&format!("rm -r --one-file-system {}", folder.display()));
            self.create_file_system(number);
            self.shell(number, "useradd --system --user-group other").run_successfully();
        }
    }

    /// Storage that outlives the machines.
    pub fn shared_dir(&self) -> PathBuf {
        self.folder.join("shared")
    }

    fn install_and_start(&self, number: usize) {
        self.copy_files(number);
        self.run_guide_commands(number, "sysctl");
        self.run_guide_commands(number, "start");
    }

    /// Copies a machine's generated deployment files to it, replacing the earlier ones.
    pub fn copy_files(&self, number: usize) {
        let (own, root) =
            (self.deployment_dir().join("hosts").join(host(number)), self.root(number));
        run_command(&format!("rm -rf {}{COPIED}", root.display()));
        run_command(&format!("cp -aT {} {}{COPIED}", own.display(), root.display()));
    }

    /// Runs a script on a machine, and then carries out its `systemctl` commands.
    pub fn run_admin_script(&self, number: usize, script: &str) {
        let requests = self.root(number).join("srv/systemctl");
        fs::write(&requests, "").unwrap();
        self.shell(number, script).run_successfully();
        for request in fs::read_to_string(requests).unwrap().lines() {
            let (verb, arguments) = request.split_once(' ').unwrap_or_default();
            for unit in arguments.split(' ').filter(|it| Self::UNITS.contains(it)) {
                if matches!(verb, "stop" | "restart" | "disable") && self.is_running(number, unit) {
                    self.stop_unit(number, unit);
                }
                if matches!(verb, "start" | "restart" | "enable") && !self.is_running(number, unit)
                {
                    self.start_unit(number, unit);
                }
            }
        }
    }

    /// Whether the process of a unit exists.
    pub fn is_running(&self, number: usize, unit: &str) -> bool {
        let mut servers = self.servers.borrow_mut();
        servers
            .get_mut(&(number, unit.to_owned()))
            .is_some_and(|it| it.try_wait().unwrap().is_none())
    }

    /// Kills a unit, if it runs.
    pub fn kill_unit(&self, number: usize, unit: &str) {
        if let Some(mut child) = self.servers.borrow_mut().remove(&(number, unit.to_owned())) {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Allows errors with this text in the servers' logs.
    pub fn allow_logged_error(&self, text: &'static str) {
        self.expected_errors.borrow_mut().push(text);
    }

    /// Runs `janus roll`. `while_down` is called with each unit that is stopped.
    pub fn rolling_restart(&self, while_down: impl Fn(&str)) -> Value {
        let request = |id: &str| self.folder.join(format!("restart-{id}"));
        let file = request("{id}").display().to_string();
        let command = format!("touch {file}; while [ -e {file} ]; do sleep 0.05; done");
        let roll = self.janus("roll -o json --restart-command").argument(command);
        let roll = std::thread::spawn(|| roll.timeout(Duration::from_secs(300)).run_successfully());
        loop {
            let ids = (1..=FOURTH_MACHINE).flat_map(|number| [number, 100 + number]);
            let next = eventually("the roll restarts a server or ends", || {
                let requested = ids.clone().find(|id| request(&id.to_string()).exists());
                (requested.is_some() || roll.is_finished()).then_some(requested)
            });
            let Some(id) = next else {
                return serde_json::from_str(&roll.join().unwrap()).unwrap();
            };
            let unit = if id < 100 { "janus-broker" } else { "janus-controller" };
            self.stop_unit(id % 100, unit);
            while_down(unit);
            self.start_unit(id % 100, unit);
            fs::remove_file(request(&id.to_string())).unwrap();
        }
    }

    /// Creates the bridge that connects the machines, and their host names.
    fn create_network(&self) {
        let root = self.folder.join(MEMORY);
        // `ip netns` stores its names under `/run`. Keep them private to this test.
        run_command("mount -t tmpfs tmpfs /run");
        fs::create_dir(&root).unwrap();
        run_command(&format!("mount -t tmpfs tmpfs {}", root.display()));
        let all = MACHINES.into_iter().chain([FOURTH_MACHINE]);
        let names: String =
            all.map(|number| format!("{} {}\n", address(number), host(number))).collect();
        let hosts = root.join("hosts");
        fs::write(&hosts, format!("127.0.0.1 localhost\n{names}")).unwrap();
        run_command(&format!("mount --bind {} /etc/hosts", hosts.display()));
        run_command("ip link set lo up");
        run_command("ip link add bridge type bridge");
        run_command(&format!("ip address add {}/24 dev bridge", address(254)));
        run_command("ip link set bridge up");
    }

    /// Creates a machine's network namespace and its file system.
    fn create_machine(&self, number: usize) {
        let netns = netns(number);
        run_command(&format!("ip netns add {netns}"));
        run_command(&format!("ip link add port-{number} type veth peer name eth0 netns {netns}"));
        run_command(&format!("ip link set port-{number} master bridge up"));
        run_command(&format!("ip -n {netns} address add {}/24 dev eth0", address(number)));
        run_command(&format!("ip -n {netns} link set lo up"));
        run_command(&format!("ip -n {netns} link set eth0 up"));
        self.create_file_system(number);
    }

    /// Creates an overlay of the host's file system, and installs the binaries.
    fn create_file_system(&self, number: usize) {
        let folder = self.folder.join(MEMORY).join(netns(number));
        for part in ["upper", "work", "root"] {
            fs::create_dir_all(folder.join(part)).unwrap();
        }
        let (root, shown) = (self.root(number), folder.display());
        run_command(&format!(
            "mount -t overlay overlay -o lowerdir=/,upperdir={shown}/upper,workdir={shown}/work {}",
            root.display()
        ));
        run_command(&format!("mount --rbind /dev {}/dev", root.display()));
        run_command(&format!("mount -t proc proc {}/proc", root.display()));
        fs::copy(self.folder.join(MEMORY).join("hosts"), root.join("etc/hosts")).unwrap();
        let inside = |path: &str| format!("{}{path}", root.display());
        let (shared, mounted) = (self.shared_dir(), inside(Self::SHARED_DIR));
        run_command(&format!("mkdir -p {} {mounted} {}", shared.display(), inside(COPIED)));
        run_command(&format!("mount --bind {} {mounted}", shared.display()));

        for binary in ["janus", "janus-broker", "janus-controller"] {
            let place = root.join("usr/local/bin").join(binary);
            // Remove the file first, because the host may have a symlink at this path.
            let _ = fs::remove_file(&place);
            File::create(&place).unwrap();
            let binary = binaries().join(binary);
            run_command(&format!("mount --bind {} {}", binary.display(), place.display()));
        }
        let systemctl = root.join("usr/local/bin/systemctl");
        fs::write(&systemctl, SYSTEMCTL).unwrap();
        run_command(&format!("chmod 755 {}", systemctl.display()));
        // Make `sleep` a no-op on the machine. The fake `systemctl` starts units only after a
        // script has ended, so waiting for them in the script is useless.
        run_command(&format!("ln -sf /bin/true {}/usr/local/bin/sleep", root.display()));
    }

    /// Runs the commands below `<!-- test: NAME -->` in the deployment guide.
    pub fn run_guide_commands(&self, number: usize, name: &str) {
        let path = repository().join("docs/operations/deployment.md");
        let text = fs::read_to_string(&path).unwrap();
        let marked = text.split_once(&format!("<!-- test: {name} -->\n```sh\n"));
        let block = marked.and_then(|(_, rest)| rest.split_once("\n```"));
        let (commands, _) =
            block.unwrap_or_else(|| panic!("{} has no commands for {name}", path.display()));
        self.run_admin_script(number, commands);
    }

    /// Runs a script on a machine, in its directory of the deployment.
    pub fn shell(&self, number: usize, script: &str) -> Program {
        let enter = format!("cd {COPIED}\n{script}");
        let mut program = Program::new("ip")
            .split_args(&format!("netns exec {} chroot", netns(number)))
            .argument(self.root(number))
            .split_args("sh -euxc")
            .argument(enter)
            .env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin")
            .env("JANUS_BOOTSTRAP", &self.bootstrap)
            .env("JANUS_SECRET_FILE", "/etc/janus/secret");
        for variable in ["RUST_LOG", "JANUS_DATA"] {
            program = program.env(variable, "");
        }
        program
    }

    /// The units of this mode, in the order in which they are started.
    pub fn units(&self) -> &'static [&'static str] {
        match self.mode {
            Mode::Raft => &["janus-controller", "janus-broker"],
            Mode::ZooKeeper => &["zookeeper", "janus-controller", "janus-broker"],
        }
    }

    /// Runs a unit's `ExecStart` as the unit's user, with its output redirected to a file.
    pub fn start_unit(&self, number: usize, unit: &str) {
        let file = self.root(number).join(format!("etc/systemd/system/{unit}.service"));
        let text = fs::read_to_string(&file).unwrap();
        let drop_in = fs::read_to_string(file.with_extension("service.d").join("directories.conf"));
        let drop_in = drop_in.unwrap_or_default();
        let writable = drop_in
            .lines()
            .filter_map(|it| it.strip_prefix("ReadWritePaths=\"-")?.strip_suffix('"'));
        let setting = |key: &str| {
            let mut lines = text.lines();
            let value = lines.find_map(|line| line.strip_prefix(&format!("{key}=")));
            value.unwrap_or_else(|| panic!("{unit} has no {key}")).to_owned()
        };
        let writable = match text.contains("ProtectSystem=strict") {
            true => format!(
                "/var/lib/{} {}",
                setting("StateDirectory"),
                Vec::from_iter(writable).join(" ")
            ),
            false => String::new(),
        };
        let log =
            File::options().create(true).append(true).open(self.log_path(number, unit)).unwrap();
        let (user, group, line) = (setting("User"), setting("Group"), setting("ExecStart"));
        let child = Command::new("ip")
            .args([
                "netns",
                "exec",
                &netns(number),
                "unshare",
                "--mount",
                "sh",
                "-ec",
                SANDBOX,
                "sh",
            ])
            .arg(self.root(number))
            .arg(writable)
            .args(["setpriv", "--reuid", &user, "--regid", &group, "--init-groups"])
            .args(line.split_whitespace())
            .env_remove("RUST_LOG")
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap_or_else(|error| panic!("run ip of iproute2: {error}"));
        self.servers.borrow_mut().insert((number, unit.to_owned()), child);
    }

    /// Stops a unit with SIGTERM, as systemd would, and waits for it to exit.
    pub fn stop_unit(&self, number: usize, unit: &str) {
        let key = (number, unit.to_owned());
        let mut child = self.servers.borrow_mut().remove(&key).unwrap();
        // Signal the child directly, because `ip`, `chroot` and `setpriv` exec the server under the
        // same pid. The child has not been reaped, so its pid cannot have been reused.
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        eventually("the unit stops", || child.try_wait().unwrap());
    }

    /// Partitions a machine from the network.
    pub fn disconnect(&self, number: usize) {
        run_command(&format!("ip link set port-{number} down"));
    }

    /// Heals a machine's network partition.
    pub fn reconnect(&self, number: usize) {
        run_command(&format!("ip link set port-{number} up"));
    }

    /// `janus WORDS` from outside the machines, with the cluster's bootstrap servers and secret.
    pub fn janus(&self, words: &str) -> Program {
        let mut program = janus(&format!("--bootstrap {} --secret-file", self.bootstrap))
            .argument(self.deployment_dir().join("secret"));
        if self.secure {
            program = program
                .split_args("--command-config")
                .argument(self.deployment_dir().join("client.properties"));
        }
        program.split_args(words)
    }

    /// The output of `janus status -o json`, if there is any.
    pub fn status(&self) -> Option<Value> {
        // Ignore the exit status, which reflects the cluster's health.
        serde_json::from_str(&self.janus("status -o json").run().stdout).ok()
    }

    /// The machine whose ZooKeeper server leads.
    pub fn zookeeper_leader(&self) -> usize {
        let leads = |number: &usize| describe_zookeeper(*number).contains("Mode: leader");
        eventually("a server of the ensemble leads", || MACHINES.into_iter().find(leads))
    }

    /// Waits until every ZooKeeper server has rejoined the quorum. If another server is stopped
    /// before that, Debian 12's ZooKeeper may lose committed transactions (ZOOKEEPER-4785).
    pub fn wait_for_the_ensemble(&self) {
        let takes_part = |number: usize| describe_zookeeper(number).contains("Mode: ");
        eventually("the ensemble is whole", || MACHINES.into_iter().all(takes_part).then_some(()));
    }

    /// Polls the status until it satisfies `wanted`.
    pub fn wait_for_status(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || self.status().filter(|status| wanted(status)))
    }

    /// Waits until the initial three brokers are running and every replica is in sync.
    pub fn wait_until_in_sync(&self) -> Value {
        self.wait_for_status("all replicas are in sync", |status| {
            let brokers = status["brokers"].as_array().unwrap();
            brokers.len() >= MACHINES.len()
                && brokers.iter().all(|broker| broker["state"] == "running")
                && !status["controller"].is_null()
                && status["under_replicated"] == 0
                && status["offline"] == 0
        })
    }

    pub fn scratch_dir(&self) -> &Path {
        &self.folder
    }

    /// The root directory of a machine.
    pub fn root(&self, number: usize) -> PathBuf {
        self.folder.join(MEMORY).join(netns(number)).join("root")
    }

    /// The file with the output of a unit.
    pub fn log_path(&self, number: usize, unit: &str) -> PathBuf {
        self.folder.join(format!("{}-{unit}.log", netns(number)))
    }

    /// The logs of Janus's own servers.
    fn logs(&self) -> Vec<(String, String)> {
        let servers = self.servers.borrow();
        let of_janus = servers.keys().filter(|(_, unit)| unit.starts_with("janus"));
        let read = |number, unit: &str| fs::read(self.log_path(number, unit)).unwrap_or_default();
        of_janus
            .map(|(number, unit)| {
                let log = String::from_utf8_lossy(&read(*number, unit)).into_owned();
                (format!("{unit} on {}", host(*number)), log)
            })
            .collect()
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the test failed in {} mode", self.mode);
            logs::show_tails(&self.logs());
        }
    }
}

fn repository() -> PathBuf {
    fs::canonicalize("..").expect("tests run in the folder of their crate")
}

/// The host name of a test machine. It differs from those in the deployment guide, to detect
/// hard-coded names.
pub fn host(number: usize) -> String {
    format!("{}.shop.test", ["alder", "birch", "cedar", "elm"][number - 1])
}

fn netns(number: usize) -> String {
    format!("machine-{number}")
}

fn address(number: usize) -> String {
    format!("{NETWORK}.{number}")
}

fn run_command(line: &str) {
    let (program, words) = line.split_once(' ').expect("a program and its arguments");
    Program::new(program).split_args(words).run_successfully();
}

/// A ZooKeeper server's response to `srvr`. Empty while it is down.
fn describe_zookeeper(number: usize) -> String {
    let mut answer = String::new();
    if let Ok(mut stream) = TcpStream::connect((address(number), 2181)) {
        // Ignore errors: a server that exits mid-response is not in the quorum.
        let _ = stream.write_all(b"srvr").and_then(|()| stream.read_to_string(&mut answer));
    }
    answer
}
