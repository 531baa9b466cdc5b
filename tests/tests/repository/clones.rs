//! Clones that share a build directory never get each other's code.

use std::fs;
use std::path::Path;

use tests::Program;
use tests::manual::root;

const MANIFEST: &str = r#"
package = { name = "probe", edition = "2024" }
lib = { name = "preloaded", crate-type = ["cdylib"] }
"#;

/// Writes a small package that is built with this repository's Makefile and cargo configuration.
fn create_clone(clone: &Path, text: &str) {
    fs::create_dir_all(clone.join("src")).unwrap();
    let build_files = ["Makefile", ".cargo"].map(|name| root().join(name));
    let copy = build_files.iter().fold(Program::new("cp").words("-r"), Program::argument);
    copy.argument(clone).success();
    fs::write(clone.join("Cargo.toml"), MANIFEST).unwrap();
    fs::write(clone.join("src/main.rs"), format!("fn main() {{ print!({text:?}) }}")).unwrap();
    let library = format!("#[unsafe(no_mangle)] pub static TEXT: &str = {text:?};");
    fs::write(clone.join("src/lib.rs"), library).unwrap();
}

#[test]
fn each_clone_builds_its_own_programs_and_libraries() {
    let home = tempfile::tempdir().unwrap();
    let names = ["first-clone", "second-clone"];
    names.iter().for_each(|name| create_clone(&home.path().join(name), name));
    for name in names.iter().chain(&names) {
        let clone = home.path().join(name);
        Program::new("make")
            .words("probe --eval")
            .argument("probe: ; cargo build --offline")
            .argument("--directory")
            .argument(&clone)
            .variable("CARGO_BUILD_BUILD_DIR", home.path().join("shared").to_str().unwrap())
            .variable("CARGO_TARGET_DIR", "")
            .variable("MAKEFLAGS", "")
            .success();
        assert_eq!(Program::new(clone.join("target/debug/probe")).success(), *name);
        let library = fs::read(clone.join("target/debug/libpreloaded.so")).unwrap();
        assert!(String::from_utf8_lossy(&library).contains(name), "{name} has another's library");
    }
}
