//! Exit statuses and messages for usage errors. These tests start no server.

use std::process::Stdio;

use crate::support::{describe, janus};

fn run_expecting_failure(line: &str, status: i32) -> String {
    let output = janus(line).output().unwrap();
    assert_eq!(output.status.code(), Some(status), "janus {line}: {}", describe(&output));
    assert!(output.stdout.is_empty(), "janus {line} prints errors on stdout");
    String::from_utf8(output.stderr).unwrap()
}

fn run_expecting_success(line: &str) -> String {
    let output = janus(line).output().unwrap();
    assert!(output.status.success(), "janus {line}: {}", describe(&output));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_mistyped_word_exits_with_2_and_a_suggestion() {
    assert!(run_expecting_failure("toppics list", 2).contains("topics"));
    assert!(
        run_expecting_failure("config explain min.insync.replica", 2)
            .contains("min.insync.replicas")
    );
    assert!(run_expecting_failure("up --set log.segment.byte=1", 2).contains("log.segment.bytes"));
    let error = run_expecting_failure("up --set log.segment.bytes=1GB", 2);
    assert!(error.contains("; use log.segment.bytes=1073741824"), "{error}");
    assert!(run_expecting_failure("kill brokr 1", 2).contains("broker"));
    assert!(run_expecting_failure("consume orders --format %x", 2).contains("%x"));
}

#[test]
fn an_unreachable_cluster_exits_with_1_and_a_hint() {
    let error = run_expecting_failure("topics list --bootstrap 127.0.0.1:1", 1);
    assert!(error.contains("127.0.0.1:1") && error.contains("janus up"), "{error}");
    let error = run_expecting_failure("kill broker 1 --data /nonexistent", 1);
    assert!(error.contains("/nonexistent") && error.contains("--data"), "{error}");
}

#[test]
fn the_default_address_is_printed_if_no_cluster_is_specified() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = janus("topics list");
    let command = command.current_dir(folder.path()).env("XDG_CONFIG_HOME", folder.path());
    let error = String::from_utf8(command.output().unwrap().stderr).unwrap();
    assert!(error.contains("janus-data; connecting to localhost:9092"), "{error}");
}

#[test]
fn contexts_are_saved_by_name_and_can_require_confirmation_of_deletions() {
    let folder = tempfile::tempdir().unwrap();
    let run = |line: &str, status: i32| {
        let mut command = janus(line);
        let command = command.current_dir(folder.path()).env("XDG_CONFIG_HOME", folder.path());
        let output = command.stdin(Stdio::null()).output().unwrap();
        assert_eq!(output.status.code(), Some(status), "janus {line}: {}", describe(&output));
        describe(&output)
    };
    assert!(run("topics list --context shop", 2).contains("janus context add shop"));
    assert!(run("context add shop", 2).contains("--bootstrap"));
    run("context add shop --bootstrap 127.0.0.1:1 --ask", 0);
    assert!(run("topics list --context shap", 2).contains("available contexts: shop"));
    assert!(run("topics list --context shop", 1).contains("no response from 127.0.0.1:1"));
    assert!(
        run("topics delete orders --context shop", 2).contains("Delete orders on 127.0.0.1:1?")
    );
    assert!(run("topics delete orders --context shop --yes", 1).contains("no response from"));
    run("context use shop", 0);
    assert!(run("topics list", 1).contains("no response from 127.0.0.1:1"));
    assert!(run("context list -o plain", 0).contains("shop\t127.0.0.1:1\tyes\tyes"));
    run("context remove shop", 0);
    assert_eq!(run("context list -o json", 0).lines().last(), Some("[]"));
}

#[test]
fn down_without_a_cluster_succeeds() {
    let folder = tempfile::tempdir().unwrap();
    assert!(
        run_expecting_success(&format!("down --data {}", folder.path().display()))
            .contains("no cluster")
    );
}

#[test]
fn an_ensemble_is_for_zookeeper_mode_only() {
    let data = tempfile::tempdir().unwrap();
    let fail = |words, status| {
        run_expecting_failure(&format!("{words} --data {}", data.path().display()), status)
    };
    for words in ["up --zookeeper localhost:2181", "up --mode raft --zookeepers 3"] {
        assert!(fail(words, 2).contains("need --mode zookeeper"));
    }
    fail("up --mode zookeeper --zookeeper localhost:2181 --zookeepers 3", 2);
    assert!(!data.path().join("cluster.json").exists());
}

#[test]
fn completions_list_the_commands_for_every_shell() {
    for shell in ["bash", "zsh", "fish"] {
        assert!(run_expecting_success(&format!("completions {shell}")).contains("reset-offsets"));
    }
}

#[test]
fn every_command_has_a_manual_page() {
    let folder = tempfile::tempdir().unwrap();
    run_expecting_success(&format!("man {}", folder.path().display()));
    let page = std::fs::read_to_string(folder.path().join("janus-topics-create.1")).unwrap();
    assert!(page.contains("janus topics create orders"), "{page}");
}

#[test]
fn a_directory_is_formatted_once() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("server.properties");
    let data = folder.path().join("data");
    std::fs::write(&config, format!("node.id=7\nlog.dirs={}\n", data.display())).unwrap();
    let id = run_expecting_success("format --random-cluster-id");
    let line = format!("format --config {} --cluster-id {}", config.display(), id.trim());
    let formatted: serde_json::Value =
        serde_json::from_str(&run_expecting_success(&format!("{line} -o json"))).unwrap();
    assert_eq!(formatted[0]["cluster_id"], id.trim());
    assert_eq!(formatted[0]["node_id"], 7);
    assert!(data.join("meta.properties").exists());
    assert!(run_expecting_failure(&line, 1).contains("already formatted"));
    assert_eq!(run_expecting_success(&format!("{line} --ignore-formatted -o json")).trim(), "[]");
    let wrong = format!("format --config {} --cluster-id short", config.display());
    assert!(run_expecting_failure(&wrong, 2).contains("22"));
}

#[test]
fn format_reads_a_windows_file_and_warns_about_quotes_and_comments() {
    let folder = tempfile::tempdir().unwrap();
    for (value, warning) in [("\"data\"", "its quotes"), ("data # the fast disk", "the '#'")] {
        let text = format!("\u{feff}node.id=1\r\nlog.dirs={value}\r\n");
        std::fs::write(folder.path().join("f"), text).unwrap();
        let mut format = janus("format --config f --cluster-id 5L6g3nShT-eMCtK--X86sw");
        let output = format.current_dir(folder.path()).output().unwrap();
        let expected = format!("warning: f:2: log.dirs: the value includes {warning}");
        assert!(describe(&output).contains(&expected), "{}", describe(&output));
        assert!(folder.path().join(value).join("meta.properties").exists());
    }
}

#[test]
fn quotes_in_a_command_config_are_named_when_it_is_rejected() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "security.protocol=\"SSL\"\n").unwrap();
    let line = format!(
        "topics list --bootstrap localhost:9092 --command-config {}",
        file.path().display()
    );
    assert!(run_expecting_failure(&line, 2).contains(":1: the value includes its quotes"));
}

#[test]
fn an_error_cannot_send_commands_to_the_terminal() {
    let error = run_expecting_failure("config explain \x1b]0;title\x07", 2);
    assert!(error.contains(r"\u{1b}]0;title\u{7}"), "{error:?}");
}

#[test]
fn initial_controllers_are_written_where_the_controller_reads_them() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("server.properties");
    let data = folder.path().join("data");
    let write = |more: &str| {
        std::fs::write(&config, format!("node.id=101\nlog.dirs={}\n{more}", data.display()))
            .unwrap();
    };
    let format = |controllers: &str| {
        format!(
            "format --config {} --cluster-id 5L6g3nShT-eMCtK--X86sw --initial-controllers {controllers}",
            config.display()
        )
    };
    write("");
    assert!(run_expecting_failure(&format("101@h"), 2).contains("ID@HOST:PORT"));
    run_expecting_success(&format("101@a:9093,102@b:9093"));
    let text = std::fs::read_to_string(&config).unwrap();
    assert!(text.ends_with("\ncontroller.quorum.voters=101@a:9093,102@b:9093\n"), "{text}");
    write("controller.quorum.voters=101@a:9093\n");
    assert!(run_expecting_failure(&format("101@other:9093"), 2).contains("101@a:9093"));
}

#[test]
fn a_typo_in_an_experiment_is_rejected_with_its_line_and_a_suggestion() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("mine.toml");
    let shown = file.display();
    run_expecting_success(&format!("lab new {shown}"));
    assert!(
        run_expecting_failure(&format!("lab new {shown}"), 1).contains("mine.toml"),
        "it is not overwritten"
    );
    let text = std::fs::read_to_string(&file).unwrap();
    let line = text.lines().position(|line| line.starts_with("kill = ")).unwrap() + 1;
    std::fs::write(&file, text.replace("\nkill = \"leader 0\"", "\nkil = \"leader 0\"")).unwrap();
    let error = run_expecting_failure(&format!("lab run {shown}"), 2);
    let words = [format!("mine.toml, line {line}: "), "did you mean `kill`?".into()];
    assert!(words.iter().all(|word| error.contains(word)), "{error}");
    let set = "set = { \"log.segment.byte\" = \"1\" }";
    let unset = "# set = { \"log.segment.bytes\" = \"1048576\" }";
    assert!(text.contains(unset), "{text}");
    std::fs::write(&file, text.replace(unset, set)).unwrap();
    let line = text.lines().position(|line| line == unset).unwrap() + 1;
    let error = run_expecting_failure(&format!("lab run {shown}"), 2);
    assert!(error.contains(&format!("line {line}: unknown key 'log.segment.byte'")), "{error}");
    std::fs::write(&file, text.replace("at_s = 1\n", "at_s = 6000\n")).unwrap();
    assert!(run_expecting_failure(&format!("lab run {shown}"), 2).contains("reduce rate"));
    assert!(run_expecting_failure("lab run leader-kil", 2).contains("did you mean 'leader-kill'?"));
}
