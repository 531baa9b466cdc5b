//! Properties of the binaries that users install.

use tests::{Program, binaries, demo_binaries};

/// Server binaries must not read `JANUS_MISTAKE`, which enables deliberate bugs, even in workspace
/// builds, where the `mutants/possible` feature is on.
#[test]
fn no_server_build_can_enable_a_mutant() {
    let test_build = demo_binaries();
    let reads_variable = |program| {
        Program::new("grep").split_args("-q JANUS_MISTAKE").argument(program).run().status.code()
    };
    for directory in [&binaries(), &test_build] {
        for server in ["janus-broker", "janus-controller"] {
            let program = directory.join(server);
            assert_eq!(reads_variable(program.clone()), Some(1), "{}", program.display());
        }
    }
    assert_eq!(reads_variable(test_build.join("simulation")), Some(0));
}
