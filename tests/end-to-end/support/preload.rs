//! Builds the C libraries in `tests/fixtures` that tests load with `LD_PRELOAD`.

use std::path::Path;

use tests::Program;

/// Compiles `fixtures/NAME.c` into `directory`, and returns the library's path.
pub(crate) fn compile(name: &str, linker_flags: &str, directory: &Path) -> String {
    let library = format!("{}/{name}.so", directory.display());
    Program::new("cc")
        .split_args(&format!(
            "-Wall -Wextra -Werror -shared -fPIC fixtures/{name}.c {linker_flags} -o"
        ))
        .argument(&library)
        .run_successfully();
    library
}
