//! Two git clones that share cargo's build directory must each get binaries of their own sources.

use std::fs;
use std::path::Path;

use tests::Program;
use tests::manual::root;

const MANIFEST: &str = r#"
package = { name = "probe", edition = "2024" }
lib = { name = "preloaded", crate-type = ["cdylib"] }
"#;

/// Writes a small package that is built with this repository's Makefile and cargo configuration.
fn create_probe_package(clone: &Path, text: &str) {
    fs::create_dir_all(clone.join("src")).unwrap();
    let copy = Program::new("env").argument("--chdir").argument(root());
    let script = "cp -r --parents Makefile */*.mk */*/*.mk .cargo deploy/setup/clone \"$0\"";
    copy.split_args("sh -c").argument(script).argument(clone).run_successfully();
    fs::write(clone.join("Cargo.toml"), MANIFEST).unwrap();
    fs::write(clone.join("src/main.rs"), format!("fn main() {{ print!({text:?}) }}")).unwrap();
    let library = format!("#[unsafe(no_mangle)] pub static TEXT: &str = {text:?};");
    fs::write(clone.join("src/lib.rs"), library).unwrap();
}

fn assert_builds(clone: &Path, text: &str) {
    Program::new("make")
        .split_args("probe --eval")
        .argument("probe: own-build; cargo build --offline")
        .argument("--directory")
        .argument(clone)
        .env("CARGO_BUILD_BUILD_DIR", clone.with_file_name("shared").to_str().unwrap())
        .env("CARGO_TARGET_DIR", "")
        .env("MAKEFLAGS", "")
        .run_successfully();
    assert_eq!(Program::new(clone.join("target/debug/probe")).run_successfully(), text);
    let library = fs::read(clone.join("target/debug/libpreloaded.so")).unwrap();
    assert!(String::from_utf8_lossy(&library).contains(text), "{text} has another's library");
}

#[test]
fn each_clone_builds_its_own_programs_and_libraries() {
    let home = tempfile::tempdir().unwrap();
    let clone = |name| home.path().join(name);
    let names = ["first-clone", "second-clone"];
    names.iter().for_each(|name| create_probe_package(&clone(name), name));
    names.iter().chain(&names).for_each(|name| assert_builds(&clone(name), name));

    fs::remove_dir_all(clone(&names[1])).unwrap();
    fs::rename(clone(&names[0]), clone(&names[1])).unwrap();
    assert_builds(&clone(&names[1]), names[0]);
}
