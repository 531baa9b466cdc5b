//! Runs the commands of the README and the quick start, and keeps the references current.

use std::fs;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tests::manual::{assert_or_update_generated, code_blocks, examples, read, root};
use tests::{Program, binaries, demo_binaries, janus};

/// Shell setup for the manual's commands. The binaries are already built, so `make` only does a dry
/// run.
const PRELUDE: &str = r#"
cd "$HOME"
make() { MAKEFLAGS= command make --dry-run -C "$SOURCES" "$@" >/dev/null; }
bootstrap() { sed -n 's|^listeners=PLAINTEXT://\([^,]*\).*|\1|p' janus-data/broker-1/server.properties; }
"#;

/// The home and working directory of a new user.
struct NewUserHome(TempDir);

impl NewUserHome {
    /// A directory whose `target/debug` has only what `make demo` builds.
    fn with_demo_binaries() -> Self {
        let home = TempDir::new().unwrap();
        let programs = home.path().join("target/debug");
        fs::create_dir_all(&programs).unwrap();
        for name in ["janus", "janus-broker", "janus-controller", "libdisk_faults.so"] {
            fs::copy(demo_binaries().join(name), programs.join(name)).unwrap();
        }
        Self(home)
    }

    fn shell(&self) -> Program {
        Program::new("bash")
            .env("HOME", self.0.path().to_str().unwrap())
            .env("SOURCES", root().canonicalize().unwrap().to_str().unwrap())
            .env("JANUS_BIN_DIR", "")
            .env("JANUS_DATA", "")
            .env("JANUS_BOOTSTRAP", "")
            .timeout(Duration::from_secs(400))
    }

    fn run(&self, commands: &str) -> String {
        self.shell()
            .split_args("-o pipefail -euxc")
            .argument(script_with_prelude(commands))
            .run_successfully()
    }
}

fn script_with_prelude(commands: &str) -> String {
    // Replace `localhost:9092` with the test cluster's address. The test has no network namespace,
    // so that port may belong to another cluster.
    format!("{PRELUDE}{}", commands.replace("localhost:9092", "$(bootstrap)"))
}

impl Drop for NewUserHome {
    fn drop(&mut self) {
        janus("down --data").argument(self.0.path().join("janus-data")).run();
    }
}

#[test]
fn the_commands_of_the_readme_work() {
    let home = NewUserHome::with_demo_binaries();
    // Remove the experiment's time limits, which a busy test machine could exceed.
    let experiment = read("tools/lab/experiments/controller-pause.toml");
    let (untimed, _) = experiment.split_once("[limits]").unwrap();
    fs::write(home.0.path().join("untimed.toml"), untimed).unwrap();
    let commands = code_blocks("README.md", "sh").concat();
    let output = home.run(&commands.replace("run controller-pause ", "run untimed.toml "));

    assert_eq!(output.lines().filter(|line| *line == "hello").count(), 2, "{output}");
    let results = home.0.path().join("results");
    assert!(results.join("report.html").exists());
    let report: Value =
        serde_json::from_slice(&fs::read(results.join("report.json")).unwrap()).unwrap();
    let verdicts = report["runs"].as_array().unwrap().iter().map(|run| run["verdict"].as_str());
    assert_eq!(Vec::from_iter(verdicts), [Some("pass"); 2]);
}

#[test]
fn the_commands_of_the_quick_start_work() {
    let home = NewUserHome::with_demo_binaries();
    let (mut output, mut exports) = (String::new(), String::new());
    for mut example in examples("docs/quick-start.md") {
        // Each block runs in a new shell, which needs the variables of the earlier blocks.
        let commands = exports.clone() + &example.commands;
        let exported = example.commands.lines().filter(|line| line.starts_with("export "));
        exports.extend(exported.flat_map(|line| [line, "\n"]));
        example.commands = script_with_prelude(&commands);
        output += &example.run_and_check_output(|| home.shell());
    }
    for expected in ["alice ordered a book", "alice=book", "bob=lamp", "carol=desk"] {
        assert!(output.lines().any(|line| line == expected), "no {expected} in:\n{output}");
    }
    assert!(!home.0.path().join("janus-data/broker-1").exists());
}

#[test]
fn the_cli_reference_is_current() {
    let programs = ["janus", "janus-broker", "janus-controller"];
    assert_or_update_generated(
        "docs/reference/cli.md",
        &programs.map(command_reference_markdown).concat(),
    );
}

/// Generates the reference sections of a command and its subcommands.
fn command_reference_markdown(command: &str) -> String {
    let depth = command.split(' ').count();
    let (description, _) = description_and_usage(command, "--help");
    let (_, usage) = description_and_usage(command, "-h");
    let mut blocks: Vec<String> = usage.split("\n\n").map(str::to_owned).collect();
    blocks.retain(|block| depth == 1 || !block.starts_with("Common options:"));
    let mut children = String::new();
    for name in subcommands(&usage) {
        let child = format!("{command} {name}");
        let (_, usage) = description_and_usage(&child, "-h");
        if usage.contains("\nExample") || !subcommands(&usage).is_empty() {
            children += &command_reference_markdown(&child);
        } else {
            // For a simple subcommand such as `kill broker`, add only its usage line, because the
            // parent command's help describes it.
            blocks[0] += &usage.lines().next().unwrap().replace("Usage:", "\n      ");
        }
    }
    let level = "#".repeat(depth.max(2));
    format!(
        "\n{level} {command}\n\n{description}\n\n```text\n{}\n```\n{children}",
        blocks.join("\n\n")
    )
}

/// The help of a command, split at its usage line.
fn description_and_usage(command: &str, flag: &str) -> (String, String) {
    let (program, words) = command.split_once(' ').unwrap_or((command, ""));
    let program = Program::new(binaries().join(program)).split_args(words).split_args(flag);
    let text = program.env("COLUMNS", "110").env("JANUS_SECRET_FILE", "").run_successfully();
    let text = Vec::from_iter(text.lines().map(str::trim_end)).join("\n");
    let (description, usage) = text.split_at(text.find("Usage:").unwrap());
    (description.trim().to_owned(), usage.trim().to_owned())
}

fn subcommands(usage: &str) -> Vec<&str> {
    let lists = usage.lines().take_while(|line| !line.ends_with("ptions:"));
    let names = lists.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| name.starts_with(char::is_lowercase) && *name != "help").collect()
}
