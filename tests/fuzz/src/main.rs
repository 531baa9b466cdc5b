//! Runs the target that `JANUS_FUZZ_TARGET` names under libFuzzer. Without that variable, it lists
//! the targets.
//!
//! If `JANUS_FUZZ_SEEDS` names a directory, the target's seeds are written there first.

#![no_main]

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs, process};

use fuzz::{FuzzTarget, TARGETS};

static TARGET: LazyLock<&FuzzTarget> = LazyLock::new(|| {
    let name = env::var("JANUS_FUZZ_TARGET").unwrap_or_default();
    TARGETS.iter().find(|target| target.name == name).unwrap_or_else(|| {
        TARGETS.iter().for_each(|target| println!("{}", target.name));
        process::exit(if name.is_empty() { 0 } else { 2 })
    })
});

fn write_seeds(target: &FuzzTarget) {
    let Some(directory) = env::var_os("JANUS_FUZZ_SEEDS") else { return };
    for (index, seed) in (target.seeds)().iter().enumerate() {
        let path = Path::new(&directory).join(format!("seed-{index}"));
        fs::write(&path, seed)
            .unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()));
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(&TARGET), |input: &[u8]| {
    TARGET.run_with_heap_limit(input);
});
