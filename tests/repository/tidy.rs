//! Checks the repository's structure: crate dependencies, restricted APIs and file headers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;

use tests::manual::root;

use crate::sources::{cargo, files, lines, names, nothing, sources};

/// Test crates, which may depend on any crate.
const MAY_USE_ALL: [&str; 4] = ["tests", "fuzz", "simulation", "mutant-servers"];

/// Leaf crates that any other may use.
const USABLE_BY_ALL: [&str; 7] =
    ["authentication", "mutants", "recorder", "net", "security", "tls", "util"];

/// The workspace crates that each remaining crate may depend on.
///
/// Metadata does not depend on the wire protocol, nor the broker on the quorum (openraft, RocksDB).
/// The tools do not depend on the internals of brokers and controllers.
const DEPENDENCIES: &[(&str, &[&str])] = &[
    ("in-memory-zookeeper", &[]),
    ("differential", &["kafka", "records"]),
    ("ahash", &[]),
    ("async-io", &[]),
    ("async-net", &[]),
    ("async-select", &[]),
    ("kafka", &[]),
    ("records", &[]),
    ("grpc", &[]),
    ("net", &[]),
    ("config", &[]),
    ("util", &[]),
    ("mutants", &[]),
    ("security", &[]),
    ("authentication", &[]),
    ("tls", &[]),
    ("preload", &[]),
    ("recorder", &[]),
    ("telemetry", &[]),
    ("startup", &["config", "grpc", "telemetry"]),
    ("planner", &[]),
    ("metadata", &["config", "planner"]),
    ("switch-model", &["metadata"]),
    ("metadata-raft", &["config", "metadata", "grpc"]),
    ("metadata-zookeeper", &["config", "metadata"]),
    ("metadata-copy", &["grpc", "metadata"]),
    ("metadata-kraft", &["kafka", "metadata", "records"]),
    ("recovery", &["grpc", "metadata", "metadata-copy"]),
    ("controller-core", &["config", "grpc", "kafka", "metadata", "metadata-copy", "telemetry"]),
    (
        "janus-controller",
        &[
            "config",
            "controller-core",
            "grpc",
            "metadata",
            "metadata-raft",
            "metadata-zookeeper",
            "startup",
            "telemetry",
        ],
    ),
    ("partition-log", &["records"]),
    ("replica-state", &["metadata"]),
    ("strays", &["kafka"]),
    ("coordinator-state", &[]),
    ("transaction-state", &["coordinator-state", "kafka"]),
    ("group-state", &["coordinator-state", "kafka"]),
    (
        "janus-broker",
        &[
            "config",
            "coordinator-state",
            "group-state",
            "grpc",
            "kafka",
            "metadata",
            "metadata-copy",
            "metadata-zookeeper",
            "partition-log",
            "records",
            "replica-state",
            "strays",
            "startup",
            "telemetry",
            "transaction-state",
        ],
    ),
    ("admin-client", &["strays", "config", "kafka", "planner", "records"]),
    ("cluster", &["strays", "admin-client", "config", "grpc", "kafka", "metadata"]),
    ("container", &["admin-client", "config", "kafka"]),
    ("history", &[]),
    ("critical-path", &[]),
    ("application-history", &["admin-client", "cluster", "history", "kafka", "records"]),
    (
        "lab",
        &["application-history", "admin-client", "cluster", "critical-path", "history", "kafka"],
    ),
    ("console", &["admin-client", "cluster", "kafka", "records"]),
    ("demo", &["admin-client", "lab"]),
    ("bench", &["admin-client", "cluster", "kafka", "lab", "records"]),
    (
        "janus",
        &[
            "application-history",
            "authentication",
            "bench",
            "admin-client",
            "cluster",
            "config",
            "console",
            "strays",
            "demo",
            "grpc",
            "history",
            "kafka",
            "lab",
            "metadata",
            "metadata-copy",
            "recovery",
            // Allowed because `janus adopt` reads a stopped Kafka server's files and ZooKeeper
            // ensemble.
            "metadata-kraft",
            "metadata-zookeeper",
            "partition-log",
            "startup",
        ],
    ),
];

/// Third-party crates that only one workspace crate may use.
const OWNED: [(&str, &str); 3] = [
    ("openraft", "metadata-raft"),
    ("rocksdb", "metadata-raft"),
    ("zookeeper-client", "metadata-zookeeper"),
];

/// The allowed import cycles between modules of one crate: (directory, from, to, reason).
const CIRCLES: &[(&str, &str, &str, &str)] = &[
    ("broker/group-state", "request", "reply", "every request knows its refusal"),
    ("broker/log", "directory", "log", "the error of a log that does not open"),
    (
        "tools/cli",
        "arguments",
        "commands",
        "clap: the program's arguments are those of its commands",
    ),
    ("tools/bench", "load", "what is measured after a load belongs to its result"),
    (
        "tools/local-cluster",
        "health",
        "status",
        "a status says how healthy it is, and is judged for that",
    ),
    ("common/config", "key", "keys", "a key is looked up in the table, whose rows are keys"),
    ("common/config", "settings", "loader", "settings load themselves"),
    (
        "controller/core",
        "term",
        "driver",
        "a term works with the parts of the driver that began it",
    ),
    ("metadata", "codec", "control", "commands cross the network as records do"),
    ("metadata/raft", "types", "machine", "openraft's types name the state machine"),
    ("metadata/raft", "snapshot", "machine", "a snapshot is the machine's state"),
    ("tests/simulation", "cluster", "judge", "evidence has the clock of a simulation"),
    ("tests/simulation", "judge", "client", "a judge looks at what the clients hold"),
];

/// The source files that may call `rename`, each with its reason.
const RENAMES: [(&str, &str); 6] = [
    ("common/util/src/atomic_file.rs", "replaces files for all other crates"),
    ("broker/log/src/disk.rs", "the files of logs have their own rules for removal"),
    ("broker/src/control/checkpoint.rs", "keeps the checkpoint from before a recovery"),
    ("common/config/src/kraft_directory.rs", "keeps the metadata log of an adopted cluster"),
    ("controller/src/stores.rs", "keeps the log of a previous quorum"),
    ("common/telemetry/src/rotation.rs", "rotates log files"),
];

/// A longer source file should be split, unless it is generated.
const LINES_MAX: usize = 700;

#[test]
fn crates_depend_only_downwards() {
    let packages = packages();
    let ours: Vec<&str> = packages.keys().map(String::as_str).collect();
    let allowed: BTreeMap<&str, &[&str]> = DEPENDENCIES.iter().copied().collect();
    let judged = packages.iter().filter(|(name, _)| !MAY_USE_ALL.contains(&name.as_str()));
    for (name, dependencies) in judged {
        let Some(allowed) = allowed.get(name.as_str()) else {
            panic!("{name} is new: say in the table of this test what it may depend on");
        };
        for dependency in dependencies.iter().filter(|it| ours.contains(&it.as_str())) {
            let allowed = USABLE_BY_ALL.iter().chain(*allowed).any(|it| it == dependency);
            assert!(allowed, "{name} may not use {dependency}");
        }
        for (theirs, owner) in OWNED {
            let uses = dependencies.iter().any(|dependency| dependency == theirs);
            assert!(!uses || name == owner, "{name} uses {theirs}, which belongs to {owner}");
        }
    }
    let gone: Vec<&&str> = allowed.keys().filter(|name| !ours.contains(name)).collect();
    assert!(gone.is_empty(), "the table of this test lists crates that do not exist: {gone:?}");
}

#[test]
fn modules_do_not_import_each_other_in_a_circle() {
    let mut crates: BTreeMap<String, Modules> = BTreeMap::new();
    for (path, text) in sources("") {
        if let Some((folder, file)) = path.split_once("/src/") {
            crates.entry(folder.into()).or_default().add(file, &text);
        }
    }
    let mut excused: Vec<(&str, &str, &str, &str)> = CIRCLES.into();
    let mut circles = String::new();
    for (folder, modules) in &crates {
        let mut imports = modules.imports();
        excused.retain(|(of, from, to, _)| of != folder || !imports.remove(&(*from, *to)));
        // Prune modules that import nothing or that nothing imports: they cannot be in a cycle.
        loop {
            let before = imports.len();
            let importers: BTreeSet<&str> = imports.iter().map(|(from, _)| *from).collect();
            imports.retain(|(_, to)| importers.contains(to));
            let imported: BTreeSet<&str> = imports.iter().map(|(_, to)| *to).collect();
            imports.retain(|(from, _)| imported.contains(from));
            if imports.len() == before {
                break;
            }
        }
        for (from, to) in imports {
            writeln!(circles, "{folder}: {from} imports {to}").unwrap();
        }
    }
    assert!(circles.is_empty(), "these modules import each other in a circle:\n{circles}");
    assert!(excused.is_empty(), "these imports are gone, take them off the list: {excused:?}");
}

#[test]
fn every_source_file_says_what_it_is() {
    let silent: Vec<String> =
        sources("").filter(|(_, text)| !text.starts_with("//! ")).map(|(path, _)| path).collect();
    assert!(silent.is_empty(), "these files do not begin with a line of `//!`:\n{silent:#?}");
}

#[test]
fn the_broker_knows_no_mode() {
    let about_leases = |line: &str| line.to_lowercase().contains("lease");
    let named = lines("broker/").filter(|(_, line)| {
        let lower = line.to_lowercase();
        let names_store = ["zookeeper", "openraft"].iter().any(|word| lower.contains(word));
        (names_store || line.contains("Mode::") && names(line, "Mode")) && !about_leases(line)
    });
    nothing("the broker is the same in every mode, except for the lease it holds", named);
}

#[test]
fn pure_cores_know_no_clock_no_socket_and_no_chance() {
    let impure = [
        "Instant",
        "SystemTime",
        "UNIX_EPOCH",
        "unix_time",
        "tokio::time",
        "tokio::net",
        "tokio::fs",
        "std::fs",
        "std::net",
        "std::thread",
        "rand",
        "Uuid::new_v4",
        "recorder::record",
    ];
    let manifests = files().filter(|file| file.ends_with("-state/Cargo.toml"));
    let state_crates: Vec<String> = manifests.map(|it| it.replace("Cargo.toml", "src/")).collect();
    assert!(!state_crates.is_empty());
    for core in
        state_crates.iter().map(String::as_str).chain(["metadata/src/", "broker/strays/src/"])
    {
        let named = lines(core).filter(|(_, line)| impure.iter().any(|word| names(line, word)));
        nothing(&format!("{core} is a function of what it is given"), named);
    }
}

/// The broker must delete or truncate log files only through `disk.rs`, which requires a reason (a
/// `RemovalToken`) if a file contains records.
#[test]
fn records_are_removed_only_with_a_reason() {
    let destructive = [
        "remove_file",
        "remove_dir",
        "remove_dir_all",
        "set_len",
        "ftruncate",
        "unlinkat",
        "fs::rename",
        "fs::write",
        "File::create",
        "OpenOptions",
        "atomic_file",
    ];
    let found = sources("broker/").filter_map(|(path, text)| {
        // `broker/src/control/` is exempt because it writes only its own files, never partition
        // logs.
        let exempt = ["broker/log/src/disk.rs", "broker/src/control/", "/tests", "/examples/"];
        if exempt.iter().any(|it| path.contains(it)) {
            return None;
        }
        let code = text.split("#[cfg(test)]\nmod tests {").next()?;
        let line = code.lines().find(|line| destructive.iter().any(|call| names(line, call)))?;
        Some((path, line.to_owned()))
    });
    nothing("go through broker/log/src/removal.rs", found);
}

/// Files must be replaced through `util::atomic_file`, because ad hoc code tends to omit the
/// fsync of the file or of its directory.
#[test]
fn files_are_replaced_only_through_atomic_file() {
    let mut unused: Vec<&str> = RENAMES.iter().map(|(file, _)| *file).collect();
    let shipped = sources("").filter(|(path, _)| !format!("/{path}").contains("/tests"));
    let found = shipped.filter_map(|(path, text)| {
        let code = text.split("#[cfg(test)]\nmod tests {").next()?;
        let renames = ["fs::rename", "renameat", "renameat_with"];
        let line = code.lines().find(|line| renames.iter().any(|call| names(line, call)))?;
        unused.retain(|file| *file != path);
        RENAMES.iter().all(|(file, _)| *file != path).then(|| (path, line.to_owned()))
    });
    nothing("use util::atomic_file, or list the file in RENAMES", found);
    assert!(unused.is_empty(), "these files rename nothing, take them off the list: {unused:?}");
}

#[test]
fn only_the_locks_module_handles_poisoning() {
    let calls = [".lock().expect(", ".read().expect(", ".write().expect(", "PoisonError"];
    let found = lines("").filter(|(place, line)| {
        let is_exempt = place.starts_with("common/util/src/locks.rs") || place.contains("/tests/");
        !is_exempt && calls.iter().any(|call| line.contains(call))
    });
    nothing("use util::locks", found);
}

#[test]
fn nothing_is_left_for_later() {
    let later = ["todo!", "unimplemented!", "dbg!"];
    let left = lines("").filter(|(place, line)| {
        // Skip this file, which lists the forbidden macros.
        !place.starts_with("tests/repository/tidy.rs")
            && later.iter().any(|word| names(line, &word[..word.len() - 1]) && line.contains(word))
    });
    nothing("finish it, or leave it out", left);
}

#[test]
fn no_file_names_a_folder_of_one_machine() {
    let folders = ["work", "root", "home"].map(|folder| format!("/{folder}/"));
    let named = files().filter_map(|path| {
        let text = std::fs::read_to_string(root().join(&path)).ok()?;
        let line = text.lines().find(|line| {
            folders.iter().any(|folder| {
                line.match_indices(folder.as_str()).any(|(at, _)| {
                    let before = line[..at].chars().next_back();
                    !before.is_some_and(|it| it.is_alphanumeric() || "._-}{$*~)".contains(it))
                })
            })
        })?;
        Some((path, line.to_owned()))
    });
    nothing("paths of one machine mean nothing on another", named);
}

#[test]
fn every_goldenscript_shows_something() {
    let mut seen = 0;
    for path in files().filter(|path| path.contains("/tests/scripts/")) {
        let text = std::fs::read_to_string(root().join(&path)).unwrap();
        // Check that at least one block of the script has output. In a goldenscript file, a `---`
        // line separates each block's commands from their output.
        let shown = text
            .split("---\n")
            .skip(1)
            .any(|output| output.lines().next().is_some_and(|line| !line.trim().is_empty()));
        assert!(shown, "{path} shows no result");
        seen += 1;
    }
    assert!(seen > 0, "there are no goldenscripts any more; remove this test");
}

#[test]
fn hand_written_files_are_small() {
    let large = sources("")
        .filter(|(path, _)| !path.starts_with("proto/kafka/src/messages/"))
        .map(|(path, text)| (path, text.lines().count()))
        .filter(|(_, lines)| *lines > LINES_MAX)
        .map(|(path, lines)| (path, format!("{lines} lines")));
    nothing("split these files", large);
}

#[test]
fn only_test_programs_enable_mutants() {
    let calls = lines("").filter(|(place, line)| {
        let is_test = place.starts_with("tests/") || place.contains("/tests/");
        !is_test && !place.starts_with("common/mutants/") && names(line, "enable_from_environment")
    });
    nothing("a shipped program must not be able to enable a mutant", calls);
}

/// Checks that every test is compiled into some test binary. Crates set `test = false` and
/// `autotests = false` to save link time, which would silently skip a new test.
#[test]
fn every_test_is_in_a_test_program() {
    let metadata = cargo("metadata --format-version=1 --no-deps");
    let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap();
    let clone = root().canonicalize().unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let mut skipped = Vec::new();
    for target in packages.iter().flat_map(|it| it["targets"].as_array().unwrap()) {
        let path = Path::new(target["src_path"].as_str().unwrap()).strip_prefix(&clone).unwrap();
        let path = path.to_str().unwrap();
        if target["test"] == false {
            let files = path.strip_suffix("lib.rs").unwrap_or(path);
            let is_test = |line: &str| line.contains("#[test]") || line.contains("#[tokio::test");
            skipped.extend(lines(files).filter(|(_, line)| is_test(line)));
        }
        if let Some(directory) = path.strip_suffix("main.rs").filter(|it| it.ends_with("/tests/")) {
            let program = std::fs::read_to_string(root().join(path)).unwrap();
            skipped.extend(sources(directory).filter_map(|(file, _)| {
                let module = file[directory.len()..].split(['/', '.']).next()?;
                let is_declared = module == "main" || program.contains(&format!("mod {module};"));
                (!is_declared).then(|| (file.clone(), format!("not a module of {path}")))
            }));
        }
    }
    nothing("these tests never run", skipped.into_iter());
}

/// Checks that no other crate depends on the patched dependencies of the ZooKeeper client, because
/// they implement only what that client needs.
#[test]
fn patched_crates_have_no_other_dependents() {
    for (patched, dependent) in [
        ("ahash@0.7", "hashbrown"),
        ("hashbrown@0.12", "zookeeper-client"),
        ("async-io", "zookeeper-client"),
        ("async-net", "zookeeper-client"),
        ("async-select", "asyncs"),
        ("asyncs", "zookeeper-client"),
    ] {
        let tree = cargo(&format!("tree --workspace --depth 1 --prefix none --invert {patched}"));
        let found: Vec<&str> = tree.lines().skip(1).filter_map(|it| it.split(' ').next()).collect();
        assert_eq!(found, [dependent], "dependents of {patched}");
    }
}

#[test]
fn no_shipped_crate_lives_under_tests() {
    let tests = root().join("tests").canonicalize().unwrap();
    let shipped = cargo("tree --edges no-dev --prefix none");
    assert!(shipped.contains("janus-broker"), "{shipped}");
    let misplaced: Vec<&str> =
        shipped.lines().filter(|it| it.contains(tests.to_str().unwrap())).collect();
    assert!(misplaced.is_empty(), "{misplaced:#?}");
}

/// The workspace's packages and their dependencies, excluding dev-dependencies.
fn packages() -> BTreeMap<String, Vec<String>> {
    let metadata = cargo("metadata --format-version=1 --no-deps");
    let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap();
    let name = |value: &serde_json::Value| value["name"].as_str().unwrap().to_owned();
    let array = |value: &serde_json::Value| value.as_array().unwrap().clone();
    array(&metadata["packages"])
        .iter()
        .map(|package| {
            let needed = array(&package["dependencies"]);
            let needed = needed.iter().filter(|dependency| dependency["kind"] != "dev");
            (name(package), needed.map(name).collect())
        })
        .collect()
}

/// The source files of one crate, without comments and tests.
#[derive(Default)]
struct Modules {
    /// The crate root. Its re-exports can be imported without naming their module.
    root: String,
    /// The module path and source text of each file.
    files: Vec<(Vec<String>, String)>,
}

impl Modules {
    fn add(&mut self, file: &str, text: &str) {
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
        let code: String = lines.flat_map(|line| [line, "\n"]).collect();
        let mut path: Vec<String> =
            file.trim_end_matches(".rs").split('/').map(str::to_owned).collect();
        match path.last().map(String::as_str) {
            Some("tests") => return,
            Some("mod") => drop(path.pop()),
            _ => {}
        }
        match path[0].as_str() {
            "lib" => self.root = code,
            "main" | "bin" => {}
            _ => self.files.push((path, code)),
        }
    }

    /// Which top-level module imports which other one.
    fn imports(&self) -> BTreeSet<(&str, &str)> {
        let modules: BTreeSet<&str> = self.files.iter().map(|(path, _)| path[0].as_str()).collect();
        let mut exported: BTreeMap<&str, &str> = BTreeMap::new();
        for statement in self.root.split("pub use ").skip(1) {
            let statement = statement.split(';').next().unwrap_or_default();
            let (module, items) = statement.split_once("::").unwrap_or_default();
            if let Some(module) = modules.get(module) {
                exported.extend(words(items).map(|item| (item, *module)));
            }
        }
        let mut imports = BTreeSet::new();
        for (path, code) in &self.files {
            for start in ["crate::".to_owned(), "super::".repeat(path.len())] {
                for (at, _) in
                    code.match_indices(&start).filter(|(at, _)| !code[..*at].ends_with("::"))
                {
                    for name in first_names(&code[at + start.len()..]) {
                        let module = exported.get(name).copied().or(modules.get(name).copied());
                        imports.extend(module.map(|module| (path[0].as_str(), module)));
                    }
                }
            }
        }
        imports.retain(|(from, to)| from != to);
        imports
    }
}

/// The first path segments of an import: `a` of `a::b`, `a` and `c` of `{a::{b, d}, c}`.
fn first_names(import: &str) -> Vec<&str> {
    let Some(group) = import.strip_prefix('{') else { return words(import).take(1).collect() };
    let mut depth = 0;
    let mut names = Vec::new();
    for part in group.split_inclusive([',', '{', '}']) {
        if depth == 0 {
            names.extend(words(part).next());
        }
        depth += part.ends_with('{') as i32 - part.ends_with('}') as i32;
        if depth < 0 {
            break;
        }
    }
    names
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && it != '_').filter(|word| !word.is_empty())
}
