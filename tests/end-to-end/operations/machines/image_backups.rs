//! Backs up and restores through the image's entry point. Each machine stands in for a container of a
//! single node, whose volume is its own `/var/lib/janus`.

use std::fs;

use tests::{Machines, Program, binaries, eventually, with_bare_machines};

pub(super) const AS_USER: &str = "setpriv --reuid 999 --regid 999 --clear-groups";
const BACKUP: &str = "/mnt/shared/janus";

/// Adds what `deploy/docker/Dockerfile` adds to Debian.
pub(super) fn install_image(machines: &Machines, number: usize) {
    let properties = tests::manual::read("deploy/docker/server.properties");
    machines.write_file(number, "/etc/janus/server.properties", &properties);
    let program = machines.root(number).join("usr/local/bin/janus-server");
    // The host may have a symlink at this path.
    fs::remove_file(&program).ok();
    fs::copy(binaries().join("janus-server"), program).unwrap();
    let directories = "rm -rf /var/lib/janus/* /tmp/janus-cluster-secret\n\
                       install -d -o 999 -g 0 -m 775 /var/lib/janus /mnt/shared";
    machines.shell(number, directories).run_successfully();
    let variables = "PATH=/usr/local/bin KAFKA_JANUS_BACKUP_MAX_AGE_MS=3600000";
    machines.write_unit(number, "janus-server", &format!("{AS_USER} env {variables} janus-server"));
}

fn in_container(machines: &Machines, number: usize, command: &str) -> Program {
    let script = format!("exec {AS_USER} {command}");
    machines.shell(number, &script).env("JANUS_BOOTSTRAP", "").env("JANUS_SECRET_FILE", "")
}

#[test]
fn the_image_restores_a_lost_volume_and_a_deleted_topic() {
    with_bare_machines(|machines| {
        let run = |number, command: &str| in_container(machines, number, command);
        let janus =
            |number, words: &str| run(number, &format!("janus --bootstrap localhost:9092 {words}"));
        let start = |number| {
            machines.start_unit(number, "janus-server");
            eventually("the node serves", || {
                janus(number, "topics list").run().status.success().then_some(())
            });
        };
        let is_overdue =
            || janus(1, "status -o json").run().stdout.contains("no backup has completed yet");
        let records: String = (0..100).map(|it| format!("{it}\n")).collect();
        let read = || janus(2, "consume orders --from-beginning --until-end").run_successfully();
        [1, 2].into_iter().for_each(|number| install_image(machines, number));
        start(1);
        janus(1, "topics create orders --partitions 1").run_successfully();
        janus(1, "produce orders").input(records.clone()).run_successfully();
        eventually("the backup is overdue", || is_overdue().then_some(()));

        let back_up = format!("janus-server backup --to {BACKUP} --no-create --rate 50MB --keep 2");
        let error = run(1, &back_up).run().expect_failure(1);
        assert!(error.contains("does not exist"), "{error}");
        run(1, &format!("mkdir {BACKUP}")).run_successfully();
        run(1, &back_up).run_successfully();
        eventually("the broker knows of the backup", || (!is_overdue()).then_some(()));
        machines.stop_unit(1, "janus-server");

        for (words, expected) in [
            (format!("backup --list {BACKUP}"), "broker-1"),
            (format!("broker backup --verify={BACKUP} --max-age 1h"), "complete and intact"),
            (format!("restore --from {BACKUP} --part broker-1 --files /mnt/shared/saved"), "wrote"),
        ] {
            let output = run(2, &format!("janus-server {words} -o table")).run_successfully();
            assert!(output.contains(expected), "{output}");
        }
        assert_eq!(fs::read_dir(machines.root(2).join("var/lib/janus")).unwrap().count(), 0);
        let restore = format!("janus-server restore --from {BACKUP} --accept-expiration");
        run(1, &restore).run().expect_failure(1);
        run(2, &format!("{restore} --accept-data-loss --before 2200-01-01")).run_successfully();
        start(2);
        assert_eq!(read(), records);

        janus(2, "topics delete orders --yes").run_successfully();
        run(2, &format!("{restore} --topic orders --bootstrap localhost:9092")).run_successfully();
        assert_eq!(read(), records);
    });
}
