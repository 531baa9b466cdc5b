//! Checks the repository's structure: restricted APIs, file headers and sizes.

use std::path::Path;

use tests::manual::root;

use crate::sources::{assert_no_violations, cargo, code_lines, contains_word, files, sources};

/// The source files that may call `rename`, each with its reason.
const RENAMES: [(&str, &str); 9] = [
    ("common/util/src/atomic_file.rs", "replaces files for all other crates"),
    ("broker/log/src/disk.rs", "the files of logs have their own rules for removal"),
    ("broker/bucket/src/directory/writing.rs", "renames under a lock, and syncs outside it"),
    ("broker/src/control/checkpoint.rs", "keeps the checkpoint from before a recovery"),
    ("common/config/src/kraft_directory.rs", "keeps the metadata log of an adopted cluster"),
    ("controller/src/stores.rs", "keeps the log of a previous quorum"),
    ("common/telemetry/src/rotation.rs", "rotates log files"),
    ("common/recorder/src/journal.rs", "rotates the file of recorded events"),
    ("tools/local-cluster/src/bucket.rs", "moves a bucket away to simulate an outage"),
];

/// A longer source file should be split, unless it is generated.
const LINES_MAX: usize = 700;

#[test]
fn every_source_file_says_what_it_is() {
    let silent: Vec<String> =
        sources("").filter(|(_, text)| !text.starts_with("//! ")).map(|(path, _)| path).collect();
    assert!(silent.is_empty(), "these files do not begin with a line of `//!`:\n{silent:#?}");
}

#[test]
fn the_broker_knows_no_mode() {
    let about_leases = |line: &str| line.to_lowercase().contains("lease");
    let named = code_lines("broker/").filter(|(_, line)| {
        let lower = line.to_lowercase();
        let names_store = ["zookeeper", "openraft"].iter().any(|word| lower.contains(word));
        (names_store || line.contains("Mode::") && contains_word(line, "Mode"))
            && !about_leases(line)
    });
    assert_no_violations(
        "the broker is the same in every mode, except for the lease it holds",
        named,
    );
}

#[test]
fn pure_cores_know_no_clock_no_socket_and_no_chance() {
    let impure = [
        "Instant",
        "SystemTime",
        "UNIX_EPOCH",
        "util::clock",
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
        let named = code_lines(core)
            .filter(|(_, line)| impure.iter().any(|word| contains_word(line, word)));
        assert_no_violations(&format!("{core} is a function of what it is given"), named);
    }
}

/// The broker must delete or truncate log files only through `disk.rs`, which requires a reason (a
/// `RemovalPermit`) if a file contains records.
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
        // logs. So does the bucket.
        let exempt = [
            "broker/log/src/disk.rs",
            "broker/src/control/",
            "broker/bucket/src/directory/writing.rs",
            "/tests",
            "/examples/",
        ];
        if exempt.iter().any(|it| path.contains(it)) {
            return None;
        }
        let code = text.split("#[cfg(test)]\nmod tests {").next()?;
        let line =
            code.lines().find(|line| destructive.iter().any(|call| contains_word(line, call)))?;
        Some((path, line.to_owned()))
    });
    assert_no_violations("go through broker/log/src/removal.rs", found);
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
        let line =
            code.lines().find(|line| renames.iter().any(|call| contains_word(line, call)))?;
        unused.retain(|file| *file != path);
        RENAMES.iter().all(|(file, _)| *file != path).then(|| (path, line.to_owned()))
    });
    assert_no_violations("use util::atomic_file, or list the file in RENAMES", found);
    assert!(unused.is_empty(), "these files rename nothing, take them off the list: {unused:?}");
}

#[test]
fn only_the_locks_module_handles_poisoning() {
    let calls = [".lock().expect(", ".read().expect(", ".write().expect(", "PoisonError"];
    let found = code_lines("").filter(|(place, line)| {
        let is_exempt = place.starts_with("common/util/src/locks.rs")
            || format!("/{place}").contains("/tests/");
        !is_exempt && calls.iter().any(|call| line.contains(call))
    });
    assert_no_violations("use util::locks", found);
}

#[test]
fn nothing_is_left_for_later() {
    let later = ["todo!", "unimplemented!", "dbg!"];
    let left = code_lines("").filter(|(place, line)| {
        // Skip this file, which lists the forbidden macros.
        !place.starts_with("tests/repository/tidy.rs")
            && later
                .iter()
                .any(|word| contains_word(line, &word[..word.len() - 1]) && line.contains(word))
    });
    assert_no_violations("finish it, or leave it out", left);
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
    assert_no_violations("paths of one machine mean nothing on another", named);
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
fn files_are_small() {
    let large = sources("")
        .map(|(path, text)| (path, text.lines().count()))
        .filter(|(_, lines)| *lines > LINES_MAX)
        .map(|(path, lines)| (path, format!("{lines} lines")));
    assert_no_violations("split these files", large);
}

#[test]
fn only_test_programs_enable_mutants() {
    let calls = code_lines("").filter(|(place, line)| {
        let is_test = place.starts_with("tests/") || place.contains("/tests/");
        !is_test
            && !place.starts_with("common/mutants/")
            && contains_word(line, "enable_from_environment")
    });
    assert_no_violations("a shipped program must not be able to enable a mutant", calls);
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
            skipped.extend(code_lines(files).filter(|(_, line)| is_test(line)));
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
    assert_no_violations("these tests never run", skipped.into_iter());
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
