//! What may depend on what: top-level directories, crates, and the modules of a crate.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;

use tests::manual::root;

use crate::sources::{assert_no_violations, cargo, sources};

/// A directory uses only itself and those before it, so no two depend on each other.
const LAYERS: [&str; 9] =
    ["deploy", "common", "proto", "startup", "metadata", "controller", "broker", "tools", "tests"];

/// Leaf crates that any other may use.
const USABLE_BY_ALL: [&str; 8] =
    ["authentication", "conditions", "mutants", "net", "recorder", "security", "tls", "util"];

/// The other workspace crates that a crate may depend on, outside its tests. Crates in `tests` may
/// use any.
///
/// Metadata does not depend on the wire protocol, nor the broker on the quorum (openraft, RocksDB).
/// Only `adopt` and `backup` read the servers' files, and no other tool depends on their internals.
const DEPENDENCIES: &[(&str, &str)] = &[
    ("connection", "kafka"),
    ("startup", "config grpc gssapi telemetry"),
    ("planner", "config"),
    ("metadata", "config planner"),
    ("metadata-copy", "grpc metadata"),
    ("metadata-kraft", "kafka metadata records"),
    ("metadata-raft", "config grpc metadata"),
    ("metadata-zookeeper", "config metadata"),
    ("recovery", "grpc metadata metadata-copy"),
    ("controller-core", "config grpc kafka metadata metadata-copy telemetry"),
    (
        "janus-controller",
        "config controller-core grpc metadata metadata-raft metadata-zookeeper startup telemetry",
    ),
    ("bucket", "config"),
    ("client-metrics", "kafka records telemetry"),
    ("partition-log", "records"),
    ("replica-state", "metadata"),
    ("share-state", "config coordinator-state kafka"),
    ("mirror-protocol", "kafka metadata records"),
    ("strays", "kafka"),
    ("tier-protocol", "kafka"),
    ("tier-state", "metadata records"),
    ("tier-store", "bucket metadata records telemetry tier-state"),
    ("transaction-state", "coordinator-state kafka"),
    ("group-state", "coordinator-state kafka"),
    (
        "janus-broker",
        "bucket client-metrics config connection coordinator-state group-state grpc kafka metadata metadata-copy \
         metadata-zookeeper mirror-protocol partition-log records replica-state share-state startup strays \
         telemetry tier-protocol tier-state tier-store transaction-state",
    ),
    ("admin-client", "config connection kafka planner records strays"),
    ("health", "admin-client config grpc kafka metadata strays"),
    ("deployment", "admin-client config grpc health metadata startup"),
    ("local-cluster", "admin-client config deployment fault-injection grpc health kafka metadata"),
    (
        "adopt",
        "admin-client config deployment kafka metadata metadata-kraft metadata-zookeeper \
         partition-log startup",
    ),
    (
        "backup",
        "admin-client bucket config connection grpc kafka metadata mirror partition-log records \
         startup",
    ),
    (
        "mirror",
        "admin-client config kafka metadata mirror-protocol records telemetry tier-protocol",
    ),
    ("container", "admin-client config kafka"),
    ("application-history", "admin-client fault-injection health history kafka records"),
    (
        "lab",
        "admin-client application-history config critical-path deployment fault-injection health \
         history kafka local-cluster telemetry",
    ),
    (
        "console",
        "admin-client critical-path fault-injection health kafka local-cluster mirror records",
    ),
    ("demo", "admin-client history lab"),
    ("bench", "admin-client config deployment health kafka lab local-cluster records"),
    (
        "janus",
        "admin-client adopt application-history backup bench config console critical-path demo deployment \
         fault-injection grpc health history kafka lab local-cluster metadata metadata-copy \
         mirror recovery startup strays telemetry tier-protocol",
    ),
];

/// Third-party crates that only one workspace crate may use.
const OWNED: [(&str, &str); 4] = [
    ("object_store", "bucket"),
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
    ("tools/bench", "load", "probe", "what is measured after a load belongs to its result"),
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

/// Dependencies of tests count too, and so do files that a source includes.
#[test]
fn directories_use_only_lower_layers() {
    let packages = packages();
    let mut uses = Vec::new();
    for package in packages.values() {
        let all = package.dependencies.iter().chain(&package.dev_dependencies);
        let ours = all.filter_map(|name| packages.get(name));
        uses.extend(ours.map(|it| (package.directory.clone(), it.directory.clone())));
    }
    for (path, text) in sources("") {
        uses.extend(included_files(&path, &text).into_iter().map(|file| (path.clone(), file)));
    }
    let layer = |path: &str| {
        let layer = LAYERS.iter().position(|it| Path::new(path).starts_with(it));
        layer.unwrap_or_else(|| panic!("{path} is in none of {LAYERS:?}"))
    };
    let upwards = uses.into_iter().filter(|(from, to)| layer(from) < layer(to));
    assert_no_violations(&format!("a directory uses only those before it in {LAYERS:?}"), upwards);
}

#[test]
fn crates_depend_only_on_those_listed() {
    let packages = packages();
    let allowed = BTreeMap::from_iter(DEPENDENCIES.iter().copied());
    for (name, package) in packages.iter().filter(|it| !it.1.directory.starts_with("tests")) {
        let listed = allowed.get(name.as_str()).into_iter().flat_map(|it| it.split(' '));
        let listed = BTreeSet::from_iter(listed.chain(USABLE_BY_ALL));
        for dependency in package.dependencies.iter().filter(|it| packages.contains_key(*it)) {
            assert!(listed.contains(dependency.as_str()), "{name} may not use {dependency}");
        }
        for (theirs, owner) in OWNED {
            let uses = package.dependencies.iter().any(|dependency| dependency == theirs);
            assert!(!uses || name == owner, "{name} uses {theirs}, which belongs to {owner}");
        }
    }
    let gone = Vec::from_iter(allowed.keys().filter(|name| !packages.contains_key(**name)));
    assert!(gone.is_empty(), "the table of this test lists crates that do not exist: {gone:?}");
}

#[test]
fn modules_do_not_import_each_other_in_a_circle() {
    let mut crates: BTreeMap<String, Modules> = BTreeMap::new();
    for (path, text) in sources("") {
        let in_harness = path.strip_prefix("tests/harness/").map(|file| ("tests", file));
        if let Some((folder, file)) = path.split_once("/src/").or(in_harness) {
            crates.entry(folder.into()).or_default().add_file(file, &text);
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

struct Package {
    directory: String,
    dependencies: Vec<String>,
    dev_dependencies: Vec<String>,
}

/// The workspace's packages by name.
fn packages() -> BTreeMap<String, Package> {
    let metadata = cargo("metadata --format-version=1 --no-deps");
    let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap();
    let name = |value: &serde_json::Value| value["name"].as_str().unwrap().to_owned();
    let package = |package: &serde_json::Value| {
        let all = package["dependencies"].as_array().unwrap().iter();
        let (dev, normal): (Vec<_>, Vec<_>) = all.partition(|it| it["kind"] == "dev");
        let manifest = Path::new(package["manifest_path"].as_str().unwrap());
        Package {
            directory: in_repository(manifest.parent().unwrap()).unwrap(),
            dependencies: normal.into_iter().map(name).collect(),
            dev_dependencies: dev.into_iter().map(name).collect(),
        }
    };
    metadata["packages"].as_array().unwrap().iter().map(|it| (name(it), package(it))).collect()
}

/// The files that the source at `path` compiles in.
fn included_files(path: &str, text: &str) -> Vec<String> {
    let uses = ["include_str!(", "include_bytes!(", "#[path = "].map(|it| text.split(it).skip(1));
    let files = uses.into_iter().flatten().filter_map(|rest| rest.split('"').nth(1));
    files.filter_map(|file| in_repository(&root().join(path).with_file_name(file))).collect()
}

/// An existing path, relative to the repository's root.
fn in_repository(path: &Path) -> Option<String> {
    let (path, root) = (path.canonicalize().ok()?, root().canonicalize().ok()?);
    Some(path.strip_prefix(root).ok()?.display().to_string())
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
    fn add_file(&mut self, file: &str, text: &str) {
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
                    for name in first_path_segments(&code[at + start.len()..]) {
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
fn first_path_segments(import: &str) -> Vec<&str> {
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
