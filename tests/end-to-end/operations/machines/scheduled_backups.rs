//! Schedules the backups of a running deployment, runs the installed service's command, and removes
//! the schedule.

use std::fs;

use tests::{Machines, Mode, Program, janus, with_secured_machines_in};

const ALL: [usize; 3] = [1, 2, 3];
const UNITS: &str = "/etc/systemd/system/janus-backup";
/// systemd would split or expand this name, if it were not quoted.
const DIRECTORY: &str = "the \"5%n\" of $HOME";

fn update(machines: &Machines) -> Program {
    janus("deploy update --out").argument(machines.deployment_dir())
}

/// Installs a machine's files, and returns the calls of `systemctl` that change something.
fn install(machines: &Machines, number: usize, flag: &str) -> String {
    machines.copy_files(number);
    machines.run_admin_script(number, &format!("./start {flag}"));
    let calls = fs::read_to_string(machines.root(number).join("srv/systemctl")).unwrap();
    calls.split_inclusive('\n').filter(|it| !it.starts_with("show ")).collect()
}

/// The service's command as a shell script. Within double quotes, only `%` and `$` differ.
fn service(machines: &Machines, number: usize) -> Program {
    let unit = machines.shell(number, &format!("cat {UNITS}.service")).run_successfully();
    let command = unit.lines().find_map(|it| it.strip_prefix("ExecStart=")).unwrap();
    let script = command.replace("%%", "%").replace("$$", r"\$");
    machines.shell(number, &script).env("JANUS_BOOTSTRAP", "").env("JANUS_SECRET_FILE", "")
}

fn wait_for_overdue_brokers(machines: &Machines, is_overdue: bool) {
    machines.wait_for_status("the brokers report the age of their backups", |status| {
        status["health"] == "healthy" && status.to_string().contains("backup_overdue") == is_overdue
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_deployment_gets_and_loses_a_backup_timer() {
    with_secured_machines_in(Mode::Raft, |machines| {
        let shell = |script: &str| machines.shell(1, script);
        machines.janus("status --wait").run_successfully();
        machines.janus("topics create orders --partitions 3").run_successfully();
        machines.janus("produce orders").input("first\n").run_successfully();

        // The operator's own units stay, until they are overwritten.
        shell(&format!("echo own >{UNITS}.timer")).run_successfully();
        assert!(!install(machines, 1, "--update").contains("janus-backup"));
        update(machines)
            .split_args("--backup-every 6h --backup-at 02:30 --backup-rate 50MB --backup-to")
            .argument(format!("{}/{DIRECTORY}", Machines::SHARED_DIR))
            .run_successfully();
        machines.copy_files(1);
        let error = shell("./start --update").run().expect_failure(1);
        assert!(error.contains("janus-backup.timer was written or edited on this host"), "{error}");
        for number in ALL {
            let calls =
                install(machines, number, if number == 1 { "--overwrite" } else { "--update" });
            assert!(calls.contains("daemon-reload\nenable --now janus-backup.timer"), "{calls}");
        }
        let verify = shell(&format!("systemd-analyze verify {UNITS}.service {UNITS}.timer"));
        let verified = verify.run().assert_success();
        assert!(!verified.stderr.contains(".service:") && !verified.stderr.contains(".timer:"));
        machines.rolling_restart(|_| {});
        wait_for_overdue_brokers(machines, true);

        let directory = machines.shared_dir().join(DIRECTORY);
        service(machines, 1).run().expect_failure(1);
        fs::create_dir(&directory).unwrap();
        ALL.iter().for_each(|it| drop(service(machines, *it).run_successfully()));
        janus("backup --max-age 1h --verify").argument(&directory).run_successfully();
        wait_for_overdue_brokers(machines, false);

        update(machines).split_args("--backup-keep 7").run_successfully();
        install(machines, 1, "--update");
        shell(&format!("grep -e '--rate 50000000 --keep 7$' {UNITS}.service")).run_successfully();
        update(machines).split_args("--no-backup").run_successfully();
        let calls = install(machines, 1, "--update");
        assert_eq!(calls, "disable --now janus-backup.timer\ndaemon-reload\n");
        assert_eq!(shell(&format!("cat {UNITS}.timer.old")).run_successfully(), "own\n");
        let left = "find /etc/janus /etc/systemd/system -name 'janus-backup*' ! -name '*.old'\n\
                    sed -n /janus.backup/p /etc/janus/broker.properties";
        assert_eq!(shell(left).run_successfully(), "");

        // A machine that is set up from its part gets the schedule that it had.
        machines.replace_all_with_bare_machines();
        let from = format!("{}/{DIRECTORY}", Machines::SHARED_DIR);
        let restore = format!(
            "janus restore --from '{from}' --part broker-1 --files saved\n\
             saved/etc/janus/start --no-start\njanus restore --from '{from}'\n\
             saved/etc/janus/start\ngrep -x 'enable --now janus-backup.timer' /srv/systemctl\n\
             grep -F '02,08,14,20:30:00 UTC' {UNITS}.timer"
        );
        shell(&restore).run_successfully();
    });
}
